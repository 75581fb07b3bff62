//! Reading an outbox, on a member or a client.

use std::{
    any::Any,
    collections::VecDeque,
    ops::Deref,
    pin::Pin,
    sync::Arc,
    task::{Context, Poll},
    time::Duration,
};

use futures::{Stream, StreamExt, stream, stream::BoxStream};
use tokio::{
    sync::watch,
    time::{sleep, timeout},
};

use super::{
    Offset, OutboxField, OutboxItem, OutboxSource,
    command::{OutboxAddress, OutboxOperation, OutboxResponse},
    field::PublishedField,
    source::{
        DecodedItem, EncodedBatch, OutboxBatch, OutboxRead, encoded_function_name, function_name,
    },
    value::{ClaimStatus, MAX_NAME_BYTES},
};
use crate::{
    functions::ErrorText,
    groups::{
        CallOutcome, MemberState, StateMachine, StateMachineMessage,
        clients::{ClientHandle, Poller, ReadError},
        link::GroupRoute,
    },
    schema::sealed,
    util::sync::Mutex,
};

/// The most items of a named subscription from the first that is not done. Beyond it, it ends.
const MAX_PENDING: usize = 65_536;
/// The shortest time between two writes of a cursor, and the pause before a command is repeated.
const WRITE_INTERVAL: Duration = Duration::from_millis(50);

/// An error of an [`OutboxHandle`] or a [`Subscription`]. All but `Trimmed` and `Undecodable` end a subscription.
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
    /// This program's type cannot hold one item, such as a new variant. Polling again passes it, and
    /// marks it as done. A subscriber that ends here gets it again.
    #[error(
        "the item {offset} cannot be read: {reason}; run types that hold it, or poll again to pass it"
    )]
    #[non_exhaustive]
    Undecodable {
        /// The item's offset.
        offset: Offset,
        /// The part that the type lacks, or its own message.
        reason: String,
    },
    /// A later subscription has taken the name.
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

/// An [`Outbox`](super::Outbox) of a group. The group's handle has a method of the field's name that
/// returns it. Like that handle, it keeps the member or client alive.
#[derive(Clone, derive_more::Debug)]
#[debug("OutboxHandle({:?})", reads.core)]
pub struct OutboxHandle<T> {
    address: OutboxAddress,
    reads: Arc<Poller<OutboxRead, OutboxBatch<T>>>,
    /// On a client: for the batches that it cannot decode whole.
    encoded_reads: Option<Arc<Poller<OutboxRead, EncodedBatch>>>,
}

impl<T: StateMachineMessage> OutboxHandle<T> {
    pub(crate) fn of_field<M: StateMachine>(route: GroupRoute<M>, field: &OutboxField<M>) -> Self {
        let (core, name) = (route.core().clone(), field.names[0]);
        match route {
            GroupRoute::Member(group) => {
                let published = PublishedField::new(group.shared().published().clone(), field);
                Self::of_member(published.source::<T>(&core), core, Arc::new(group))
            }
            GroupRoute::Client(client) => {
                Self::of_client(client.handle().clone(), name, OutboxAddress::of_field(name))
            }
        }
    }

    /// `owner` is a handle of the member.
    pub(crate) fn of_member<S: OutboxItem<Value = T>>(
        source: OutboxSource<S>,
        core: Arc<MemberState>,
        owner: Arc<dyn Any + Send + Sync>,
    ) -> Self {
        let address = source.address.clone();
        let read = move |request| {
            let source = source.clone();
            async move { source.read(request, usize::MAX).await }
        };
        Self { address, reads: Arc::new(Poller::local(core, owner, read)), encoded_reads: None }
    }

    pub(crate) fn of_client(client: Arc<ClientHandle>, name: &str, address: OutboxAddress) -> Self {
        let encoded_reads =
            Some(Arc::new(Poller::remote(client.clone(), &encoded_function_name(name))));
        Self {
            address,
            reads: Arc::new(Poller::remote(client, &function_name(name))),
            encoded_reads,
        }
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
        let read = timeout(self.reads.core.config().consensus().query_timeout, read).await;
        Ok(read.or(Err(OutboxError::Offline))??.after)
    }

    /// Removes a name and its cursor. A subscription that still runs takes it again, as a new one.
    ///
    /// # Errors
    /// [`OutboxError::Offline`] after `forward_timeout`; it may still be removed.
    pub async fn unsubscribe(&self, name: impl Into<String>) -> Result<(), OutboxError> {
        self.execute(OutboxOperation::Remove { name: name.into() }).await.map(drop)
    }

    async fn read(&self, request: OutboxRead) -> Result<OutboxBatch<T>, OutboxError> {
        let read = self.reads.poll(request).await.ok_or(OutboxError::GroupTerminated)?;
        read.map_err(|error| match error {
            ReadError::Encoding(error) => OutboxError::Unreadable(error.to_string()),
            ReadError::Unanswerable(why) => OutboxError::Unreadable(why),
        })
    }

    /// Like [`Self::read`], with a result for each item. `None` if no member offers that.
    async fn read_each(&self, request: OutboxRead) -> Option<OutboxBatch<DecodedItem<T>>> {
        let batch = self.encoded_reads.as_ref()?.poll(request).await?.ok()?;
        sealed::within(self.reads.core.config().zone, || batch.decode())
    }

    async fn execute(&self, operation: OutboxOperation) -> Result<OutboxResponse, OutboxError> {
        let lacking = || OutboxError::Unreadable("the group's version lacks it".into());
        match self.reads.core.execute_encoded(self.address.command(&operation)).await {
            Some(CallOutcome::Applied { reply, .. }) => reply.decode().map_err(|_| lacking()),
            Some(CallOutcome::Rejected { .. }) => Err(lacking()),
            Some(CallOutcome::Outdated(why)) => Err(OutboxError::Unreadable(why.into())),
            _ if self.reads.core.tasks().token().is_cancelled() => {
                Err(OutboxError::GroupTerminated)
            }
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
            name: name.zip(cursor.clone()),
            holder: None,
            items: VecDeque::new(),
            reads_each: false,
            undecodable: None,
        };
        let items = stream::unfold(Some(reader), |reader| async move {
            let mut reader = reader?;
            let next = reader.next().await;
            let goes_on = matches!(
                next,
                Ok(_) | Err(OutboxError::Trimmed { .. } | OutboxError::Undecodable { .. })
            );
            Some((next, goes_on.then_some(reader)))
        });
        Subscription { items: items.fuse().boxed(), cursor, limit: self.reads.core.limit() }
    }
}

/// The state of a [`Subscription`].
struct OutboxReader<T> {
    outbox: OutboxHandle<T>,
    /// The offset of the last item that was received.
    position: Offset,
    /// The subscriber's name and its cursor, if it has a name.
    name: Option<(String, Arc<CursorTracker>)>,
    /// Its number as the holder of that name; `None` before its claim.
    holder: Option<u64>,
    items: VecDeque<(Offset, DecodedItem<T>)>,
    /// True once a batch has had an item that this program cannot hold.
    reads_each: bool,
    /// Such an item, if it was the last one that was reported.
    undecodable: Option<Offset>,
}

impl<T: StateMachineMessage> OutboxReader<T> {
    async fn next(&mut self) -> Result<Delivery<T>, OutboxError> {
        let cursor = self.name.as_ref().map(|(_, cursor)| cursor.clone());
        if self.holder.is_none() {
            self.claim().await?;
        }
        if let Some((offset, cursor)) = self.undecodable.take().zip(cursor.as_ref()) {
            cursor.finish(offset)?;
        }
        loop {
            if let Some((offset, item)) = self.items.pop_front() {
                cursor.iter().try_for_each(|cursor| cursor.add(offset))?;
                self.undecodable = item.is_err().then_some(offset);
                let item = item.map_err(|reason| OutboxError::Undecodable { offset, reason })?;
                return Ok(Delivery { offset, item, cursor });
            }
            let holder = self.name.as_ref().map(|(name, _)| name.clone()).zip(self.holder);
            let request = OutboxRead { after: Some(self.position), holder };
            let OutboxBatch { after, lost, items, claim } = self.read(request).await?;
            match claim.zip(cursor.as_ref()) {
                Some((ClaimStatus::Displaced, cursor)) => {
                    cursor.written.send_modify(|written| *written = Err(OutboxError::Displaced));
                    return Err(OutboxError::Displaced);
                }
                // After a restore, the position says nothing about the items that are done.
                Some((ClaimStatus::Unclaimed, cursor)) => {
                    cursor.begin(NO_HOLDER);
                    self.claim().await?;
                    continue;
                }
                Some((ClaimStatus::Held, _)) | None => {}
            }
            self.position = items.last().map_or(after, |(offset, _)| *offset);
            self.items = items.into();
            if lost > 0 {
                cursor.iter().try_for_each(|it| it.add(after).and_then(|()| it.finish(after)))?;
                return Err(OutboxError::Trimmed { lost });
            }
        }
    }

    async fn read(
        &mut self,
        request: OutboxRead,
    ) -> Result<OutboxBatch<DecodedItem<T>>, OutboxError> {
        if self.reads_each
            && let Some(batch) = self.outbox.read_each(request.clone()).await
        {
            return Ok(batch);
        }
        let whole = self.outbox.read(request.clone()).await;
        self.reads_each = whole.is_err();
        match whole {
            Ok(batch) => Ok(batch.map(Ok)),
            Err(error) => self.outbox.read_each(request).await.ok_or(error),
        }
    }

    /// Takes the name, if there is one, and continues at its cursor.
    async fn claim(&mut self) -> Result<(), OutboxError> {
        let Some((name, cursor)) = &self.name else { return Ok(()) };
        if name.len() > MAX_NAME_BYTES {
            return Err(OutboxError::NameRefused);
        }
        let claimed =
            self.outbox.execute_until_applied(OutboxOperation::Claim { name: name.clone() });
        let OutboxResponse::Claimed { done, holder } = claimed.await? else {
            return Err(OutboxError::NameRefused);
        };
        cursor.begin((holder, done));
        self.position = done;
        if self.holder.replace(holder).is_none() {
            let (marked, written) = (cursor.marked.subscribe(), cursor.written.clone());
            let writer = write_cursor(self.outbox.clone(), name.clone(), marked, written);
            self.outbox.reads.core.tasks().spawn("groups.cursor", writer);
        }
        Ok(())
    }
}

/// Writes each new mark, and the last one even after the subscription is dropped.
async fn write_cursor<T: StateMachineMessage>(
    outbox: OutboxHandle<T>,
    name: String,
    mut marked: watch::Receiver<CursorMark>,
    written: watch::Sender<Result<CursorMark, OutboxError>>,
) {
    while written.borrow().is_ok() && marked.changed().await.is_ok() {
        let mark @ (holder, offset) = *marked.borrow_and_update();
        if mark == NO_HOLDER {
            continue;
        }
        match outbox.execute(OutboxOperation::Done { name: name.clone(), holder, offset }).await {
            // The reader claims the name again, or has done so.
            Ok(OutboxResponse::Unclaimed) => {}
            Ok(OutboxResponse::Refused) if marked.borrow().0 != holder => {}
            Ok(OutboxResponse::Refused) => drop(written.send_replace(Err(OutboxError::Displaced))),
            Ok(_) => written.send_modify(|it| *it = it.clone().map(|it| it.max(mark))),
            Err(OutboxError::Offline) if marked.has_changed().is_ok() => marked.mark_changed(),
            Err(error) => drop(written.send_replace(Err(error))),
        }
        sleep(WRITE_INTERVAL).await;
    }
}

/// The number of a name's holder, and the offset up to which all items are done.
type CursorMark = (u64, Offset);
/// The mark while a claim is under way, which would refuse the marks of the earlier one.
const NO_HOLDER: CursorMark = (0, Offset::START);

/// Tracks the items of a named subscription that are done, in any order.
#[derive(Debug)]
struct CursorTracker {
    /// The items from the first that is not done, each with whether it is.
    pending: Mutex<VecDeque<(Offset, bool)>>,
    marked: watch::Sender<CursorMark>,
    /// The part of that which the group has, or the reason why it takes no more.
    written: watch::Sender<Result<CursorMark, OutboxError>>,
}

impl Default for CursorTracker {
    fn default() -> Self {
        let written = watch::Sender::new(Ok(NO_HOLDER));
        Self { pending: Mutex::default(), marked: watch::Sender::default(), written }
    }
}

impl CursorTracker {
    /// Begins at the cursor that a claim has found.
    fn begin(&self, claimed: CursorMark) {
        let mut pending = self.pending.lock();
        pending.clear();
        self.marked.send_if_modified(|mark| {
            *mark = claimed;
            false
        });
        self.written.send_modify(|written| *written = written.clone().map(|_| claimed));
    }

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
            self.marked.send_modify(|(_, offset)| *offset = last);
        }
        Ok(())
    }
}

/// The items of an outbox, in order and each once, also across the loss of a leader or a member.
///
/// It reads only as fast as it is polled, and waits while the group is offline. It ends after any error
/// but [`OutboxError::Trimmed`] and [`OutboxError::Undecodable`]. Polling it is cancel safe.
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
            let has_ended = written.wait_for(|it| !it.as_ref().is_ok_and(|mark| *mark < marked));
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
