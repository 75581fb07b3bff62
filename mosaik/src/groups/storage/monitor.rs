//! Times the writes of a store, and reports a disk that fails or hangs.
//!
//! A write is *overdue* once it has outlasted what a slow disk would take: `SLOWDOWN` times the
//! previous write, up to `MAX_EARNED`, and its bytes at `SLOWEST_DISK`. The unsynced bytes of a
//! snapshot count too, which adds up to 8 s. The disk counts as *hung* for a member when a write is
//! overdue by that member's `stall_limit`: four leader timeouts, 3.6 s by default and at least 3 s.
//! If the member leads, it is replaced about 2 s later.

use std::{pin::pin, sync::Arc, time::Duration};

use tokio::{
    sync::watch,
    time::{Instant, timeout},
};

use crate::{
    groups::types::error::storage::StorageError, system::disk::SYNCED_AT_ONCE, util::sync::Mutex,
};

/// The interval at which a slow write is timed. Counting these, instead of reading the clock, leaves
/// out the time for which the process was stopped.
const CHECK: Duration = Duration::from_millis(250);
/// The rate of the slowest supported disk, in bytes a second.
const SLOWEST_DISK: u64 = 4 << 20;
/// A write may take this many times as long as the one before: one that begins a segment and purges
/// another has that many syncs.
const SLOWDOWN: u32 = 8;
/// The most time that a slow write earns the next.
const MAX_EARNED: Duration = Duration::from_secs(60);

/// Clones share their state.
#[derive(Clone, Debug, Default)]
pub(super) struct DiskMonitor {
    status: watch::Sender<DiskStatus>,
    load: Arc<Mutex<DiskLoad>>,
}

#[derive(Debug, Default)]
struct DiskStatus {
    /// The error of the write that is being retried.
    error: Option<StorageError>,
    /// The time by which a write that is under way has outlasted what a slow disk would take.
    overdue: Duration,
}

#[derive(Debug, Default)]
struct DiskLoad {
    /// The unsynced bytes of all writes that are under way. A sync may wait for those of other files.
    bytes: u64,
    previous_write: Duration,
}

/// Counts bytes as being written until it is dropped.
pub(super) struct LoadGuard<'a>(&'a DiskMonitor, u64);

impl Drop for LoadGuard<'_> {
    fn drop(&mut self) {
        self.0.load.lock().bytes -= self.1;
    }
}

/// A write that is under way.
struct TimedWrite<'a> {
    monitor: &'a DiskMonitor,
    started: Instant,
    is_overdue: bool,
}

impl Drop for TimedWrite<'_> {
    fn drop(&mut self) {
        self.monitor.load.lock().previous_write = self.started.elapsed();
        if self.is_overdue {
            // Another overdue write reports itself again at its next check.
            self.monitor.status.send_modify(|status| status.overdue = Duration::ZERO);
        }
    }
}

impl DiskMonitor {
    /// Gives all writes that are under way the time for this many more bytes.
    pub(super) fn count(&self, bytes: u64) -> LoadGuard<'_> {
        self.load.lock().bytes += bytes;
        LoadGuard(self, bytes)
    }

    /// Runs a write of this many bytes, and reports while it is overdue.
    pub(super) async fn time<T>(&self, bytes: u64, write: impl Future<Output = T>) -> T {
        let _load = self.count(bytes.min(SYNCED_AT_ONCE as u64));
        let earned = self.load.lock().previous_write.saturating_mul(SLOWDOWN).min(MAX_EARNED);
        let mut timed = TimedWrite { monitor: self, started: Instant::now(), is_overdue: false };

        let mut write = pin!(write);
        let mut waited = Duration::ZERO;
        let mut most_bytes = bytes;
        loop {
            if let Ok(output) = timeout(CHECK, &mut write).await {
                return output;
            }

            waited += CHECK;
            most_bytes = most_bytes.max(self.load.lock().bytes);
            let allowed = earned + Duration::from_secs(most_bytes / SLOWEST_DISK);
            if let Some(overdue) = waited.checked_sub(allowed) {
                timed.is_overdue = true;
                self.status.send_modify(|status| status.overdue = status.overdue.max(overdue));
            }
        }
    }

    /// Like [`Self::time`], for work that may find nothing to sync, and so proves no fast disk.
    pub(super) async fn time_file<T>(&self, bytes: u64, write: impl Future<Output = T>) -> T {
        let before = self.load.lock().previous_write;
        let output = self.time(bytes, write).await;
        let mut load = self.load.lock();
        load.previous_write = load.previous_write.max(before);
        output
    }

    /// Reports the result of a write to the log.
    pub(super) fn set_error(&self, error: Option<StorageError>) {
        self.status.send_if_modified(|status| {
            let is_changed = status.error != error;
            status.error = error;
            is_changed
        });
    }

    /// Waits until a write has failed, or is overdue by `limit`: then the result is `None`. Cancel safe.
    pub(super) async fn failed(&self, limit: Duration) -> Option<StorageError> {
        let mut status = self.status.subscribe();
        let failed =
            status.wait_for(|status| status.error.is_some() || status.overdue >= limit).await;
        failed.ok()?.error.clone()
    }

    /// Waits until no write is failing or overdue.
    pub(super) async fn recovered(&self) {
        let mut status = self.status.subscribe();
        // Cannot fail, since `self` has the sender.
        let _ = status.wait_for(|status| status.error.is_none() && status.overdue.is_zero()).await;
    }
}

#[cfg(test)]
mod tests {
    use tokio::time::sleep;

    use super::*;

    /// Returns true if a write of these bytes and seconds is overdue by 3 s before it ends.
    async fn fails(monitor: &DiskMonitor, bytes: u64, seconds: u64) -> bool {
        let mut write = pin!(monitor.time(bytes, sleep(Duration::from_secs(seconds))));
        tokio::select! {
            () = &mut write => return false,
            _ = monitor.failed(Duration::from_secs(3)) => write.await,
        }
        monitor.recovered().await;
        true
    }

    #[tokio::test(start_paused = true)]
    async fn write_fails_only_if_neither_its_size_nor_the_one_before_explains_its_time() {
        let monitor = DiskMonitor::default();
        let writes = [(0, 4), (0, 4), (0, 30), (0, 70), (0, 0), (64 << 20, 18), (0, 0), (0, 4)];
        let mut failed = Vec::new();
        for (bytes, seconds) in writes {
            failed.push(fails(&monitor, bytes, seconds).await);
        }
        assert_eq!(failed, [true, false, false, true, false, false, false, true]);
        monitor.time_file(0, async {}).await;
        assert!(!fails(&monitor, 0, 4).await);
    }
}
