//! Runs queries on a member, for its own handles and for clients.

use std::{sync::Arc, time::Duration};

use tokio::time::{sleep, timeout};

use super::{RelayError, call_leader, protocol::MEMBER_QUERIES};
use crate::groups::{
    commands::reads::{ReadBarrier, catch_up},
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

    fn query_after(&self, query: &M::Query, caught_up: &ReadBarrier) -> Option<QueryResultAt<M>> {
        self.published().read(|state, index| {
            let covered = caught_up.covers(self.core(), index);
            covered.then(|| QueryResultAt::new(state.query(query.clone()), index))
        })
    }
}

/// Runs a query once the local state includes all previously acknowledged commands. Returns `None`
/// if that takes longer than `query_timeout`.
pub(crate) async fn strong<M: StateMachine>(
    shared: Arc<TypedMember<M>>,
    query: M::Query,
) -> Option<QueryResultAt<M>> {
    let limit = shared.core().config().consensus().query_timeout;
    let pending = async {
        loop {
            let caught_up = catch_up(shared.core()).await?;
            let results = shared.core().results();
            let is_confirmed = results.is_confirmed();
            if !is_confirmed {
                match Box::pin(call_leader(shared.core(), MEMBER_QUERIES, query.clone(), limit))
                    .await
                {
                    Ok((result, index)) => return Some(QueryResultAt::new(result, index)),
                    Err(RelayError::Unavailable) => continue,
                    Err(RelayError::Unanswerable) => {}
                }
            }
            if let Some(result) = shared.query_after(&query, &caught_up)
                && results.is_confirmed() == is_confirmed
            {
                return Some(result);
            }
            // The member's state was reset or became unconfirmed meanwhile.
            sleep(AGAIN).await;
        }
    };
    let in_time = async { timeout(limit, pending).await.ok().flatten() };
    shared.core().tasks().until_cancelled(in_time).await.flatten()
}
