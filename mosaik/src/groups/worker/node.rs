//! Starts and stops the member's Raft node.

use std::{collections::BTreeSet, sync::Arc};

use tokio::sync::{mpsc, watch};

use super::{
    ActiveIncarnation, Worker, WorkerExit,
    applier::{IncarnationFlags, ReplicaApplier, ReplicaApplierChannels, SessionOwners},
    checkpoints,
    lag::LagWatch,
    messages::encode,
    opening::LocalInitialState,
    sessions::OrphanedSessions,
    spec,
};
use crate::groups::{
    LeaveReason,
    event::GroupEvent,
    formation::{DiscardReason, Input, LogRetention, Stage},
    member::{IncarnationId, MemberId},
    raft::{InitialSnapshot, NodeParts, RaftNode, Timing},
    state::SessionId,
    storage::{StorageError, StoredLog},
};

/// The most incarnations remembered as left with unanswered calls. Beyond it the oldest is
/// forgotten, and calls that were sent in it may be applied there again.
const MAX_LEFT: usize = 64;

/// The way in which the log of a Raft node begins.
pub(super) enum LogStart {
    Founded,
    Joined,
    /// The log is read from disk.
    Resumed,
    /// Holds the first snapshot, until the disk or the node takes it.
    Reformed(Option<Box<InitialSnapshot>>),
}

impl LogStart {
    pub(super) fn take_snapshot(&mut self) -> Option<InitialSnapshot> {
        let Self::Reformed(snapshot) = self else { return None };
        snapshot.take().map(|snapshot| *snapshot)
    }
}

impl Worker {
    pub(super) async fn reform(
        &mut self,
        incarnation: IncarnationId,
        timing: Timing,
    ) -> Option<Input> {
        let Some(initial) = self.initial_snapshot().await else {
            return Some(self.discard(DiscardReason::Failed).await);
        };
        self.session_continues_in = Some(incarnation);
        self.start(incarnation, timing, LogStart::Reformed(Some(Box::new(initial)))).await
    }

    /// Starts the Raft node of a new member.
    pub(super) async fn start(
        &mut self,
        incarnation: IncarnationId,
        timing: Timing,
        mut start: LogStart,
    ) -> Option<Input> {
        let (is_founder, is_reformed) =
            (matches!(start, LogStart::Founded), matches!(start, LogStart::Reformed(_)));
        if std::mem::take(&mut self.owes_left) {
            self.core.tell(GroupEvent::Left { reason: LeaveReason::Yielded });
        }
        let started = async {
            let stored = self.create_log(incarnation, timing, &mut start).await?;
            self.start_node(incarnation, timing, stored, start).await
        };
        let node = match started.await {
            Ok(node) => node,
            Err(error) if self.store.is_some() => {
                self.exit = Some(WorkerExit::Failed(error));
                return None;
            }
            Err(error) => {
                tracing::error!(%error, "group cannot start: its Raft node failed");
                return Some(self.discard(DiscardReason::NoLeader).await);
            }
        };
        if is_reformed {
            // Fails only if the node has stopped, which its view reports.
            let _ = node.elect().await;
        }
        if is_founder && let Err(error) = node.initialize(BTreeSet::from([node.me()])).await {
            tracing::warn!(%error, "cannot initialize the Raft log to found a group");
        }
        None
    }

    pub(super) async fn start_node(
        &mut self,
        incarnation: IncarnationId,
        timing: Timing,
        stored: Option<StoredLog>,
        mut log_start: LogStart,
    ) -> Result<RaftNode, StorageError> {
        self.disk = stored.as_ref().map(|stored| stored.disk.clone());
        self.begin_session(incarnation);
        let (flags_told, flags) = watch::channel(IncarnationFlags::default());
        self.replica_flags = Some(flags.clone());
        let (checkpoints_told, checkpoints) = mpsc::channel(1);
        self.callers.send_replace(SessionOwners::default());
        let (callers_told, callers) = (self.callers.clone(), self.callers.subscribe());
        let outlets = ReplicaApplierChannels {
            flags: flags_told,
            callers: callers_told,
            checkpoints: checkpoints_told,
        };
        let replica = (self.make_replica)();
        let start = LocalInitialState::new(replica.own_start());
        let mut hosting = ReplicaApplier::new(
            replica,
            self.formation.me(),
            self.core.clone(),
            self.random.clone(),
            outlets,
        );
        if let LogStart::Resumed = log_start {
            hosting.reveal();
        }
        let config = self.core.config();
        let started = RaftNode::start(NodeParts {
            me: self.formation.me(),
            incarnation,
            timing,
            patience: spec::patience(config),
            limits: spec::limits(config),
            replicated: Box::new(hosting),
            wire: Arc::new(self.bonds.wire()),
            stored,
            initial: log_start.take_snapshot(),
            seed: u64::from_le_bytes(self.random.bytes()),
            logged: self.core.logged_watch().clone(),
            tasks: self.core.tasks().child(),
        });
        let node = started.await.map_err(|error| StorageError::Machine(error.0))?;
        self.core.set_node(Some(Arc::new(node.clone())));
        self.bonds.serve(Some(Arc::new(node.clone())));
        self.autopilot.set_fresh(spec::fresh(&timing));
        let (view, failed) = (node.view(), node.failed());
        let digests = checkpoints::digest(
            incarnation,
            checkpoints,
            self.core.tasks().clone(),
            self.inner.clone(),
        );
        self.core.tasks().spawn("groups.checkpoints", digests);
        let reach = self.members.commands_of(incarnation);
        self.running = Some(ActiveIncarnation {
            node: node.clone(),
            view,
            flags,
            callers,
            failed,
            start,
            reach,
            is_founder: matches!(log_start, LogStart::Founded),
            entered: false,
            is_current: watch::channel(true).1,
            lag: LagWatch::default(),
        });
        self.tick_soon();
        self.forget_members();
        self.forget_digests();
        self.strangers = OrphanedSessions::default();
        Ok(node)
    }

    /// Shuts the Raft node down, and waits until its replica is gone.
    pub(super) async fn stop_node(&mut self) {
        let node = self.core.node();
        self.bonds.serve(None);
        self.core.set_node(None);
        self.running = None;
        if let Some(node) = &node {
            node.silence();
            node.tasks().cancel();
        }
        // Openraft cannot stop while it waits for a write.
        self.disk.iter().for_each(|disk| disk.close());
        if let Some(node) = node {
            node.shutdown().await;
        }
        // The next replica writes to the state that handles read: a restore or rebuild of this one must
        // have ended.
        if let Some(flags) = &mut self.replica_flags {
            while flags.changed().await.is_ok() {}
        }
        self.forget_members();
        self.update_seen();
    }

    /// Begins a new client session, unless calls are in progress and the incarnation knows their
    /// session or may learn of it by a replay: the old session keeps them from being applied twice. If this
    /// member returns to an incarnation without it, their outcome is unknown and they fail as lost.
    fn begin_session(&mut self, incarnation: IncarnationId) {
        let before = self.session_of.replace(incarnation);
        let (is_another, queue) = (before != Some(incarnation), self.core.queue());
        let is_under_way = queue.is_under_way();
        let continues =
            self.session_continues_in == Some(incarnation) || self.core.config().replays();
        if (!is_another || continues) && is_under_way {
            return;
        }
        self.left_waiting.extend(before.filter(|_| is_another && is_under_way));
        if self.left_waiting.len() > MAX_LEFT {
            self.left_waiting.pop_first();
        }
        if self.left_waiting.contains(&incarnation) {
            let fed = queue.settle(|calls, told| calls.lose_all_sent(told));
            let group = self.core.config().group_id();
            tracing::warn!(group = %group.fmt_short(), fed, "rejoined an incarnation that was left with unanswered calls; their outcome is unknown");
        }
        queue.close_session();
        self.core.set_session(SessionId(u64::from_le_bytes(self.random.bytes())));
    }

    /// Shuts the Raft node down, and gives this node a new member id.
    pub(super) async fn discard(&mut self, reason: DiscardReason) -> Input {
        self.part(reason, LogRetention::Nothing).await
    }

    /// Like [`Self::discard`]. A retained log stays on disk until the next member replaces it.
    pub(super) async fn part(&mut self, reason: DiscardReason, retain: LogRetention) -> Input {
        tracing::debug!(group = %self.core.config().group_id().fmt_short(), ?reason, "leaving an incarnation");
        let entered = self.running.as_ref().is_some_and(|running| running.entered);
        let node = self.core.node().filter(|_| retain != LogRetention::Nothing);
        self.stop_node().await;
        if let Some(node) = node {
            self.retain(node.retain(retain == LogRetention::All));
        }
        self.close_log(reason != DiscardReason::RolledBack && self.retained.is_none()).await;
        let is_merging = matches!(reason, DiscardReason::Yielded { .. }) && self.retained.is_some();
        self.owes_left = entered && is_merging && !self.core.config().replays();
        if entered && !self.owes_left {
            self.core.tell(GroupEvent::Left { reason: reason.into() });
        }
        let session = u64::from_le_bytes(self.random.bytes());
        let observer = self.core.is_observer();
        // The formation's status has the old member id until it gets `Input::Renewed`.
        let member = MemberId::new(&self.core.local(), session);
        let mut status = self.formation.status();
        status.member = member;
        status.stage = Stage::Idle;
        (status.incarnation, status.leading) = (None, false);
        self.bonds.renew(session, observer, encode(&status));
        Input::Renewed(member)
    }

    /// Discards the Raft node, unless its log has grown beyond `log_end`.
    pub(super) async fn abandon(
        &mut self,
        incarnation: IncarnationId,
        log_end: Option<u64>,
        reason: DiscardReason,
    ) -> Input {
        let sealed = self.running.as_ref().is_none_or(|running| running.node.seal(log_end));
        if sealed { self.discard(reason).await } else { Input::Kept(incarnation) }
    }
}
