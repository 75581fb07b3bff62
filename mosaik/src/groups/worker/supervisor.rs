//! Starts a member's worker, and starts a new one after the member's disk has failed.

use std::{panic::AssertUnwindSafe, pin::pin, sync::Arc, time::Duration};

use futures::{FutureExt, future::OptionFuture};
use tokio::{
    sync::mpsc,
    time::{Instant, sleep},
};
use tokio_util::sync::CancellationToken;

use super::{
    GroupWorkerInputs, MAX_REPORTS, RETRY_PAUSE, ReplicaFactory, Worker, WorkerExit,
    WorkerTaskReport, context::WorkerContext, node::LocalRaft, persistence::Persistence,
    rollback::RollbackGuard, sessions::ClientSessions, spec,
};
use crate::{
    discovery::{self, Discovery},
    groups::{
        GroupCaller, GroupConfig, LeadershipPreference, OperateError, StorageError,
        commands::{notices::encode_status, proposer::Proposer, service},
        consensus::{
            bonds::BondRegistry,
            formation::{Formation, Input},
            grid::TickGrid,
        },
        health::status::{FailureCause, Unready},
        member::{
            meter::Meter,
            state::{MemberState, MemberWriter, OperationRequest},
        },
        storage::DiskStore,
        types::ids::MemberId,
    },
    system::{clock::Clock, panics::panic_text, random::Random},
    telemetry::Meters,
    util::backoff::Backoff,
};

/// The shortest time for which a member stays suspended.
const SUSPENSION: Duration = Duration::from_secs(1);
/// The time doubles up to this while the Raft node keeps failing, since each attempt may transfer a
/// snapshot.
const LONGEST_SUSPENSION: Duration = Duration::from_secs(30);

/// The dependencies of a member's worker.
pub(crate) struct WorkerParts {
    pub(crate) core: Arc<MemberState>,
    pub(crate) writer: MemberWriter,
    pub(crate) replica_factory: ReplicaFactory,
    pub(crate) operations: mpsc::Receiver<OperationRequest>,
    pub(crate) bonds: BondRegistry,
    pub(crate) discovery: Discovery,
    pub(crate) clock: Clock,
    pub(crate) grid: TickGrid,
    pub(crate) random: Random,
    pub(crate) telemetry: Meters,
    /// `None` for a member in memory.
    pub(crate) store: Option<DiskStore>,
    /// `None` for a node without a data directory.
    pub(crate) node_store: Option<DiskStore>,
    /// True if the group's key is the node's, which a setting can change.
    pub(crate) has_node_key: bool,
    /// Cancelled to stop the member gracefully.
    pub(crate) leave: CancellationToken,
    pub(crate) succession: WorkerSuccession,
}

/// Orders the successive workers of one group on this node: each starts when the previous one has
/// ended.
pub(crate) struct WorkerSuccession {
    /// Cancelled when the previous worker has ended.
    pub(crate) earlier: Option<CancellationToken>,
    /// Cancelled by this worker when it ends.
    pub(crate) gone: CancellationToken,
}

/// Runs `serve` after the node's previous member of the group has ended, and then ends this one. `relay` runs
/// beside the proposer.
pub(crate) async fn run<F: Future<Output = Result<(), FailureCause>>>(
    mut parts: WorkerParts,
    relay: impl Future<Output = ()> + Send + 'static,
    serve: impl FnOnce(WorkerParts) -> F,
) {
    let core = parts.core.clone();
    // Signals the end of this worker last, even after a panic.
    let _gone = parts.succession.gone.clone().drop_guard();
    let ended = core.tasks().token().clone();

    let served = async {
        if let Some(earlier) = parts.succession.earlier.take() {
            earlier.cancelled().await;
            announce(&core);
        }

        let proposer = Proposer { core: core.clone() };
        core.tasks().spawn("groups.proposer", proposer.run(relay));
        serve(parts).await
    };
    let served = AssertUnwindSafe(Box::pin(served)).catch_unwind();

    let group = core.config().group_id().fmt_short();
    let name = &core.config().title.name;
    let cause = match ended.run_until_cancelled(served).await {
        None | Some(Ok(Ok(()))) => FailureCause::Stopped,
        Some(Ok(Err(error @ FailureCause::Storage(_)))) => {
            tracing::error!(%group, %error, "the stored member cannot be resumed, and {name} ends on this node; \
                fix the file or the migration that the error names, and restart the node");
            error
        }
        Some(Ok(Err(error))) => {
            tracing::error!(%group, %error, "this program cannot found or follow the group, and {name} ends on this node");
            error
        }
        Some(Err(panic)) => {
            tracing::error!(%group, panic = panic_text(&*panic), "the worker has panicked, and {name} ends on this node; \
                report the bug with this line, and restart the node");
            FailureCause::Panicked
        }
    };

    // A removal cannot make the record too large. If the node has joined again meanwhile, the new
    // worker starts after this, and announces the group itself.
    let _ = core.discovery().remove_group(*core.config().group_id());
    remove_observer_tag(&core);
    core.end(cause);
}

/// Runs a member until it leaves or withdraws, or its node ends. The error is that of a member that
/// cannot be resumed, or cannot follow its log.
pub(crate) async fn serve(parts: &mut WorkerParts) -> Result<(), FailureCause> {
    let core = parts.core.clone();
    let group = core.config().group_id().fmt_short();
    let mut sessions = ClientSessions::default();
    let stall_limit = spec::timing(core.config()).stall_limit();
    let mut suspension = Backoff::new(SUSPENSION, LONGEST_SUSPENSION);
    if Box::pin(wait_for_policies(parts)).await.is_none() {
        return Ok(());
    }

    loop {
        let (mut worker, inputs) = Box::pin(new_worker(parts, sessions)).await;
        // Sampled until this worker ends.
        let meter = Arc::new(Meter { core: core.clone(), traffic: worker.cx.bonds.traffic() });
        parts.telemetry.add(meter.clone());

        let work = async {
            Box::pin(worker.resume()).await?;
            let damage = worker.persistence.damage().cloned();
            if parts.writer.set_storage_error(damage.clone())
                && let Some(error) = damage
            {
                tracing::warn!(%group, %error, "the member has lost its state, and is offline until the other voters have a leader; \
                    check or replace the disk");
            }

            Box::pin(worker.drive(Input::Tick)).await;
            Ok(worker.run(inputs, &mut parts.operations).await)
        };

        let failed =
            OptionFuture::from(parts.store.as_ref().map(|store| store.failed(stall_limit)));
        let exit = tokio::select! {
            biased;
            Some(error) = failed => {
                suspension.reset();
                Ok(WorkerExit::Failed(error))
            }
            exit = work => exit,
        };

        match exit {
            Ok(WorkerExit::Left) if parts.leave.is_cancelled() || core.is_leaving() => {
                return Ok(());
            }
            Ok(WorkerExit::Left) => {
                Box::pin(worker.suspend()).await;
                return Ok(());
            }
            _ if core.tasks().token().is_cancelled() => return Ok(()),
            Ok(WorkerExit::Failed(error)) => {
                let is_new = parts.writer.set_storage_error(Some(error.clone()));
                let is_of_state = matches!(error, StorageError::Machine(_));
                if is_new && is_of_state {
                    tracing::error!(%group, %error, "the member is offline until it has started again from its files");
                } else if is_new {
                    tracing::error!(%group, %error, "the member is offline until it can store its log again; \
                        free space, or repair the disk");
                }

                let problem = if is_of_state {
                    "starts again from its files"
                } else {
                    "cannot store its log"
                };
                let reason = format!("{} {problem}: {error}", core.config().title.name);
                core.set_unready(Some(Unready::Waiting(reason)));
            }
            Ok(WorkerExit::Refused(reason)) => {
                Box::pin(worker.suspend()).await;
                return Err(FailureCause::Declaration(reason));
            }
            Err(error) => return Err(FailureCause::Storage(error)),
        }

        Box::pin(worker.suspend()).await;
        sessions = worker.sessions.take_for_restart();
        drop((worker, meter));

        let pause = suspension.pause();
        if core.is_leaving() || Box::pin(wait_for_disk(parts, pause)).await.is_none() {
            return Ok(());
        }
    }
}

/// Keeps a zone's stored state from the program while the node lacks a policy document under which its data
/// was written. Returns `None` if the member stops first.
async fn wait_for_policies(parts: &mut WorkerParts) -> Option<()> {
    let WorkerParts { core, store, leave, operations, .. } = parts;
    let Some(store) = store.as_ref().filter(|_| core.config().zone.is_some()) else {
        return Some(());
    };

    let mut logged = None;
    let mut followed = pin!(store.epochs().until_followed(|policy, epoch| {
        let reason = format!(
            "{} waits for a document of the policy {policy} with epoch {epoch} or later, as its data has; \
             run `mosaik policy publish`",
            core.config().title.name
        );
        if logged.replace(reason.clone()).as_ref() != Some(&reason) {
            tracing::warn!("{reason}");
        }
        core.set_unready(Some(Unready::Waiting(reason)));
    }));
    loop {
        tokio::select! {
            biased;
            () = &mut followed => return Some(()),
            () = leave.cancelled() => return None,
            Some((_, done)) = operations.recv() => {
                drop(done.send(Err(OperateError::Unsuitable(core.local(), "it waits for a policy document"))));
            }
        }
    }
}

/// Waits until the disk has taken all queued changes. Returns `None` if the member stops first.
async fn wait_for_disk(parts: &mut WorkerParts, pause: Duration) -> Option<()> {
    let mut recovered = pin!(async {
        sleep(pause).await;
        parts.store.as_ref()?.recovered().await
    });
    loop {
        tokio::select! {
            () = parts.leave.cancelled() => return None,
            recovered = &mut recovered => return recovered,
            // The caller may have stopped waiting.
            Some((_, done)) = parts.operations.recv() => drop(done.send(Err(OperateError::StorageFailed))),
        }
    }
}

/// Returns the formation of the stored member, or else of a new one.
async fn new_formation(parts: &WorkerParts, persistence: &Persistence) -> Formation {
    let WorkerParts { core, clock, random, .. } = parts;
    let me = MemberId::new(&core.local(), u64::from_le_bytes(random.bytes()));
    let mut config = spec::formation(core, clock);
    config.has_lost_log = persistence.damage().is_some();

    let mut formation = Formation::new(config, core.local(), me, random.bytes(), Instant::now());
    persistence.restore(core, &mut formation).await;
    formation
}

async fn new_worker(parts: &WorkerParts, sessions: ClientSessions) -> (Worker, GroupWorkerInputs) {
    let WorkerParts { core, discovery, store, .. } = parts;
    let persistence = Persistence::new(store.clone(), core.config().group_id());
    let formation = new_formation(parts, &persistence).await;
    let status = encode_status(core, formation.status());
    let (reports, received_reports) = mpsc::channel(MAX_REPORTS);
    let raft = LocalRaft::default();

    let (bonds, events) = loop {
        let worker = reports.clone();
        let on_leave = move |member| {
            let worker = worker.clone();
            async move { worker.send(WorkerTaskReport::Leaving(member)).await.ok() }.boxed()
        };

        let handler = service::handler(core.clone(), raft.subscribe_sessions(), Box::new(on_leave));
        let mut spec =
            spec::bonds(core, discovery, formation.me().session(), status.clone(), handler);
        if let Some(store) = store.clone() {
            let guard = RollbackGuard { core: core.clone(), store, reports: reports.clone() };
            spec.witness = Some(Box::new(guard));
        }

        match parts.bonds.join(spec) {
            Ok(joined) => break joined,
            // An earlier worker of this group has panicked, and its tasks have not ended yet.
            Err(_) => sleep(RETRY_PAUSE).await,
        }
    };

    let peers = discovery.group_peers(*core.config().group_id());
    let cx = WorkerContext {
        core: core.clone(),
        writer: parts.writer.clone(),
        replica_factory: parts.replica_factory.clone(),
        bonds,
        discovery: discovery.clone(),
        random: parts.random.clone(),
        reports,
    };
    let inputs =
        GroupWorkerInputs { events, peers, reports: received_reports, leave: parts.leave.clone() };
    (Worker::new(cx, formation, raft, persistence, sessions, parts), inputs)
}

/// Adds the group to this node's record again.
pub(crate) fn announce(core: &GroupCaller) {
    let group = *core.config().group_id();
    if let Err(error) = add_to_record(core.discovery(), core.config(), core.reader.is_observer()) {
        tracing::error!(group = %group.fmt_short(), %error, "a group cannot be announced: peers will not find this node; \
            if the node's record is too large, remove tags, streams, functions or groups, and join \
            again");
    }
}

/// Adds a group to the node's record. An observer of a state machine also gets a tag, so that founders do
/// not count it if it dies before they meet it. Collections are too many for a tag each.
pub(crate) fn add_to_record(
    discovery: &Discovery,
    config: &GroupConfig,
    is_observer: bool,
) -> Result<(), discovery::Error> {
    if is_observer && !config.is_collection() {
        discovery.try_add_tags(config.observer_tag())?;
    }
    discovery.add_group(config.id)
}

pub(crate) fn remove_observer_tag(core: &GroupCaller) {
    let config = core.config();
    if config.preference == LeadershipPreference::Observer && !config.is_collection() {
        core.discovery().remove_tags(config.observer_tag());
    }
}
