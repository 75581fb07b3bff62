//! The metrics of a store's contents.

use std::sync::Arc;

use super::{
    root::{PublishedStore, Root},
    spec::FieldSpec,
};
use crate::{
    id::GroupId,
    telemetry::{self, Metered, Metric, Sample},
};

/// Measures the published state. Fields of one kind are added up.
pub(super) struct StoreMeter {
    group: GroupId,
    published: Arc<PublishedStore>,
    /// The size metric of each field.
    sizes: Vec<Option<&'static Metric>>,
}

impl StoreMeter {
    pub(super) fn new(
        group: GroupId,
        published: Arc<PublishedStore>,
        fields: &[FieldSpec],
    ) -> Self {
        let sizes = fields.iter().map(|field| size_metric(&(field.kind.name)())).collect();
        Self { group, published, sizes }
    }

    fn sample_sizes(&self, root: &Root, sample: &mut Sample) {
        let mut totals: Vec<(&'static Metric, usize)> = Vec::new();
        for (metric, field) in self.sizes.iter().zip(&root.fields) {
            let Some(metric) = *metric else { continue };
            match totals.iter_mut().find(|(known, _)| *known == metric) {
                Some((_, total)) => *total += field.entry_count(),
                None => totals.push((metric, field.entry_count())),
            }
        }

        for (metric, total) in totals {
            sample.of(self.group, metric, total as u64);
        }
    }

    fn sample_jobs(&self, root: &Root, sample: &mut Sample) {
        let counts: Vec<_> = root.fields.iter().filter_map(|field| field.jobs()).collect();
        if counts.is_empty() {
            return;
        }

        let waiting: usize = counts.iter().map(|jobs| jobs.waiting + jobs.delayed).sum();
        let taken: usize = counts.iter().map(|jobs| jobs.taken).sum();
        let dead: usize = counts.iter().map(|jobs| jobs.dead).sum();

        sample.of(self.group, &telemetry::JOBS_WAITING, waiting as u64);
        sample.of(self.group, &telemetry::JOBS_TAKEN, taken as u64);
        sample.of(self.group, &telemetry::JOBS_DEAD, dead as u64);
    }
}

impl Metered for StoreMeter {
    fn sample(&self, sample: &mut Sample) {
        let root = self.published.load();
        self.sample_sizes(&root, sample);
        self.sample_jobs(&root, sample);
    }
}

/// Returns the size metric of the kind with this name. Work queues have job counts instead.
fn size_metric(kind: &str) -> Option<&'static Metric> {
    // The name of a bounded queue ends in `/CAPACITY`.
    Some(match kind.split('/').next()? {
        "map" => &telemetry::MAP_SIZE,
        "vec" => &telemetry::VEC_SIZE,
        "set" => &telemetry::SET_SIZE,
        "cell" => &telemetry::CELL_SIZE,
        "once" => &telemetry::ONCE_SIZE,
        "queue" => &telemetry::PRIORITY_QUEUE_SIZE,
        "topic" => &telemetry::TOPIC_SIZE,
        "locks" => &telemetry::LOCKS_HELD,
        _ => return None,
    })
}
