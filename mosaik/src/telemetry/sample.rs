//! The interface between a node's components and its metrics sampler.

use std::{borrow::Cow, collections::BTreeMap, sync::Arc};

use super::Metric;
use crate::{
    id::{StreamId, UniqueId},
    util::sync::Mutex,
};

/// A source of metrics. Its counters never decrease.
pub(crate) trait Metered: Send + Sync {
    /// Adds all current values to `sample`.
    fn sample(&self, sample: &mut Sample);

    /// Returns the name of the stream, function or group that the source measures, if more than
    /// its id is known. It must not change.
    fn intent(&self) -> Option<&Arc<str>> {
        None
    }
}

/// Identifies a time series: a metric and its labels, except the network.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) struct Series {
    pub(super) metric: &'static Metric,
    /// The stream or the group that it belongs to, as the metric's labels say.
    pub(super) subject: Option<UniqueId>,
    pub(super) reason: Option<Cow<'static, str>>,
}

/// The values of one source at one moment.
#[derive(Debug, Default)]
pub(crate) struct Sample {
    pub(super) values: Vec<(Series, u64)>,
}

impl Sample {
    pub(crate) fn add(&mut self, metric: &'static Metric, value: u64) {
        self.values.push((Series { metric, subject: None, reason: None }, value));
    }

    /// A value that belongs to one stream or group.
    pub(crate) fn of(&mut self, subject: UniqueId, metric: &'static Metric, value: u64) {
        self.values.push((Series { metric, subject: Some(subject), reason: None }, value));
    }

    /// Adds the count for one reason. `reason` may be a variant name; the label is in snake case.
    pub(crate) fn of_reason(
        &mut self,
        stream: Option<StreamId>,
        metric: &'static Metric,
        reason: impl Into<Cow<'static, str>>,
        value: u64,
    ) {
        self.values.push((Series { metric, subject: stream, reason: Some(reason.into()) }, value));
    }
}

#[cfg(all(test, feature = "jwt"))]
impl Sample {
    /// The reasons of all values that have one.
    pub(crate) fn reasons(&self) -> Vec<String> {
        self.values
            .iter()
            .filter_map(|(series, _)| Some(series.reason.as_ref()?.to_string()))
            .collect()
    }
}

/// Counts rare events by reason. Reasons come from a fixed set in the code, never from the wire.
#[derive(Debug, Default)]
pub(crate) struct Reasons(Mutex<BTreeMap<&'static str, u64>>);

impl Reasons {
    pub(crate) fn count(&self, reason: &'static str) {
        self.add(reason, 1);
    }

    pub(crate) fn add(&self, reason: &'static str, count: u64) {
        *self.0.lock().entry(reason).or_default() += count;
    }

    pub(crate) fn total(&self) -> u64 {
        self.0.lock().values().sum()
    }

    #[cfg(test)]
    pub(crate) fn counts(&self) -> Vec<(&'static str, u64)> {
        self.0.lock().clone().into_iter().collect()
    }

    pub(crate) fn sample(
        &self,
        sample: &mut Sample,
        metric: &'static Metric,
        stream: Option<StreamId>,
    ) {
        for (reason, count) in &*self.0.lock() {
            sample.of_reason(stream, metric, *reason, *count);
        }
    }
}
