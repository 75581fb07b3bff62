//! The handle of a client of a state machine.

use std::{
    sync::{Arc, OnceLock},
    time::Duration,
};

use tokio::time::timeout;

use super::{
    group::{CommandSender, SyncFuture},
    link::CommandMode,
    timeout::WithTimeout,
};
use crate::{
    functions::PeerCaller,
    groups::{
        Access, CommandError, Committed, CommittedMany, GroupFailure, Index, OnceKey, QueryError,
        StateMachine,
        services::clients::{
            ClientConnection, ClientHandle, GroupHistory, ReadError, WeakReads,
            protocol::{QUERIES, ReadTypes},
            read_query,
        },
    },
    id::GroupId,
    lifecycle::Wait,
};

type QueryCaller<M> = PeerCaller<<M as StateMachine>::Query, <M as StateMachine>::QueryResult, ()>;

/// Calls a group without being a member: it holds no state, and finds the leader by itself. See the
/// [guide](crate::guide::services#clients).
///
/// Cheap to clone. The clients of one group on one node share a session, so their commands are applied
/// in call order. When the last one is dropped, their outstanding calls fail with `GroupTerminated`,
/// unless the node has begun to stop: it then still sends them.
///
/// If the members refuse a client, its calls fail with `Offline` and the cause, which it logs after 5 s. If a
/// split divides an elastic group, a client cannot know which side will win, and may alternate between
/// them. Its commands keep their order only within each side.
///
/// ```
/// use mosaik::groups::{Connect, GroupKey};
///
/// # #[mosaik::group_state("docs.counter", quorum = 3)]
/// # #[derive(Clone, Default)]
/// # struct Counter(u64);
/// # #[mosaik::group_state]
/// # impl Counter {
/// #     pub fn add(&mut self, by: u64) -> u64 {
/// #         self.0 += by;
/// #         self.0
/// #     }
/// # }
/// # async fn example(network: mosaik::Network) -> anyhow::Result<()> {
/// // `Counter` is a `#[group_state]` with the command `add`. Its handle wraps a `Client<Counter>`.
/// let counter = Counter::client(&network, GroupKey::from_secret("counters"));
/// let total = counter.add(5).await?;
///
/// // A command that is repeated with the same key is applied once.
/// let total = counter.once("request 17").add(5).await?;
/// # Ok(())
/// # }
/// ```
#[derive(derive_more::Debug)]
#[debug("Client({})", self.id().fmt_short())]
pub struct Client<M: StateMachine> {
    handle: Arc<ClientHandle>,
    /// Created by the first query.
    queries: Arc<OnceLock<(QueryCaller<M>, ReadTypes)>>,
    weak: Option<WeakReads>,
    /// `None` for the group's timeouts.
    timeout: Option<Duration>,
}

impl<M: StateMachine> Client<M> {
    pub(crate) fn new(handle: Arc<ClientHandle>) -> Self {
        Self { handle, queries: Arc::default(), weak: None, timeout: None }
    }

    pub(crate) fn connection(&self) -> &Arc<ClientConnection> {
        &self.handle.connection
    }

    pub(crate) fn handle(&self) -> &Arc<ClientHandle> {
        &self.handle
    }

    pub(crate) fn sender(&self) -> CommandSender<M> {
        CommandSender::new(self.connection().core.clone(), self.timeout)
    }

    /// Returns the group id.
    #[must_use]
    pub fn id(&self) -> &GroupId {
        self.connection().core.config().group_id()
    }

    /// Resolves when the client's latest attempt to reach the leader has succeeded. An idle client
    /// does not notice that the leader is lost.
    pub fn online(&self) -> Wait<(), GroupFailure> {
        self.connection().core.online()
    }

    /// Returns the reason why the client is not [online](Self::online). A failed query leaves it as it is.
    #[must_use]
    pub fn refusal(&self) -> Option<String> {
        self.connection().core.refusal(Access::Call)
    }

    /// Waits until the group serves, and returns its present history. Call it before you read what you rely on,
    /// and read that again when the history has [ended](GroupHistory::ended).
    ///
    /// ```no_run
    /// # async fn example<M: mosaik::groups::StateMachine>(client: mosaik::groups::Client<M>) -> anyhow::Result<()> {
    /// # async fn load_cache() {}
    /// loop {
    ///     let history = client.history().await?;
    ///     load_cache().await;
    ///     history.ended().await;
    /// }
    /// # }
    /// ```
    ///
    /// # Errors
    /// If this node stops first.
    #[expect(clippy::result_large_err, reason = "it is returned once, when the node ends")]
    pub fn history(
        &self,
    ) -> impl Future<Output = Result<GroupHistory, GroupFailure>> + Send + use<M> {
        GroupHistory::of(self.handle.clone())
    }

    /// Like [`Group::execute`](crate::groups::Group::execute); it resolves once the leader has applied
    /// the command.
    ///
    /// # Errors
    /// See [`CommandError`].
    pub fn execute(
        &self,
        command: M::Command,
    ) -> impl Future<Output = Result<Committed<M::Response>, CommandError<M>>>
    + Send
    + Sync
    + 'static
    + use<M> {
        self.sender().execute(command, CommandMode::Plain)
    }

    /// Like [`Group::execute_once`](crate::groups::Group::execute_once).
    ///
    /// # Errors
    /// See [`CommandError`].
    pub fn execute_once<K: Into<OnceKey>>(
        &self,
        key: K,
        command: M::Command,
    ) -> impl Future<Output = Result<Committed<M::Response>, CommandError<M>>>
    + Send
    + Sync
    + 'static
    + use<M, K> {
        self.sender().execute(command, CommandMode::Once(&key.into()))
    }

    /// Like [`Group::execute_many`](crate::groups::Group::execute_many).
    ///
    /// # Errors
    /// See [`CommandError`].
    pub fn execute_many<I: IntoIterator<Item = M::Command>>(
        &self,
        commands: I,
    ) -> impl Future<Output = Result<CommittedMany<M::Response>, CommandError<M>>>
    + Send
    + Sync
    + 'static
    + use<M, I> {
        self.sender().execute_many(commands.into_iter().collect())
    }

    /// Like [`weak`](Self::weak), for a hand-written state machine.
    #[must_use]
    pub fn with_weak_queries(&self) -> Self {
        Self { weak: Some(WeakReads::default()), ..self.clone() }
    }

    /// Returns the index that the latest weak read through this handle has seen. Give concurrent
    /// reads a handle each. It may be `None` during a rollout, and means nothing after an error.
    ///
    /// Keep the handle that `weak` returns, and call this after the read. During a rollout, a weak read
    /// may fall back to an ordinary one, which has no such index.
    #[must_use]
    pub fn version_seen(&self) -> Option<Index> {
        *self.weak.as_ref()?.lock()
    }

    /// Runs a [strong](crate::groups::Consistency::Strong) query at a member, unless this client is
    /// [weak](Self::with_weak_queries). Cancel safe.
    ///
    /// Concurrent reads share a request, so a slow query delays the others. After half of
    /// `query_timeout`, each is also sent alone.
    ///
    /// A query may run more than once: it goes to a second member if the first falls silent, goes
    /// offline or lags. `query_timeout` must cover the slowest query and the transfer of its result.
    /// Allow twice that if slow queries overlap, since a write between two of them waits for the first.
    ///
    /// # Errors
    /// [`QueryError::Offline`] if no member has answered within `query_timeout`; for the rest see
    /// [`QueryError`].
    pub fn query(
        &self,
        query: M::Query,
    ) -> impl Future<Output = Result<M::QueryResult, QueryError<M>>> + Send + Sync + 'static + use<M>
    {
        let connection = self.connection().clone();
        let queries = self.queries.clone();
        let weak = self.weak.clone();
        let own_timeout = self.timeout;

        SyncFuture::new(async move {
            let caller =
                queries.get_or_init(|| (connection.caller(QUERIES), ReadTypes::of_queries::<M>()));
            let core = &connection.core;
            let limit = core.config().consensus().query_timeout;
            let attempt = || async {
                let read = read_query(&connection, caller, &query, weak.as_ref(), limit);
                timeout(limit, read).await.ok()
            };

            let outcome = match own_timeout {
                Some(own_timeout) => Box::pin(core.repeat_read(own_timeout, attempt)).await,
                None => core.tasks().until_cancelled(attempt()).await.flatten(),
            };
            match outcome {
                Some(Ok(result)) => Ok(result),
                Some(Err(ReadError::Encoding(error))) => Err(QueryError::Encoding(query, error)),
                Some(Err(error)) => Err(QueryError::Unanswerable(query, error.to_string())),
                None if core.tasks().token().is_cancelled() => Err(QueryError::GroupTerminated),
                None => Err(match connection.health.misfit() {
                    Some(why) => QueryError::Unanswerable(query, why),
                    None => QueryError::Offline(query, core.cause(Access::StrongRead)),
                }),
            }
        })
    }
}

impl<M: StateMachine> WithTimeout for Client<M> {
    fn with_timeout(&self, timeout: Duration) -> Self {
        Self { timeout: Some(timeout), ..self.clone() }
    }
}

impl<M: StateMachine> Clone for Client<M> {
    fn clone(&self) -> Self {
        Self {
            handle: self.handle.clone(),
            queries: self.queries.clone(),
            weak: self.weak.clone(),
            timeout: self.timeout,
        }
    }
}
