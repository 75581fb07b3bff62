//! Pipelines: items pass through functions on any nodes, and end in a group, once and in order.
//!
//! The node that submits an item, its *source*, calls each stage and then queues the result as a command
//! of its client session. It alone decides the item's fate, so a late or differing response does no harm.
//! `#[mosaik::pipeline]` declares a pipeline, and a [`Builder`] does the same without macros. See the
//! [guide](crate::guide::pipelines).

pub(crate) mod builder;
mod end;
mod error;
mod handle;
mod handlers;
mod load;
mod report;
mod retry;
mod source;
mod stage;
mod window;

use std::{collections::BTreeSet, sync::Arc};

use futures::future::join_all;
use tokio::time::timeout_at;
use tokio_util::task::TaskTracker;

use self::source::Source;
pub use self::{
    builder::{Builder, EndOutput, Stage, StageOutput},
    end::{End, PipelineLink},
    error::{ItemError, ItemFailure, SubmitError},
    handle::{Pipeline, Receipt},
    report::{PipelineReport, StageReport},
};
pub use crate::functions::context::ItemId;
use crate::{
    id::GroupId,
    lifecycle::Shutdown,
    system::{random::Random, tasks::Tasks},
    telemetry::Meters,
    util::weak_list::WeakList,
};

/// The most pipelines in a node's report. Those with the oldest items come first.
pub(crate) const MAX_REPORTED: usize = 256;

/// The pipelines of which a node is a source. Cheap to clone.
#[derive(Clone, derive_more::Debug)]
#[debug("Pipelines {{ .. }}")]
pub struct Pipelines {
    tasks: Tasks,
    random: Random,
    shutdown: Shutdown,
    telemetry: Meters,
    sources: Arc<WeakList<Source>>,
    /// Counts the unresolved items of all sources.
    items: TaskTracker,
}

impl Pipelines {
    pub(crate) fn new(
        tasks: &Tasks,
        random: Random,
        shutdown: Shutdown,
        telemetry: Meters,
    ) -> Self {
        Self {
            tasks: tasks.child(),
            random,
            shutdown,
            telemetry,
            sources: Arc::default(),
            items: TaskTracker::new(),
        }
    }

    /// Begins to build a pipeline that takes items of type `In`, and whose receipts yield `Out`. The name is
    /// for logs, metrics and reports.
    pub fn builder<In: Send + 'static, Out: Send + 'static>(
        &self,
        name: &str,
    ) -> Builder<In, In, Out> {
        Builder::new(self.clone(), name)
    }

    pub(crate) fn reports(&self) -> Vec<PipelineReport> {
        let mut reports = Vec::from_iter(self.sources.open().iter().map(|source| source.report()));
        reports.sort_by_key(|report| std::cmp::Reverse(report.oldest_ms));
        reports.truncate(MAX_REPORTED);
        reports
    }

    /// Waits for all items during the node's drain, and gives up the rest. The groups in which
    /// pipelines end stay open as long as `serve_others` runs for each, within the same time.
    pub(crate) async fn drain<Fut: Future>(&self, serve_others: impl Fn(GroupId) -> Fut) {
        // The last twelfth is for the program, which gets those items back in their receipts.
        let end = self.shutdown.drain_end();
        let deadline = end - (end - self.shutdown.start_time()) / 12;

        let sources = self.sources.open();
        self.items.close();
        if timeout_at(deadline, self.items.wait()).await.is_err() {
            for source in &sources {
                source.log_given_up();
            }
        }
        self.tasks.cancel();

        let groups =
            BTreeSet::from_iter(sources.iter().filter_map(|source| Some(source.report().group?.0)));
        // A source that needs longer logs what it gives up.
        let _ = timeout_at(deadline, join_all(groups.into_iter().map(serve_others))).await;
    }
}
