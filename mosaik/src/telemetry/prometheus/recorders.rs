//! The recorders that store values between scrapes. They are process-wide because a recorder cannot
//! be uninstalled.

use std::{
    sync::{
        Arc, OnceLock,
        atomic::{AtomicUsize, Ordering},
    },
    time::Duration,
};

use metrics::{
    Counter, Gauge, Histogram, HistogramFn, Key, KeyName, Metadata, Recorder, SharedString, Unit,
};
use metrics_exporter_prometheus::{PrometheusBuilder, PrometheusHandle, PrometheusRecorder};
use metrics_util::MetricKindMask;
use tokio::time::Instant;

use super::suffix::SuffixRecorder;
use crate::{telemetry::sampler::TARGET, util::sync::Mutex};

/// The time for which a series of mosaik is still exported after its last update, for example that
/// of a closed stream. After it, the next scrape or cleanup drops the series.
const IDLE_TIMEOUT: Duration = Duration::from_secs(300);
/// The interval between cleanups of idle series. The recorder itself cleans up only when scraped.
const EVICTION_INTERVAL: Duration = Duration::from_secs(60);

static RECORDERS: OnceLock<Recorders> = OnceLock::new();
/// The number of live exporters.
static EXPORTING: AtomicUsize = AtomicUsize::new(0);

struct Recorders {
    /// Stores mosaik's own metrics.
    own: SuffixRecorder,
    /// The application's metrics, if mosaik installed the global recorder.
    installed: Option<PrometheusHandle>,
}

fn recorders() -> &'static Recorders {
    RECORDERS.get_or_init(|| {
        let own = SuffixRecorder(expiring_recorder(IDLE_TIMEOUT));
        let application = PrometheusBuilder::new().build_recorder();
        let handle = application.handle();
        // The application may have a recorder of its own, which stays: then only what mosaik
        // publishes is exported here.
        let installed = metrics::set_global_recorder(ApplicationRecorder(application))
            .is_ok()
            .then_some(handle);
        Recorders { own, installed }
    })
}

/// Returns a recorder that drops a series once it has been idle for `after`.
fn expiring_recorder(after: Duration) -> PrometheusRecorder {
    PrometheusBuilder::new().idle_timeout(MetricKindMask::ALL, Some(after)).build_recorder()
}

/// Returns true if the process has had an exporter.
pub(in crate::telemetry) fn has_recorders() -> bool {
    RECORDERS.get().is_some()
}

/// Publishes to the exporter, if there has been one.
pub(in crate::telemetry) fn publish(publish: &dyn Fn(&dyn Recorder)) {
    if let Some(recorders) = RECORDERS.get() {
        publish(&recorders.own);
    }
}

/// Drops idle series, at most once per `EVICTION_INTERVAL`. Samplers call it because there may be no
/// scraper, or no exporter any more.
pub(in crate::telemetry) fn evict_idle() {
    static LAST: Mutex<Option<Instant>> = Mutex::new(None);
    let Some(recorders) = RECORDERS.get() else { return };
    if is_due(&mut LAST.lock(), Instant::now()) {
        forget_idle(&recorders.own.0);
        upkeep();
    }
}

fn is_due(last: &mut Option<Instant>, now: Instant) -> bool {
    let due = last.is_none_or(|last| now.saturating_duration_since(last) >= EVICTION_INTERVAL);
    if due {
        *last = Some(now);
    }
    due
}

/// Renders and discards the output: the recorder drops idle series only while rendering.
fn forget_idle(recorder: &PrometheusRecorder) {
    drop(recorder.handle().render());
}

/// Everything in Prometheus' text format.
pub(super) fn render() -> String {
    let recorders = recorders();
    let mut text = recorders.own.0.handle().render();
    if let Some(installed) = &recorders.installed {
        text.push_str(&installed.render());
    }
    text
}

/// Drains the samples that the application's histograms have buffered.
pub(super) fn upkeep() {
    if let Some(installed) = &recorders().installed {
        installed.run_upkeep();
    }
}

/// A guard that counts one live exporter.
#[derive(Debug)]
pub(crate) struct ExporterGuard(());

impl ExporterGuard {
    pub(crate) fn begin() -> Self {
        EXPORTING.fetch_add(1, Ordering::Relaxed);
        recorders();
        Self(())
    }

    #[cfg(feature = "axum")]
    pub(crate) fn render(&self) -> String {
        render()
    }
}

impl Drop for ExporterGuard {
    fn drop(&mut self) {
        EXPORTING.fetch_sub(1, Ordering::Relaxed);
    }
}

/// The global recorder for the application's metrics. It ignores mosaik's, which are stored
/// separately. It outlives the last exporter; histograms then stop recording, because nothing would
/// drain them.
struct ApplicationRecorder(PrometheusRecorder);

struct GatedHistogram(Histogram);

impl HistogramFn for GatedHistogram {
    fn record(&self, value: f64) {
        if EXPORTING.load(Ordering::Relaxed) > 0 {
            self.0.record(value);
        }
    }
}

impl Recorder for ApplicationRecorder {
    fn describe_counter(&self, name: KeyName, unit: Option<Unit>, description: SharedString) {
        self.0.describe_counter(name, unit, description);
    }

    fn describe_gauge(&self, name: KeyName, unit: Option<Unit>, description: SharedString) {
        self.0.describe_gauge(name, unit, description);
    }

    fn describe_histogram(&self, name: KeyName, unit: Option<Unit>, description: SharedString) {
        self.0.describe_histogram(name, unit, description);
    }

    fn register_counter(&self, key: &Key, metadata: &Metadata<'_>) -> Counter {
        match metadata.target() {
            TARGET => Counter::noop(),
            _ => self.0.register_counter(key, metadata),
        }
    }

    fn register_gauge(&self, key: &Key, metadata: &Metadata<'_>) -> Gauge {
        match metadata.target() {
            TARGET => Gauge::noop(),
            _ => self.0.register_gauge(key, metadata),
        }
    }

    fn register_histogram(&self, key: &Key, metadata: &Metadata<'_>) -> Histogram {
        let inner = self.0.register_histogram(key, metadata);
        Histogram::from_arc(Arc::new(GatedHistogram(inner)))
    }
}

#[cfg(test)]
mod tests {
    use std::thread;

    use metrics::Level;

    use super::*;

    #[test]
    fn idle_series_are_evicted_without_scrapes() {
        // Its clock is the machine's and cannot be set.
        const IDLE: Duration = Duration::from_millis(20);
        let metadata = Metadata::new(TARGET, Level::INFO, None);
        let recorders = [expiring_recorder(IDLE), expiring_recorder(IDLE)];
        let [tidied, untidied] = &recorders;
        for recorder in &recorders {
            recorder.register_counter(&Key::from_static_name("idle"), &metadata).increment(1);
        }
        forget_idle(tidied);
        thread::sleep(IDLE * 2);
        tidied.register_counter(&Key::from_static_name("used"), &metadata).increment(1);
        forget_idle(tidied);
        let text = tidied.handle().render();
        assert!(text.contains("used 1") && !text.contains("idle"), "{text}");
        // Without eviction, a series is kept until the first scrape, which shows it once more.
        assert!(untidied.handle().render().contains("idle 1"));
    }

    #[test]
    fn eviction_runs_once_a_minute_and_within_the_idle_timeout() {
        let mut last = None;
        let now = Instant::now();
        assert!(is_due(&mut last, now) && !is_due(&mut last, now + EVICTION_INTERVAL / 2));
        assert!(is_due(&mut last, now + EVICTION_INTERVAL));
        assert!(!is_due(&mut last, now), "another node's time may be behind");
        assert!(EVICTION_INTERVAL * 2 < IDLE_TIMEOUT);
    }
}
