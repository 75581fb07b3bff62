//! Lets the updates and transactions of one node that read the same value run one after the other.
//!
//! A value gets a queue at a conflict, and keeps it while an attempt waits or runs. The queues only save
//! attempts: the group still validates each.

use std::{
    collections::BTreeMap,
    pin::{Pin, pin},
    sync::{
        Arc, Weak,
        atomic::{AtomicU64, Ordering::Relaxed},
    },
    task::{Context, Poll, ready},
};

use futures::FutureExt;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

use super::member::Store;
use crate::{collections::types::slot::hash, groups::GroupCaller, util::sync::Mutex};

/// Identifies a value that an attempt reads.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct ReadId(u32, u64);

impl ReadId {
    /// `read` is the command that returns the value.
    pub(super) fn new(field: u32, read: &[u8]) -> Self {
        Self(field, hash(read))
    }
}

/// The queues of one store, by the value that their attempts read.
#[derive(Default)]
pub(super) struct AttemptQueues(Mutex<BTreeMap<ReadId, Weak<AttemptQueue>>>);

struct AttemptQueue {
    permit: Arc<Semaphore>,
    /// The number of its attempts that have succeeded.
    commits: AtomicU64,
}

impl AttemptQueues {
    /// Returns the queues of these values. Those whose flag is true get one if they have none.
    fn of(
        &self,
        reads: impl IntoIterator<Item = (ReadId, bool)>,
    ) -> BTreeMap<ReadId, Arc<AttemptQueue>> {
        let mut all = self.0.lock();
        let mut queues = BTreeMap::new();
        let known = all.len();

        for (read, has_conflicted) in reads {
            if let Some(queue) =
                all.get(&read).and_then(Weak::upgrade).filter(|queue| !queue.permit.is_closed())
            {
                queues.insert(read, queue);
            } else if has_conflicted {
                let queue = Arc::new(AttemptQueue {
                    permit: Arc::new(Semaphore::new(1)),
                    commits: AtomicU64::new(0),
                });
                all.insert(read, Arc::downgrade(&queue));
                queues.insert(read, queue);
            }
        }

        if all.len() > known {
            all.retain(|_, queue| queue.strong_count() > 0);
        }
        queues
    }
}

impl AttemptQueue {
    /// Ends the queue, and returns `None`, if no attempt succeeds for a write's timeout. The group is then
    /// offline, other nodes win, or the program does not poll the attempt in front.
    async fn acquire(&self, core: &GroupCaller) -> Option<OwnedSemaphorePermit> {
        if let Ok(permit) = self.permit.clone().try_acquire_owned() {
            return Some(permit);
        }

        let mut permit = pin!(self.permit.clone().acquire_owned());
        loop {
            let commits = self.commits.load(Relaxed);
            tokio::select! {
                biased;
                permit = &mut permit => return permit.ok(),
                () = core.tasks().pause(core.limit()) => {}
            }
            if self.commits.load(Relaxed) == commits {
                self.permit.close();
                return None;
            }
        }
    }
}

type HeldQueues = BTreeMap<ReadId, (Arc<AttemptQueue>, OwnedSemaphorePermit)>;

/// The place of one update or transaction in the queues.
#[derive(Default)]
pub(super) struct QueuePosition {
    held: HeldQueues,
    waiting: Option<Pin<Box<dyn Future<Output = HeldQueues> + Send + Sync>>>,
}

impl QueuePosition {
    /// Joins the queues of these values, unless it is in them. Each comes with true if it has conflicted.
    pub(super) fn join(&mut self, store: &Store, reads: impl IntoIterator<Item = (ReadId, bool)>) {
        let queues = store.attempt_queues.of(reads);
        if self.is_waiting() || queues.keys().all(|read| self.held.contains_key(read)) {
            return;
        }

        // All take their permits in one order, so none waits in a circle.
        self.leave();
        let core = store.core.clone();
        self.waiting = Some(Box::pin(async move {
            let mut held = HeldQueues::new();
            for (read, queue) in queues {
                let Some(permit) = queue.acquire(&core).await else { break };
                held.insert(read, (queue, permit));
            }
            held
        }));
    }

    pub(super) fn is_waiting(&self) -> bool {
        self.waiting.is_some()
    }

    pub(super) fn poll_ready(&mut self, cx: &mut Context<'_>) -> Poll<()> {
        if let Some(waiting) = &mut self.waiting {
            self.held = ready!(waiting.poll_unpin(cx));
            self.waiting = None;
        }
        Poll::Ready(())
    }

    pub(super) fn on_commit(&self) {
        for (queue, _) in self.held.values() {
            queue.commits.fetch_add(1, Relaxed);
        }
    }

    pub(super) fn leave(&mut self) {
        *self = Self::default();
    }
}
