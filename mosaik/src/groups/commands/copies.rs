//! The frozen copies of a state that are being encoded or hashed. Each keeps the values that later commands
//! replace, so it can grow to a whole second state.

use std::time::Duration;

use futures::{FutureExt, future::BoxFuture};
use tokio_util::task::TaskTracker;

use crate::system::memory::MemoryReport;

/// While there are copies, the memory is checked whenever commands have taken this long, or had this many bytes.
const CHECKED_TIME: Duration = Duration::from_millis(10);
const CHECKED_BYTES: usize = 1 << 20;

pub(super) struct FrozenCopies {
    in_use: TaskTracker,
    /// The commands that were applied beside copies since the last check.
    apply_time: Duration,
    applied_bytes: usize,
}

impl Default for FrozenCopies {
    fn default() -> Self {
        let in_use = TaskTracker::new();
        // A wait ends only if it is closed. It still gives out tokens.
        in_use.close();
        Self { in_use, apply_time: Duration::ZERO, applied_bytes: 0 }
    }
}

impl FrozenCopies {
    /// Each of its tokens counts a copy. Commands may wait for a token, so only work that is about to run takes
    /// one: a queue may itself wait for them.
    pub(super) fn in_use(&self) -> &TaskTracker {
        &self.in_use
    }

    pub(super) fn on_applied(&mut self, time: Duration, bytes: usize) {
        if self.in_use.is_empty() {
            (self.apply_time, self.applied_bytes) = (Duration::ZERO, 0);
        } else {
            self.apply_time += time;
            self.applied_bytes += bytes;
        }
    }

    /// Returns the end of the copies, if further commands must wait for it.
    pub(super) fn check(
        &mut self,
        memory: impl FnOnce() -> Option<MemoryReport>,
    ) -> Option<BoxFuture<'static, ()>> {
        if self.apply_time < CHECKED_TIME && self.applied_bytes < CHECKED_BYTES {
            return None;
        }
        (self.apply_time, self.applied_bytes) = (Duration::ZERO, 0);

        let in_use = self.in_use.clone();
        let must_wait = !in_use.is_empty() && memory()?.is_near_limit();
        must_wait.then(|| async move { in_use.wait().await }.boxed())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn percent(bytes: u64) -> impl Fn() -> Option<MemoryReport> {
        move || Some(MemoryReport { bytes, limit: 100 })
    }

    #[test]
    fn commands_wait_for_copies_only_after_much_work_near_the_limit() {
        let mut copies = FrozenCopies::default();
        copies.on_applied(CHECKED_TIME, CHECKED_BYTES);
        let copy = copies.in_use().token();
        assert!(copies.check(percent(99)).is_none(), "they came before the copy");

        copies.on_applied(CHECKED_TIME, 0);
        assert!(copies.check(percent(79)).is_none());
        copies.on_applied(CHECKED_TIME / 2, CHECKED_BYTES / 2);
        assert!(copies.check(percent(99)).is_none());

        copies.on_applied(Duration::ZERO, CHECKED_BYTES / 2);
        let mut wait = copies.check(percent(80)).unwrap();
        assert_eq!((&mut wait).now_or_never(), None);
        drop(copy);
        assert_eq!(wait.now_or_never(), Some(()));
    }
}
