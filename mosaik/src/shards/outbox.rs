//! The outboxes of all shards, read as one.

use std::{
    ops::Deref,
    pin::Pin,
    sync::Arc,
    task::{Context, Poll, ready},
};

use futures::{
    FutureExt, Stream, StreamExt,
    future::{BoxFuture, try_join_all},
    stream::SelectAll,
};
use tokio::time::timeout;

use super::service::Service;
use crate::groups::{
    Delivery, Offset, OutboxError, OutboxHandle, StateMachineMessage, Subscription,
};

/// Returns one shard's outbox, once the founding id is known.
type OutboxOpener<T> = Arc<dyn Fn(u32) -> Option<OutboxHandle<T>> + Send + Sync>;

/// An [`Outbox`](crate::groups::Outbox) of a sharded service. Its client has a method of the field's name that
/// returns it.
///
/// Each shard has its own items, offsets and cursors. To read after an offset, use the outbox of one
/// [shard](super::ShardedClient::shard).
#[derive(Clone, derive_more::Debug)]
#[debug("ShardedOutbox({})", service.hosts.name)]
pub struct ShardedOutbox<T> {
    service: Arc<Service>,
    open: OutboxOpener<T>,
}

impl<T: StateMachineMessage> ShardedOutbox<T> {
    pub(super) fn new(service: Arc<Service>, open: OutboxOpener<T>) -> Self {
        Self { service, open }
    }

    /// Subscribes to all shards, as [`OutboxHandle::subscribe`] does to one.
    pub fn subscribe(&self, name: impl Into<String>) -> ShardedSubscription<T> {
        self.subscription(name.into(), OutboxHandle::subscribe)
    }

    /// Subscribes to all shards, as [`OutboxHandle::subscribe_or_wait`] does to one. Each shard chooses among
    /// the replicas by itself, so several may get items at once.
    pub fn subscribe_or_wait(&self, name: impl Into<String>) -> ShardedSubscription<T> {
        self.subscription(name.into(), OutboxHandle::subscribe_or_wait)
    }

    /// Removes a name and its cursor from all shards.
    ///
    /// # Errors
    /// [`OutboxError::Offline`] if a shard does not respond. Others may have removed it.
    pub async fn unsubscribe(&self, name: impl Into<String>) -> Result<(), OutboxError> {
        let name = name.into();
        let limit = self.service.hosts.config.consensus.forward_timeout;
        let outboxes = timeout(limit, self.clone().all()).await;
        let outboxes = outboxes.map_err(|_| OutboxError::Offline(self.service.cause()))??;
        try_join_all(outboxes.iter().map(|outbox| outbox.unsubscribe(&name))).await.map(drop)
    }

    async fn all(self) -> Result<Vec<OutboxHandle<T>>, OutboxError> {
        let founded = self.service.founded().or_ended().await;
        let outboxes =
            founded.ok().and_then(|_| (0..self.service.size.shards).map(&*self.open).collect());
        outboxes.ok_or(OutboxError::GroupTerminated)
    }

    fn subscription(
        &self,
        name: String,
        subscribe: fn(&OutboxHandle<T>, String) -> Subscription<T>,
    ) -> ShardedSubscription<T> {
        let outboxes = self.clone().all();
        let opening = async move {
            let items =
                |(shard, outbox)| ShardItems { shard, items: subscribe(&outbox, name.clone()) };
            Ok((0..).zip(outboxes.await?).map(items).collect())
        };
        ShardedSubscription { opening: Some(opening.boxed()), shards: SelectAll::new(), end: None }
    }
}

/// The subscription of one shard.
struct ShardItems<T> {
    shard: u32,
    items: Subscription<T>,
}

impl<T> Stream for ShardItems<T> {
    type Item = Result<ShardDelivery<T>, OutboxError>;

    fn poll_next(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        let shard = self.shard;
        self.items.poll_next_unpin(cx).map_ok(|delivery| ShardDelivery { shard, delivery })
    }
}

/// The items of all shards: a [`Subscription`] for each, merged. Those of one shard keep their order.
///
/// A shard that is down holds up only its own items. An error that ends one shard's subscription ends all.
#[derive(derive_more::Debug)]
#[debug("ShardedSubscription {{ .. }}")]
#[must_use = "a subscription does nothing unless it is polled"]
pub struct ShardedSubscription<T> {
    /// Waits for the founding id.
    opening: Option<BoxFuture<'static, Result<SelectAll<ShardItems<T>>, OutboxError>>>,
    shards: SelectAll<ShardItems<T>>,
    /// The error that has ended all.
    end: Option<OutboxError>,
}

impl<T> ShardedSubscription<T> {
    /// Like [`Subscription::flush`], for all shards.
    ///
    /// # Errors
    /// The first error of any shard.
    pub fn flush(&self) -> impl Future<Output = Result<(), OutboxError>> + Send + 'static + use<T> {
        let flushes = Vec::from_iter(self.shards.iter().map(|shard| shard.items.flush().boxed()));
        let end = self.end.clone();
        async move { try_join_all(flushes).await.and(end.map_or(Ok(()), Err)) }
    }
}

impl<T> Stream for ShardedSubscription<T> {
    type Item = Result<ShardDelivery<T>, OutboxError>;

    fn poll_next(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        if let Some(opening) = &mut self.opening {
            let opened = ready!(opening.poll_unpin(cx));
            self.opening = None;
            self.shards = opened.inspect_err(|error| self.end = Some(error.clone()))?;
        }

        let next = ready!(self.shards.poll_next_unpin(cx));
        if let Some(Err(error)) = &next
            && !matches!(error, OutboxError::Trimmed { .. } | OutboxError::Undecodable { .. })
        {
            self.shards.clear();
            self.end = Some(error.clone());
        }
        Poll::Ready(next)
    }
}

/// An item of a [`ShardedSubscription`], to which it dereferences.
#[derive(Debug)]
pub struct ShardDelivery<T> {
    shard: u32,
    delivery: Delivery<T>,
}

impl<T> ShardDelivery<T> {
    /// Returns the shard that has emitted the item.
    #[must_use]
    pub const fn shard(&self) -> u32 {
        self.shard
    }

    /// Returns the item's offset in its shard. Only the two together identify it.
    #[must_use]
    pub const fn offset(&self) -> Offset {
        self.delivery.offset()
    }

    /// Like [`Delivery::done`].
    ///
    /// # Errors
    /// As there.
    pub async fn done(self) -> Result<T, OutboxError> {
        self.delivery.done().await
    }
}

impl<T> Deref for ShardDelivery<T> {
    type Target = T;

    fn deref(&self) -> &T {
        &self.delivery
    }
}
