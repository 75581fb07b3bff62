//! Limits the memory that partially received frames take at one consumer.

use std::{sync::Arc, task::Waker, time::Duration};

use tokio::{
    sync::Notify,
    time::{Instant, sleep},
};

use super::ConsumerState;
use crate::{streams::frames::MAX_ITEM_BYTES, util::sync::Mutex};

/// The bytes of partial frames that one consumer holds: two of the largest. Beyond it, other
/// producers with an item over 256 KiB wait.
const BEGUN_BYTES: usize = 2 * MAX_ITEM_BYTES;
/// The time to finish a partial frame while others wait for the budget. After it the subscription
/// is ended, and counted as `Overdue`.
const BEGUN_FOR: Duration = Duration::from_secs(60);
/// The interval between checks for overdue frames while a subscription waits for the budget.
const CHECK_INTERVAL: Duration = Duration::from_secs(5);

/// The memory budget for partial frames. Clones share it.
#[derive(Clone, Debug)]
pub(super) struct Budget(Arc<SharedFrameBudget>);

#[derive(Debug)]
struct SharedFrameBudget {
    inner: Mutex<FrameBudgetState>,
    /// Notified when a reservation fails.
    waited_for: Notify,
}

#[derive(Debug)]
struct FrameBudgetState {
    left: usize,
    waiting: Vec<Waker>,
}

/// The budget reserved for one frame, released on drop.
#[derive(Debug)]
pub(super) struct FrameReservation {
    budget: Budget,
    bytes: usize,
    since: Instant,
}

impl Budget {
    pub(super) fn new() -> Self {
        let inner = Mutex::new(FrameBudgetState { left: BEGUN_BYTES, waiting: Vec::new() });
        Self(Arc::new(SharedFrameBudget { inner, waited_for: Notify::new() }))
    }

    /// Reserves `bytes` for a frame. On failure `waker` is woken when a reservation is released.
    pub(super) fn reserve(&self, bytes: usize, waker: &Waker) -> Option<FrameReservation> {
        let mut inner = self.0.inner.lock();
        match inner.left.checked_sub(bytes) {
            Some(left) => {
                inner.left = left;
                Some(FrameReservation { budget: self.clone(), bytes, since: Instant::now() })
            }
            None => {
                if !inner.waiting.iter().any(|other| other.will_wake(waker)) {
                    inner.waiting.push(waker.clone());
                }
                self.0.waited_for.notify_one();
                None
            }
        }
    }

    pub(super) fn is_waited_for(&self) -> bool {
        !self.0.inner.lock().waiting.is_empty()
    }
}

impl FrameReservation {
    /// Returns true if the reservation is at least [`BEGUN_FOR`] old.
    pub(super) fn is_overdue(&self) -> bool {
        self.since.elapsed() >= BEGUN_FOR
    }
}

impl Drop for FrameReservation {
    fn drop(&mut self) {
        let waiting = {
            let mut inner = self.budget.0.inner.lock();
            inner.left += self.bytes;
            std::mem::take(&mut inner.waiting)
        };
        waiting.into_iter().for_each(Waker::wake);
    }
}

/// Ends subscriptions whose overdue frames keep others waiting. Never returns.
pub(super) async fn end_overdue(core: &ConsumerState) {
    let budget = core.reader.lock().budget().clone();
    loop {
        budget.0.waited_for.notified().await;
        while budget.is_waited_for() {
            sleep(CHECK_INTERVAL).await;
            core.reader.lock().end_overdue();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn released_budget_goes_to_waiters() {
        let budget = Budget::new();
        let waker = Waker::noop();
        let first = budget.reserve(MAX_ITEM_BYTES, waker).expect("there is room");
        let second = budget.reserve(MAX_ITEM_BYTES, waker).expect("there is room");
        assert!(!budget.is_waited_for());
        assert!(budget.reserve(1, waker).is_none());
        assert!(budget.is_waited_for());
        assert!(!second.is_overdue());
        tokio::time::advance(BEGUN_FOR).await;
        assert!(second.is_overdue());
        drop(first);
        assert!(!budget.is_waited_for());
        assert!(budget.reserve(MAX_ITEM_BYTES, waker).is_some());
    }
}
