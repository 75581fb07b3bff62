//! The unresolved items of one source: their limit, their order by key, and what each waits for.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use tokio::{
    sync::{OwnedSemaphorePermit, Semaphore, oneshot},
    time::Instant,
};

use crate::util::sync::Mutex;

/// The most unresolved items of a source. Beyond it, `submit` waits.
const MAX_ITEMS: usize = 1024;
/// The most bytes of encoded items, where each counts as 16 KiB or more. A larger item goes alone.
const MAX_BYTES: usize = 16 * 1024 * 1024;

/// The step at which an item is.
#[derive(Clone, Debug, Default)]
pub(super) struct ItemProgress {
    /// The position of its stage. After the last one, it is at the group.
    pub(super) stage: usize,
    /// The error of its last attempt there.
    pub(super) error: Option<String>,
}

/// An item's key and sequence number.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct ItemPosition {
    /// A hash. Keys with equal hashes only keep more order than they need.
    key: u64,
    pub(super) sequence: u64,
}

pub(super) struct Window {
    capacity: Arc<Semaphore>,
    /// Gives callers their sequence numbers in the order in which they began to wait.
    admission_order: tokio::sync::Mutex<()>,
    state: Mutex<WindowState>,
}

#[derive(Default)]
struct WindowState {
    submitted: u64,
    /// By sequence number.
    items: BTreeMap<u64, WindowItem>,
    /// The items that hold later ones of their key back. One that waits for earlier ones has a sender.
    ordered: BTreeMap<ItemPosition, Option<oneshot::Sender<()>>>,
    /// The sum of all items' `growth`.
    growth: usize,
    /// The items that wait until that is lower, by sequence number.
    deferred: BTreeMap<u64, oneshot::Sender<()>>,
}

impl WindowState {
    fn is_oldest(&self, sequence: u64) -> bool {
        self.items.keys().next() == Some(&sequence)
    }

    fn resume_deferred(&mut self) {
        let Some(&first) = self.deferred.keys().next() else { return };
        if (self.growth < MAX_BYTES || self.is_oldest(first))
            && let Some(waiter) = self.deferred.remove(&first)
        {
            // The item may have been given up.
            let _ = waiter.send(());
        }
    }
}

struct WindowItem {
    submitted_at: Instant,
    progress: ItemProgress,
    /// The bytes by which its largest result has exceeded its share of the capacity.
    growth: usize,
    capacity: OwnedSemaphorePermit,
}

/// A window at one moment.
pub(super) struct WindowUsage {
    pub(super) submitted: u64,
    pub(super) items: u64,
    /// The age of the oldest item; zero without one.
    pub(super) age: Duration,
    pub(super) oldest: Option<ItemProgress>,
}

impl Window {
    pub(super) fn new() -> Self {
        Self {
            capacity: Arc::new(Semaphore::new(MAX_BYTES)),
            admission_order: tokio::sync::Mutex::default(),
            state: Mutex::default(),
        }
    }

    /// Waits for capacity, and adds an item. Cancel safe.
    pub(super) async fn add(&self, key: u64, bytes: usize) -> ItemPosition {
        let _first = self.admission_order.lock().await;
        let share = bytes.clamp(MAX_BYTES / MAX_ITEMS, MAX_BYTES) as u32;
        let capacity = self.capacity.clone().acquire_many_owned(share).await;
        let capacity = capacity.expect("the semaphore is never closed");

        let mut state = self.state.lock();
        let position = ItemPosition { key, sequence: state.submitted };
        let item = WindowItem {
            submitted_at: Instant::now(),
            progress: ItemProgress::default(),
            growth: 0,
            capacity,
        };
        state.submitted += 1;
        state.items.insert(position.sequence, item);
        state.ordered.insert(position, None);
        position
    }

    pub(super) fn set_progress(&self, position: ItemPosition, progress: ItemProgress) {
        if let Some(item) = self.state.lock().items.get_mut(&position.sequence) {
            item.progress = progress;
        }
    }

    /// Records the size of a stage's result.
    pub(super) fn count_result(&self, position: ItemPosition, bytes: usize) {
        let state = &mut *self.state.lock();
        if let Some(item) = state.items.get_mut(&position.sequence) {
            let more = bytes.saturating_sub(item.capacity.num_permits() + item.growth);
            item.growth += more;
            state.growth += more;
        }
    }

    /// Returns a signal to wait for if the item must not call a stage now, because results have outgrown
    /// their items by the size of the window. The oldest item goes on, and so do those that have grown.
    pub(super) fn wait_for_memory(&self, position: ItemPosition) -> Option<oneshot::Receiver<()>> {
        let mut state = self.state.lock();
        if state.growth < MAX_BYTES
            || state.is_oldest(position.sequence)
            || state.items.get(&position.sequence)?.growth > 0
        {
            return None;
        }

        let (sender, freed) = oneshot::channel();
        state.deferred.insert(position.sequence, sender);
        Some(freed)
    }

    /// Waits until all earlier items of the key have [released](Self::release_key) it.
    pub(super) async fn wait_for_key(&self, position: ItemPosition) {
        #[cfg(any(test, feature = "faults"))]
        if crate::test_hooks::faults::is_present(crate::test_hooks::faults::Fault::SkipsKeyOrder) {
            return;
        }

        let released = {
            let mut state = self.state.lock();
            if state
                .ordered
                .range(ItemPosition { sequence: 0, ..position }..position)
                .next()
                .is_none()
            {
                return;
            }

            let (sender, released) = oneshot::channel();
            state.ordered.insert(position, Some(sender));
            released
        };
        // Only this item's own removal drops the sender.
        let _ = released.await;
    }

    /// Lets later items of the key pass this one.
    pub(super) fn release_key(&self, position: ItemPosition) {
        let mut state = self.state.lock();
        if state.ordered.remove(&position).is_none() {
            return;
        }

        let first = state.ordered.range_mut(ItemPosition { sequence: 0, ..position }..).next();
        if let Some((first, waiter)) = first
            && first.key == position.key
            && let Some(waiter) = waiter.take()
        {
            // The item may have been given up.
            let _ = waiter.send(());
        }
    }

    pub(super) fn remove(&self, position: ItemPosition) {
        self.release_key(position);

        let mut state = self.state.lock();
        let item = state.items.remove(&position.sequence);
        state.growth -= item.map_or(0, |item| item.growth);

        // Two for one, so that their number grows again without waking all at once.
        state.resume_deferred();
        state.resume_deferred();
    }

    pub(super) fn usage(&self) -> WindowUsage {
        let state = self.state.lock();
        let oldest = state.items.values().next();
        WindowUsage {
            submitted: state.submitted,
            items: state.items.len() as u64,
            age: oldest.map_or(Duration::ZERO, |item| item.submitted_at.elapsed()),
            oldest: oldest.map(|item| item.progress.clone()),
        }
    }
}

#[cfg(test)]
mod tests {
    use std::pin::pin;

    use futures::FutureExt;

    use super::*;

    #[test]
    fn window_is_limited_by_items_and_by_bytes() {
        let capacity = |bytes| {
            let window = Window::new();
            std::iter::from_fn(|| window.add(0, bytes).now_or_never()).count()
        };
        assert_eq!([0, 1 << 20, 1 << 30].map(capacity), [1024, 16, 1]);
    }

    #[test]
    fn item_waits_for_all_earlier_items_of_its_key_only() {
        let window = Window::new();
        let [first, second, other, third] =
            [7, 7, 8, 7].map(|key| window.add(key, 0).now_or_never().unwrap());
        let mut waiting = pin!(window.wait_for_key(third));
        assert!((&mut waiting).now_or_never().is_none());
        assert!(window.wait_for_key(other).now_or_never().is_some());

        window.remove(second);
        assert!((&mut waiting).now_or_never().is_none());

        window.release_key(first);
        assert!(waiting.now_or_never().is_some());
    }
}
