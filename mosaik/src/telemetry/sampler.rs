//! The task that publishes a node's metrics.

use std::{
    collections::HashMap,
    sync::{Arc, LazyLock},
    time::Duration,
};

use metrics::{Key, Label, Level, Metadata, Recorder, SharedString};
use tokio::{
    sync::mpsc,
    time::{MissedTickBehavior, interval},
};

use super::{
    ALL, MetricType,
    sample::{Metered, Sample, Series},
};
use crate::{
    id::NetworkId,
    util::{fmt::ShortFmtExt, sync::Mutex},
};

/// The interval between sampling rounds.
const INTERVAL: Duration = Duration::from_secs(1);
/// The number of rounds between publications of all values; other rounds publish only changes. A
/// recorder that is installed late has all values after this many rounds.
const ROUNDS_TO_ALL: u64 = 10;

/// The metadata target by which a recorder recognizes mosaik's metrics.
pub(super) const TARGET: &str = "mosaik";

static METADATA: Metadata<'static> = Metadata::new(TARGET, Level::INFO, Some("mosaik"));

/// The sum of each gauge over the nodes of this process. Nodes of one network have the same labels.
static GAUGES: LazyLock<Mutex<HashMap<Key, GaugeTotal>>> = LazyLock::new(Mutex::default);

#[derive(Debug, Default)]
struct GaugeTotal {
    value: u64,
    /// The number of sources in the sum.
    sources: usize,
}

/// Registers short-lived metric sources with the node's sampler.
#[derive(Clone, derive_more::Debug)]
#[debug("Meters")]
pub(crate) struct Meters(mpsc::UnboundedSender<Arc<dyn Metered>>);

impl Meters {
    /// Samples `source` while another reference to it exists, and once more after that. The channel
    /// is unbounded, but drained every second.
    pub(crate) fn add(&self, source: Arc<dyn Metered>) {
        // Without a running sampler, the source is not needed.
        let _ = self.0.send(source);
    }
}

/// Reads a node's sources and publishes what they hold.
#[derive(derive_more::Debug)]
pub(crate) struct Sampler {
    labels: Vec<Label>,
    #[debug(skip)]
    added: mpsc::UnboundedReceiver<Arc<dyn Metered>>,
    #[debug(skip)]
    sampled: Vec<SampledSource>,
    #[debug(skip)]
    rounds: u64,
    /// True if the process had an exporter at the last round.
    #[cfg(feature = "prometheus")]
    is_exported: bool,
}

/// A source and its last published values.
struct SampledSource {
    source: Arc<dyn Metered>,
    /// True if the source is sampled for the node's lifetime, regardless of other references.
    is_permanent: bool,
    /// In the order in which the source gives its values: that seldom changes.
    published: Vec<PublishedSeries>,
}

/// The last published value of a series. Each subscription has several, so keys are built on demand
/// instead of being stored.
struct PublishedSeries {
    series: Series,
    value: u64,
    round: u64,
}

impl Sampler {
    /// A sampler that has no sources yet.
    pub(crate) fn new(network: &NetworkId) -> (Self, Meters) {
        let (sender, added) = mpsc::unbounded_channel();
        let network = Arc::<str>::from(network_label(network));
        let labels = vec![Label::new("network", SharedString::from_shared(network))];

        let sampler = Self {
            labels,
            added,
            sampled: Vec::new(),
            rounds: 0,
            #[cfg(feature = "prometheus")]
            is_exported: false,
        };
        (sampler, Meters(sender))
    }

    /// Adds a source for as long as the node lives.
    pub(crate) fn add(&mut self, source: Arc<dyn Metered>) {
        self.sampled.push(SampledSource { source, is_permanent: true, published: Vec::new() });
    }

    /// Publishes until it is dropped; then once more. One that never ran publishes nothing.
    pub(crate) async fn run(mut self) {
        let mut rounds = interval(INTERVAL);
        rounds.set_missed_tick_behavior(MissedTickBehavior::Delay);
        loop {
            rounds.tick().await;
            self.round();
        }
    }

    /// Reads every source once and publishes what changed; sources that nothing else holds any more
    /// are forgotten.
    pub(super) fn round(&mut self) {
        let whole = self.rounds.is_multiple_of(ROUNDS_TO_ALL);
        // An exporter that starts after the node lacks the values that have not changed since.
        #[cfg(feature = "prometheus")]
        let whole = {
            let was_exported =
                std::mem::replace(&mut self.is_exported, super::prometheus::has_recorders());
            whole || was_exported != self.is_exported
        };
        self.rounds += 1;

        if whole {
            to_recorders(&|recorder| ALL.iter().for_each(|metric| metric.describe(recorder)));
        }
        #[cfg(feature = "prometheus")]
        super::prometheus::evict_idle();

        while let Ok(source) = self.added.try_recv() {
            self.sampled.push(SampledSource { source, is_permanent: false, published: Vec::new() });
        }

        let labels = &self.labels;
        let round = self.rounds;
        self.sampled.retain_mut(|sampled| {
            // Check before sampling, so that the last sample includes the source's final counts.
            let ended = !sampled.is_permanent && Arc::strong_count(&sampled.source) == 1;
            sampled.publish(labels, round, whole);
            if ended {
                sampled.retire(labels, |_| true);
            }
            !ended
        });
    }
}

impl Drop for Sampler {
    fn drop(&mut self) {
        // The sampler of a simulated node never runs.
        if self.rounds == 0 {
            return;
        }

        self.round();
        let labels = &self.labels;
        self.sampled.iter_mut().for_each(|sampled| sampled.retire(labels, |_| true));
    }
}

impl SampledSource {
    fn publish(&mut self, labels: &[Label], round: u64, whole: bool) {
        let mut sample = Sample::default();
        self.source.sample(&mut sample);

        let intent = self.source.intent();
        let more = sample.values.len().saturating_sub(self.published.len());
        self.published.reserve_exact(more);
        for (at, (series, value)) in sample.values.into_iter().enumerate() {
            let is_same = |published: &PublishedSeries| published.series == series;
            let known = match self.published.get(at) {
                Some(published) if is_same(published) => Some(at),
                _ => self.published.iter().position(is_same),
            };
            let is_new = known.is_none();
            let at = known.unwrap_or(self.published.len());
            if is_new {
                self.published.push(PublishedSeries { series, value: 0, round });
            }

            let published = &mut self.published[at];
            published.round = round;
            if whole || is_new || published.value != value {
                published.publish(&key(labels, &published.series, intent), value, is_new);
            }
        }

        self.retire(labels, |published| published.round != round);
    }

    /// Removes the matching series and subtracts their gauges from the totals. Counters stay.
    fn retire(&mut self, labels: &[Label], is_gone: impl Fn(&PublishedSeries) -> bool) {
        for gone in self.published.extract_if(.., |published| is_gone(published)) {
            if gone.series.metric.kind == MetricType::Gauge {
                take_from_total(&key(labels, &gone.series, self.source.intent()), gone.value);
            }
        }
    }
}

impl PublishedSeries {
    fn publish(&mut self, key: &Key, value: u64, is_new: bool) {
        match self.series.metric.kind {
            MetricType::Counter => {
                let more = value.saturating_sub(self.value);
                to_recorders(&|to| to.register_counter(key, &METADATA).increment(more));
            }
            MetricType::Gauge => {
                let mut gauges = GAUGES.lock();
                let total = gauges.entry(key.clone()).or_default();
                total.sources += usize::from(is_new);
                total.value = total.value.saturating_sub(self.value) + value;
                set_gauge(key, total.value);
            }
        }
        self.value = value;
    }
}

fn take_from_total(key: &Key, value: u64) {
    let mut gauges = GAUGES.lock();
    let Some(total) = gauges.get_mut(key) else { return };
    total.sources -= 1;
    total.value = total.value.saturating_sub(value);
    set_gauge(key, total.value);
    if total.sources == 0 {
        gauges.remove(key);
    }
}

#[expect(clippy::cast_precision_loss, reason = "what is counted here stays below 2^53")]
fn set_gauge(key: &Key, value: u64) {
    to_recorders(&|to| to.register_gauge(key, &METADATA).set(value as f64));
}

/// Calls `publish` with the exporter's own recorder and with the installed one.
fn to_recorders(publish: &dyn Fn(&dyn Recorder)) {
    #[cfg(feature = "prometheus")]
    super::prometheus::publish(publish);
    metrics::with_recorder(publish);
}

/// Returns the value of the `network` label.
pub(super) fn network_label(network: &NetworkId) -> String {
    network.short().to_string()
}

fn key(labels: &[Label], series: &Series, intent: Option<&Arc<str>>) -> Key {
    let mut labels = labels.to_vec();
    let metric = series.metric;
    let names = metric.labels.names();
    if let Some(subject) = &series.subject {
        labels.push(Label::new(names[1], subject.short().to_string()));
    }
    if let Some(reason) = &series.reason {
        labels.push(Label::new("reason", snake_case(reason)));
    }

    debug_assert!(labels.iter().map(Label::key).eq(names.iter().copied()), "{metric:?}");
    if series.subject.is_some()
        && let Some(intent) = intent
    {
        labels.insert(2, Label::new("intent", SharedString::from_shared(intent.clone())));
    }
    Key::from_parts(metric.name, labels)
}

/// Converts `OwnId` to `own_id`.
fn snake_case(name: &str) -> SharedString {
    let mut snake = String::with_capacity(name.len() + 2);
    for (at, letter) in name.char_indices() {
        if at > 0 && letter.is_ascii_uppercase() {
            snake.push('_');
        }
        snake.push(letter.to_ascii_lowercase());
    }
    snake.into()
}
