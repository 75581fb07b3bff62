//! Job counts and metrics of a store's work queues.

use std::sync::Arc;

use super::root::PublishedStore;
use crate::{
    id::GroupId,
    telemetry::{self, Metered, Sample},
};

/// The numbers of jobs in a work queue.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct WorkCounts {
    /// Jobs that can be taken now.
    pub waiting: usize,
    /// Jobs that can be taken after a delay.
    pub delayed: usize,
    /// Jobs that a worker holds.
    pub taken: usize,
    /// Jobs that were given up after their last attempt.
    pub dead: usize,
}

pub(super) struct JobMetrics {
    pub(super) group: GroupId,
    pub(super) published: Arc<PublishedStore>,
}

impl Metered for JobMetrics {
    fn sample(&self, sample: &mut Sample) {
        let root = self.published.look();
        let counts: Vec<_> = root.fields.iter().filter_map(|field| field.jobs()).collect();
        if counts.is_empty() {
            return;
        }
        for (metric, value) in [
            (
                &telemetry::JOBS_WAITING,
                counts.iter().map(|it| it.waiting + it.delayed).sum::<usize>(),
            ),
            (&telemetry::JOBS_TAKEN, counts.iter().map(|it| it.taken).sum()),
            (&telemetry::JOBS_DEAD, counts.iter().map(|it| it.dead).sum()),
        ] {
            sample.of(self.group, metric, value as u64);
        }
    }
}
