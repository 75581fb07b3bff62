//! Detects a connection on which bytes no longer arrive, such as behind a new firewall rule.
//!
//! TCP takes minutes for that, and a timeout alone would also expire for a busy peer. So a sender reports
//! its byte count over QUIC, and the receiver waits for those bytes.

use std::{
    convert::Infallible,
    future::pending,
    sync::atomic::{AtomicU64, Ordering::Relaxed},
    time::Duration,
};

use tokio::{
    sync::{Notify, watch},
    task::yield_now,
    time::sleep,
};

/// After a write, a report is due once nothing has arrived for this time.
const REPORT_AFTER: Duration = Duration::from_millis(150);

/// The bytes of records that one connection has carried.
#[derive(Debug, Default)]
pub(in crate::transport) struct TcpProgress {
    sent: AtomicU64,
    received: AtomicU64,
    written: Notify,
    /// The bytes that the peer has reported, and the time that they may take.
    expected: watch::Sender<(u64, Duration)>,
    silent: Notify,
}

impl TcpProgress {
    pub(super) fn on_sent(&self, bytes: usize) {
        self.sent.fetch_add(bytes as u64, Relaxed);
        self.written.notify_one();
    }

    pub(super) fn on_received(&self, bytes: usize) {
        self.received.fetch_add(bytes as u64, Relaxed);
    }

    /// Waits until a report is due, and returns the bytes sent so far.
    pub(in crate::transport) async fn next_report(&self) -> u64 {
        self.written.notified().await;
        while self.receives_within(REPORT_AFTER).await {}
        self.sent.load(Relaxed)
    }

    /// Records the peer's report. The connection is silent if nothing more arrives within `limit`.
    pub(in crate::transport) fn expect(&self, bytes: u64, limit: Duration) {
        self.expected.send_replace((bytes, limit));
    }

    /// Waits until the connection is silent.
    pub(in crate::transport) async fn silent(&self) {
        self.silent.notified().await;
    }

    /// Runs in the task that reads the socket, so that a task that is kept waiting never looks like silence.
    pub(super) async fn detect_silence(&self) -> Infallible {
        let mut expected = self.expected.subscribe();
        let is_missing = |(bytes, _): &(u64, Duration)| *bytes > self.received.load(Relaxed);

        while let Ok(limit) = expected.wait_for(is_missing).await.map(|expected| expected.1) {
            if !self.receives_within(limit).await {
                self.silent.notify_one();
                break;
            }
        }
        pending().await
    }

    async fn receives_within(&self, time: Duration) -> bool {
        let before = self.received.load(Relaxed);
        sleep(time).await;
        // After a pause of the process, timers expire before the sockets are polled.
        yield_now().await;
        self.received.load(Relaxed) > before
    }
}

#[cfg(test)]
mod tests {
    use tokio::time::{Instant, timeout};

    use super::*;

    const LIMIT: Duration = Duration::from_millis(350);

    /// Returns the time until the connection is silent, while a byte arrives at each of these intervals.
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
            never = progress.detect_silence() => match never {},
            () = progress.silent() => Some(start.elapsed()),
            () = arrive => None,
        }
    }

    #[tokio::test(start_paused = true)]
    async fn connection_is_silent_only_if_reported_bytes_stay_away() {
        assert_eq!(time_to_silence(0, &[]).await, None);
        assert_eq!(time_to_silence(1, &[]).await, Some(LIMIT));
        assert_eq!(time_to_silence(20, &[LIMIT / 2; 20]).await, None);
        assert_eq!(time_to_silence(2, &[LIMIT / 2]).await, Some(2 * LIMIT));
    }

    #[tokio::test(start_paused = true)]
    async fn report_follows_a_write_once_nothing_arrives() {
        let progress = TcpProgress::default();
        assert!(timeout(100 * LIMIT, progress.next_report()).await.is_err());

        let start = Instant::now();
        progress.on_sent(7);
        let respond = async {
            sleep(REPORT_AFTER / 2).await;
            progress.on_received(1);
        };
        assert_eq!(tokio::join!(progress.next_report(), respond).0, 7);
        assert_eq!(start.elapsed(), 2 * REPORT_AFTER);
    }
}
