//! The reports and metrics of a pipeline's source.

use std::{
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering::Relaxed},
    },
    time::Duration,
};

use serde::{Deserialize, Serialize};

use super::window::Window;
use crate::{
    id::{FunctionId, GroupId, UniqueId},
    telemetry::{self, Metered, Meters, Reasons, Sample},
    util::weak_list::WeakList,
};

/// The age of the oldest item from which a pipeline counts as stalled.
pub(super) const STALLED_AFTER: Duration = Duration::from_secs(10);

/// The path and the state of a pipeline at one source.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct PipelineReport {
    /// Its name.
    pub name: String,
    /// Its functions in order, including one that is its end.
    pub stages: Vec<StageReport>,
    /// The id and the name of the group that is its end.
    pub group: Option<(GroupId, String)>,
    /// The number of unresolved items.
    pub window: u64,
    /// The age of the oldest of them, in milliseconds.
    pub oldest_ms: u64,
    /// The step that this item waits for, with the cause: "a handler of rollup.check: …".
    /// It includes a stage's error, unless the function is declared with `require`, a ticket or a
    /// zone.
    pub waits_for: Option<String>,
    /// True if it has waited for 10 s or more.
    pub is_stalled: bool,
    /// True if the node is stopping, and finishes its window.
    pub is_draining: bool,
    /// The reason why `submit` refuses all items.
    pub unusable: Option<String>,
    /// The number of items that it has taken.
    pub submitted: u64,
    /// The number of items that its group has applied.
    pub applied: u64,
    /// The number of calls that it has repeated after an error.
    pub retries: u64,
    /// The number of items that have ended with an [`ItemError`](super::ItemError).
    pub failed: u64,
    /// The kind of the latest failure in the last minute, such as `panicked`. The log has its cause.
    pub recent_failure: Option<String>,
}

impl PipelineReport {
    /// Returns the names of its stages and of its end, with arrows between them.
    #[must_use]
    pub fn path(&self) -> String {
        let stages = self.stages.iter().map(|stage| stage.name.as_str());
        Vec::from_iter(stages.chain(self.group.iter().map(|(_, name)| name.as_str()))).join(" -> ")
    }
}

/// One function of a pipeline.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct StageReport {
    /// The function's id.
    pub id: FunctionId,
    /// Its name.
    pub name: String,
    /// The number of handlers that the source may call, without those that it has found unreachable.
    pub handlers: u64,
    /// The number of items that the function has passed or refused.
    pub responses: u64,
}

/// The metrics of one source.
pub(super) struct PipelineMeter {
    pub(super) name: Arc<str>,
    pub(super) window: Arc<Window>,
    pub(super) retries: AtomicU64,
    pub(super) failures: Reasons,
}

impl Metered for PipelineMeter {
    fn intent(&self) -> Option<&Arc<str>> {
        Some(&self.name)
    }

    fn sample(&self, sample: &mut Sample) {
        let id = UniqueId::hash(self.name.as_bytes());
        let usage = self.window.usage();

        sample.of(id, &telemetry::PIPELINE_SUBMITTED, usage.submitted);
        sample.of(id, &telemetry::PIPELINE_WINDOW, usage.items);
        sample.of(id, &telemetry::PIPELINE_RETRIES, self.retries.load(Relaxed));
        self.failures.sample(sample, &telemetry::PIPELINE_FAILURES, Some(id));
    }
}

/// The age of the oldest item. A node's sources of one pipeline share it, since their metrics are added up.
pub(super) struct AgeMeter {
    name: Arc<str>,
    pub(super) windows: WeakList<Window>,
}

impl AgeMeter {
    pub(super) fn start(name: &Arc<str>, meters: &Meters) -> Arc<Self> {
        let meter = Arc::new(Self { name: name.clone(), windows: WeakList::default() });
        meters.add(meter.clone());
        meter
    }
}

impl Metered for AgeMeter {
    fn intent(&self) -> Option<&Arc<str>> {
        Some(&self.name)
    }

    fn sample(&self, sample: &mut Sample) {
        let age =
            self.windows.open().iter().map(|window| window.usage().age).max().unwrap_or_default();
        sample.of(UniqueId::hash(self.name.as_bytes()), &telemetry::PIPELINE_OLDEST, age.as_secs());
    }
}
