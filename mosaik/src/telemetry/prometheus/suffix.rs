//! Prometheus' convention for counters: their names end in `_total`.

use std::sync::Arc;

use metrics::{
    Counter, CounterFn, Gauge, Histogram, Key, KeyName, Metadata, Recorder, SharedString, Unit,
};
use metrics_exporter_prometheus::PrometheusRecorder;

/// Keeps each counter under its name with `_total`, and also under the name without, which is
/// deprecated: dashboards have one release to change. Names that end in `total` are kept once.
pub(super) struct SuffixRecorder(pub(super) PrometheusRecorder);

/// The name with `_total`, unless it has that already.
fn suffixed(name: &str) -> Option<String> {
    let has_suffix = name.ends_with(".total") || name.ends_with("_total");
    (!has_suffix).then(|| format!("{name}_total"))
}

struct CounterPair([Counter; 2]);

impl CounterFn for CounterPair {
    fn increment(&self, value: u64) {
        self.0.iter().for_each(|counter| counter.increment(value));
    }

    fn absolute(&self, value: u64) {
        self.0.iter().for_each(|counter| counter.absolute(value));
    }
}

impl Recorder for SuffixRecorder {
    fn describe_counter(&self, name: KeyName, unit: Option<Unit>, description: SharedString) {
        let Some(with_suffix) = suffixed(name.as_str()) else {
            return self.0.describe_counter(name, unit, description);
        };
        let instead = with_suffix.replace('.', "_");
        self.0.describe_counter(with_suffix.into(), unit, description);
        self.0.describe_counter(name, unit, format!("Deprecated: use {instead}").into());
    }

    fn describe_gauge(&self, name: KeyName, unit: Option<Unit>, description: SharedString) {
        self.0.describe_gauge(name, unit, description);
    }

    fn describe_histogram(&self, name: KeyName, unit: Option<Unit>, description: SharedString) {
        self.0.describe_histogram(name, unit, description);
    }

    fn register_counter(&self, key: &Key, metadata: &Metadata<'_>) -> Counter {
        let counter = self.0.register_counter(key, metadata);
        let Some(name) = suffixed(key.name()) else { return counter };

        let with_suffix = Key::from_parts(name, key.labels().cloned().collect::<Vec<_>>());
        let with_suffix = self.0.register_counter(&with_suffix, metadata);
        Counter::from_arc(Arc::new(CounterPair([with_suffix, counter])))
    }

    fn register_gauge(&self, key: &Key, metadata: &Metadata<'_>) -> Gauge {
        self.0.register_gauge(key, metadata)
    }

    fn register_histogram(&self, key: &Key, metadata: &Metadata<'_>) -> Histogram {
        self.0.register_histogram(key, metadata)
    }
}

#[cfg(test)]
mod tests {
    use metrics::{Label, Level};
    use metrics_exporter_prometheus::PrometheusBuilder;

    use super::*;

    #[test]
    fn counters_end_in_total_and_keep_their_old_names_beside() {
        let recorder = SuffixRecorder(PrometheusBuilder::new().build_recorder());
        let metadata = Metadata::new("test", Level::INFO, None);
        for name in ["a.sent", "a.total"] {
            recorder.describe_counter(name.into(), None, "What was sent".into());
            let key = Key::from_parts(name, vec![Label::new("network", "n")]);
            recorder.register_counter(&key, &metadata).increment(2);
            recorder.register_counter(&key, &metadata).increment(1);
        }
        recorder.register_gauge(&Key::from_static_name("a.size"), &metadata).set(4.0);
        let text = recorder.0.handle().render();
        let mut lines: Vec<_> = text.lines().filter(|line| !line.is_empty()).collect();
        lines.sort_unstable();
        let expected = [
            "# HELP a_sent Deprecated: use a_sent_total",
            "# HELP a_sent_total What was sent",
            "# HELP a_total What was sent",
            "# TYPE a_sent counter",
            "# TYPE a_sent_total counter",
            "# TYPE a_size gauge",
            "# TYPE a_total counter",
            "a_sent_total{network=\"n\"} 3",
            "a_sent{network=\"n\"} 3",
            "a_size 4",
            "a_total{network=\"n\"} 3",
        ];
        assert_eq!(lines, expected);
    }
}
