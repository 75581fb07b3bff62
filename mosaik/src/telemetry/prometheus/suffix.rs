//! Prometheus' convention for counters: their names end in `_total`.

use metrics::{Counter, Gauge, Histogram, Key, KeyName, Metadata, Recorder, SharedString, Unit};
use metrics_exporter_prometheus::PrometheusRecorder;

/// Appends `_total` to the names of counters. The exporter's own option would append their units too.
pub(super) struct SuffixRecorder(pub(super) PrometheusRecorder);

fn suffixed(name: &str) -> String {
    format!("{}_total", name.strip_suffix(".total").unwrap_or(name))
}

impl Recorder for SuffixRecorder {
    fn describe_counter(&self, name: KeyName, unit: Option<Unit>, description: SharedString) {
        self.0.describe_counter(suffixed(name.as_str()).into(), unit, description);
    }

    fn describe_gauge(&self, name: KeyName, unit: Option<Unit>, description: SharedString) {
        self.0.describe_gauge(name, unit, description);
    }

    fn describe_histogram(&self, name: KeyName, unit: Option<Unit>, description: SharedString) {
        self.0.describe_histogram(name, unit, description);
    }

    fn register_counter(&self, key: &Key, metadata: &Metadata<'_>) -> Counter {
        self.0.register_counter(&key.with_name(suffixed(key.name())), metadata)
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
    fn counters_end_in_one_total() {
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
            "# HELP a_sent_total What was sent",
            "# HELP a_total What was sent",
            "# TYPE a_sent_total counter",
            "# TYPE a_size gauge",
            "# TYPE a_total counter",
            "a_sent_total{network=\"n\"} 3",
            "a_size 4",
            "a_total{network=\"n\"} 3",
        ];
        assert_eq!(lines, expected);
    }
}
