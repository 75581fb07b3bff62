//! The end of a node's streams: what was sent reaches its consumers before the node stops.

use std::{
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};

use tokio::time::timeout;
use tokio_util::{
    sync::{CancellationToken, WaitForCancellationFuture},
    task::{TaskTracker, task_tracker::TaskTrackerToken},
};

/// The departure of a node, as its producers see it. Clones share it.
#[derive(Clone, Debug, Default)]
pub(super) struct StreamsDeparture {
    begun: CancellationToken,
    producers: TaskTracker,
    /// Counts the reports of consumers: a departure goes on as long as there are new ones.
    reports: Arc<AtomicU64>,
}

impl StreamsDeparture {
    /// A token that ends one producer. The departure ends all.
    pub(super) fn closing(&self) -> CancellationToken {
        self.begun.child_token()
    }

    pub(super) fn has_begun(&self) -> bool {
        self.begun.is_cancelled()
    }

    /// Resolves when the node begins to leave. Cancel safe.
    pub(super) fn begun(&self) -> WaitForCancellationFuture<'_> {
        self.begun.cancelled()
    }

    /// Returns a token that makes the departure wait for a producer until it is dropped.
    pub(super) fn producer(&self) -> TaskTrackerToken {
        self.producers.token()
    }

    /// Counts a consumer's progress report.
    pub(super) fn count_report(&self) {
        self.reports.fetch_add(1, Ordering::Relaxed);
    }

    /// Ends all producers and waits for their consumers, as long as they report something at least
    /// once in each `window`. The caller bounds the time in all.
    pub(super) async fn depart(&self, window: Duration) {
        self.begun.cancel();
        self.producers.close();

        let mut before = self.reports.load(Ordering::Relaxed);
        while timeout(window, self.producers.wait()).await.is_err() {
            let reports = self.reports.load(Ordering::Relaxed);
            if reports == before {
                tracing::info!("some consumers did not receive everything before the node stopped");
                return;
            }
            before = reports;
        }
    }
}

#[cfg(test)]
mod tests {
    use tokio::time::{Instant, sleep};

    use super::*;

    const WINDOW: Duration = Duration::from_millis(500);

    #[tokio::test(start_paused = true)]
    async fn departure_lasts_as_long_as_consumers_report() {
        let departure = async |reports_for: Duration| {
            let leaving = StreamsDeparture::default();
            let _producer = leaving.producer();
            let begun = Instant::now();
            let reporting = async {
                while begun.elapsed() < reports_for {
                    leaving.count_report();
                    sleep(WINDOW / 5).await;
                }
                std::future::pending().await
            };
            tokio::select! {
                () = leaving.depart(WINDOW) => begun.elapsed(),
                () = reporting => unreachable!("it reports for ever"),
            }
        };
        assert!(departure(Duration::ZERO).await <= 2 * WINDOW);
        let long = departure(40 * WINDOW).await;
        assert!(long >= 40 * WINDOW && long <= 42 * WINDOW, "{long:?}");
        let begun = Instant::now();
        StreamsDeparture::default().depart(WINDOW).await;
        assert_eq!(begun.elapsed(), Duration::ZERO, "nobody is waited for");
    }
}
