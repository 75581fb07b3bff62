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
use crate::groups::{
    commands::reads::catch_up,
    member::{committed::QueryResultAt, typed::TypedMember},
    replica::machine::StateMachine,
};

/// The delay before a strong query is retried after the member's state was reset.
const AGAIN: Duration = Duration::from_millis(10);

impl<M: StateMachine> TypedMember<M> {
    pub(crate) fn has_ended(&self) -> bool {
        self.core().tasks().token().is_cancelled()
    }

    pub(crate) fn query(&self, query: M::Query) -> QueryResultAt<M> {
        self.published().read(|state, index| QueryResultAt::new(state.query(query), index))
    }

    pub(super) fn timed_query(&self, kind: u64, query: M::Query) -> QueryResultAt<M> {
        self.published().read(|state, index| {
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
    let time_left = || limit.checked_sub(started.elapsed());

    let attempts = async {
        loop {
            let caught_up = timeout(time_left()?, catch_up(core)).await.ok()??;
            let is_confirmed = core.results().is_confirmed();
            if !is_confirmed {
                let relayed = Box::pin(call_leader(core, MEMBER_QUERIES, query.clone(), limit));
                match timeout(time_left()?, relayed).await.ok()? {
                    Ok((result, index)) => return Some(QueryResultAt::new(result, index)),
                    Err(RelayError::Unavailable) => continue,
                    Err(RelayError::Unanswerable) => {}
                }
            }

            // A query may panic on a state that lacks its caller's writes.
            if caught_up.covers(core, shared.published().index()) {
                let result = shared.query_without_blocking(query.clone(), time_left()?).await?;
                if caught_up.covers(core, result.state_position())
                    && core.results().is_confirmed() == is_confirmed
                {
                    return Some(result);
                }
            }
            // The member's state was reset or became unconfirmed meanwhile.
            sleep(AGAIN).await;
        }
    };
    core.tasks().until_cancelled(attempts).await.flatten()
}
