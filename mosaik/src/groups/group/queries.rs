//! Queries: what the state says, here or as the group agrees upon it.

use std::{sync::Arc, time::Duration};

use futures::stream;
use tokio::time::{sleep, timeout};

use super::{Group, Shared, sync::SyncFuture};
use crate::{
    groups::{
        committed::QueryResultAt,
        config::Consistency,
        error::QueryError,
        machine::StateMachine,
        worker::{CaughtUp, catch_up},
    },
    watching::{Watching, changes},
};

/// The pause before a member that was not there is asked again.
const AGAIN: Duration = Duration::from_millis(10);

/// A query that was made.
enum Made<M: StateMachine> {
    Answered(Result<QueryResultAt<M>, QueryError<M>>),
    /// To be answered when this member has caught up.
    Waiting(M::Query, SyncFuture<Option<QueryResultAt<M>>>),
}

impl<M: StateMachine> Group<M> {
    /// Asks this member's state.
    ///
    /// With [`Consistency::Weak`] the answer is what this member knows when this is called, without
    /// asking anybody.
    ///
    /// With [`Consistency::Strong`] it reflects every command that was answered anywhere before the
    /// future was first polled: the leader confirms to a quorum that it leads, and this member
    /// answers once it has applied as much as the leader had. Queries that are asked at the same
    /// time share that.
    ///
    /// While the state machine answers, no command is applied on this member, and while up to 64
    /// commands are applied, or those of one call, no query is answered. A query that itself asks
    /// the group, by a handle, may wait for itself for ever.
    ///
    /// Cancel safe: a query changes nothing.
    ///
    /// # Errors
    /// - [`QueryError::Offline`] if it is strong, and within `query_timeout` no leader could confirm
    ///   it, or this member did not get that far.
    /// - [`QueryError::GroupTerminated`] if the group has ended on this node, or was never joined.
    pub fn query(
        &self,
        query: M::Query,
        consistency: Consistency,
    ) -> impl Future<Output = Result<QueryResultAt<M>, QueryError<M>>> + Send + Sync + 'static + use<M>
    {
        let shared = self.shared().clone();
        let made = match consistency {
            _ if shared.has_ended() => Made::Answered(Err(QueryError::GroupTerminated)),
            Consistency::Weak => Made::Answered(Ok(shared.answer(query))),
            Consistency::Strong => {
                let answered = strong(shared.clone(), query.clone());
                Made::Waiting(query, SyncFuture::new(answered))
            }
        };
        async move {
            let (query, answered) = match made {
                Made::Answered(answer) => return answer,
                Made::Waiting(query, answered) => (query, answered),
            };
            if let Some(answer) = answered.await {
                return Ok(answer);
            }
            Err(match shared.has_ended() {
                true => QueryError::GroupTerminated,
                false => QueryError::Offline(query),
            })
        }
    }

    /// Looks at this member's state, as [`Consistency::Weak`] queries do. Once the group has ended
    /// on this node it is the state as it was last; if it was never joined, that to begin with.
    ///
    /// No command is applied here while `read` runs: it should be quick. And it must not ask the
    /// group itself, by `read` or [`query`](Group::query): if commands are to be applied meanwhile,
    /// those wait for the outer one, and the inner one for them.
    pub fn read<R>(&self, read: impl FnOnce(&M) -> R) -> R {
        self.shared().published().read(|state, _| read(state))
    }

    /// A stream of the closure's result on this member's state: the present one, then each new one. The
    /// closure is called when the stream is polled, as [`read`](Group::read) calls it.
    ///
    /// ```
    /// # #[tokio::main(flavor = "current_thread")]
    /// # async fn main() -> anyhow::Result<()> {
    /// use mosaik::{Network, futures::StreamExt, groups::GroupKey};
    ///
    /// #[mosaik::group_state("docs.watched", quorum = 1)]
    /// #[derive(Clone, Default)]
    /// struct Counter(u64);
    ///
    /// #[mosaik::group_state]
    /// impl Counter {
    ///     pub fn add(&mut self, by: u64) {
    ///         self.0 += by;
    ///     }
    /// }
    ///
    /// let network = Network::builder("watch-docs").offline().build().await?;
    /// let counter = Counter::join(&network, GroupKey::from_secret("counters"));
    /// let mut hundreds = counter.watch(|state| state.0 / 100);
    /// assert_eq!(hundreds.next().await, Some(0));
    /// counter.add(30).await?;
    /// counter.add(250).await?;
    /// assert_eq!(hundreds.next().await, Some(2));
    /// # Ok(())
    /// # }
    /// ```
    pub fn watch<T: Clone + PartialEq + Send + 'static>(
        &self,
        look: impl Fn(&M) -> T + Send + 'static,
    ) -> Watching<T> {
        let core = self.shared().core();
        let applied = changes(core.applied_watch().subscribe());
        // The state of another incarnation may be as old.
        let changes = stream::select(applied, changes(core.seen().subscribe()));
        let (published, ended) = (self.shared().published().clone(), core.tasks().token().clone());
        Watching::new(move || published.read(|state, _| look(state)), changes, ended)
    }
}

impl<M: StateMachine> Shared<M> {
    fn has_ended(&self) -> bool {
        self.core().tasks().token().is_cancelled()
    }

    fn answer(&self, query: M::Query) -> QueryResultAt<M> {
        self.published().read(|state, index| QueryResultAt::new(state.query(query), index))
    }

    fn answer_after(&self, query: &M::Query, caught_up: &CaughtUp) -> Option<QueryResultAt<M>> {
        self.published().read(|state, index| {
            let covered = caught_up.covers(self.core(), index);
            covered.then(|| QueryResultAt::new(state.query(query.clone()), index))
        })
    }
}

/// The answer of a state that has seen all that was answered before; `None` if no leader could say in
/// time how much that is.
async fn strong<M: StateMachine>(
    shared: Arc<Shared<M>>,
    query: M::Query,
) -> Option<QueryResultAt<M>> {
    let answered = async {
        loop {
            let caught_up = catch_up(shared.core()).await?;
            if let Some(answer) = shared.answer_after(&query, &caught_up) {
                return Some(answer);
            }
            // This member has begun anew meanwhile.
            sleep(AGAIN).await;
        }
    };
    let limit = shared.core().config().consensus().query_timeout;
    let in_time = async { timeout(limit, answered).await.ok().flatten() };
    shared.core().tasks().entered(in_time).await
}
