//! Executes the effects of the formation.

use std::{
    collections::{BTreeSet, VecDeque},
    sync::Arc,
};

use tokio::{
    sync::{mpsc, watch},
    time::Instant,
};

use super::{
    ActiveIncarnation, Worker, WorkerExit,
    applier::{IncarnationFlags, ReplicaApplier, ReplicaApplierChannels, SessionOwners},
    checkpoints,
    messages::{WorkerNotice, encode, now_us},
    opening::LocalInitialState,
    sessions::OrphanedSessions,
    spec,
};
use crate::groups::{
    event::{GroupEvent, LeaveReason},
    formation::{DiscardReason, Effect, FormationEvent, FormationProposal, Input, Stage},
    index::Cursor,
    member::{IncarnationId, MemberId},
    raft::{NodeParts, RaftNode, Timing},
    state::{Control, LogPayload, SessionId},
    storage::{StorageError, StoredLog},
};

/// The most incarnations remembered as left with unanswered calls. Beyond it the oldest is
/// forgotten, and calls that were sent in it may be applied there again.
const MAX_LEFT: usize = 64;

impl Worker {
    /// Executes the effects in order, followed by those that their results cause.
    pub(super) async fn carry_out(&mut self, effects: Vec<Effect>) {
        let mut effects = VecDeque::from(effects);
        while let Some(effect) = effects.pop_front() {
            let input = match effect {
                Effect::Send { to, message } => {
                    if let Some(bond) = self.bonds.get(&to) {
                        // If this fails, the formation repeats the message or the bond ends.
                        let _ = bond.send(encode(&WorkerNotice::Formation(message)));
                    }
                    None
                }
                Effect::Broadcast(status) => {
                    self.bonds.tell(encode(&status));
                    None
                }
                Effect::Start { incarnation, timing, is_founder } => {
                    self.start(incarnation, timing, is_founder).await
                }
                Effect::Discard { reason, .. } => Some(self.discard(reason).await),
                Effect::Abandon { incarnation, log_end, reason } => {
                    Some(self.abandon(incarnation, log_end, reason).await)
                }
                Effect::Propose(proposal) => {
                    self.propose(proposal).await;
                    None
                }
                Effect::AddMember(member) => {
                    self.members.joining.insert(member);
                    self.look_after_members().await;
                    None
                }
                Effect::Event(event) => {
                    self.tell_event(event);
                    None
                }
            };
            if let Some(input) = input {
                effects.extend(self.formation.on(input, Instant::now()));
            }
        }
    }

    /// Starts a Raft node with an empty log.
    async fn start(
        &mut self,
        incarnation: IncarnationId,
        timing: Timing,
        is_founder: bool,
    ) -> Option<Input> {
        let started = async {
            let stored = self.create_log(incarnation, timing).await?;
            self.start_node(incarnation, timing, stored).await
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
        let hosting = ReplicaApplier::new(replica, self.core.clone(), self.random.clone(), outlets);
        // The new replica has applied nothing.
        self.core.applied_watch().send_if_modified(|known| known.set(Cursor::zero()));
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
            entered: false,
            is_current: watch::channel(true).1,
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

    /// Begins a new client session, unless this member rejoins the same incarnation with calls in
    /// progress: the old session keeps them from being applied twice. If it was in another
    /// incarnation meanwhile, their outcome is unknown and they fail as lost.
    fn begin_session(&mut self, incarnation: IncarnationId) {
        let before = self.session_of.replace(incarnation);
        let (is_another, queue) = (before != Some(incarnation), self.core.queue());
        let is_under_way = queue.is_under_way();
        if !is_another && is_under_way {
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
        tracing::debug!(group = %self.core.config().group_id().fmt_short(), ?reason, "leaving an incarnation");
        let entered = self.running.as_ref().is_some_and(|running| running.entered);
        self.stop_node().await;
        self.close_log(reason != DiscardReason::RolledBack).await;
        if entered {
            self.core.tell(GroupEvent::Left { reason: reason.into() });
        }
        let session = u64::from_le_bytes(self.random.bytes());
        let observer = self.core.is_observer();
        // The formation's status has the old member id until it gets `Input::Renewed`.
        let member = MemberId::new(&self.core.local(), session);
        let mut status = self.formation.status();
        status.member = member;
        status.stage = Stage::Idle;
        status.incarnation = None;
        self.bonds.renew(session, observer, encode(&status));
        Input::Renewed(member)
    }

    /// Discards the Raft node, unless its log has grown beyond `log_end`.
    async fn abandon(
        &mut self,
        incarnation: IncarnationId,
        log_end: Option<u64>,
        reason: DiscardReason,
    ) -> Input {
        let sealed = self.running.as_ref().is_none_or(|running| running.node.seal(log_end));
        if sealed { self.discard(reason).await } else { Input::Kept(incarnation) }
    }

    async fn propose(&self, proposal: FormationProposal) {
        let Some(running) = &self.running else { return };
        let control = match proposal {
            FormationProposal::Open => return self.open(running).await,
            FormationProposal::Dissolve => Control::Dissolve,
            FormationProposal::Yield { winner } if winner == running.node.incarnation() => {
                Control::Resume
            }
            FormationProposal::Yield { winner } => Control::Yield { winner },
        };
        self.log(&running.node, &control).await;
    }

    /// Proposes a control entry if this node leads. The caller retries if it is not applied.
    pub(super) async fn log(&self, node: &RaftNode, control: &Control) {
        drop(Box::pin(node.propose(LogPayload::control(now_us(&self.clock), control))).await);
    }

    /// Lists the nodes that could found the group, and for how long disconnected ones still count.
    fn describe_founders(&self) -> String {
        let own = (!self.core.is_observer()).then(|| self.core.local());
        let (mut connected, mut remembered) = (Vec::new(), Vec::new());
        connected.extend(own.map(|own| format!("{} (this node)", own.fmt_short())));
        for (peer, is_connected) in self.formation.other_founders() {
            let name = peer.fmt_short();
            match self.discovery.remembered_for(peer).filter(|_| !is_connected) {
                Some(left) => remembered.push(format!("{name} for {} s", left.as_secs() + 1)),
                None => connected.push(name.to_string()),
            }
        }
        let mut founders = connected.join(", ");
        if !remembered.is_empty() {
            founders.push_str("; not connected, and still counted: ");
            founders.push_str(&remembered.join(", "));
        }
        founders
    }

    fn tell_event(&mut self, event: FormationEvent) {
        let group = self.core.config().group_id();
        match event {
            FormationEvent::TooManyFounders { seen, limit } => {
                let founders = self.describe_founders();
                tracing::warn!(group = %group.fmt_short(), seen, limit, "too many nodes would found a strict group, and \
                    two halves of them might: {founders}. It is founded when enough of them have said \
                    goodbye or are forgotten. A node that keeps its key (--data-dir) counts once, \
                    however often it starts");
                self.core.tell(GroupEvent::TooManyFounders { founders: seen, limit });
            }
            FormationEvent::QuorumUnrecoverable { dead, voters, .. } => {
                tracing::error!(group = %group.fmt_short(), dead, voters, "the group has lost its quorum for good");
                self.core.tell(GroupEvent::QuorumUnrecoverable { dead, voters });
            }
            FormationEvent::Merged { kept, dropped, .. } => {
                if dropped > 0 {
                    tracing::error!(group = %group.fmt_short(), dropped, "commands are lost: this incarnation has yielded to a rival");
                }
                let kept = self.members.commands_of(kept);
                self.core.tell(GroupEvent::Merged { kept, merged: 0, dropped, repeated: 0 });
            }
            FormationEvent::Entered { incarnation } => {
                tracing::debug!(group = %group.fmt_short(), %incarnation, "joined an incarnation");
                if let Some(running) = &mut self.running {
                    running.entered = true;
                }
                self.core.tell(GroupEvent::Entered);
            }
            FormationEvent::Left { reason: DiscardReason::Deserted, .. } => {
                tracing::warn!(group = %group.fmt_short(), "all voters are gone, and the group restarts: the state \
                    on this node is discarded");
            }
            FormationEvent::Founding { voters, .. } => {
                self.core.tell(GroupEvent::Founding { voters });
            }
            other => tracing::debug!(group = %group.fmt_short(), event = ?other, "formation"),
        }
    }
}

impl From<DiscardReason> for LeaveReason {
    fn from(reason: DiscardReason) -> Self {
        match reason {
            DiscardReason::Removed => Self::Removed,
            // After `Entered`, these occur only during founding, when the group has no commands.
            DiscardReason::Dissolved | DiscardReason::NoLeader | DiscardReason::NotJoined => {
                Self::Dissolved
            }
            DiscardReason::Yielded { .. } => Self::Yielded,
            DiscardReason::Deserted => Self::Deserted,
            DiscardReason::Failed => Self::Failed,
            DiscardReason::RolledBack => Self::RolledBack,
        }
    }
}
