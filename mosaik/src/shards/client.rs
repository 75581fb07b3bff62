//! The client of a service: sends each call to the client of one shard.

use std::{
    sync::{Arc, OnceLock},
    time::Duration,
};

use futures::future::try_join_all;
use tokio::{
    sync::oneshot,
    time::{Instant, timeout},
};

use super::{
    Error, ShardedOutbox,
    service::Service,
    state::{ShardedMethods, ShardedStruct, shard_of},
};
use crate::{
    groups::{
        Client, ClientOf, CommandError, Committed, OnceKey, QueryError, StateMachine, WithTimeout,
        handles::{
            group::{CommandSender, SyncFuture},
            link::{CommandMode, GroupRoute},
            typed::{self, OutboxType},
        },
    },
    lifecycle::{Ended, Wait},
    schema::EncodeError,
    util::sync::Mutex,
};

/// The most commands that wait for the founding id. Further ones fail with `Offline` at once.
const MAX_DEFERRED: usize = 65_536;
/// The time between two looks for such commands whose time has passed.
const EXPIRY_PAUSE: Duration = Duration::from_millis(100);

/// The handle that [`Network::sharded_client`](crate::Network::sharded_client) returns. It has the commands and
/// queries of `M` as methods, and dereferences to a [`ShardedClient`].
pub type ShardedClientOf<M> = <M as ShardedMethods>::Client;

type CommandFuture<M> =
    SyncFuture<Result<Committed<<M as StateMachine>::Response>, CommandError<M>>>;

/// A command that was called before the founding id was known.
struct DeferredCommand<M: ShardedMethods> {
    shard: u32,
    command: M::Command,
    options: CallOptions,
    since: Instant,
    caller: oneshot::Sender<CommandFuture<M>>,
}

/// A node's clients of all shards, each started by its first call.
pub(super) struct ShardRouter<M: ShardedMethods> {
    pub(super) service: Arc<Service>,
    clients: Box<[OnceLock<Client<M>>]>,
    /// In call order. `None` once they have been passed on, after which no command is deferred.
    deferred: Mutex<Option<Vec<DeferredCommand<M>>>>,
}

impl<M: ShardedStruct> ShardRouter<M> {
    pub(super) fn start(service: Arc<Service>) -> Arc<Self> {
        let clients = (0..M::SHARDS).map(|_| OnceLock::new()).collect();
        let router = Arc::new(Self { service, clients, deferred: Mutex::new(Some(Vec::new())) });

        // Weak, since the service owns the task.
        let weak = Arc::downgrade(&router);
        let mut founded = router.service.founded();
        router.service.tasks.spawn("shards.client", async move {
            loop {
                let is_founded = timeout(EXPIRY_PAUSE, &mut founded).await.is_ok();
                let Some(router) = weak.upgrade() else { return };
                if is_founded {
                    return router.pass_on_deferred();
                }
                router.expire_deferred();
            }
        });
        router
    }

    /// Returns `None` while the founding id is not known, or if there is no such shard.
    pub(super) fn client(&self, shard: u32) -> Option<&Client<M>> {
        let client = self.clients.get(shard as usize)?;
        if client.get().is_some() {
            return client.get();
        }

        let builder = self.service.builder(self.service.founding()?, shard, None);
        let builder = builder.with_readiness(false);
        Some(client.get_or_init(|| builder.connect(M::ID, M::VERSION, None, None)))
    }

    /// Returns the time for which a call waits for the founding id.
    fn patience(&self, options: &CallOptions) -> Duration {
        options.timeout.unwrap_or(self.service.hosts.config.consensus.forward_timeout)
    }

    /// Waits for the founding id, and returns the client of a shard.
    async fn wait_for_client(
        &self,
        shard: u32,
        options: &CallOptions,
    ) -> Result<&Client<M>, Error> {
        let service = &self.service;
        if service.founding().is_none() {
            let founded = async { timeout(self.patience(options), service.founded()).await };
            let founded = service.tasks.until_cancelled(founded).await.ok_or(Error::NetworkGone)?;
            founded.map_err(|_| Error::Timeout(service.waiting().unwrap_or_default()))?;
        }

        // The caller may use the client before this router's task has run.
        self.pass_on_deferred();
        self.client(shard).ok_or(Error::NoSuchShard { shard, shards: M::SHARDS })
    }

    fn submit(&self, shard: u32, command: M::Command, options: &CallOptions) -> CommandFuture<M> {
        let mut deferred = self.deferred.lock();
        let Some(waiting) = &mut *deferred else {
            drop(deferred);
            return self.send(shard, command, options);
        };
        if waiting.len() >= MAX_DEFERRED {
            return self.offline(command);
        }

        let (caller, sent) = oneshot::channel();
        let options = options.clone();
        waiting.push(DeferredCommand { shard, command, options, since: Instant::now(), caller });

        let ended = self.service.tasks.token().clone();
        SyncFuture::new(async move {
            let sent = ended.run_until_cancelled(sent).await.and_then(Result::ok);
            sent.ok_or(CommandError::GroupTerminated)?.await
        })
    }

    fn send(&self, shard: u32, command: M::Command, options: &CallOptions) -> CommandFuture<M> {
        let Some(client) = self.client(shard) else {
            return self.offline(command);
        };

        let mode = options.once.as_ref().map_or(CommandMode::Plain, CommandMode::Once);
        let sender = CommandSender::new(client.connection().core.clone(), options.timeout);
        SyncFuture::new(sender.execute(command, mode))
    }

    /// The lock is held throughout, so that no later command overtakes these.
    fn pass_on_deferred(&self) {
        let mut deferred = self.deferred.lock();
        for DeferredCommand { shard, command, options, since, caller } in
            deferred.take().into_iter().flatten()
        {
            // As in a group, dropping the future does not cancel the command.
            drop(caller.send(self.send(shard, command, &options.left_after(since))));
        }
    }

    fn expire_deferred(&self) {
        let Some(waiting) = &mut *self.deferred.lock() else { return };
        let is_due =
            |call: &mut DeferredCommand<M>| call.since.elapsed() >= self.patience(&call.options);
        for DeferredCommand { command, caller, .. } in waiting.extract_if(.., is_due) {
            drop(caller.send(self.offline(command)));
        }
    }

    fn offline(&self, command: M::Command) -> CommandFuture<M> {
        failed(CommandError::Offline(vec![command], self.service.cause()))
    }
}

fn failed<M: ShardedMethods>(error: CommandError<M>) -> CommandFuture<M> {
    SyncFuture::new(std::future::ready(Err(error)))
}

#[derive(Clone, Debug, Default)]
struct CallOptions {
    once: Option<OnceKey>,
    is_weak: bool,
    /// `None` for the group's timeouts.
    timeout: Option<Duration>,
}

impl CallOptions {
    /// Deducts from the timeout the time for which a call has waited.
    fn left_after(self, since: Instant) -> Self {
        Self { timeout: self.timeout.map(|limit| limit.saturating_sub(since.elapsed())), ..self }
    }

    fn apply<M: ShardedMethods>(&self, client: &Client<M>) -> Client<M> {
        let client = if self.is_weak { client.with_weak_queries() } else { client.clone() };
        match self.timeout {
            Some(timeout) => client.with_timeout(timeout),
            None => client,
        }
    }
}

/// Calls a sharded service. Cheap to clone.
///
/// For each shard it is a [`Client`] of that group, with its promises and its errors: the commands of one node
/// reach one shard in call order. Until it has reached a host of a founded service, calls wait for
/// `forward_timeout`, and then fail with `Offline`.
#[derive(derive_more::Debug)]
#[debug("ShardedClient({})", router.service.hosts.name)]
pub struct ShardedClient<M: ShardedMethods> {
    router: Arc<ShardRouter<M>>,
    options: CallOptions,
}

impl<M: ShardedStruct> ShardedClient<M> {
    pub(super) fn new(router: Arc<ShardRouter<M>>) -> Self {
        Self { router, options: CallOptions::default() }
    }

    fn with(&self, options: CallOptions) -> Self {
        Self { router: self.router.clone(), options }
    }

    /// Resolves when the client has reached a host of the founded service. It does not wait for any shard.
    pub fn online(&self) -> Wait<()> {
        let founded = self.router.service.founded();
        let ended = self.router.service.tasks.token().clone();
        Wait::new(async move { _ = founded.await }, ended, || Ended)
    }

    /// Returns the reason why the client is not [online](Self::online).
    #[must_use]
    pub fn refusal(&self) -> Option<String> {
        self.router.service.waiting()
    }

    /// Returns a handle whose commands are applied once for this [key](OnceKey). Each shard keeps its own keys.
    pub fn once(&self, key: impl Into<OnceKey>) -> ShardedClientOf<M> {
        M::__client(self.with(CallOptions { once: Some(key.into()), ..self.options.clone() }))
    }

    /// Returns a handle whose queries are [weak](Client::weak).
    #[must_use]
    pub fn weak(&self) -> ShardedClientOf<M> {
        M::__client(self.with(CallOptions { is_weak: true, ..self.options.clone() }))
    }

    /// Returns the number of shards.
    #[must_use]
    pub const fn shard_count(&self) -> u32 {
        M::SHARDS
    }

    /// Returns the shard of a key.
    ///
    /// # Errors
    /// If the key cannot be encoded.
    pub fn shard_of(&self, key: &M::Key) -> Result<u32, EncodeError> {
        shard_of(key, M::SHARDS)
    }

    /// Returns the client of one shard, with this handle's timeout. It has the commands without a key, all
    /// queries, and the shard's outboxes. Call `once` on that client, not before.
    ///
    /// # Errors
    /// [`Error::NoSuchShard`], or [`Error::Timeout`] unless the client is [online](Self::online) within
    /// `forward_timeout`. [`Error::Refused`] after `once`.
    pub fn shard(
        &self,
        shard: u32,
    ) -> impl Future<Output = Result<ClientOf<M>, Error>> + Send + 'static + use<M> {
        let Self { router, options } = self.clone();
        async move {
            if options.once.is_some() {
                return Err(Error::Refused(
                    "call `once` after `shard`, which would drop its key".into(),
                ));
            }
            Ok(M::__over(options.apply(router.wait_for_client(shard, &options).await?)))
        }
    }
}

impl<M: ShardedStruct> WithTimeout for ShardedClient<M> {
    fn with_timeout(&self, timeout: Duration) -> Self {
        self.with(CallOptions { timeout: Some(timeout), ..self.options.clone() })
    }
}

impl<M: ShardedMethods> Clone for ShardedClient<M> {
    fn clone(&self) -> Self {
        Self { router: self.router.clone(), options: self.options.clone() }
    }
}

/// Executes a command on a shard. `reply` extracts its response from the enum of all responses.
pub fn command<M: ShardedStruct, R: 'static>(
    client: &ShardedClient<M>,
    shard: Result<u32, EncodeError>,
    command: M::Command,
    reply: fn(M::Response) -> Option<R>,
) -> impl Future<Output = Result<R, CommandError<M>>> + Send + Sync + 'static + use<M, R> {
    let committed = match shard {
        Ok(shard) => client.router.submit(shard, command, &client.options),
        Err(error) => failed(CommandError::Encoding(vec![command], error)),
    };
    async move {
        let committed = committed.await?;
        let index = committed.index();
        reply(committed.response).ok_or(CommandError::Undecodable { index })
    }
}

/// Runs a query on a shard. `answer` extracts its result from the enum of all results.
pub fn query<M: ShardedStruct, R: 'static>(
    client: &ShardedClient<M>,
    shard: Result<u32, EncodeError>,
    query: M::Query,
    answer: fn(M::QueryResult) -> Option<R>,
) -> impl Future<Output = Result<R, QueryError<M>>> + Send + Sync + 'static + use<M, R> {
    let ShardedClient { router, options } = client.clone();
    async move {
        let shard = shard.map_err(|error| QueryError::Encoding(query.clone(), error))?;
        let service = router.service.clone();
        let client = SyncFuture::new(async move {
            let since = Instant::now();
            let client = router.wait_for_client(shard, &options).await?;
            Ok(options.left_after(since).apply(client))
        });
        match client.await {
            Ok(client) => typed::query(GroupRoute::Client(client), query, answer).await,
            Err(Error::NetworkGone) => Err(QueryError::GroupTerminated),
            Err(_) => Err(QueryError::Offline(query, service.cause())),
        }
    }
}

/// Runs a query on all shards, and returns their results in their order.
pub fn query_all<M: ShardedStruct, R: Send + 'static>(
    client: &ShardedClient<M>,
    asked: M::Query,
    answer: fn(M::QueryResult) -> Option<R>,
) -> impl Future<Output = Result<Vec<R>, QueryError<M>>> + Send + Sync + 'static + use<M, R> {
    let each = (0..M::SHARDS).map(|shard| query(client, Ok(shard), asked.clone(), answer));
    SyncFuture::new(try_join_all(each))
}

/// Returns the outboxes of all shards at this position in `StateMachine::__outboxes`.
pub fn outbox<M: ShardedStruct, O: OutboxType>(
    client: &ShardedClient<M>,
    position: usize,
) -> ShardedOutbox<O::Item> {
    let router = client.router.clone();
    let open = move |shard| Some(typed::outbox::<_, O>(router.client(shard)?, position));
    ShardedOutbox::new(client.router.service.clone(), Arc::new(open))
}
