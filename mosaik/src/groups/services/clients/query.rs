//! Runs queries on a member, for its own handles and for clients.

use std::{
    hash::{BuildHasher, BuildHasherDefault, DefaultHasher},
    mem::discriminant,
    panic::{AssertUnwindSafe, catch_unwind, resume_unwind},
    sync::Arc,
    time::Duration,
};

use tokio::time::{Instant, sleep, timeout};

use super::{
    RelayError, call_leader,
    protocol::MEMBER_QUERIES,
    query_times::{QueryThread, QueryTimes, choose_thread, run_blocking},
};
use crate::{
    groups::{
        Access, GroupConfig, Index,
        commands::reads::catch_up,
        member::{committed::QueryResultAt, typed::TypedMember},
        replica::machine::StateMachine,
    },
    system::panics::confidentially,
};

/// The delay before a strong query is retried after the member's state was reset.
const AGAIN: Duration = Duration::from_millis(10);

/// The step of a strong query that has not ended within `query_timeout`.
#[derive(Debug, thiserror::Error)]
enum QueryTimeout {
    #[error("the member has not caught up with its leader")]
    CatchUp,
    #[error("the leader has not responded to this unconfirmed member")]
    Relay,
    #[error("the query could not begin")]
    Start,
}

impl QueryTimeout {
    fn log(&self, config: &GroupConfig) {
        tracing::debug!(group = %config.id.fmt_short(), error = %self, "a strong query has timed out");
    }
}

impl<M: StateMachine> TypedMember<M> {
    pub(crate) fn has_ended(&self) -> bool {
        self.core().tasks().token().is_cancelled()
    }

    /// Runs the user's code on the state.
    pub(crate) fn read<R>(&self, read: impl FnOnce(&M, Index) -> R) -> R {
        confidentially(self.core().config().zone.is_some(), || self.published().read(read))
    }

    pub(crate) fn query(&self, query: M::Query) -> QueryResultAt<M> {
        self.read(|state, index| QueryResultAt::new(state.query(query), index))
    }

    pub(super) fn timed_query(&self, kind: u64, query: M::Query) -> QueryResultAt<M> {
        self.read(|state, index| {
            let started = Instant::now();
            let result = QueryResultAt::new(state.query(query), index);
            self.core().service::<QueryTimes>().record(kind, started);
            result
        })
    }

    /// Returns `None` if it cannot begin within `limit`. A panic of the query is that of the caller.
    async fn query_without_blocking(
        self: &Arc<Self>,
        query: M::Query,
        limit: Duration,
    ) -> Option<QueryResultAt<M>> {
        let kind = BuildHasherDefault::<DefaultHasher>::new().hash_one(discriminant(&query));
        let thread = choose_thread(self.core(), [kind]);
        if thread == QueryThread::Task {
            return Some(self.timed_query(kind, query));
        }

        let member = self.clone();
        let run = AssertUnwindSafe(move || member.timed_query(kind, query));
        let result = run_blocking(self.core(), thread, limit, || catch_unwind(run)).await?;
        Some(result.unwrap_or_else(|panic| resume_unwind(panic)))
    }
}

/// Runs a query once the local state includes all previously acknowledged commands. Returns `None`
/// if it cannot begin within `query_timeout`.
pub(crate) async fn strong<M: StateMachine>(
    shared: Arc<TypedMember<M>>,
    query: M::Query,
) -> Option<QueryResultAt<M>> {
    let core = shared.core();
    let limit = core.config().consensus().query_timeout;
    let started = Instant::now();
    let time_left = |step: QueryTimeout| limit.checked_sub(started.elapsed()).ok_or(step);

    let attempts = async {
        loop {
            let caught_up = timeout(time_left(QueryTimeout::CatchUp)?, catch_up(core)).await;
            let Ok(Some(caught_up)) = caught_up else { return Err(QueryTimeout::CatchUp) };

            let answers_itself = core.serves(Access::OwnState);
            if !answers_itself {
                let relayed = Box::pin(call_leader(core, MEMBER_QUERIES, query.clone(), limit));
                match timeout(time_left(QueryTimeout::Relay)?, relayed).await {
                    Ok(Ok((result, index))) => return Ok(QueryResultAt::new(result, index)),
                    Ok(Err(RelayError::Unavailable)) => continue,
                    Ok(Err(RelayError::Unanswerable)) => {}
                    Err(_) => return Err(QueryTimeout::Relay),
                }
            }

            // A query may panic on a state that lacks its caller's writes.
            if caught_up.covers(core, shared.published().index()) {
                let result = shared
                    .query_without_blocking(query.clone(), time_left(QueryTimeout::Start)?)
                    .await
                    .ok_or(QueryTimeout::Start)?;
                if caught_up.covers(core, result.at_position)
                    && core.serves(Access::OwnState) == answers_itself
                {
                    return Ok(result);
                }
            }

            // The member's state was reset or became unconfirmed meanwhile.
            sleep(AGAIN).await;
        }
    };

    let result: Result<QueryResultAt<M>, QueryTimeout> =
        core.tasks().until_cancelled(attempts).await?;
    result.inspect_err(|step| step.log(core.config())).ok()
}
