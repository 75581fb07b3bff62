//! Drives the formation and executes its effects: the member enters and leaves incarnations.

use std::{
    collections::{BTreeSet, VecDeque},
    sync::Arc,
};

use tokio::time::Instant;

use super::{
    Worker, WorkerExit,
    departure::MemberDeparture,
    handover::{contest_summary, initial_snapshot, report_merge, spawn_handover},
    incarnation::ActiveIncarnation,
    node::{LogStart, NodeStart},
    other_keys::KeyConflict,
    results::{ResultsKeeper, awaits_other_state, report_recomputed},
    spec,
    ticks::TICK,
    upgrades,
};
use crate::groups::{
    commands::{
        notices::{WorkerNotice, encode_status},
        requests::encode,
    },
    consensus::{
        formation::{DiscardReason, Effect, FormationEvent, Input, LogRetention, Stage},
        pacing,
        raft::{RaftNode, Timing},
    },
    health::event::GroupEvent,
    storage::StoredLog,
    types::{
        error::storage::StorageError,
        ids::{IncarnationId, MemberId},
    },
};

impl Worker {
    /// Passes an input to the formation, and executes its effects. The current Raft view goes
    /// first, because it decides which of two rival incarnations survives.
    pub(super) async fn drive(&mut self, input: Input) {
        self.formation.set_spread(pacing::spread(self.cx.bonds.group_count()));
        let history = contest_summary(&self.cx, self.raft.active(), &self.peers).await;
        self.formation.set_history(history);

        self.count_later_writers().await;

        // A leader with an outdated key would keep the state from the members that have only the new one.
        let keys = self.peers.key_conflict(Instant::now());
        let is_left_behind = keys.is_some_and(KeyConflict::is_left_behind);
        self.formation.set_reluctant(spec::is_reluctant(self.cx.config()) || is_left_behind);

        let mut veto =
            self.peers.refusals().veto(self.peers.candidates(), self.formation.incarnation());
        veto.own_state = self.raft.active().is_some() && awaits_other_state(&self.cx);
        self.startup.update(&self.cx, &self.peers);
        veto.expects_members = self.startup.is_waiting() || is_left_behind;
        if veto.expects_members {
            // That wait can end without an event.
            self.ticks.within(TICK);
        }
        veto.keeps_copy = self.foundings.keeps_copy(&self.cx);
        self.formation.set_veto(veto);
        self.formation.set_refused(self.foundings.refused(&self.cx, &self.peers));

        let is_renewed = matches!(input, Input::Renewed(_));
        self.update_founding_bar(self.formation.incarnation().is_some() && !is_renewed);

        self.formation.set_rival_types(upgrades::rival_types(&self.cx, &self.peers));

        if !matches!(input, Input::Raft(_))
            && let Some(active) = self.raft.active()
        {
            self.step(Input::Raft(active.formation_view())).await;
        }
        self.step(input).await;
    }

    fn update_founding_bar(&mut self, is_in_incarnation: bool) {
        self.founding_bar.update(&self.cx, is_in_incarnation || self.handover.is_retaining());
        self.formation.set_barred(self.founding_bar.reason().is_some());
    }

    async fn step(&mut self, input: Input) {
        let effects = self.formation.on(input, Instant::now());
        if !effects.is_empty() {
            // Effects are rare and their future is large, so it is boxed.
            Box::pin(self.execute(effects)).await;
        }
    }

    /// Executes the effects in order, followed by those that their results cause.
    async fn execute(&mut self, effects: Vec<Effect>) {
        let mut effects = VecDeque::from(effects);
        while let Some(effect) = effects.pop_front() {
            let input = match effect {
                Effect::Send { to, message } => {
                    if let Some(bond) = self.cx.bonds.get(&to) {
                        // If this fails, the formation repeats the message or the bond ends.
                        let _ = bond.send(encode(&WorkerNotice::Formation(message)));
                    }
                    None
                }
                Effect::Broadcast(status) => {
                    self.cx.bonds.publish_status(encode_status(&self.cx.core, *status));
                    None
                }
                Effect::Start { incarnation, timing, is_founder } => {
                    self.enter(incarnation, timing, is_founder).await
                }
                Effect::Reform { incarnation, timing, is_complete } => {
                    self.reform(incarnation, timing, is_complete).await
                }
                Effect::HandOver { leader, incarnation, has_lost } => spawn_handover(
                    &self.cx,
                    &self.handover,
                    &self.peers,
                    leader,
                    incarnation,
                    has_lost,
                ),
                Effect::Release => {
                    self.handover.release();
                    self.persistence.drop_reserve(&self.cx).await;
                    None
                }
                Effect::Discard { reason: DiscardReason::Removed, .. }
                    if self.departure.as_ref().is_some_and(MemberDeparture::is_for_good) =>
                {
                    // The member stops next, and must not join again.
                    if let Some(departure) = &mut self.departure {
                        departure.on_removed();
                    }
                    return;
                }
                Effect::Discard { reason: reason @ DiscardReason::Removed, .. }
                    if self.cx.config().is_instance() =>
                {
                    self.discard(reason).await;
                    self.cx.core.set_leaving();
                    self.exit = Some(WorkerExit::Left);
                    return;
                }
                Effect::Discard { reason, retain, .. } => {
                    Some(self.leave_incarnation(reason, retain).await)
                }
                Effect::Abandon { incarnation, log_end, reason } => {
                    Some(self.abandon(incarnation, log_end, reason).await)
                }
                Effect::Propose(proposal) => {
                    if let Some(active) = self.raft.active() {
                        active.propose(&self.cx, proposal).await;
                    }
                    None
                }
                Effect::AddMember(member) => {
                    self.changes.request_join(member);
                    self.manage_members().await;
                    None
                }
                Effect::Event(event) => {
                    self.report_event(event);
                    None
                }
            };

            if let Some(input) = input {
                // A member that has left its incarnation may found with the next input.
                if matches!(input, Input::Renewed(_)) {
                    self.update_founding_bar(false);
                }
                effects.extend(self.formation.on(input, Instant::now()));
            }
        }
    }

    /// Founds or joins an incarnation, if this program holds its format.
    async fn enter(
        &mut self,
        incarnation: IncarnationId,
        timing: Timing,
        founds: bool,
    ) -> Option<Input> {
        let (start, format) = match founds {
            true => (LogStart::Founded, upgrades::found_log(&self.cx, &self.peers)),
            false => (LogStart::Joined, upgrades::join_log(&self.cx, &self.peers, incarnation)),
        };

        match format {
            Ok(true) => self.start(incarnation, timing, start).await,
            Ok(false) => {
                tracing::debug!(%incarnation, "not joining: no member has named its format");
                Some(self.discard(DiscardReason::NoLeader).await)
            }
            Err(refusal) => {
                self.exit = Some(WorkerExit::Refused(refusal.to_string()));
                None
            }
        }
    }

    async fn reform(
        &mut self,
        incarnation: IncarnationId,
        timing: Timing,
        is_complete: bool,
    ) -> Option<Input> {
        let me = self.formation.me();
        let Some(initial) = initial_snapshot(&self.cx, &self.handover, me, is_complete).await
        else {
            if self.persistence.is_on_disk() && self.handover.is_unreadable() {
                self.exit = Some(WorkerExit::unreadable_log());
                return None;
            }
            return Some(self.discard(DiscardReason::Failed).await);
        };

        self.upgrades.on_reformed(&self.cx);
        self.notes.on_reformed(&self.cx, incarnation);

        if let Some(after) = self.cx.core.results().read(|state| state.confirmation.exact_until()) {
            report_recomputed(
                &self.cx.core,
                after,
                initial.index(),
                "it has reformed from a member that was not confirmed",
            );
        }

        self.sessions.continue_in(incarnation);
        self.start(incarnation, timing, LogStart::Reformed(Some(Box::new(initial)))).await
    }

    /// Starts the Raft node of a new member.
    async fn start(
        &mut self,
        incarnation: IncarnationId,
        timing: Timing,
        mut start: LogStart,
    ) -> Option<Input> {
        let is_founder = matches!(start, LogStart::Founded);
        let is_reformed = matches!(start, LogStart::Reformed(_));
        if let Some(reason) = self.handover.take_deferred_left() {
            self.cx.core.emit(GroupEvent::Left { reason });
        }

        self.foundings.on_entering(&self.cx, &self.peers, incarnation);
        self.persistence.set_group_on_disk(self.foundings.is_on_disk());
        self.formation.set_on_disk(self.foundings.is_on_disk());

        let started = async {
            let me = self.formation.me();
            let is_retained = self.handover.is_retaining();
            let stored = self
                .persistence
                .create_log(&self.cx, me, incarnation, timing, &mut start, is_retained)
                .await?;
            self.start_node(incarnation, timing, stored, start).await
        };
        let node = match started.await {
            Ok(node) => node,
            Err(error) if self.persistence.is_on_disk() => {
                self.exit = Some(WorkerExit::Failed(error));
                return None;
            }
            Err(error) => {
                tracing::error!(%error, "group cannot start: its Raft node failed; \
                    join the group again, and report the error if it repeats");
                return Some(self.discard(DiscardReason::NoLeader).await);
            }
        };

        if is_reformed {
            // Fails only if the node has stopped, which its view reports.
            let _ = node.elect().await;
        }
        if is_founder && let Err(error) = node.initialize(BTreeSet::from([node.me()])).await {
            tracing::warn!(%error, "cannot initialize the Raft log to found a group; \
                join the group again, and report the error if it repeats");
        }
        None
    }

    /// Updates the number of writers with a later key, also in the data directory.
    pub(super) async fn count_later_writers(&mut self) {
        if self.missed_rotation.needs_reload() {
            self.peers.resume_later_writers(self.missed_rotation.load(&self.cx));
        }

        let lacks_rotation = !self.cx.config().keyring.is_rotated();
        let later_writers = self.peers.count_later_writers(lacks_rotation, Instant::now());
        self.missed_rotation.store(&self.cx, later_writers).await;
    }

    /// Loads a missed rotation, and starts the Raft node of the stored member, if the formation has resumed one.
    pub(super) async fn resume(&mut self) -> Result<(), StorageError> {
        self.peers.resume_later_writers(self.missed_rotation.load(&self.cx));

        let Some(incarnation) = self.formation.incarnation() else { return Ok(()) };
        if let Err(error) = self.resume_node(incarnation).await {
            self.persistence.on_resume_error(&self.cx, error)?;
            // As after a rollback, the stored member stays until a leader has taken this node in.
            self.formation.await_readmission();
            let renewed = self.discard(DiscardReason::RolledBack).await;
            self.drive(renewed).await;
        }
        Ok(())
    }

    async fn resume_node(&mut self, incarnation: IncarnationId) -> Result<(), StorageError> {
        let Some((stored, timing)) = self.persistence.resume_log(&self.cx).await? else {
            return Ok(());
        };

        self.start_node(incarnation, timing, Some(stored), LogStart::Resumed).await?;
        if let Some(active) = self.raft.active_mut() {
            active.on_resumed(&self.cx);
        }
        if let Some(store) = self.persistence.store() {
            self.notes.load(&self.cx, store, &mut self.evictions);
        }
        Ok(())
    }

    async fn start_node(
        &mut self,
        incarnation: IncarnationId,
        timing: Timing,
        stored: Option<StoredLog>,
        log_start: LogStart,
    ) -> Result<RaftNode, StorageError> {
        self.sessions.begin(&self.cx, incarnation);

        let me = self.formation.me();
        let commands = self.peers.commands_of(incarnation);
        let timing = timing.raised_to(spec::timing(self.cx.config()));
        let start = NodeStart { me, incarnation, timing, stored, log_start, commands };
        let node = self.raft.start(&self.cx, start).await?;

        self.changes.set_fresh(spec::fresh(&timing));
        self.ticks.soon();
        self.reset_members();
        self.results = ResultsKeeper::default();
        self.sessions.forget_orphans();
        Ok(node)
    }

    pub(super) async fn stop_node(&mut self) {
        self.raft.stop(&self.cx, self.persistence.log()).await;
        self.reset_members();
        self.publish_status();
    }

    /// Stops the member as a crash would, so that the others go on without it.
    pub(super) async fn suspend(&mut self) {
        self.stop_node().await;
        self.cx.writer.set_bonds(Vec::new());
        for peer in self.peers.statuses().keys() {
            self.cx.core.emit(GroupEvent::Unbonded(*peer));
        }
    }

    /// Shuts the Raft node down, and gives this node a new member id.
    pub(super) async fn discard(&mut self, reason: DiscardReason) -> Input {
        self.leave_incarnation(reason, LogRetention::Nothing).await
    }

    /// Like [`Self::discard`]. A retained log stays on disk until the next member replaces it.
    async fn leave_incarnation(&mut self, reason: DiscardReason, retain: LogRetention) -> Input {
        tracing::debug!(group = %self.cx.group(), ?reason, "leaving an incarnation");
        let has_entered = self.raft.active().is_some_and(ActiveIncarnation::has_entered);
        let node = if retain == LogRetention::Nothing { None } else { self.cx.core.node() };

        if let Some(active) = self.raft.active() {
            self.upgrades.on_left(active);
            self.notes.on_left(active);
            if retain != LogRetention::Nothing {
                self.foundings.on_log_retained(active);
            }
        }
        self.stop_node().await;

        if let Some(node) = node {
            let log = node.retain(retain == LogRetention::All).await;
            let new_replica = self.cx.replica_factory.clone();
            let base = self.cx.base_format();
            self.handover.retain(log, Arc::new(move || new_replica().with_base(base.clone())));
        }

        let is_retained = self.handover.is_retaining();
        if !is_retained {
            self.cx.core.formats().set_log(None);
        }
        let is_removed = reason != DiscardReason::RolledBack && !is_retained;
        self.persistence.close_log(&self.cx, is_removed, is_retained).await;

        if let Some(reason) = self.handover.on_left(reason, has_entered, self.cx.config().replays())
        {
            self.cx.core.emit(GroupEvent::Left { reason });
        }

        self.renew_member_id()
    }

    /// Gives this node a new member id, and renews its bonds with that. Returns the input for the formation.
    fn renew_member_id(&mut self) -> Input {
        let session = u64::from_le_bytes(self.cx.random.bytes());
        let observer = self.cx.core.is_observer();

        // The formation's status has the old member id until it gets `Input::Renewed`.
        let member = MemberId::new(&self.cx.core.local(), session);
        let mut status = self.formation.status();
        status.member = member;
        status.stage = Stage::Idle;
        status.incarnation = None;
        status.leading = false;

        self.cx.bonds.renew(session, observer, encode_status(&self.cx.core, status));
        Input::Renewed(member)
    }

    /// Discards the Raft node, unless its log has grown beyond `log_end`.
    async fn abandon(
        &mut self,
        incarnation: IncarnationId,
        log_end: Option<u64>,
        reason: DiscardReason,
    ) -> Input {
        let sealed = self.raft.active().is_none_or(|active| active.node().seal(log_end));
        if sealed { self.discard(reason).await } else { Input::Kept(incarnation) }
    }

    /// Lists the nodes that could found the group, and for how long disconnected ones still count.
    fn describe_founders(&self) -> String {
        let mut connected = Vec::new();
        let mut remembered = Vec::new();
        if !self.cx.core.is_observer() {
            connected.push(format!("{} (this node)", self.cx.core.local().fmt_short()));
        }
        for (peer, is_connected) in self.formation.other_founders() {
            let name = peer.fmt_short();
            match self.cx.discovery.remembered_for(peer) {
                Some(left) if !is_connected => {
                    remembered.push(format!("{name} for {} s", left.as_secs() + 1))
                }
                _ => connected.push(name.to_string()),
            }
        }

        let mut founders = connected.join(", ");
        if !remembered.is_empty() {
            founders.push_str("; not connected, and still counted: ");
            founders.push_str(&remembered.join(", "));
        }
        founders
    }

    /// Returns the remedy for too many founders, which depends on whether they are all connected.
    pub(super) fn founder_limit_advice(&self) -> String {
        let absent = self.formation.other_founders().filter(|(_, is_bonded)| !is_bonded).count();
        let seen = self.formation.other_founders().count() + 1;

        if absent == 0 {
            return format!("set `expected_founders` to at least {seen} on each, or stop some");
        }
        if self.cx.core.awaits_restore() {
            return format!(
                "{absent} of them are not connected, and count until a dial has failed"
            );
        }
        format!(
            "{absent} of them are not connected, and count until they are forgotten. If they have \
             stopped for good, wait, or restore a backup with --await-restore. If all are meant to run, \
             set `expected_founders` to at least {seen} on each"
        )
    }

    fn report_event(&mut self, event: FormationEvent) {
        let group = self.cx.config().group_id();
        match event {
            FormationEvent::TooManyFounders { seen, limit } => {
                let founders = self.describe_founders();
                let advice = self.founder_limit_advice();
                let name = self.cx.name();
                tracing::warn!(group = %group.fmt_short(), seen, limit, "{name}: too many nodes would found a strict group, and \
                    two halves of them might: {founders}; {advice}. A node that keeps its key (--data-dir) counts once, \
                    however often it starts");
                self.cx.core.emit(GroupEvent::TooManyFounders { founders: seen, limit });
            }
            FormationEvent::QuorumUnrecoverable { dead, voters, .. } => {
                tracing::error!(group = %group.fmt_short(), dead, voters, "the group has lost its quorum for good; \
                    too many voters have restarted without their logs. Run `mosaik groups \
                    recover`, or call `recover()` on a remaining member");
                self.cx.core.emit(GroupEvent::QuorumUnrecoverable { dead, voters });
            }
            FormationEvent::Merged { kept, dropped, .. } => {
                report_merge(&self.cx.core, self.peers.commands_of(kept), dropped);
            }
            FormationEvent::YieldRefused { winner } => {
                tracing::error!(group = %group.fmt_short(), other_incarnation = %winner, "{} runs twice, and a merge would discard this side's \
                    data, which is older or was restored; back up both, stop the members of the wrong side, and empty their data directories", self.cx.name());
            }
            FormationEvent::Entered { incarnation } => {
                tracing::debug!(group = %group.fmt_short(), %incarnation, "joined an incarnation");
                if let Some(active) = self.raft.active_mut() {
                    active.set_entered();
                }
                self.cx.core.emit(GroupEvent::Entered);
            }
            FormationEvent::Left { reason: DiscardReason::Deserted, .. } => {
                tracing::warn!(group = %group.fmt_short(), "all voters are gone, and the group restarts: the state \
                    on this node is discarded; write the data again");
            }
            FormationEvent::Founding { voters, .. } => {
                self.cx.core.emit(GroupEvent::Founding { voters });
            }
            other => tracing::debug!(group = %group.fmt_short(), event = ?other, "formation"),
        }
    }
}
