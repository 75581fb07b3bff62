//! A named subscription's cursor: tracks the items that are done, and writes their offset to the group.

use std::{collections::VecDeque, ops::Deref, sync::Arc, time::Duration};

use tokio::{
    sync::{
        mpsc::{self, error::TrySendError},
        watch,
    },
    time::{sleep, timeout},
};

use super::{OutboxError, lease::SubscriberLease};
use crate::{
    groups::{
        Access, CallOutcome, GroupCaller, MemberRefusal, OfflineCause,
        member::calls::{RequestRefusal, SLOW_COMMIT},
        replica::outbox::{
            Offset,
            command::{OutboxAddress, OutboxOperation, OutboxResponse},
        },
    },
    lifecycle::WorkGuard,
    util::sync::Mutex,
};

/// The most items of a named subscription from the first that is not done. Beyond it, it ends.
const MAX_PENDING: usize = 65_536;
/// The shortest time between two writes of a cursor, and the pause before a command is repeated.
pub(super) const WRITE_INTERVAL: Duration = Duration::from_millis(50);

/// The number of a name's holder, and the offset up to which all items are done.
type CursorMark = (u64, Offset);
/// The mark while a claim is under way, which would refuse the marks of the earlier one.
pub(super) const NO_HOLDER: CursorMark = (0, Offset::START);

/// Has the group apply an operation on a cursor.
pub(super) async fn execute(
    core: &GroupCaller,
    address: &OutboxAddress,
    operation: OutboxOperation,
) -> Result<OutboxResponse, OutboxError> {
    let lacking = || OutboxError::Unreadable("the group's version lacks it".into());
    let limit = if matches!(operation, OutboxOperation::Remove { .. }) {
        Duration::ZERO
    } else {
        SLOW_COMMIT
    };

    match core.execute_encoded(address.command(&operation), limit).await {
        Some(CallOutcome::Applied { reply, .. }) => reply.decode().map_err(|_| lacking()),
        Some(CallOutcome::Rejected { .. }) => Err(lacking()),
        Some(CallOutcome::Outdated(why)) => Err(OutboxError::Unreadable(why.into())),
        Some(CallOutcome::Refused { refusal: RequestRefusal::NotAllowed, .. }) => {
            Err(OutboxError::NotAllowed)
        }
        Some(CallOutcome::NotYet(needs)) => {
            let text = core.formats().not_yet(needs).to_string();
            Err(OutboxError::Offline(OfflineCause::new(Some(MemberRefusal::AwaitsMigration), text)))
        }
        Some(CallOutcome::Refused { refusal, .. }) => {
            // The callers retry, and a frozen group logs each attempt.
            core.tasks().pause(Duration::from_secs(1)).await;
            let text = format!("{} refuses it: {refusal}", core.config().title.name);
            let condition = match refusal {
                RequestRefusal::Frozen => MemberRefusal::Frozen,
                _ => MemberRefusal::Offline,
            };
            Err(OutboxError::Offline(OfflineCause::new(Some(condition), text)))
        }
        _ if core.tasks().token().is_cancelled() => Err(OutboxError::GroupTerminated),
        _ => Err(OutboxError::Offline(core.cause(Access::Write))),
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum ItemProgress {
    InWork,
    Done,
    Dropped,
}

#[derive(Debug, Default)]
struct PendingItems {
    /// From the first that is not done.
    items: VecDeque<(Offset, ItemProgress)>,
    /// An item that was dropped since the reader last asked.
    dropped: Option<Offset>,
}

impl PendingItems {
    fn get(&mut self, offset: Offset) -> Option<&mut ItemProgress> {
        let position = self.items.binary_search_by_key(&offset, |(offset, _)| *offset).ok()?;
        Some(&mut self.items[position].1)
    }
}

/// The position of a cursor, here and in the group.
#[derive(Debug)]
pub(super) struct CursorMarks {
    marked: Mutex<CursorMark>,
    /// The part of that which the group has, or the reason why it takes no more.
    written: watch::Sender<Result<CursorMark, OutboxError>>,
}

impl CursorMarks {
    /// Waits until the group has the current mark.
    pub(super) fn flush<C: Deref<Target = GroupCaller>>(
        &self,
        core: C,
    ) -> impl Future<Output = Result<(), OutboxError>> + use<C> {
        let marked = *self.marked.lock();
        let mut written = self.written.subscribe();
        async move {
            let has_ended =
                written.wait_for(|state| !state.as_ref().is_ok_and(|mark| *mark < marked));
            let Ok(written) = timeout(core.limit(), has_ended).await else {
                return Err(OutboxError::Offline(core.cause(Access::Write)));
            };
            written.or(Err(OutboxError::GroupTerminated))?.clone().map(drop)
        }
    }

    /// Returns the subscription's number as the holder of its name; `None` while a claim is under way.
    fn holder(&self) -> Option<u64> {
        let mark @ (holder, _) = *self.marked.lock();
        (mark != NO_HOLDER).then_some(holder)
    }

    pub(super) fn fail(&self, error: OutboxError) {
        self.written.send_modify(|written| *written = Err(error));
    }
}

/// Tracks the items of a named subscription that are done, in any order. Dropping it ends the writer.
#[derive(Debug)]
pub(super) struct CursorTracker {
    pending: Mutex<PendingItems>,
    pub(super) marks: Arc<CursorMarks>,
    /// Wakes the writer. The guard makes a drain wait for its write.
    moved: mpsc::Sender<WorkGuard>,
}

impl CursorTracker {
    pub(super) fn new(
        core: Arc<GroupCaller>,
        address: OutboxAddress,
        name: String,
    ) -> (Arc<Self>, CursorWriter) {
        let (moved, moves) = mpsc::channel(1);
        let marks = Arc::new(CursorMarks {
            marked: Mutex::new(NO_HOLDER),
            written: watch::Sender::new(Ok(NO_HOLDER)),
        });
        let writer = CursorWriter { core, address, name, marks: marks.clone(), moves };
        (Arc::new(Self { pending: Mutex::default(), marks, moved }), writer)
    }

    /// Begins at the cursor that a claim has found.
    pub(super) fn begin(&self, claimed: CursorMark) {
        let mut pending = self.pending.lock();
        *pending = PendingItems::default();
        *self.marks.marked.lock() = claimed;
        self.marks.written.send_modify(|written| *written = written.clone().map(|_| claimed));
    }

    /// Returns the offset up to which all items are done.
    pub(super) fn position(&self) -> Offset {
        self.marks.marked.lock().1
    }

    /// Fails if the group takes no more marks.
    pub(super) fn check(&self) -> Result<(), OutboxError> {
        self.marks.written.borrow().clone().map(drop)
    }

    /// Returns `None` for an item that was read again, and is done or still in work.
    pub(super) fn add(
        self: &Arc<Self>,
        offset: Offset,
        work: WorkGuard,
    ) -> Result<Option<ItemGuard>, OutboxError> {
        self.check()?;

        let mut pending = self.pending.lock();
        if offset <= pending.items.back().map_or_else(|| self.position(), |(last, _)| *last) {
            match pending.get(offset) {
                Some(progress @ ItemProgress::Dropped) => *progress = ItemProgress::InWork,
                _ => return Ok(None),
            }
        } else if pending.items.len() >= MAX_PENDING {
            return Err(OutboxError::NotDone(pending.items[0].0));
        } else {
            pending.items.push_back((offset, ItemProgress::InWork));
        }
        Ok(Some(ItemGuard { cursor: self.clone(), offset, work: Some(work) }))
    }

    /// Passes the items up to an offset, which are trimmed.
    pub(super) fn skip_to(&self, trimmed: Offset, work: WorkGuard) -> Result<(), OutboxError> {
        let mut pending = self.pending.lock();
        pending.items.retain(|(offset, _)| *offset > trimmed);
        pending.items.push_front((trimmed.max(self.position()), ItemProgress::Done));
        self.advance(&mut pending, work)
    }

    pub(super) fn take_dropped(&self) -> Option<Offset> {
        self.pending.lock().dropped.take()
    }

    fn advance(&self, pending: &mut PendingItems, work: WorkGuard) -> Result<(), OutboxError> {
        self.check()?;

        let done = pending
            .items
            .iter()
            .take_while(|(_, progress)| *progress == ItemProgress::Done)
            .count();
        let Some((last, _)) = pending.items.drain(..done).next_back() else { return Ok(()) };
        self.marks.marked.lock().1 = last;

        match self.moved.try_send(work) {
            Ok(()) | Err(TrySendError::Full(_)) => Ok(()),
            Err(TrySendError::Closed(_)) => Err(OutboxError::GroupTerminated),
        }
    }
}

/// An item in work, for which a drain waits.
#[derive(Debug)]
pub(super) struct ItemGuard {
    cursor: Arc<CursorTracker>,
    offset: Offset,
    /// `None` once it is done.
    work: Option<WorkGuard>,
}

impl ItemGuard {
    pub(super) fn finish(mut self) -> Result<(), OutboxError> {
        let mut pending = self.cursor.pending.lock();
        if let Some(progress) = pending.get(self.offset) {
            *progress = ItemProgress::Done;
        }
        match self.work.take() {
            Some(work) => self.cursor.advance(&mut pending, work),
            None => Ok(()),
        }
    }
}

impl Drop for ItemGuard {
    fn drop(&mut self) {
        if self.work.is_none() {
            return;
        }
        let mut pending = self.cursor.pending.lock();
        if let Some(progress @ ItemProgress::InWork) = pending.get(self.offset) {
            *progress = ItemProgress::Dropped;
            pending.dropped.get_or_insert(self.offset);
        }
    }
}

/// Writes each new mark, and the last one even after the subscription is dropped.
pub(super) struct CursorWriter {
    core: Arc<GroupCaller>,
    address: OutboxAddress,
    name: String,
    marks: Arc<CursorMarks>,
    moves: mpsc::Receiver<WorkGuard>,
}

impl CursorWriter {
    /// The task holds the lease until the last mark is written, so that the next holder begins after that.
    /// `owner` keeps the member or client alive.
    pub(super) fn spawn(self, lease: Option<SubscriberLease>, owner: impl Send + 'static) {
        let guards = (owner, self.core.shutdown().last_work());
        self.core.tasks().clone().spawn("groups.cursor", async move {
            let _guards = guards;
            let Some(lease) = lease else { return self.run().await };

            let marks = self.marks.clone();
            let lost = async {
                lease.hold(|| marks.holder()).await;
                marks.fail(OutboxError::Displaced);
            };
            tokio::select! {
                biased;
                () = self.run() => {}
                () = lost => {}
            }

            lease.release(marks.holder()).await;
        });
    }

    async fn run(mut self) {
        let mut written = self.marks.written.subscribe();
        loop {
            let work = tokio::select! {
                biased;
                _ = written.wait_for(Result::is_err) => None,
                work = self.moves.recv() => work,
                _ = self.core.shutdown().leaving() => None,
            };
            let Some(work) = work else { return };

            if let Err(error) = self.write().await {
                self.marks.fail(error);
            }
            drop(work);
            let _ = timeout(WRITE_INTERVAL, self.core.shutdown().started()).await;
        }
    }

    async fn write(&self) -> Result<(), OutboxError> {
        loop {
            let mark @ (holder, offset) = *self.marks.marked.lock();
            if mark == NO_HOLDER {
                return Ok(());
            }

            let done = OutboxOperation::Done { name: self.name.clone(), holder, offset };
            match execute(&self.core, &self.address, done).await {
                // The reader claims the name again, or has done so.
                Ok(OutboxResponse::Unclaimed) => return Ok(()),
                Ok(OutboxResponse::Refused) if self.marks.marked.lock().0 != holder => {
                    return Ok(());
                }
                Ok(OutboxResponse::Refused) => return Err(OutboxError::Displaced),
                Ok(_) => {
                    self.marks.written.send_modify(|written| {
                        if let Ok(written) = written {
                            *written = mark.max(*written);
                        }
                    });
                    return Ok(());
                }
                Err(OutboxError::Offline(_)) if !self.moves.is_closed() => {
                    sleep(WRITE_INTERVAL).await
                }
                Err(error) => return Err(error),
            }
        }
    }
}
