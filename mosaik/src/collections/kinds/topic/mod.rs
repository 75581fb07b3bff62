//! A replicated topic: an [outbox](crate::groups::Outbox) as a collection.

pub(crate) mod encoding;
#[cfg(any(test, feature = "fuzzing"))]
mod fuzzing;
mod state;

use bytes::{BufMut, BytesMut};
use serde::{Deserialize, Serialize};

use crate::{
    collections::{
        handles::{
            collection::in_transactions,
            extend::{Extending, extend},
            handle::handle,
        },
        store::{Port, collection::TopicField, writing::Writing},
        types::{command::Command, value::Value, version::Version, wire::put_value},
    },
    groups::{Offset, OutboxError, OutboxHandle, Subscription},
    schema::EncodeError,
};

pub(super) use self::state::op;
pub use self::state::{TopicChange, TopicKind, TopicState};

/// Items in one order, which subscribers read from an offset or from the cursor of their name: a stream
/// that outlasts its producers and consumers. See the [guide](crate::guide::services#topics).
///
/// It needs a strict quorum, by default of three writers. Unless it has
/// [limits](crate::collections::CollectionConfig::keep), it keeps every item that a stored cursor has yet to pass.
///
/// ```
/// use mosaik::{Network, collections::{CollectionConfig, Topic}, futures::StreamExt, groups::Quorum};
///
/// # #[tokio::main(flavor = "current_thread")]
/// # async fn main() -> anyhow::Result<()> {
/// # let network = Network::builder("topic-docs").offline().build().await?;
/// let config = CollectionConfig::default().with_quorum(Quorum::Strict(1));
/// let orders = Topic::<String>::new_with_config(&network, "orders", config);
/// orders.when().online().await;
/// let offset = orders.push("tea".into()).await?;
///
/// let mut billing = orders.subscribe_or_wait("billing");
/// let order = billing.next().await.expect("it ends only after an error")?;
/// assert_eq!(order.offset(), offset);
/// assert_eq!(order.done().await?, "tea");
/// # Ok(())
/// # }
/// ```
pub struct Topic<T: Value, const IS_WRITER: bool = true> {
    pub(super) port: Port<TopicKind<T>>,
}

handle!([T: Value] Topic [T] of TopicKind<T>, TopicCommand<T>);

/// Writes are submitted when the method is called, in call order; dropping the future discards the
/// response and does not cancel the write.
impl<T: Value> Topic<T, true> {
    /// Appends an item, and returns its offset.
    ///
    /// # Errors
    /// See [`Error`](crate::collections::Error). A topic without limits is [`Full`](crate::collections::Error::Full)
    /// while a cursor is 64 MiB behind.
    pub fn push(&self, item: T) -> Writing<Offset, T> {
        let command = self.port.command(&TopicCommand::Push(&item));
        self.port.request(item, command).map(|(_, offset)| offset)
    }

    /// Appends items in order. Up to 4 MiB form one atomic write. Larger input is split into
    /// consecutive writes, and the version of the last is returned.
    ///
    /// # Errors
    /// See [`Error`](crate::collections::Error); the items that were not appended are returned in the error.
    pub fn extend<I: IntoIterator<Item = T>>(&self, items: I) -> Extending<T> {
        extend(&self.port, op::PUSH, items, put_value)
    }
}

impl<T: Value, const IS_WRITER: bool> Topic<T, IS_WRITER> {
    fn outbox(&self) -> OutboxHandle<T> {
        let store = self.port.store();
        let name = self.port.name();
        let field = self.port.field();
        if let Some(client) = store.client() {
            return OutboxHandle::of_client(client.clone(), name, state::address(field));
        }

        let current = store.published().current::<TopicKind<T>>(field);
        let source = state::source(store.member(), name, field, current);
        OutboxHandle::of_member(source, store.core().clone(), store.clone())
    }

    /// Like [`OutboxHandle::subscribe`].
    pub fn subscribe(&self, name: impl Into<String>) -> Subscription<T> {
        self.outbox().subscribe(name)
    }

    /// Like [`OutboxHandle::subscribe_or_wait`].
    pub fn subscribe_or_wait(&self, name: impl Into<String>) -> Subscription<T> {
        self.outbox().subscribe_or_wait(name)
    }

    /// Like [`OutboxHandle::after`].
    pub fn after(&self, offset: Offset) -> Subscription<T> {
        self.outbox().after(offset)
    }

    /// Returns the offset of the last committed item.
    ///
    /// # Errors
    /// See [`OutboxHandle::end`].
    pub async fn end(&self) -> Result<Offset, OutboxError> {
        self.outbox().end().await
    }

    /// Removes a name and its cursor.
    ///
    /// # Errors
    /// See [`OutboxHandle::unsubscribe`].
    pub async fn unsubscribe(&self, name: impl Into<String>) -> Result<(), OutboxError> {
        self.outbox().unsubscribe(name).await
    }

    /// Returns the number of items that are kept.
    #[must_use]
    pub fn len(&self) -> usize {
        self.port.read(TopicState::len)
    }

    /// Returns true if no item is kept.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// Returns the current state as a plain value, with its version.
    #[must_use]
    pub fn snapshot(&self) -> (TopicState<T>, Version) {
        self.port.keep()
    }
}

impl<T: Value, const IS_WRITER: bool> From<&Topic<T, IS_WRITER>> for OutboxHandle<T> {
    fn from(topic: &Topic<T, IS_WRITER>) -> Self {
        topic.outbox()
    }
}

/// A write of a [`Topic`] as a value.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub enum TopicCommand<T> {
    /// Appends an item.
    Push(T),
}

impl<T: Serialize> Command for TopicCommand<T> {
    fn put(&self, out: &mut BytesMut, _: u64) -> Result<(), EncodeError> {
        let Self::Push(item) = self;
        out.put_u8(op::PUSH);
        put_value(out, item)
    }
}

in_transactions! {
    /// A topic within a transaction.
    TopicTx [T], [T: Value] Topic [T] of TopicKind<T>, TopicCommand<T>
}

impl<T: Value> TopicTx<'_, T> {
    /// Appends an item, which is committed with the transaction's other writes.
    ///
    /// ```no_run
    /// # mod example {
    /// use mosaik::collections::{Set, Topic};
    ///
    /// #[mosaik::replicated("shop", quorum = 3)]
    /// struct Shop {
    ///     sold: Set<u32>,
    ///     sales: Topic<u32>,
    /// }
    ///
    /// async fn sell(shop: &ShopWriter, seat: u32) -> anyhow::Result<()> {
    ///     let sold = shop.transaction(|tx| {
    ///         tx.require(!tx.sold().contains(&seat), "the seat is sold")?;
    ///         tx.sold().insert(seat);
    ///         tx.sales().push(seat);
    ///         Ok(())
    ///     });
    ///     sold.await?;
    ///     Ok(())
    /// }
    /// # }
    /// ```
    pub fn push(&self, item: T) {
        self.0.sending([&item]).run(&TopicCommand::Push(&item));
    }
}

#[diagnostic::do_not_recommend]
impl<T: Value> TopicField for Topic<T> {}
