//! Weak and linearizable reads of a group's state.

use std::time::Duration;

use futures::{Stream, StreamExt, future::OptionFuture, stream};
use tokio::time::timeout;

use super::{Group, sync::SyncFuture};
use crate::{
    groups::{
        Access,
        handles::error::QueryError,
        member::committed::QueryResultAt,
        replica::machine::{Rebuild, StateMachine},
        services::clients::query::strong,
        types::config::Consistency,
    },
    system::panics::confidentially,
    util::watching::{Watching, changes},
};

/// The progress of a query when [`Group::query`] returns its future.
enum QueryProgress<M: StateMachine> {
    Done(Result<QueryResultAt<M>, QueryError<M>>),
    /// It runs once this member has caught up, or has rebuilt its state.
    Waiting(M::Query, SyncFuture<Option<QueryResultAt<M>>>),
}

impl<M: StateMachine> Group<M> {
    /// Runs a query on this member's state.
    ///
    /// With [`Consistency::Weak`] the query reads the local state when this method is called,
    /// without contacting other members.
    ///
    /// With [`Consistency::Strong`] the result reflects every command that was acknowledged on any
    /// member before the future was first polled: the leader confirms its leadership with a quorum,
    /// and this member runs the query once it has caught up with the leader. Concurrent queries
    /// share one confirmation. An [unconfirmed](crate::guide::upgrading) member lets the leader run it.
    ///
    /// Queries and commands exclude each other on a member. A query waits while up to 64 commands,
    /// or one batch, are applied. While the state is rebuilt after a command has panicked, or is
    /// [loaded in place](crate::guide::storage#memory), even a weak query runs only when its future is
    /// polled after that. A query that itself calls the group through a handle may deadlock.
    ///
    /// Cancel safe: a query changes nothing.
    ///
    /// ```no_run
    /// use mosaik::groups::Consistency;
    ///
    /// # async fn example<M: mosaik::groups::StateMachine>(group: mosaik::Group<M>, query: M::Query) -> anyhow::Result<()> {
    /// let result = group.query(query, Consistency::Strong).await?.result;
    /// # Ok(()) }
    /// ```
    ///
    /// # Errors
    /// - [`QueryError::Offline`] if the query is strong and, within `query_timeout`, no leader
    ///   confirmed it or this member did not catch up. Also for any query before an
    ///   [awaited restore](crate::network::NetworkBuilder::await_restore), and for a weak one if a rebuild
    ///   outlasts the handle's [own timeout](crate::groups::WithTimeout).
    /// - [`QueryError::GroupTerminated`] if the group has ended on this node, or was never joined.
    ///
    /// # Slow queries
    /// A strong query, or a client's, gets a thread of its own, unless its method is called very often
    /// and has always been quick of late. Such a method, weak queries and `read` closures block a
    /// thread of the runtime. So one that takes a second can stall other groups and cause an election.
    ///
    /// A log entry, such as a command or a checkpoint, waits for the queries that are running. Later
    /// queries that need a thread wait for that entry, or for a free thread. These waits count towards
    /// their timeouts. For a member's own query, `query_timeout` limits only the time until it begins.
    ///
    /// A query that holds an entry back for five times `query_timeout` counts as a command that hangs.
    /// A few seconds later the member goes offline, and another one leads. Its node stays ready, since
    /// a command that hangs on all members would otherwise take all nodes out of service. Restart the
    /// node if the query never returns.
    pub fn query(
        &self,
        query: M::Query,
        consistency: Consistency,
    ) -> impl Future<Output = Result<QueryResultAt<M>, QueryError<M>>> + Send + Sync + 'static + use<M>
    {
        let shared = self.shared().clone();
        let started = match consistency {
            _ if shared.has_ended() => QueryProgress::Done(Err(QueryError::GroupTerminated)),
            Consistency::Weak if !shared.core().serves(Access::WeakRead) => {
                let cause = shared.core().cause(Access::WeakRead);
                QueryProgress::Done(Err(QueryError::Offline(query, cause)))
            }
            Consistency::Weak => match shared.published().rebuild() {
                None => QueryProgress::Done(Ok(shared.query(query))),
                Some(rebuild) => {
                    let member = shared.clone();
                    let asked = query.clone();
                    let limit = self.timeout.unwrap_or(Duration::MAX);
                    let pending = async move {
                        timeout(limit, rebuild.ended()).await.ok()?;
                        (!member.has_ended()).then(|| member.query(asked))
                    };
                    QueryProgress::Waiting(query, SyncFuture::new(pending))
                }
            },
            Consistency::Strong => {
                let pending = self.strong_query(query.clone());
                QueryProgress::Waiting(query, pending)
            }
        };

        async move {
            let (query, pending) = match started {
                QueryProgress::Done(result) => return result,
                QueryProgress::Waiting(query, pending) => (query, pending),
            };
            if let Some(result) = pending.await {
                return Ok(result);
            }
            Err(match shared.has_ended() {
                true => QueryError::GroupTerminated,
                false => QueryError::Offline(query, shared.core().cause(Access::StrongRead)),
            })
        }
    }

    fn strong_query(&self, query: M::Query) -> SyncFuture<Option<QueryResultAt<M>>> {
        let shared = self.shared().clone();
        let Some(limit) = self.timeout else { return SyncFuture::new(strong(shared, query)) };

        SyncFuture::new(async move {
            shared.core().repeat_read(limit, || strong(shared.clone(), query.clone())).await
        })
    }

    /// Reads this member's state, like a [`Consistency::Weak`] query. Once the group has ended on
    /// this node it shows the last state; if the group was never joined, the initial state. After a
    /// command has panicked, it blocks its thread until the state is rebuilt. So it does while a member that
    /// [lacks the memory](crate::guide::storage#memory) for two states loads a snapshot.
    ///
    /// The closure should be quick, because this member applies no command while it runs. It must
    /// not call `read` or [`query`](Group::query) on the group: pending commands would wait for the
    /// outer call, and the inner call for them, which deadlocks.
    ///
    /// Even a follower that has caught up may apply a command about 2 ms after the leader does.
    pub fn read<R>(&self, read: impl FnOnce(&M) -> R) -> R {
        self.shared().read(|state, _| read(state))
    }

    /// Returns a stream of the closure's results on this member's state: the current one, then each
    /// new one. The closure runs when the stream is polled, under the rules of
    /// [`read`](Group::read).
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
        view: impl Fn(&M) -> T + Send + 'static,
    ) -> Watching<T> {
        let published = self.shared().published().clone();
        let ended = self.core().tasks().token().clone();
        let is_in_zone = self.core().config().zone.is_some();
        let read = move || confidentially(is_in_zone, || published.read(|state, _| view(state)));

        // A wait for a rebuild would otherwise block the thread in `read`.
        let published = self.shared().published().clone();
        let changes = self
            .state_changes()
            .then(move |()| OptionFuture::from(published.rebuild().map(Rebuild::ended)));
        Watching::new(read, changes.map(drop), ended)
    }

    /// Returns a stream that yields after each change of this member's state.
    pub(crate) fn state_changes(&self) -> impl Stream<Item = ()> + Send + use<M> {
        let core = self.core();
        let applied = changes(core.applied_watch().subscribe());
        // A new incarnation may have a different state at the same position.
        stream::select(applied, changes(core.conditions().subscribe()))
    }
}
