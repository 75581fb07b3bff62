//! Reading an outbox, on a member or a client.

use std::{
    any::Any,
    collections::VecDeque,
    ops::Deref,
    pin::Pin,
    sync::{Arc, atomic::Ordering},
    task::{Context, Poll},
    time::Duration,
};

use futures::{
    Stream, StreamExt,
    future::OptionFuture,
    stream::{self, BoxStream},
};
use tokio::{
    sync::watch,
    time::{Instant, sleep, timeout},
};

use super::{
    OutboxItem, OutboxSource,
    cursor::{
        CursorMarks, CursorTracker, CursorWriter, ItemGuard, NO_HOLDER, WRITE_INTERVAL, execute,
    },
    lease::{self, LeaseRequest, SubscriberLease},
    skipped::{self, SkippedGuard, SkippedItems, SkippedList},
    source::{
        DecodedItem, EncodedBatch, OutboxBatch, OutboxRead, encoded_function_name, function_name,
    },
};
use crate::{
    functions::ErrorText,
    groups::{
        Access, GroupCaller, OfflineCause, StateMachineMessage,
        replica::outbox::{
            ClaimStatus, MAX_NAME_BYTES, Offset,
            command::{OutboxAddress, OutboxOperation, OutboxResponse},
        },
        services::clients::{ClientCounts, ClientHandle, Poller},
    },
    lifecycle::WorkGuard,
    schema::sealed,
};

/// The pause before a dropped item comes again.
const RETRY_PAUSE: Duration = Duration::from_secs(1);
/// The shortest time between two log lines about a subscription's dropped items.
const WARNING_INTERVAL: Duration = Duration::from_secs(60);

/// An error of an [`OutboxHandle`] or a [`Subscription`]. All but `Trimmed` and `Undecodable` end a subscription.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum OutboxError {
    /// Items were trimmed before this subscriber got them. It continues with the oldest that is kept.
    /// The cursor of its name has moved there, so it may also end here, and start again.
    #[error(
        "{lost} items were trimmed before the subscriber got them; raise `keep`, or read sooner"
    )]
    Trimmed {
        /// Their number.
        lost: u64,
    },
    /// This program's type cannot hold one item, such as a new variant. Polling again skips it, and the next
    /// subscription of this name that can decode it gets it first. A subscriber that ends here gets it again.
    ///
    /// The group remembers each item that a named subscriber skips, and `mosaik cursors` shows them.
    /// Such an item arrives after items with greater offsets. If you drop it without `done`, it waits
    /// for the subscription after that. To give such items up, move the cursor to where it is, or
    /// further.
    ///
    /// When one is trimmed, the leader logs a warning. The subscriber gets no `Trimmed`, because it may
    /// have skipped the item on purpose.
    ///
    /// An outbox remembers items while they and its subscribers number under 512. Beyond that, the
    /// subscriber logs an error with the offset, so that you can move its cursor back.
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
    /// A later subscription has taken the name, or an operator has moved its cursor.
    #[error("another subscription has taken this subscriber's name, or its cursor was moved")]
    Displaced,
    /// The name is longer than 256 bytes, or the outbox has 1,024 others.
    #[error("the name is longer than 256 bytes, or the outbox has 1,024 others; remove one")]
    NameRefused,
    /// The subscription has yielded 65,536 items since one that is still not done.
    #[error("the item {0} is not done after 65,536 later ones; call `done` on every item")]
    NotDone(Offset),
    /// The group has not responded in time. A subscription waits instead.
    #[error("{0}")]
    Offline(OfflineCause),
    /// The group's version lacks the outbox, or its items do not fit this program's type.
    #[error("the outbox cannot be read: {0}")]
    Unreadable(String),
    /// The group or its client has ended on this node.
    #[error("the group has ended on this node; if it has failed, `failure()` and the log say why")]
    GroupTerminated,
    /// This client lacks the ticket that the group requires for cursors. Nothing was changed.
    #[error(
        "this client lacks the ticket that `require_cursor_ticket` demands; add it, or read without a name"
    )]
    NotAllowed,
}

impl From<OutboxError> for ErrorText {
    fn from(error: OutboxError) -> Self {
        Self::of(&error)
    }
}

/// An [`Outbox`](crate::groups::replica::outbox::Outbox) of a group. The group's handle has a method of the field's name that
/// returns it. Like that handle, it keeps the member or client alive.
#[derive(Clone, derive_more::Debug)]
#[debug("OutboxHandle({:?})", reads.core)]
pub struct OutboxHandle<T> {
    pub(super) address: OutboxAddress,
    reads: Arc<Poller<OutboxRead, OutboxBatch<T>>>,
    /// On a client: for the batches that it cannot decode whole.
    encoded_reads: Option<Arc<Poller<OutboxRead, EncodedBatch>>>,
    leases: Arc<Poller<LeaseRequest, bool>>,
    skipped: Arc<Poller<String, SkippedList>>,
    /// `None` on a member.
    counts: Option<Arc<ClientCounts>>,
}

impl<T: StateMachineMessage> OutboxHandle<T> {
    /// `owner` is a handle of the member.
    pub(crate) fn of_member<S: OutboxItem<Value = T>>(
        source: OutboxSource<S>,
        core: Arc<GroupCaller>,
        owner: Arc<dyn Any + Send + Sync>,
    ) -> Self {
        let address = source.address.clone();
        let leased = source.clone();
        let lease = move |request| leased.clone().lease(request);
        let leases = Arc::new(Poller::local(core.clone(), owner.clone(), lease));
        let listed = source.clone();
        let list = move |name| listed.clone().skipped_by(name);
        let skipped = Arc::new(Poller::local(core.clone(), owner.clone(), list));

        let read = move |request| {
            let source = source.clone();
            async move { source.read(request).await }
        };
        Self {
            address,
            reads: Arc::new(Poller::local(core, owner, read)),
            encoded_reads: None,
            skipped,
            leases,
            counts: None,
        }
    }

    pub(crate) fn of_client(client: Arc<ClientHandle>, name: &str, address: OutboxAddress) -> Self {
        let encoded_reads =
            Some(Arc::new(Poller::remote(client.clone(), &encoded_function_name(name))));
        let limit = client.connection.core.limit();
        let leases =
            Arc::new(Poller::remote_within(client.clone(), &lease::function_name(name), limit));

        Self {
            address,
            counts: Some(client.connection.health.counts().clone()),
            skipped: Arc::new(Poller::remote(client.clone(), &skipped::function_name(name))),
            reads: Arc::new(Poller::remote(client, &function_name(name))),
            encoded_reads,
            leases,
        }
    }

    /// Subscribes under a name, whose cursor the group keeps: the items begin with the first that was
    /// not marked [done](Delivery::done). A new name begins with the oldest item.
    ///
    /// The first poll takes the name from any other subscription, and an item that is dropped comes again
    /// only in the next one. Most programs want [`subscribe_or_wait`](Self::subscribe_or_wait).
    pub fn subscribe(&self, name: impl Into<String>) -> Subscription<T> {
        self.subscription(Offset::START, Some(NamedSubscriber::new(self, name.into(), false)))
    }

    /// Like [`subscribe`](Self::subscribe), for replicas: it waits while another subscription of this kind
    /// holds the name. It takes over within a second after that has ended, or 10 s after its node has crashed.
    ///
    /// An item that is dropped without `done` comes again, after a second at the earliest.
    ///
    /// ```no_run
    /// use mosaik::futures::TryStreamExt;
    ///
    /// # async fn example(sales: mosaik::groups::OutboxHandle<String>) -> anyhow::Result<()> {
    /// let mut mailer = sales.subscribe_or_wait("mailer");
    /// while let Some(sale) = mailer.try_next().await? {
    ///     println!("mail {}: {}", sale.offset(), *sale);
    ///     sale.done().await?;
    /// }
    /// # Ok(()) }
    /// ```
    pub fn subscribe_or_wait(&self, name: impl Into<String>) -> Subscription<T> {
        self.subscription(Offset::START, Some(NamedSubscriber::new(self, name.into(), true)))
    }

    /// Subscribes to the items after an offset, without a name.
    ///
    /// ```no_run
    /// use mosaik::futures::TryStreamExt;
    ///
    /// # async fn example(sales: mosaik::groups::OutboxHandle<String>) -> anyhow::Result<()> {
    /// let mut new_sales = sales.after(sales.end().await?);
    /// while let Some(sale) = new_sales.try_next().await? {
    ///     println!("{}", *sale);
    /// }
    /// # Ok(()) }
    /// ```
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
        Ok(read.map_err(|_| self.read_timeout())??.after)
    }

    /// Removes a name and its cursor. A subscription that still runs takes it again, as a new one.
    ///
    /// # Errors
    /// [`OutboxError::Offline`] after `forward_timeout`; it may still be removed.
    pub async fn unsubscribe(&self, name: impl Into<String>) -> Result<(), OutboxError> {
        let name: String = name.into();
        self.execute(OutboxOperation::Remove { name: name.clone() }).await?;

        let list = timeout(self.core().limit(), self.skipped_by(&name)).await;
        let offsets = list.map_err(|_| self.read_timeout())??.offsets;
        skipped::forget(self.core(), &self.address, &name, offsets).await
    }

    async fn read(&self, request: OutboxRead) -> Result<OutboxBatch<T>, OutboxError> {
        let read = self.reads.poll(request).await.ok_or(OutboxError::GroupTerminated)?;
        let batch = read.map_err(|error| OutboxError::Unreadable(error.to_string()))?;
        self.count(&batch);
        Ok(batch)
    }

    pub(super) async fn skipped_by(&self, subscriber: &str) -> Result<SkippedList, OutboxError> {
        let list =
            self.skipped.poll(subscriber.into()).await.ok_or(OutboxError::GroupTerminated)?;
        // The read of the items reports members that cannot answer.
        Ok(list.unwrap_or_default())
    }

    /// Like [`Self::read`], with a result for each item. `None` if no member offers that.
    async fn read_each(&self, request: OutboxRead) -> Option<OutboxBatch<DecodedItem<T>>> {
        let batch = match self.encoded_reads.as_ref()?.poll(request).await? {
            Ok(batch) => batch,
            Err(error) => {
                tracing::debug!(?error, "no member sends the items of an outbox one by one");
                return None;
            }
        };
        let batch = sealed::within(self.reads.core.config().zone, || batch.decode());
        batch.inspect(|batch| self.count(batch))
    }

    fn count<Item>(&self, batch: &OutboxBatch<Item>) {
        if let Some(counts) = &self.counts {
            counts.items.fetch_add(batch.items.len() as u64, Ordering::Relaxed);
        }
    }

    /// Reads a batch whole, or else item by item. `reads_each` remembers which to try first.
    pub(super) async fn read_items(
        &self,
        request: OutboxRead,
        reads_each: &mut bool,
    ) -> Result<OutboxBatch<DecodedItem<T>>, OutboxError> {
        if *reads_each && let Some(batch) = self.read_each(request.clone()).await {
            return Ok(batch);
        }

        let whole = self.read(request.clone()).await;
        *reads_each = whole.is_err();
        match whole {
            Ok(batch) => Ok(batch.map(Ok)),
            Err(error) => self.read_each(request).await.ok_or(error),
        }
    }

    /// Waits a while for the items after an offset.
    #[cfg(feature = "axum")]
    pub(crate) async fn read_after(
        &self,
        offset: Offset,
    ) -> Result<OutboxBatch<DecodedItem<T>>, OutboxError> {
        self.read_items(OutboxRead { after: Some(offset), holder: None }, &mut false).await
    }

    pub(crate) fn core(&self) -> &Arc<GroupCaller> {
        &self.reads.core
    }

    async fn execute(&self, operation: OutboxOperation) -> Result<OutboxResponse, OutboxError> {
        execute(&self.reads.core, &self.address, operation).await
    }

    /// Returns the error of a read that has got no response in time.
    pub(crate) fn read_timeout(&self) -> OutboxError {
        OutboxError::Offline(self.core().cause(Access::StrongRead))
    }

    /// Repeats an operation while the group is offline, or has not switched to a format with the outbox.
    pub(super) async fn execute_until_applied(
        &self,
        operation: OutboxOperation,
    ) -> Result<OutboxResponse, OutboxError> {
        loop {
            match self.execute(operation.clone()).await {
                Err(OutboxError::Offline(_)) => sleep(WRITE_INTERVAL).await,
                response => return response,
            }
        }
    }

    fn subscription(&self, position: Offset, named: Option<NamedSubscriber>) -> Subscription<T> {
        let cursor = named.as_ref().map(|named| named.cursor.marks.clone());
        let reader = OutboxReader {
            outbox: self.clone(),
            position,
            named,
            items: VecDeque::new(),
            reads_each: false,
            undecodable: None,
            skipped: None,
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
        Subscription { items: items.fuse().boxed(), cursor, core: self.reads.core.clone() }
    }
}

/// The part of a subscription that only one with a name has.
struct NamedSubscriber {
    name: String,
    cursor: Arc<CursorTracker>,
    /// The parts of its task, until the first poll.
    unstarted: Option<(CursorWriter, Option<SubscriberLease>)>,
    /// The end of its lease, if it is of the kind that waits.
    valid_until: Option<watch::Receiver<Instant>>,
    /// Its number as the holder of the name; `None` before its claim.
    holder: Option<u64>,
    warned_at: Option<Instant>,
}

impl NamedSubscriber {
    fn new<T>(outbox: &OutboxHandle<T>, name: String, waits: bool) -> Self {
        let (cursor, writer) =
            CursorTracker::new(outbox.reads.core.clone(), outbox.address.clone(), name.clone());
        let lease = waits.then(|| SubscriberLease::new(outbox.leases.clone(), name.clone()));
        let valid_until = lease.as_ref().map(|lease| lease.valid_until.subscribe());
        Self {
            name,
            cursor,
            unstarted: Some((writer, lease)),
            valid_until,
            holder: None,
            warned_at: None,
        }
    }

    /// Waits until the subscriber may begin an item: while it has its lease, and its node does not drain.
    async fn admit(&mut self, core: &GroupCaller) -> Result<WorkGuard, OutboxError> {
        if let Some(valid_until) = &mut self.valid_until
            && valid_until.wait_for(|end| *end > Instant::now()).await.is_err()
        {
            self.cursor.check()?;
            return Err(OutboxError::GroupTerminated);
        }

        if let Some(work) = core.shutdown().admit() {
            return Ok(work);
        }
        core.tasks().token().cancelled().await;
        Err(OutboxError::GroupTerminated)
    }

    /// Takes the name, and returns its cursor.
    async fn claim<T: StateMachineMessage>(
        &mut self,
        outbox: &OutboxHandle<T>,
    ) -> Result<Offset, OutboxError> {
        if self.name.len() > MAX_NAME_BYTES {
            return Err(OutboxError::NameRefused);
        }

        if let Some((writer, lease)) = self.unstarted.take() {
            writer.spawn(lease, outbox.clone());
        }
        drop(self.admit(&outbox.reads.core).await?);
        let claimed =
            outbox.execute_until_applied(OutboxOperation::Claim { name: self.name.clone() });
        let OutboxResponse::Claimed { done, holder } = claimed.await? else {
            return Err(OutboxError::NameRefused);
        };

        self.cursor.begin((holder, done));
        self.holder = Some(holder);
        Ok(done)
    }

    /// Logs a dropped item. Returns true if it is to come again.
    fn should_retry(&mut self, core: &GroupCaller) -> bool {
        let Some(offset) = self.cursor.take_dropped() else { return false };
        let retries = self.valid_until.is_some();

        if self.warned_at.is_none_or(|at| at.elapsed() >= WARNING_INTERVAL) {
            self.warned_at = Some(Instant::now());
            let config = core.config();
            let effect = if retries {
                "it comes again"
            } else {
                "it and all later ones come again after a restart"
            };
            tracing::warn!(group = %config.id.fmt_short(), subscriber = self.name, %offset, "an item of {} was dropped without `done`; {effect}. \
                Call `done` on each item, or skip this one with `mosaik cursors --move-to`", config.title.name);
        }
        retries
    }

    /// Writes a cursor behind trimmed items, so that a program which ends at their error can start again.
    async fn pass_trimmed(
        &mut self,
        core: &GroupCaller,
        until: Offset,
        lost: u64,
    ) -> Result<(), OutboxError> {
        let work = self.admit(core).await?;
        let config = core.config();
        tracing::warn!(group = %config.id.fmt_short(), subscriber = self.name, lost, "{} has trimmed items before this subscriber got them; \
            raise the outbox's `keep`, or name the subscriber in `until_done`", config.title.name);
        self.cursor.skip_to(until, work)?;
        // The loss matters more than a failed write, which the next poll reports.
        let _ = self.cursor.marks.flush(core).await;
        Ok(())
    }
}

/// The state of a [`Subscription`].
struct OutboxReader<T> {
    outbox: OutboxHandle<T>,
    /// The offset of the last item that was received.
    position: Offset,
    named: Option<NamedSubscriber>,
    items: VecDeque<(Offset, DecodedItem<T>)>,
    /// True once a batch has had an item that this program cannot hold.
    reads_each: bool,
    /// Such an item, if it was the last one that was reported.
    undecodable: Option<(Offset, ItemGuard)>,
    /// Set by the claim of a name.
    skipped: Option<SkippedItems<T>>,
}

impl<T: StateMachineMessage> OutboxReader<T> {
    async fn next(&mut self) -> Result<Delivery<T>, OutboxError> {
        if let Some((offset, guard)) = self.undecodable.take()
            && let (Some(named), Some(skipped)) = (&self.named, &mut self.skipped)
        {
            Box::pin(skipped.add(offset, named.cursor.position())).await?;
            guard.finish()?;
        }

        loop {
            let core = &self.outbox.reads.core;
            if let Some(named) = &mut self.named {
                if named.holder.is_none() {
                    self.position = named.claim(&self.outbox).await?;
                    let skipped = SkippedItems::load(&self.outbox, &named.name, self.position);
                    self.skipped = Some(Box::pin(skipped).await?);
                }

                if let Some(skipped) = &mut self.skipped
                    && let Some((offset, item)) = skipped.next(named.holder).await?
                {
                    let guard = Box::new(skipped.guard(offset, named.admit(core).await?));
                    return Ok(Delivery {
                        offset,
                        item,
                        guard: Some(DeliveryGuard::Skipped(guard)),
                    });
                }

                if named.should_retry(core) {
                    sleep(RETRY_PAUSE).await;
                    self.items.clear();
                    self.position = named.cursor.position();
                }
            }

            let Some((offset, item)) = self.items.pop_front() else {
                self.read_batch().await?;
                continue;
            };

            let mut guard = None;
            if let Some(named) = &mut self.named {
                let work = named.admit(core).await?;
                guard = named.cursor.add(offset, work)?;
                if guard.is_none() {
                    continue;
                }
            }

            return match item {
                Ok(item) => Ok(Delivery { offset, item, guard: guard.map(DeliveryGuard::InOrder) }),
                Err(reason) => {
                    self.undecodable = guard.map(|guard| (offset, guard));
                    Err(OutboxError::Undecodable { offset, reason })
                }
            };
        }
    }

    async fn read_batch(&mut self) -> Result<(), OutboxError> {
        let holder =
            self.named.as_ref().and_then(|named| Some((named.name.clone(), named.holder?)));
        let request = OutboxRead { after: Some(self.position), holder };
        let OutboxBatch { after, lost, items, claim } =
            self.outbox.read_items(request, &mut self.reads_each).await?;

        match (claim, &mut self.named) {
            (Some(ClaimStatus::Displaced), Some(named)) => {
                named.cursor.marks.fail(OutboxError::Displaced);
                return Err(OutboxError::Displaced);
            }
            // After a restore, the position says nothing about the items that are done.
            (Some(ClaimStatus::Unclaimed), Some(named)) => {
                let config = self.outbox.reads.core.config();
                tracing::warn!(group = %config.id.fmt_short(), subscriber = named.name, "{} was restored, or has lost this subscriber's cursor; items may come again. \
                    Stop a subscriber before you delete its cursor", config.title.name);
                named.cursor.begin(NO_HOLDER);
                named.holder = None;
                return Ok(());
            }
            (_, Some(named)) if lost > 0 => {
                named.pass_trimmed(&self.outbox.reads.core, after, lost).await?
            }
            _ => {}
        }

        self.position = items.last().map_or(after, |(offset, _)| *offset);
        self.items = items.into();
        if lost > 0 { Err(OutboxError::Trimmed { lost }) } else { Ok(()) }
    }
}

/// The items of an outbox, in order and each once, also across the loss of a leader or a member. Only
/// [`OutboxHandle::subscribe_or_wait`] repeats one, if that is dropped. Items that an earlier subscription
/// of its name could not decode come first.
///
/// It reads only as fast as it is polled, and waits while the group is offline. It ends after any error
/// but [`OutboxError::Trimmed`] and [`OutboxError::Undecodable`]. Polling it is cancel safe.
///
/// One with a name yields nothing once its node [drains](crate::Network::drain). The drain waits for its items
/// in work, and for its cursor.
///
/// ```
/// use mosaik::{collections::Topic, futures::TryStreamExt};
///
/// # async fn example(network: mosaik::Network) -> anyhow::Result<()> {
/// let orders = Topic::<String>::client(&network, "orders");
///
/// let mut billing = orders.subscribe_or_wait("billing");
/// while let Some(order) = billing.try_next().await? {
///     println!("billing order {}: {}", order.offset(), *order);
///     order.done().await?;
/// }
/// # Ok(())
/// # }
/// ```
#[derive(derive_more::Debug)]
#[debug("Subscription {{ .. }}")]
#[must_use = "a subscription does nothing unless it is polled"]
pub struct Subscription<T> {
    items: BoxStream<'static, Result<Delivery<T>, OutboxError>>,
    cursor: Option<Arc<CursorMarks>>,
    core: Arc<GroupCaller>,
}

impl<T> Subscription<T> {
    /// Waits until the group has the cursor as [`Delivery::done`] has moved it so far.
    ///
    /// # Errors
    /// [`OutboxError::Displaced`], or [`OutboxError::Offline`] after `forward_timeout`.
    pub fn flush(&self) -> impl Future<Output = Result<(), OutboxError>> + Send + 'static + use<T> {
        let flushed =
            OptionFuture::from(self.cursor.as_ref().map(|cursor| cursor.flush(self.core.clone())));
        async move { flushed.await.unwrap_or(Ok(())) }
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
    guard: Option<DeliveryGuard>,
}

#[derive(Debug)]
enum DeliveryGuard {
    InOrder(ItemGuard),
    Skipped(Box<SkippedGuard>),
}

impl<T> Delivery<T> {
    /// Returns the item's offset. Pass it to outside systems, so that they can ignore a repetition.
    #[must_use]
    pub const fn offset(&self) -> Offset {
        self.offset
    }

    /// Marks the item as done, and returns it. The name's cursor passes it once all earlier items are
    /// done too. The cursor is written in the background, so after a crash the items of the last moments
    /// come again; [`Subscription::flush`] waits for it. For an item that an earlier subscription has skipped,
    /// this waits for the group.
    ///
    /// # Errors
    /// [`OutboxError::Displaced`] if the subscription knows that it has lost its name, and
    /// [`OutboxError::GroupTerminated`] once its node has left.
    pub async fn done(self) -> Result<T, OutboxError> {
        // A subscriber with a backlog never waits otherwise, and its cursor would not be written.
        tokio::task::consume_budget().await;
        match self.guard {
            Some(DeliveryGuard::InOrder(guard)) => guard.finish()?,
            Some(DeliveryGuard::Skipped(guard)) => Box::pin(guard.finish()).await?,
            None => {}
        }
        Ok(self.item)
    }
}

impl<T> Deref for Delivery<T> {
    type Target = T;

    fn deref(&self) -> &T {
        &self.item
    }
}
