//! Starts and stops the member's Raft node.

use std::sync::Arc;

use tokio::sync::{mpsc, watch};

use super::{
    context::WorkerContext, incarnation::ActiveIncarnation, opening::LocalInitialState,
    results::spawn_hashing, spec,
};
use crate::groups::{
    commands::{
        applier::{IncarnationFlags, ReplicaApplier, ReplicaApplierChannels, SessionOwners},
        tracker::ResultsTracker,
    },
    consensus::raft::{InitialSnapshot, NodeParts, RaftNode, Timing},
    storage::{MemberDisk, StoredLog},
    types::{
        error::storage::StorageError,
        ids::{IncarnationId, MemberId},
    },
};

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

/// The arguments of [`LocalRaft::start`].
pub(super) struct NodeStart {
    pub(super) me: MemberId,
    pub(super) incarnation: IncarnationId,
    pub(super) timing: Timing,
    /// `None` for a log in memory.
    pub(super) stored: Option<StoredLog>,
    pub(super) log_start: LogStart,
    /// The group's command count, as far as it is known.
    pub(super) commands: u64,
}

/// The successive Raft nodes of a member, of which at most one runs.
#[derive(Default)]
pub(super) struct LocalRaft {
    active: Option<ActiveIncarnation>,
    /// Closes when the last replica is dropped, even if its Raft node never started.
    replica_flags: Option<watch::Receiver<IncarnationFlags>>,
    /// The open client sessions, for the request handler.
    sessions: watch::Sender<SessionOwners>,
}

impl LocalRaft {
    pub(super) fn active(&self) -> Option<&ActiveIncarnation> {
        self.active.as_ref()
    }

    pub(super) fn active_mut(&mut self) -> Option<&mut ActiveIncarnation> {
        self.active.as_mut()
    }

    pub(super) fn subscribe_sessions(&self) -> watch::Receiver<SessionOwners> {
        self.sessions.subscribe()
    }

    pub(super) fn is_in(&self, incarnation: IncarnationId) -> bool {
        self.active().is_some_and(|active| active.id() == incarnation)
    }

    pub(super) fn has_member(&self, member: &MemberId) -> bool {
        self.active().is_some_and(|active| active.view().members.contains(member))
    }

    /// Waits until the state of the Raft node changes; never returns without a node. Cancel safe.
    pub(super) async fn changed(&mut self) {
        match &mut self.active {
            Some(active) => active.changed().await,
            None => std::future::pending().await,
        }
    }

    /// Starts a Raft node with a new replica.
    pub(super) async fn start(
        &mut self,
        cx: &WorkerContext,
        start: NodeStart,
    ) -> Result<RaftNode, StorageError> {
        let NodeStart { me, incarnation, timing, stored, mut log_start, commands } = start;
        cx.core.clock().begin(matches!(log_start, LogStart::Reformed(_)));

        let (flags_sender, flags) = watch::channel(IncarnationFlags::default());
        self.replica_flags = Some(flags.clone());
        let (checkpoint_sender, checkpoints) = mpsc::channel(2);
        self.sessions.send_replace(SessionOwners::default());
        let sessions = self.sessions.subscribe();
        let channels =
            ReplicaApplierChannels { flags: flags_sender, sessions: self.sessions.clone() };

        let replica = (cx.replica_factory)().with_base(cx.base_format());
        let initial_state = LocalInitialState::new(replica.own_start());
        let tracker =
            ResultsTracker::new(cx.core.results().clone(), me, stored.as_ref(), checkpoint_sender);
        let mut applier = ReplicaApplier::new(
            replica,
            me,
            incarnation,
            cx.writer.applied_writer(),
            cx.random.clone(),
            channels,
            Some(tracker),
        );
        if let LogStart::Resumed = log_start {
            let _gate = cx.core.query_gate().lock().write_owned().await;
            applier.reveal();
        }

        // Before the replay: a checkpoint that waited for its end would keep all values that it replaces.
        spawn_hashing(cx, me, checkpoints);

        let config = cx.config();
        let disk = stored.as_ref().map(|stored| stored.disk.clone());
        let started = RaftNode::start(NodeParts {
            me,
            incarnation,
            timing,
            patience: spec::patience(config),
            limits: spec::limits(config),
            replicated: Box::new(applier),
            wire: Arc::new(cx.bonds.wire()),
            stored,
            initial: log_start.take_snapshot(),
            seed: u64::from_le_bytes(cx.random.bytes()),
            logged: cx.writer.logged_writer(),
            tasks: cx.core.tasks().child(),
        });
        let node = started.await.map_err(|error| match disk.and_then(|disk| disk.failure()) {
            Some(damage @ StorageError::Damaged { .. }) => damage,
            _ => StorageError::Machine(error.0),
        })?;

        cx.core.results().update(|state| state.has_started = true);
        cx.writer.set_node(Some(Arc::new(node.clone())));
        cx.bonds.serve(node.clone());

        let is_founder = matches!(log_start, LogStart::Founded);
        self.active = Some(ActiveIncarnation::new(
            node.clone(),
            flags,
            sessions,
            initial_state,
            commands,
            is_founder,
        ));
        Ok(node)
    }

    /// Shuts the Raft node down, and waits until its replica is gone.
    pub(super) async fn stop(&mut self, cx: &WorkerContext, log: Option<&MemberDisk>) {
        let node = cx.core.node();
        cx.bonds.stop_serving();
        cx.writer.set_node(None);
        cx.core.results().update(|state| state.has_started = false);
        self.active = None;

        if let Some(node) = &node {
            node.silence();
            node.tasks().cancel();
        }

        // Openraft cannot stop while it waits for a write.
        if let Some(log) = log {
            log.close();
        }
        if let Some(node) = node {
            node.shutdown().await;
        }

        // The next replica writes to the state that handles read: a restore or rebuild of this one must
        // have ended.
        if let Some(flags) = &mut self.replica_flags {
            while flags.changed().await.is_ok() {}
        }
    }
}
