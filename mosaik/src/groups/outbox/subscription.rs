//! Reading an outbox, on a member or a client.

use std::{
    collections::VecDeque,
    ops::Deref,
    pin::Pin,
    sync::Arc,
    task::{Context, Poll},
    time::Duration,
};

use futures::{FutureExt, Stream, StreamExt, future::BoxFuture, stream, stream::BoxStream};
use tokio::{
    sync::watch,
    time::{sleep, timeout},
};

use super::{
    Offset, OutboxField,
    command::{OutboxCommand, OutboxOperation, OutboxResponse},
    field::{OutboxBatch, OutboxRead, OutboxSource, WAIT, function_name},
    value::MAX_NAME_BYTES,
};
use crate::{
    functions::ErrorText,
    groups::{
        CallOutcome, MemberState, StateMachine, StateMachineMessage, When, clients::ReadError,
        link::GroupRoute,
    },
    util::sync::Mutex,
};

/// The most items of a named subscription from the first that is not done. Beyond it, it ends.
const MAX_PENDING: usize = 65_536;
/// The shortest time between two writes of a cursor, and the pause before a command is repeated.
const WRITE_INTERVAL: Duration = Duration::from_millis(50);

/// An error of an [`OutboxHandle`] or a [`Subscription`]. All but `Trimmed` end a subscription.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum OutboxError {
    /// Items were trimmed before this subscriber got them. It continues with the oldest that is kept.
    #[error(
        "{lost} items were trimmed before the subscriber got them; raise `keep`, or read sooner"
    )]
    Trimmed {
        /// Their number.
        lost: u64,
    },
    /// A later subscription has taken the name, or the name was removed.
    #[error("another subscription has taken this subscriber's name")]
    Displaced,
    /// The name is longer than 256 bytes, or the outbox has 1,024 others.
    #[error("the name is longer than 256 bytes, or the outbox has 1,024 others; remove one")]
    NameRefused,
    /// The subscription has yielded 65,536 items since one that is still not done.
    #[error("the item {0} is not done after 65,536 later ones; call `done` on every item")]
    NotDone(Offset),
    /// The group has not responded in time. A subscription waits instead.
    #[error("the group did not respond in time")]
    Offline,
    /// The group's version lacks the outbox, or its items do not fit this program's type.
    #[error("the outbox cannot be read: {0}")]
    Unreadable(String),
    /// The group or its client has ended on this node.
    #[error("the group has ended on this node")]
    GroupTerminated,
}

impl From<OutboxError> for ErrorText {
    fn from(error: OutboxError) -> Self {
        Self::of(&error)
    }
}

type BatchResult<T> = Result<OutboxBatch<T>, OutboxError>;
/// Waits for a batch for as long as the group is offline. It keeps the member or client alive.
type ReadBatch<T> = dyn Fn(OutboxRead) -> BoxFuture<'static, BatchResult<T>> + Send + Sync;

/// An [`Outbox`](super::Outbox) of a group. The group's handle has a method of the field's name that
/// returns it. Like that handle, it keeps the member or client alive.
#[derive(Clone, derive_more::Debug)]
#[debug("OutboxHandle({name})")]
pub struct OutboxHandle<T> {
    core: Arc<MemberState>,
    name: &'static str,
    read: Arc<ReadBatch<T>>,
}

impl<T: StateMachineMessage> OutboxHandle<T> {
    pub(crate) fn new<M: StateMachine>(route: GroupRoute<M>, field: &OutboxField<M>) -> Self {
        let (core, name) = (route.core().clone(), field.names[0]);
        let read: Arc<ReadBatch<T>> = match route {
            GroupRoute::Member(group) => {
                let source = OutboxSource::new(&core, group.shared().published().clone(), field);
                Arc::new(move |request| {
                    read_local(source.clone(), group.when().clone(), request).boxed()
                })
            }
            GroupRoute::Client(client) => {
                let caller = Arc::new(client.connection().caller(&function_name(name)));
                Arc::new(move |request| {
                    let (connection, caller) = (client.connection().clone(), caller.clone());
                    let read = async move {
                        let (caller, request) = (&caller, &request);
                        let attempt = |peer, limit| async move {
                            Ok(caller.call(peer, request.clone(), limit).await?)
                        };
                        let limit = WAIT + connection.core.config().consensus().lease();
                        connection.read(limit, attempt).await.map_err(|error| match error {
                            ReadError::Encoding(error) => {
                                OutboxError::Unreadable(error.to_string())
                            }
                            ReadError::Unanswerable(why) => OutboxError::Unreadable(why),
                        })
                    };
                    read.boxed()
                })
            }
        };
        Self { core, name, read }
    }

    /// Subscribes under a name, whose cursor the group keeps: the items begin with the first that was
    /// not marked [done](Delivery::done). A new name begins with the oldest item.
    ///
    /// The first poll takes the name from any other subscription.
    pub fn subscribe(&self, name: impl Into<String>) -> Subscription<T> {
        self.subscription(Offset::START, Some(name.into()))
    }

    /// Subscribes to the items after an offset, without a name.
    pub fn after(&self, offset: Offset) -> Subscription<T> {
        self.subscription(offset, None)
    }

    /// Returns the offset of the last committed item. Pass it to [`after`](Self::after) to read from now.
    ///
    /// # Errors
    /// [`OutboxError::Offline`] after `query_timeout`.
    pub async fn end(&self) -> Result<Offset, OutboxError> {
        let read = self.read(OutboxRead { after: None, holder: None });
        let read = timeout(self.core.config().consensus().query_timeout, read).await;
        Ok(read.or(Err(OutboxError::Offline))??.after)
    }

    /// Removes a name and its cursor.
    ///
    /// # Errors
    /// [`OutboxError::Offline`] after `forward_timeout`; it may still be removed.
    pub async fn unsubscribe(&self, name: impl Into<String>) -> Result<(), OutboxError> {
        self.execute(OutboxOperation::Remove { name: name.into() }).await.map(drop)
    }

    async fn read(&self, request: OutboxRead) -> BatchResult<T> {
        let read = self.core.tasks().until_cancelled((self.read)(request));
        read.await.ok_or(OutboxError::GroupTerminated)?
    }

    async fn execute(&self, operation: OutboxOperation) -> Result<OutboxResponse, OutboxError> {
        let lacking = || OutboxError::Unreadable("the group's version lacks it".into());
        match self.core.execute_encoded(OutboxCommand::encode(self.name, operation)).await {
            Some(CallOutcome::Applied { reply, .. }) => reply.decode().map_err(|_| lacking()),
            Some(CallOutcome::Rejected { .. }) => Err(lacking()),
            Some(CallOutcome::Outdated(why)) => Err(OutboxError::Unreadable(why.into())),
            _ if self.core.tasks().token().is_cancelled() => Err(OutboxError::GroupTerminated),
            _ => Err(OutboxError::Offline),
        }
    }

    /// Repeats an operation while the group is offline, or has not switched to a format with the outbox.
    async fn execute_until_applied(
        &self,
        operation: OutboxOperation,
    ) -> Result<OutboxResponse, OutboxError> {
        loop {
            match self.execute(operation.clone()).await {
                Err(OutboxError::Offline) => sleep(WRITE_INTERVAL).await,
                response => return response,
            }
        }
    }

    fn subscription(&self, position: Offset, name: Option<String>) -> Subscription<T> {
        let cursor = name.is_some().then(|| Arc::new(CursorTracker::default()));
        let reader = OutboxReader {
            outbox: self.clone(),
            position,
            unclaimed: name,
            holder: None,
            cursor: cursor.clone(),
            items: VecDeque::new(),
        };
        let items = stream::unfold(Some(reader), |reader| async move {
            let mut reader = reader?;
            let next = reader.next().await;
            let goes_on = matches!(next, Ok(_) | Err(OutboxError::Trimmed { .. }));
            Some((next, goes_on.then_some(reader)))
        });
        Subscription { items: items.fuse().boxed(), cursor, limit: self.core.limit() }
    }
}

async fn read_local<T: StateMachineMessage>(
    source: OutboxSource,
    when: When,
    request: OutboxRead,
) -> BatchResult<T> {
    loop {
        if let Some(batch) = source.read(&request, usize::MAX).await {
            return Ok(batch);
        }
        when.online().or_ended().await.or(Err(OutboxError::GroupTerminated))?;
    }
}

/// The state of a [`Subscription`].
struct OutboxReader<T> {
    outbox: OutboxHandle<T>,
    /// The offset of the last item that was received.
    position: Offset,
    /// The subscriber's name until it is claimed, and then `holder` has it.
    unclaimed: Option<String>,
    holder: Option<(String, u64)>,
    cursor: Option<Arc<CursorTracker>>,
    items: VecDeque<(Offset, T)>,
}

impl<T: StateMachineMessage> OutboxReader<T> {
    async fn next(&mut self) -> Result<Delivery<T>, OutboxError> {
        if let Some((name, cursor)) = self.unclaimed.take().zip(self.cursor.clone()) {
            self.claim(name, &cursor).await?;
        }
        loop {
            if let Some((offset, item)) = self.items.pop_front() {
                self.cursor.iter().try_for_each(|cursor| cursor.add(offset))?;
                return Ok(Delivery { offset, item, cursor: self.cursor.clone() });
            }
            let request = OutboxRead { after: Some(self.position), holder: self.holder.clone() };
            let OutboxBatch { after, lost, items, is_displaced } =
                self.outbox.read(request).await?;
            if let Some(cursor) = self.cursor.as_ref().filter(|_| is_displaced) {
                cursor.written.send_modify(|written| *written = Err(OutboxError::Displaced));
                return Err(OutboxError::Displaced);
            }
            self.position = items.last().map_or(after, |(offset, _)| *offset);
            self.items = items.into();
            if lost > 0 {
                self.cursor
                    .iter()
                    .try_for_each(|it| it.add(after).and_then(|()| it.finish(after)))?;
                return Err(OutboxError::Trimmed { lost });
            }
        }
    }

    async fn claim(&mut self, name: String, cursor: &CursorTracker) -> Result<(), OutboxError> {
        if name.len() > MAX_NAME_BYTES {
            return Err(OutboxError::NameRefused);
        }
        let claimed =
            self.outbox.execute_until_applied(OutboxOperation::Claim { name: name.clone() });
        let OutboxResponse::Claimed { done, holder } = claimed.await? else {
            return Err(OutboxError::NameRefused);
        };
        (self.position, self.holder) = (done, Some((name.clone(), holder)));
        let (outbox, mut marked, written) =
            (self.outbox.clone(), cursor.marked.subscribe(), cursor.written.clone());
        // It writes the last mark even after the subscription is dropped.
        self.outbox.core.tasks().spawn("groups.cursor", async move {
            while written.borrow().is_ok() && marked.changed().await.is_ok() {
                let offset = *marked.borrow_and_update();
                match outbox
                    .execute(OutboxOperation::Done { name: name.clone(), holder, offset })
                    .await
                {
                    Ok(OutboxResponse::Refused) => {
                        drop(written.send_replace(Err(OutboxError::Displaced)))
                    }
                    Ok(_) => written.send_modify(|it| *it = it.clone().map(|_| offset)),
                    Err(OutboxError::Offline) if marked.has_changed().is_ok() => {
                        marked.mark_changed()
                    }
                    Err(error) => drop(written.send_replace(Err(error))),
                }
                sleep(WRITE_INTERVAL).await;
            }
        });
        Ok(())
    }
}

/// Tracks the items of a named subscription that are done, in any order.
#[derive(Debug)]
struct CursorTracker {
    /// The items from the first that is not done, each with whether it is.
    pending: Mutex<VecDeque<(Offset, bool)>>,
    /// All items up to this one are done.
    marked: watch::Sender<Offset>,
    /// The part of that which the group has, or the reason why it takes no more.
    written: watch::Sender<Result<Offset, OutboxError>>,
}

impl Default for CursorTracker {
    fn default() -> Self {
        let (marked, written) = (watch::Sender::default(), watch::Sender::new(Ok(Offset::START)));
        Self { pending: Mutex::default(), marked, written }
    }
}

impl CursorTracker {
    fn add(&self, offset: Offset) -> Result<(), OutboxError> {
        self.written.borrow().clone()?;
        let mut pending = self.pending.lock();
        if pending.len() >= MAX_PENDING {
            return Err(OutboxError::NotDone(pending[0].0));
        }
        pending.push_back((offset, false));
        Ok(())
    }

    fn finish(&self, offset: Offset) -> Result<(), OutboxError> {
        self.written.borrow().clone()?;
        let mut pending = self.pending.lock();
        if let Ok(position) = pending.binary_search_by_key(&offset, |(offset, _)| *offset) {
            pending[position].1 = true;
        }
        let done = pending.iter().take_while(|(_, is_done)| *is_done).count();
        if let Some((last, _)) = pending.drain(..done).next_back() {
            self.marked.send_replace(last);
        }
        Ok(())
    }
}

/// The items of an outbox, in order and each once, also across the loss of a leader or a member.
///
/// It reads only as fast as it is polled, and waits while the group is offline. It ends after any error
/// but [`OutboxError::Trimmed`]. Polling it is cancel safe.
#[derive(derive_more::Debug)]
#[debug("Subscription {{ .. }}")]
#[must_use = "a subscription does nothing unless it is polled"]
pub struct Subscription<T> {
    items: BoxStream<'static, Result<Delivery<T>, OutboxError>>,
    cursor: Option<Arc<CursorTracker>>,
    limit: Duration,
}

impl<T> Subscription<T> {
    /// Waits until the group has the cursor as [`Delivery::done`] has moved it so far.
    ///
    /// # Errors
    /// [`OutboxError::Displaced`], or [`OutboxError::Offline`] after `forward_timeout`.
    pub fn flush(&self) -> impl Future<Output = Result<(), OutboxError>> + Send + 'static + use<T> {
        let cursor = self.cursor.as_ref().map(|it| (*it.marked.borrow(), it.written.subscribe()));
        let limit = self.limit;
        async move {
            let Some((marked, mut written)) = cursor else { return Ok(()) };
            let has_ended =
                written.wait_for(|it| !it.as_ref().is_ok_and(|offset| *offset < marked));
            let written = timeout(limit, has_ended).await.or(Err(OutboxError::Offline))?;
            written.or(Err(OutboxError::GroupTerminated))?.clone().map(drop)
        }
    }
}

impl<T> Stream for Subscription<T> {
    type Item = Result<Delivery<T>, OutboxError>;

    fn poll_next(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        self.items.poll_next_unpin(cx)
    }
}

/// An item of a [`Subscription`], to which it dereferences.
#[derive(Debug)]
pub struct Delivery<T> {
    offset: Offset,
    item: T,
    cursor: Option<Arc<CursorTracker>>,
}

impl<T> Delivery<T> {
    /// Returns the item's offset. Pass it to outside systems, so that they can ignore a repetition.
    #[must_use]
    pub const fn offset(&self) -> Offset {
        self.offset
    }

    /// Marks the item as done, and returns it. The name's cursor passes it once all earlier items are
    /// done too. The cursor is written in the background, so after a crash the items of the last moments
    /// come again; [`Subscription::flush`] waits for it.
    ///
    /// # Errors
    /// [`OutboxError::Displaced`] if the subscription knows that it has lost its name.
    pub async fn done(self) -> Result<T, OutboxError> {
        // A subscriber with a backlog never waits otherwise, and its cursor would not be written.
        tokio::task::consume_budget().await;
        self.cursor.iter().try_for_each(|cursor| cursor.finish(self.offset))?;
        Ok(self.item)
    }
}

impl<T> Deref for Delivery<T> {
    type Target = T;

    fn deref(&self) -> &T {
        &self.item
    }
}
