//! Counts the bytes of a lane, and detects a socket on which they no longer arrive.
//!
//! Behind a new firewall rule TCP takes minutes for that, and a timeout alone would also expire for a busy
//! peer. So each end reports its counts over QUIC, and the other waits for the bytes that were sent.

use std::{
    sync::atomic::{AtomicU64, AtomicUsize, Ordering::Relaxed},
    time::Duration,
};

use serde::{Deserialize, Serialize};
use tokio::{
    sync::{Notify, watch},
    task::yield_now,
    time::{sleep, timeout},
};

use super::replay::CHUNK_OVERHEAD;

/// A report is due this long after a count has changed.
pub(in crate::transport) const REPORT_AFTER: Duration = Duration::from_millis(150);
/// A report is due at once if it frees this much of the peer's replay buffer.
const REPORT_BYTES: usize = 1 << 20;

/// The bytes of records that one end of a lane has written and read, over all its sockets.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(in crate::transport) struct TcpReport {
    pub(in crate::transport) sent: u64,
    pub(in crate::transport) received: u64,
}

#[derive(Debug, Default)]
pub(in crate::transport) struct TcpProgress {
    sent: AtomicU64,
    received: AtomicU64,
    /// The memory that the peer holds for the bytes that have arrived since the last report.
    unreported: AtomicUsize,
    changed: Notify,
    much_received: Notify,
    /// The bytes that the peer has reported as sent, and the time that they may take.
    expected: watch::Sender<(u64, Duration)>,
}

impl TcpProgress {
    pub(super) fn on_sent(&self, bytes: usize) {
        self.sent.fetch_add(bytes as u64, Relaxed);
        self.changed.notify_one();
    }

    /// Counts a record, or a part of one.
    pub(super) fn on_received(&self, bytes: usize) {
        self.received.fetch_add(bytes as u64, Relaxed);
        self.changed.notify_one();

        // A record is two chunks: its length and its frames.
        let held = bytes + 2 * CHUNK_OVERHEAD;
        let before = self.unreported.fetch_add(held, Relaxed);
        if before < REPORT_BYTES && before + held >= REPORT_BYTES {
            self.much_received.notify_one();
        }
    }

    pub(super) fn received(&self) -> u64 {
        self.received.load(Relaxed)
    }

    /// Waits until a report is due.
    pub(in crate::transport) async fn next_report(&self) -> TcpReport {
        self.changed.notified().await;
        let _ = timeout(REPORT_AFTER, self.much_received.notified()).await;

        self.unreported.store(0, Relaxed);
        TcpReport { sent: self.sent.load(Relaxed), received: self.received() }
    }

    /// Records the peer's report. The socket is silent if nothing more arrives within `limit`.
    pub(in crate::transport) fn expect(&self, bytes: u64, limit: Duration) {
        self.expected.send_replace((bytes, limit));
    }

    /// Waits until the socket is silent. Call it in the task that reads, so that a task that is kept
    /// waiting never looks like silence.
    pub(super) async fn silence(&self) {
        let mut expected = self.expected.subscribe();
        let is_missing = |(bytes, _): &(u64, Duration)| *bytes > self.received();

        // The sender is in `self`.
        while let Ok(limit) = expected.wait_for(is_missing).await.map(|expected| expected.1) {
            let before = self.received();
            sleep(limit).await;
            // After a pause of the process, timers expire before the sockets are polled.
            yield_now().await;

            if self.received() == before {
                return;
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use tokio::time::Instant;

    use super::*;

    const LIMIT: Duration = Duration::from_millis(350);

    /// Returns the time until the socket is silent, while a byte arrives at each of these intervals.
    async fn time_to_silence(expected: u64, intervals: &[Duration]) -> Option<Duration> {
        let (progress, start) = (TcpProgress::default(), Instant::now());
        progress.expect(expected, LIMIT);
        let arrive = async {
            for interval in intervals {
                sleep(*interval).await;
                progress.on_received(1);
            }
            sleep(100 * LIMIT).await;
        };

        tokio::select! {
            () = progress.silence() => Some(start.elapsed()),
            () = arrive => None,
        }
    }

    #[tokio::test(start_paused = true)]
    async fn socket_is_silent_only_if_reported_bytes_stay_away() {
        assert_eq!(time_to_silence(0, &[]).await, None);
        assert_eq!(time_to_silence(1, &[]).await, Some(LIMIT));
        assert_eq!(time_to_silence(20, &[LIMIT / 2; 20]).await, None);
        assert_eq!(time_to_silence(2, &[LIMIT / 2]).await, Some(2 * LIMIT));
    }

    #[tokio::test(start_paused = true)]
    async fn report_follows_a_change_and_comes_at_once_for_many_bytes() {
        let progress = TcpProgress::default();
        assert!(timeout(100 * LIMIT, progress.next_report()).await.is_err());

        let start = Instant::now();
        progress.on_sent(7);
        progress.on_received(1);
        assert_eq!(progress.next_report().await, TcpReport { sent: 7, received: 1 });
        assert_eq!(start.elapsed(), REPORT_AFTER);

        progress.on_received(REPORT_BYTES);
        assert_eq!(progress.next_report().await.received, 1 + REPORT_BYTES as u64);
        assert_eq!(start.elapsed(), REPORT_AFTER);
    }
}
