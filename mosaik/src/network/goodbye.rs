//! The task that ends a node's start-up and later the node: it drains, takes the subsystems down from the top, and closes the socket.

use std::{
    sync::{Arc, mpsc},
    thread,
    time::Duration,
};

use futures::future::{OptionFuture, join, join_all};
use tokio::{
    runtime::{Handle, RuntimeFlavor},
    time::{Instant, sleep, sleep_until, timeout, timeout_at},
};
use tokio_util::sync::CancellationToken;

use super::identity::DataDir;
use crate::{
    discovery::Discovery,
    functions::Functions,
    groups::Groups,
    id::{GroupId, PeerId, UniqueId},
    inspect::Inspector,
    lifecycle::Shutdown,
    pipelines::Pipelines,
    streams::Streams,
    system::tasks::Tasks,
    transport::{CloseReason, Transport},
    util::sync::Mutex,
};

/// The pause between two requests for the report of a draining source, and the wait for its response.
const POLL_PAUSE: Duration = Duration::from_millis(50);
const POLL_TIMEOUT: Duration = Duration::from_secs(1);

/// All that a node's shutdown acts on.
pub(super) struct Goodbye {
    pub(super) tasks: Tasks,
    /// The tasks of the subsystems above discovery.
    pub(super) upper_tasks: Tasks,
    /// Cancelled when the network is dropped or shut down.
    pub(super) leaving: CancellationToken,
    pub(super) shutdown: Shutdown,
    pub(super) functions: Functions,
    pub(super) groups: Groups,
    pub(super) pipelines: Pipelines,
    pub(super) inspector: Inspector,
    pub(super) streams: Streams,
    pub(super) discovery: Discovery,
    pub(super) transport: Transport,
    /// Unlocked only when this run can no longer send anything.
    pub(super) data_dir: Option<Arc<DataDir>>,
    /// Its drop wakes the [`LeaveGuard`]. It is set if the program itself must keep the runtime for the shutdown.
    pub(super) end_signal: Option<mpsc::Sender<()>>,
}

/// Begins the shutdown when the node's last `Network` is dropped.
pub(super) struct LeaveGuard {
    leaving: CancellationToken,
    limit: Duration,
    /// `None` if a drop must not wait.
    ended: Mutex<Option<mpsc::Receiver<()>>>,
}

impl LeaveGuard {
    /// `may_lose_runtime` is false if something else waits for the shutdown, or the node is simulated.
    pub(super) fn new(goodbye: &mut Goodbye, may_lose_runtime: bool) -> Self {
        let (end_signal, ended) = mpsc::channel();
        goodbye.end_signal = may_lose_runtime.then_some(end_signal);

        // Only worker threads can run the shutdown while the dropping thread waits.
        let has_workers = Handle::try_current()
            .is_ok_and(|runtime| runtime.runtime_flavor() == RuntimeFlavor::MultiThread);
        Self {
            leaving: goodbye.leaving.clone(),
            limit: goodbye.shutdown.limit(),
            ended: Mutex::new((may_lose_runtime && has_workers).then_some(ended)),
        }
    }

    /// Leaves the wait to the program, which has begun the shutdown itself, and may give up on it.
    pub(super) fn disarm(&self) {
        *self.ended.lock() = None;
    }
}

impl Drop for LeaveGuard {
    /// When `main` returns, the runtime drops all tasks, that of the shutdown too. So a drop in `main` waits. No
    /// task of the node runs on that thread, so the wait holds none of them up.
    fn drop(&mut self) {
        self.leaving.cancel();

        let is_in_main =
            thread::current().name() == Some("main") && tokio::task::try_id().is_none();
        if is_in_main && let Some(ended) = self.ended.lock().take() {
            // Nothing is ever sent: it returns when the sender is dropped.
            let _ = ended.recv_timeout(self.limit);
        }
    }
}

impl Drop for Goodbye {
    /// Ends all waits on the node, however it has ended.
    fn drop(&mut self) {
        self.shutdown.start();
        if !self.tasks.token().is_cancelled() {
            // The runtime is being dropped, or this task has panicked.
            if self.end_signal.is_some() && self.discovery.catalog().peers_count() > 0 {
                tracing::warn!(
                    "the node ends with its runtime, so its peers count it as crashed; call \
                     `network.shutdown().await` before `main` returns"
                );
            }
            self.tasks.cancel();
            self.transport.close_links(CloseReason::Cancelled);
        }
        self.discovery.close();
    }
}

impl Goodbye {
    /// See [`Groups::run_startup`] for the argument.
    pub(super) async fn run(self, may_find_peers_late: bool) {
        tokio::select! {
            // Cancellation without a shutdown request is a crash.
            () = self.tasks.token().cancelled() => return,
            has_served = self.drain() => self.depart(has_served).await,
            () = self.discovery.superseded().cancelled() => {
                self.shutdown.start();
                // Announce nothing: another node now uses this id.
                self.upper_tasks.cancel();
                self.transport.close_links(CloseReason::Superseded);
            }
            _ = join(self.groups.run_startup(may_find_peers_late), self.keep_starts()) => {}
        }

        // The peers that have not heard the close by then time out.
        let _ = timeout_at(self.shutdown.end(), self.transport.close()).await;
        self.tasks.cancel();
    }

    /// Returns when the node is to leave, and has drained if that was requested. The result is true
    /// if it has drained functions.
    async fn drain(&self) -> bool {
        tokio::select! {
            biased;
            () = self.shutdown.started() => {
                let has_served = self.functions.withdraw();
                self.pipelines.drain(|group| self.wait_for_sources(group)).await;
                self.shutdown.drain().await;
                self.leaving.cancelled().await;
                has_served
            }
            () = self.leaving.cancelled() => {
                self.shutdown.start();
                self.pipelines.drain(|group| self.wait_for_sources(group)).await;
                false
            }
        }
    }

    /// Waits while other members of a group drain a pipeline into it. If all stop at once, the last would
    /// otherwise lack its quorum.
    async fn wait_for_sources(&self, group: GroupId) {
        let Some(member) = self.groups.member(&group) else { return };
        let peers = Vec::from_iter(member.bonds().borrow().iter().map(|bonded| bonded.bond.peer()));

        while join_all(peers.iter().map(|peer| self.drains_into(*peer, group)))
            .await
            .contains(&true)
        {
            sleep(POLL_PAUSE).await;
        }
    }

    /// A peer that gives no report is not waited for.
    async fn drains_into(&self, peer: PeerId, group: GroupId) -> bool {
        let without_schemas = self.inspector.describe_one(peer, UniqueId::zero());
        let Ok(Ok(report)) = timeout(POLL_TIMEOUT, without_schemas).await else { return false };

        report.pipelines.iter().any(|pipeline| {
            pipeline.is_draining
                && pipeline.window > 0
                && pipeline.group.as_ref().is_some_and(|(end, _)| *end == group)
        })
    }

    /// Leaves groups and ends streams while the connections are still open, then notifies the peers.
    async fn depart(&self, has_served: bool) {
        self.shutdown.leave().await;

        let window = self.transport.departure_window(self.discovery.departure_window());
        let groups = timeout_at(self.shutdown.end(), self.groups.depart());
        let streams = timeout_at(self.shutdown.leave_by(), self.streams.depart(window));
        // A closed connection would lose the last responses, and the refusals of calls on their way.
        let calls =
            has_served.then(|| sleep_until(self.shutdown.leave_by().min(Instant::now() + window)));
        let (groups, streams, _) = tokio::join!(groups, streams, OptionFuture::from(calls));

        for (what, result) in [("groups", groups), ("streams", streams)] {
            if result.is_err() {
                tracing::warn!(
                    "the node's {what} are cut off; raise --shutdown-timeout to give them more time"
                );
            }
        }

        self.upper_tasks.cancel();
        let left = self.shutdown.end().saturating_duration_since(Instant::now());
        self.discovery.depart(window.min(left)).await;
    }

    /// Stores each new start time of the node in the data directory. Never returns.
    async fn keep_starts(&self) {
        let mut starts = self.transport.starts();
        if let Some(data_dir) = &self.data_dir {
            while starts.changed().await.is_ok() {
                let start = *starts.borrow_and_update();
                let data_dir = data_dir.clone();
                let keep = move || data_dir.keep_start(start);
                if let Some(Err(error)) = self.tasks.blocking("network.start", keep).await {
                    tracing::warn!(%error, "cannot save the start time; check the data directory");
                }
            }
        }
        std::future::pending().await
    }
}
