//! The Raft node: one member in one incarnation of a group.

use std::{
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicU64},
    },
    time::Duration,
};

use futures::FutureExt;
use openraft::async_runtime::WatchReceiver;
use tokio::{
    sync::{Mutex, mpsc, oneshot, watch},
    time::timeout,
};

use super::{
    StateError,
    contact::Contact,
    disk,
    errors::Stopped,
    limits::{RaftLimits, Timing, config},
    log::RaftLog,
    machine::{ApplyChannels, Machine},
    maintenance::MaintenanceTask,
    messages::Address,
    network::RaftSender,
    reads::ReadIndexRounds,
    reform::InitialSnapshot,
    replicated::ReplicatedState,
    runtime::Runtime,
    shutdown::{LogSilencer, RaftShutdown},
    snapshot::{LatestSnapshot, SnapshotCause, SnapshotError},
    stall::{ApplyCounter, StallDetector},
    type_config::Types,
    view::{AppliedPosition, MemberProgress, RaftView},
    wire::Wire,
};
use crate::{
    groups::{
        storage::{Spool, SpoolPurpose, StoredLog},
        types::{
            error::storage::StorageError,
            ids::{IncarnationId, MemberId},
            index::Cursor,
            log_end::LogEndTracker,
        },
    },
    id::PeerId,
    system::{random::Random, tasks::Tasks},
    util::blob::{Blob, BlobSlice},
};

pub(super) type Raft = openraft::Raft<Types, Machine>;

/// The longest time for which a newcomer waits for its snapshot. Other membership changes wait too.
const NEWCOMER_WAIT: Duration = Duration::from_secs(2);

/// The arguments of [`RaftNode::start`].
pub(crate) struct NodeParts {
    /// The id of the stored member, or one that was never used before.
    pub(crate) me: MemberId,
    pub(crate) incarnation: IncarnationId,
    pub(crate) timing: Timing,
    /// The number of election timeouts that the node waits before it stands; usually 1.
    pub(crate) patience: u32,
    pub(crate) limits: RaftLimits,
    pub(crate) replicated: Box<dyn ReplicatedState>,
    pub(crate) wire: Arc<dyn Wire>,
    /// `None` keeps the log in memory only.
    pub(crate) stored: Option<StoredLog>,
    /// The start of a reformed log in memory.
    pub(crate) initial: Option<InitialSnapshot>,
    /// The seed of the random election timeouts.
    pub(crate) seed: u64,
    /// Publishes the end of the log.
    pub(crate) logged: watch::Sender<LogEndTracker>,
    /// The node stops when these tasks are cancelled.
    pub(crate) tasks: Tasks,
}

/// A handle to a Raft node; clones share it. It stops on [`RaftNode::shutdown`] or with its tasks.
#[derive(Clone, derive_more::Debug)]
#[debug("RaftNode({:?})", _0.address)]
pub(crate) struct RaftNode(Arc<RaftNodeState>);

/// The progress that a member holds back on purpose.
#[derive(Default)]
pub(super) struct RaftHolds {
    /// True while proposals that change the state machine are refused.
    pub(super) commands: AtomicBool,
    /// The term whose appends lose their commit index, or 0.
    pub(super) commit_term: AtomicU64,
}

struct RaftNodeState {
    address: Address,
    timing: Timing,
    raft: Raft,
    log: RaftLog,
    latest: LatestSnapshot,
    rounds: ReadIndexRounds,
    holds: RaftHolds,
    /// Held while the state is encoded for a backup, which goes on if its caller gives up.
    encoding: Arc<Mutex<()>>,
    network: Arc<RaftSender>,
    view: watch::Receiver<RaftView>,
    applied: watch::Receiver<AppliedPosition>,
    failed: watch::Receiver<Option<String>>,
    tasks: Tasks,
    ending: RaftShutdown,
}

impl RaftNode {
    /// Starts from the stored log, and applies its committed part. With an empty log the node is a
    /// learner, which waits for a leader or for [`RaftNode::initialize`].
    pub(crate) async fn start(parts: NodeParts) -> Result<Self, StateError> {
        let NodeParts { me, incarnation, timing, patience, limits, .. } = parts;
        let NodeParts { replicated, wire, seed, tasks, logged, .. } = parts;
        let tasks = tasks.child();
        let appended = logged.subscribe();
        let calls = ApplyCounter::default();
        let stall = StallDetector::new(calls.clone(), timing.stall_limit());

        let (mut log, current) = disk::load(parts.stored, limits.page_bytes, logged)
            .map_err(|_| StateError("a stored log entry is malformed".into()))?;
        if let Some(initial) = parts.initial {
            initial.load(&mut log, &current);
        }

        let (applied_tx, applied) = watch::channel(AppliedPosition::default());
        let (failed_tx, failed) = watch::channel(None);
        let (snapshots_tx, snapshots) = mpsc::channel(1);
        let outlets = ApplyChannels {
            applied: applied_tx,
            snapshots: snapshots_tx,
            failed: failed_tx.clone(),
            calls,
        };
        let machine =
            Machine::new(replicated, log.clone(), current.clone(), limits, tasks.clone(), outlets);

        let (view_tx, view) = watch::channel(RaftView::default());
        let contact = Arc::new(Contact::new(me, timing.election_max));
        let network = Arc::new(RaftSender {
            me,
            incarnation,
            timing,
            limits,
            wire,
            log: log.clone(),
            contact: contact.clone(),
            view: view.clone(),
            votes: Default::default(),
            stopped: tasks.token().clone(),
        });

        let config =
            config(&timing, &limits).validate().map_err(|error| StateError(error.to_string()))?;
        let started = Raft::new(me, Arc::new(config), network.clone(), log.clone(), machine);
        let silence = LogSilencer::default();
        let ending = RaftShutdown::new(tasks.token().clone(), silence.clone());
        let raft = Runtime::seeded(seed, silence, started).await.map_err(|error| {
            StateError(failed.borrow().clone().unwrap_or_else(|| error.to_string()))
        })?;

        let maintenance = MaintenanceTask {
            me,
            raft: raft.clone(),
            log: log.clone(),
            current: current.clone(),
            limits,
            timing,
            contact,
            wire: network.wire.clone(),
            election_factor: patience,
            random: Random::from_seed(seed),
            view: view_tx,
            applied: applied.clone(),
            failed: failed_tx,
            tasks: tasks.clone(),
            ending: ending.clone(),
        };
        maintenance.publish();
        tasks.spawn_uncancelled("groups.raft", maintenance.run(snapshots, appended, stall));

        let address = Address { incarnation, to: me };
        let rounds = ReadIndexRounds::default();
        Ok(Self(Arc::new(RaftNodeState {
            address,
            timing,
            raft,
            log,
            latest: current,
            rounds,
            holds: RaftHolds::default(),
            encoding: Arc::default(),
            network,
            view,
            applied,
            failed,
            tasks,
            ending,
        })))
    }

    pub(crate) fn me(&self) -> MemberId {
        self.0.address.to
    }

    pub(crate) fn incarnation(&self) -> IncarnationId {
        self.0.address.incarnation
    }

    pub(super) fn address(&self) -> Address {
        self.0.address
    }

    pub(super) fn raft(&self) -> &Raft {
        &self.0.raft
    }

    /// Runs a call into openraft, and cancels it on shutdown. Calls must not nest.
    pub(super) fn call<F: Future>(
        &self,
        call: F,
    ) -> impl Future<Output = Result<F::Output, Stopped>> {
        // Boxed: it is large, and each future around it would hold a copy.
        let mut call = Box::pin(call);
        async move { self.0.ending.call(call.as_mut()).await }
    }

    /// Like [`RaftNode::call`], for a call that fails only when openraft has stopped.
    pub(super) fn call_infallible<T, E>(
        &self,
        call: impl Future<Output = Result<T, E>>,
    ) -> impl Future<Output = Result<T, Stopped>> {
        self.call(call).map(|result| result?.map_err(|_| Stopped))
    }

    pub(super) fn log(&self) -> &RaftLog {
        &self.0.log
    }

    pub(super) fn holds(&self) -> &RaftHolds {
        &self.0.holds
    }

    pub(super) fn rounds(&self) -> &ReadIndexRounds {
        &self.0.rounds
    }

    pub(crate) fn contact(&self) -> &Contact {
        &self.0.network.contact
    }

    pub(super) fn network(&self) -> &RaftSender {
        &self.0.network
    }

    pub(super) fn latest_snapshot(&self) -> &LatestSnapshot {
        &self.0.latest
    }

    /// Reads the replicated state, whose type is `S`, between two entries. `None` if the node has stopped.
    pub(crate) async fn inspect<S: ReplicatedState, R: Send + 'static>(
        &self,
        read: impl FnOnce(&S) -> R + Send + 'static,
    ) -> Option<R> {
        let found = self.0.raft.with_state_machine(|machine| {
            let state = machine.replicated().ok().map(|state| state as &dyn std::any::Any);
            Box::pin(std::future::ready(state.and_then(|state| state.downcast_ref()).map(read)))
        });
        self.call_infallible(found).await.ok()?
    }

    /// Borrows the view. The node publishes no new one meanwhile, and borrows must not nest.
    pub(crate) fn current_view(&self) -> watch::Ref<'_, RaftView> {
        self.0.view.borrow()
    }

    /// Reads the latest snapshot, which is on disk if the log is, on a thread that may block.
    pub(crate) async fn read_snapshot<R: Send + 'static>(
        &self,
        read: fn(BlobSlice<'_>) -> Option<R>,
    ) -> Option<R> {
        let bytes = self.latest_snapshot().get()?.snapshot.bytes;
        self.0.tasks.blocking("raft-read", move || read((&bytes).into())).await?
    }

    pub(crate) fn tasks(&self) -> &Tasks {
        &self.0.tasks
    }

    pub(crate) fn timing(&self) -> &Timing {
        &self.0.timing
    }

    /// Watches the role, the leader, the term and the membership.
    pub(crate) fn view(&self) -> watch::Receiver<RaftView> {
        self.0.view.clone()
    }

    /// Returns the last applied position.
    pub(crate) fn applied(&self) -> AppliedPosition {
        *self.0.applied.borrow()
    }

    /// Watches the last applied position, which changes very often on a busy node.
    pub(crate) fn applied_watch(&self) -> watch::Receiver<AppliedPosition> {
        self.0.applied.clone()
    }

    /// Returns the position of the end of the log.
    pub(crate) fn last(&self) -> Cursor {
        self.0.log.last()
    }

    /// Returns the last position that is known to be committed; it may not be applied yet.
    pub(crate) fn committed(&self) -> Cursor {
        self.0.log.committed()
    }

    /// Returns the Raft index of the last entry, or `None` before the first.
    pub(crate) fn log_end(&self) -> Option<u64> {
        self.0.log.last_entry()
    }

    /// Returns the bytes of content that were appended to the log since the node started.
    pub(crate) fn written(&self) -> u64 {
        self.0.log.written()
    }

    /// Returns the end of the log as far as `view` describes it. If the log has a later membership,
    /// the result is an earlier index, at which [`Self::seal`] fails.
    pub(crate) fn log_end_of(&self, view: &RaftView) -> Option<u64> {
        let end = self.log_end();
        let known = Some(view.members.at);
        if self.0.log.last_membership() > known { known } else { end }
    }

    /// Seals the log if its last index is `end`: no later entry is stored or acknowledged. Returns
    /// true if the log is sealed; the caller must then shut the node down.
    pub(crate) fn seal(&self, end: Option<u64>) -> bool {
        self.0.log.seal(end)
    }

    /// Returns the position of the entry with this Raft index, if the log still has it.
    #[cfg(test)]
    pub(crate) fn position(&self, entry: u64) -> Option<Cursor> {
        self.0.log.position(entry)
    }

    /// Returns the memory that the log takes.
    #[cfg(test)]
    pub(crate) fn log_bytes(&self) -> usize {
        self.0.log.bytes()
    }

    /// Returns the number of entries in the log.
    #[cfg(test)]
    pub(crate) fn log_entries(&self) -> usize {
        self.0.log.len()
    }

    /// Watches the cause of a fatal failure. A failed node must be replaced.
    pub(crate) fn failed(&self) -> watch::Receiver<Option<String>> {
        self.0.failed.clone()
    }

    /// Returns the replication progress of the other members; empty unless this member leads.
    pub(crate) fn progress(&self) -> Vec<MemberProgress> {
        let metrics = self.0.raft.metrics();
        let (replication, term) = {
            let metrics = metrics.borrow_watched();
            (metrics.replication.clone().unwrap_or_default(), metrics.current_term)
        };

        let end = self.0.log.last_entry().map_or(0, |last| last + 1);
        let others = replication.into_iter().filter(|(member, _)| *member != self.me());
        let progress = others.map(|(member, matched)| {
            let matched = matched.map(|id| id.index);
            let behind = end.saturating_sub(matched.map_or(0, |index| index + 1));
            let follower = self.contact().follower(term, &member);
            let acknowledged = follower.responded.map(|sent| sent.elapsed());
            MemberProgress { member, matched, behind, received: follower.received, acknowledged }
        });
        progress.collect()
    }

    /// Stands for election at once, without a pre-vote.
    pub(crate) async fn elect(&self) -> Result<(), Stopped> {
        self.call_infallible(self.0.raft.trigger().elect(false)).await
    }

    /// Stands for election at once if a quorum grants its pre-votes.
    pub(crate) async fn request_pre_votes(&self) -> Result<(), Stopped> {
        self.call_infallible(self.0.raft.trigger().elect(true)).await
    }

    /// At a leader: returns the members of a peer, each with the term and the last index that it has
    /// acknowledged.
    pub(crate) fn acknowledged_by(&self, peer: &PeerId) -> Vec<(MemberId, u64, u64)> {
        let view = self.current_view();
        let matched = |member: &MemberId| {
            Some((*member, view.term.0, self.contact().follower(view.term.0, member).matched?))
        };
        view.members.iter().filter(|member| member.is_of(peer)).filter_map(matched).collect()
    }

    /// Resets the backoff of a member that has become reachable.
    pub(crate) async fn reachable(&self, member: MemberId) -> Result<(), Stopped> {
        self.call_infallible(self.0.raft.trigger().reset_backoff([member])).await
    }

    /// Encodes the applied state as a snapshot, without keeping it. An error of the storage means that there is
    /// room for it neither on the disk nor in memory.
    pub(crate) async fn encode_state(&self) -> Result<Blob, SnapshotError> {
        let mut error = match self.encode_into(self.0.log.spool(SpoolPurpose::Scratch)).await {
            Err(SnapshotError::Storage(error)) => error,
            encoded => return encoded,
        };

        // A backup must be possible on a full disk, but not get the process killed.
        let needs = self.0.raft.with_state_machine(|machine| {
            Box::pin(std::future::ready(machine.backup_beyond_memory()))
        });
        let needs = self.call_infallible(needs).await.or(Err(SnapshotError::Interrupted))?;
        if let Some(needs) = needs {
            if let StorageError::Io { reason, .. } = &mut error {
                let [on_disk, in_memory] =
                    <[_; 2]>::from(needs).map(|bytes| bytes.div_ceil(1_000_000));
                *reason += &format!(
                    ", and a copy of the state needs up to {on_disk} MB there, or {in_memory} MB more memory"
                );
            }
            tracing::warn!(%error, "a copy of a group's state fits neither the disk nor the memory; \
                free space, or use another member for a backup");
            return Err(error.into());
        }

        tracing::warn!(%error, "a copy of a group's state takes memory, since the disk refuses it");
        self.encode_into(Spool::new(None, SpoolPurpose::Scratch)).await
    }

    async fn encode_into(&self, spool: Spool) -> Result<Blob, SnapshotError> {
        let guard = self.0.encoding.clone().lock_owned().await;
        let draft =
            self.0.raft.with_state_machine(|machine| Box::pin(std::future::ready(machine.draft())));
        let Ok(Some(draft)) = self.call_infallible(draft).await else {
            return Err(SnapshotError::Interrupted);
        };

        let filled = spool.fill(&self.0.tasks, move |out| {
            let _guard = guard;
            draft.state.into_inner().encode(out)
        });
        let encoded = Box::pin(filled).await.ok_or(SnapshotError::Interrupted)?;
        Ok(encoded??)
    }

    /// Makes a snapshot now, unless one is being made.
    pub(crate) async fn snapshot(&self) -> Result<(), Stopped> {
        self.begin_snapshot(SnapshotCause::Request).await
    }

    /// Returns true if a newcomer would be faster with a new snapshot than with the log.
    pub(crate) fn has_costly_log(&self) -> bool {
        self.0.log.is_costlier_than(&self.0.latest)
    }

    /// Makes a snapshot that a newcomer gets in place of the log. If that fails or takes long, it gets the log.
    pub(crate) async fn snapshot_for_newcomer(&self) {
        let (waiting, done) = oneshot::channel();
        let snapshot = async {
            if self.begin_snapshot(SnapshotCause::Newcomer(waiting)).await.is_ok() {
                let Err(_) = done.await;
            }
        };
        let _ = timeout(NEWCOMER_WAIT, snapshot).await;
    }

    async fn begin_snapshot(&self, cause: SnapshotCause) -> Result<(), Stopped> {
        let begun = self.0.raft.with_state_machine(|machine| {
            machine.begin_snapshot(cause);
            Box::pin(std::future::ready(()))
        });
        self.call_infallible(begun).await
    }

    /// Purges the log up to an entry, as far as a snapshot covers it.
    #[cfg(test)]
    pub(crate) async fn purge(&self, entry: u64) -> Result<(), Stopped> {
        self.0.raft.trigger().purge_log(entry).await.map_err(|_| Stopped)
    }

    /// Drops openraft's log output from now on. While a member leaves, openraft would warn of
    /// messages that race with the change of leader.
    pub(crate) fn silence(&self) {
        self.0.ending.silence();
    }

    /// Stops the node. Returns when openraft has stopped.
    pub(crate) async fn shutdown(&self) {
        self.0.ending.end(&self.0.raft).await;
    }
}
