//! The part of an open pipeline that does not depend on its types: it admits items, and reports on them.

use std::{
    collections::BTreeMap,
    sync::{
        Arc, Weak,
        atomic::{
            AtomicBool, AtomicU64,
            Ordering::{Relaxed, SeqCst},
        },
    },
    time::Duration,
};

use futures::future::BoxFuture;
use tokio::{
    sync::oneshot,
    time::{Instant, sleep},
};
use tokio_util::sync::DropGuard;
use tracing::Instrument;

use super::{
    ItemFailure, ItemId, PipelineReport, Pipelines,
    end::GroupEnd,
    report::{AgeMeter, PipelineMeter, STALLED_AFTER},
    stage::StageRunner,
    window::{ItemPosition, ItemProgress, Window},
};
use crate::{
    functions::AttemptError,
    id::PeerId,
    lifecycle::WorkGuard,
    system::{panics::WITHHELD, spans},
    telemetry::Reasons,
    trace,
    util::sync::Mutex,
};

/// The least time between two lines about retries, or about a stall.
const WARNING_INTERVAL: Duration = Duration::from_secs(60);
/// The same for failed items with one kind of cause.
const FAILURE_INTERVAL: Duration = Duration::from_secs(1);
/// The time for which reports name a failure.
const RECENT: Duration = Duration::from_secs(60);

/// The settings that a builder collects.
pub(super) struct SourceParts {
    pub(super) node: Pipelines,
    pub(super) name: Arc<str>,
    pub(super) retry_for: Duration,
    pub(super) stages: Vec<Arc<StageRunner>>,
    pub(super) group: Option<GroupEnd>,
}

/// One open pipeline. Its handles and its unresolved items keep it.
pub(super) struct Source {
    pub(super) node: Pipelines,
    pub(super) name: Arc<str>,
    pub(super) retry_for: Duration,
    id: u64,
    stages: Vec<Arc<StageRunner>>,
    /// `None` if the last stage is the end.
    group: Option<GroupEnd>,
    window: Arc<Window>,
    meter: Arc<PipelineMeter>,
    age: Arc<AgeMeter>,
    latest_failure: Mutex<Option<(Instant, &'static str)>>,
    logged_at: Mutex<BTreeMap<&'static str, Instant>>,
    _tasks: DropGuard,
}

impl Source {
    pub(super) fn start(parts: SourceParts) -> Arc<Self> {
        let SourceParts { node, name, retry_for, stages, group } = parts;
        let tasks = node.tasks.child();
        for stage in &stages {
            tasks.spawn("pipelines.stage", stage.clone().find_handlers());
        }

        let window = Arc::new(Window::new());
        let meter = Arc::new(PipelineMeter {
            name: name.clone(),
            window: window.clone(),
            retries: AtomicU64::new(0),
            failures: Reasons::default(),
        });
        node.telemetry.add(meter.clone());

        let namesake = node.sources.open().into_iter().find(|source| source.name == name);
        let age = namesake
            .map_or_else(|| AgeMeter::start(&name, &node.telemetry), |source| source.age.clone());
        age.windows.add(&window);

        let id = u64::from_le_bytes(node.random.bytes());
        let source = Arc::new(Self {
            node,
            name,
            retry_for,
            id,
            stages,
            group,
            window,
            meter,
            age,
            latest_failure: Mutex::default(),
            logged_at: Mutex::default(),
            _tasks: tasks.cancel_on_drop(),
        });
        source.node.sources.add(&source);
        tasks.spawn("pipelines.stalls", log_stalls(Arc::downgrade(&source)));

        if let Some(reason) = source.unusable() {
            tracing::error!("pipeline {} cannot use its group: {reason}", source.name);
        }
        source
    }

    pub(super) fn is_end(&self, stage: usize) -> bool {
        self.group.is_none() && stage + 1 == self.stages.len()
    }

    /// Returns true if a step is in a trust zone. No text that may quote an item is logged then.
    pub(super) fn is_in_zone(&self) -> bool {
        self.stages.iter().any(|stage| stage.is_in_zone())
            || self.group.as_ref().is_some_and(GroupEnd::is_in_zone)
    }

    /// Returns the reason why no item can reach the group.
    pub(super) fn unusable(&self) -> Option<&'static str> {
        // Each group ends with its node.
        if self.node.shutdown.has_started() {
            return None;
        }
        self.group.as_ref()?.unusable()
    }

    /// Waits for capacity in the window. Returns `None` once the node stops. Cancel safe.
    pub(super) async fn admit(self: &Arc<Self>, key: u64, bytes: usize) -> Option<Arc<Item>> {
        let shutdown = &self.node.shutdown;
        let _work = [self.node.items.token(), shutdown.admit()?];
        let position = tokio::select! {
            biased;
            () = shutdown.started() => return None,
            position = self.window.add(key, bytes) => position,
        };

        Some(Arc::new(Item { source: self.clone(), position, is_in_doubt: Arc::default(), _work }))
    }

    /// Runs the work of an item in a task and a span of its own, which continues the current trace.
    pub(super) fn spawn(&self, id: ItemId, work: BoxFuture<'static, ()>) {
        let tasks = &self.node.tasks;
        let span = spans::pipeline_item(&self.name, &id, tasks.ids());
        match trace::context_for(&span) {
            Some(context) => tasks.spawn("pipelines.item", context.scope(work).instrument(span)),
            None => tasks.spawn("pipelines.item", work.instrument(span)),
        }
    }

    pub(super) fn on_retry(&self, stage: &str, handler: PeerId, error: &AttemptError) {
        self.meter.retries.fetch_add(1, Relaxed);

        let (kind, advice) = match error {
            AttemptError::Returned(_) => {
                ("returned", "; a stage refuses an item for good with `Ok(Err(..))`")
            }
            _ => ("retry", "; if that lasts, check the stage's handlers"),
        };
        if self.should_log(kind, WARNING_INTERVAL) {
            let error = match error {
                AttemptError::Returned(_) if self.is_in_zone() => WITHHELD.into(),
                error => error.to_string(),
            };
            tracing::warn!(peer = %handler.fmt_short(), "pipeline {} retries an item at {stage}: {error}{advice}", self.name);
        }
    }

    pub(super) fn on_failure(&self, item: &Item, cause: &ItemFailure) {
        // The drain has counted the items that it has given up.
        if self.node.tasks.token().is_cancelled() {
            return;
        }

        self.meter.failures.count(cause.label());
        *self.latest_failure.lock() = Some((Instant::now(), cause.label()));

        if self.should_log(cause.label(), FAILURE_INTERVAL) {
            let outcome = if item.is_in_doubt.load(SeqCst) {
                "may have been applied"
            } else {
                "was not applied"
            };
            let cause = match cause {
                ItemFailure::RetriesExhausted { stage, .. } if self.is_in_zone() => {
                    &ItemFailure::RetriesExhausted { stage: stage.clone(), error: WITHHELD.into() }
                }
                cause => cause,
            };
            let failed = self.meter.failures.total();
            tracing::error!(
                item = %item.id(), failed,
                "pipeline {} has failed an item, which {outcome}: {cause}; fix the cause, and \
                 submit the item again if it is missing",
                self.name
            );
        }
    }

    pub(super) fn log_given_up(&self) {
        if let PipelineReport { name, window, waits_for: Some(waits_for), .. } = self.report() {
            self.meter.failures.add(ItemFailure::Stopped.label(), window);
            tracing::error!(
                "pipeline {name} gives up {window} items at the end of the drain; the oldest waits for {waits_for}. Stop submitting before its stages or its group stop, or raise --shutdown-timeout"
            );
        }
    }

    fn should_log(&self, kind: &'static str, interval: Duration) -> bool {
        let mut logged_at = self.logged_at.lock();
        let is_due = logged_at.get(kind).is_none_or(|at| at.elapsed() >= interval);
        if is_due {
            logged_at.insert(kind, Instant::now());
        }
        is_due
    }

    pub(super) fn report(&self) -> PipelineReport {
        let usage = self.window.usage();
        let waits_for = usage.oldest.and_then(|oldest| match self.stages.get(oldest.stage) {
            Some(stage) => Some(stage.describe_wait(oldest.error, self.is_in_zone())),
            None => self.group.as_ref().map(GroupEnd::describe_wait),
        });

        let recent_failure = self.latest_failure.lock().filter(|(at, _)| at.elapsed() < RECENT);
        PipelineReport {
            name: self.name.to_string(),
            stages: self.stages.iter().map(|stage| stage.report()).collect(),
            group: self.group.as_ref().map(GroupEnd::report),
            window: usage.items,
            oldest_ms: u64::try_from(usage.age.as_millis()).unwrap_or(u64::MAX),
            waits_for,
            is_stalled: usage.age >= STALLED_AFTER,
            is_draining: self.node.shutdown.has_started(),
            unusable: self.unusable().map(String::from),
            submitted: usage.submitted,
            applied: self.group.as_ref().map_or(0, GroupEnd::applied),
            retries: self.meter.retries.load(Relaxed),
            failed: self.meter.failures.total(),
            recent_failure: recent_failure.map(|(_, kind)| kind.into()),
        }
    }
}

async fn log_stalls(source: Weak<Source>) {
    loop {
        sleep(STALLED_AFTER / 2).await;
        let Some(source) = source.upgrade() else { return };

        if let PipelineReport {
            name,
            window,
            oldest_ms,
            is_stalled: true,
            waits_for: Some(waits_for),
            ..
        } = source.report()
            && source.should_log("stall", WARNING_INTERVAL)
        {
            tracing::warn!(
                window,
                "pipeline {name} is stalled: its oldest item has waited {} s, now for {waits_for}; \
                 start or fix that step, and keep this node running, since only it has the items",
                oldest_ms / 1000
            );
        }
    }
}

/// An unresolved item. Dropping it frees its share of the window, and its key.
pub(super) struct Item {
    source: Arc<Source>,
    position: ItemPosition,
    /// True while the pipeline's end may apply it, or may have. Its receipt shares this.
    pub(super) is_in_doubt: Arc<AtomicBool>,
    /// The node's drain and that of its pipelines wait for these.
    _work: [WorkGuard; 2],
}

impl Item {
    pub(super) fn id(&self) -> ItemId {
        ItemId { source: self.source.id, sequence: self.position.sequence }
    }

    pub(super) fn source(&self) -> &Source {
        &self.source
    }

    pub(super) fn set_in_doubt(&self, is_in_doubt: bool) {
        self.is_in_doubt.store(is_in_doubt, SeqCst);
    }

    pub(super) fn set_progress(&self, progress: ItemProgress) {
        self.source.window.set_progress(self.position, progress);
    }

    pub(super) fn count_result(&self, bytes: usize) {
        self.source.window.count_result(self.position, bytes);
    }

    pub(super) fn wait_for_memory(&self) -> Option<oneshot::Receiver<()>> {
        self.source.window.wait_for_memory(self.position)
    }

    pub(super) async fn wait_for_key(&self) {
        self.source.window.wait_for_key(self.position).await;

        // An earlier item that was given up has released the key too. This task ends at its next wait.
        if self.source.node.tasks.token().is_cancelled() {
            std::future::pending::<()>().await;
        }
    }

    pub(super) fn release_key(&self) {
        self.source.window.release_key(self.position);
    }
}

impl Drop for Item {
    fn drop(&mut self) {
        self.source.window.remove(self.position);
    }
}
