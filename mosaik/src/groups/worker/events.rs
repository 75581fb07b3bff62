//! Handles bond events, notices of peers, catalog changes, and the reports of the member's tasks.

use std::collections::BTreeSet;

use tokio::{sync::watch, time::Instant};

use super::{
    Worker, WorkerExit, WorkerTaskReport,
    dead_peers::{self, PROBE_INTERVAL},
    handover::{HandoverEffect, HandoverResult, report_merge},
    incarnation::ActiveIncarnation,
    notes, spec,
};
use crate::{
    discovery::{Catalog, PeerDelta, SignedPeerEntry},
    groups::{
        GroupCaller, GroupEvent, LeaveReason, Storage,
        commands::{
            notices::{DeadPeerStartTimes, StatusWithFormats, WorkerNotice},
            requests::{decode, encode},
        },
        consensus::{
            bonds::{BondEvent, BondHandle, Mismatch},
            formation::{DiscardReason, FormationStatus, FoundingQuorum, Input, Message},
        },
        types::ids::MemberId,
    },
    id::{PeerId, UniqueId},
    lifecycle::STARTUP_LIMIT,
    transport::CloseReason,
};

/// Among more candidates a reader dials none, and waits for the writers to dial. They are mostly readers that
/// have started together, and would all dial each other before they withdraw.
const MAX_DIALED_BY_READER: usize = 24;

impl Worker {
    pub(super) async fn on_bond_event(&mut self, event: BondEvent) {
        match event {
            BondEvent::Up(bond) => self.on_bonded(bond).await,
            BondEvent::Down { bond, reason } => {
                tracing::debug!(peer = %bond.peer().fmt_short(), %reason, "a bond has ended");
                self.changes.set_returned(bond.member(), false);
                self.on_unbonded(&bond).await;
            }
            BondEvent::Status { from, status } => {
                if let Some(peer) = self.cx.core.peer_of(&from)
                    && let Some(status) = self.record_status(peer, &status)
                {
                    self.drive(Input::Status { from: peer, status }).await;
                }
            }
            BondEvent::Message { from, message } => {
                if let Some(notice) = decode(&message) {
                    self.on_notice(from, notice).await;
                }
            }
            BondEvent::NoCapacity(peer) => {
                self.peers.on_no_capacity(peer, Instant::now());
                self.drive(Input::NoCapacity).await;
            }
            BondEvent::OtherKey { peer, rotated_key } => self.on_other_key(peer, rotated_key).await,
            BondEvent::NewerKey(key) => self.peers.on_newer_key(key),
            BondEvent::WriterWithBothKeys => self.peers.on_writer_with_both_keys(),
            BondEvent::Mismatch { peer, mismatch, status } => {
                self.on_mismatch(peer, *mismatch, status.and_then(|bytes| decode(&bytes))).await;
            }
        }
    }

    async fn on_other_key(&mut self, peer: PeerId, rotated_key: Option<UniqueId>) {
        let now = Instant::now();
        let known = self.peers.key_conflict(now);
        if self.peers.on_other_key(peer, rotated_key, now) {
            tracing::warn!(group = %self.cx.group(), peer = %peer.fmt_short(), "{} runs under another key at a peer, and shares no writes with it; either may hold the only copy, so back both up before you give them the same --rotated-keys", self.cx.name());
        }

        // A repeated dial may show that several writers run together.
        self.count_later_writers().await;
        if self.peers.key_conflict(now) != known {
            self.drive(Input::Tick).await;
            self.publish_status();
            self.ticks.soon();
        }
    }

    async fn on_bonded(&mut self, bond: BondHandle) {
        let peer = bond.peer();
        self.peers.on_bonded(&peer);
        if self.evictions.refuse_bond(bond.member()) {
            return bond.close(CloseReason::GroupRefused);
        }

        self.cx.publish_bonds();
        let is_open = self.raft.active().is_some_and(|active| active.flags().open);
        self.changes.set_returned(bond.member(), is_open && !bond.is_observer());
        self.ticks.soon();
        self.cx.core.emit(GroupEvent::Bonded(peer));

        if let Some(active) = self.raft.active() {
            let _ = active.node().reachable(bond.member()).await;
            if self.changes.is_leading() && !self.evictions.is_empty() {
                // If this fails, the member gets the notice with its next bond.
                let _ = bond.send(encode(&self.evictions.notice(active.id())));
            }
        }

        self.dead_peers.send_to(&bond);
        self.notes.send_to(&bond);

        // The history comes first, because the mark replaces the one that it is compared with.
        let status = self.record_status(peer, bond.status());
        if status.as_ref().is_some_and(|status| status.observer) && !self.cx.core.is_observer() {
            self.persistence.send_history(&bond);
        }
        self.persistence.send_mark(&bond);

        if let Some(status) = status {
            if !status.observer {
                self.cx.discovery.search().on_shared_group(*self.cx.config().group_id(), peer);
            }
            self.drive(Input::Bonded { peer, status }).await;
        }
    }

    /// Returns a peer's status, unless it is malformed or needs another handshake.
    fn record_status(&mut self, peer: PeerId, status: &[u8]) -> Option<FormationStatus> {
        let StatusWithFormats {
            mut formation,
            formats,
            results,
            quorum,
            is_restored,
            joins_only,
            storage,
            merged,
            has_storage_key,
        } = decode(status)?;
        (formation.is_restored, formation.joins_only) = (is_restored, joins_only);
        let (formats, results) = formats.zip(results)?;

        if self.peers.claim(&peer) != Some(formats)
            && formats.ids().any(|id| self.cx.core.formats().get(id).is_none())
        {
            self.cx.bonds.get(&peer)?.close(CloseReason::Cancelled);
            return None;
        }

        // A reader has become a writer since the handshake. The next one refuses it.
        let are_writers = !formation.observer && !self.cx.core.is_observer();
        if are_writers && storage.is_some_and(|storage| storage != self.cx.config().storage) {
            self.cx.bonds.get(&peer)?.close(CloseReason::Cancelled);
            return None;
        }

        let has_other_quorum = quorum?.on_wire() != self.cx.config().quorum.on_wire();
        if has_other_quorum {
            // Their promises bind them by other rules, so they found nothing together.
            formation.founding_quorum = FoundingQuorum::Promised;
        }

        if has_storage_key && storage == Some(Storage::Disk) && !formation.observer {
            self.persistence.on_encrypting_peer(&self.cx, peer);
        }

        self.foundings.on_status(peer, &formation, storage, &merged);
        self.peers.on_quorum(peer, has_other_quorum);
        self.peers.on_claims(peer, formats, results);
        self.peers.on_status(peer, formation.clone());
        Some(formation)
    }

    async fn on_unbonded(&mut self, bond: &BondHandle) {
        let peer = bond.peer();
        self.cx.publish_bonds();
        if self.evictions.take_refused_bond(&bond.member()) {
            return;
        }

        self.cx.core.emit(GroupEvent::Unbonded(peer));
        // The peer may be bonded as another member already.
        if self.cx.bonds.get(&peer).is_none() {
            self.peers.on_unbonded(&peer);
            self.foundings.on_unbonded(&peer);
            self.drive(Input::Unbonded(peer)).await;
        }
    }

    async fn on_mismatch(
        &mut self,
        peer: PeerId,
        mismatch: Mismatch,
        status: Option<FormationStatus>,
    ) {
        let is_founder = self.raft.active().is_some_and(ActiveIncarnation::is_founder);
        let is_new = self.cx.core.health().age() < STARTUP_LIMIT;
        if self.peers.on_mismatch(peer, mismatch.clone(), status, is_founder, is_new) {
            let group = self.cx.group();
            let name = self.cx.name();
            tracing::warn!(%group, "{name} is not shared with {}: {mismatch}", peer.fmt_short());
            let Mismatch { field, ours, theirs, .. } = mismatch;
            self.cx.core.emit(GroupEvent::ConfigMismatch { peer, field, ours, theirs });
        }

        self.publish_status();
        self.drive(Input::Tick).await;
    }

    async fn on_notice(&mut self, from: MemberId, notice: WorkerNotice) {
        match notice {
            // A peer may join only under the member id of its bond.
            WorkerNotice::Formation(Message::Join { member, .. }) if member != from => {}
            WorkerNotice::Formation(message) => {
                if let Some(peer) = self.cx.core.peer_of(&from) {
                    self.drive(Input::Message { from: peer, message }).await;
                }
            }
            WorkerNotice::Unwanted { incarnation, evict, blocked } => {
                if self.raft.is_in(incarnation) {
                    self.on_eviction_notice(from, evict, blocked);
                }
            }
            WorkerNotice::Mark(mark) => {
                self.persistence.on_mark(&self.cx, from, mark, self.raft.has_member(&from));
            }
            WorkerNotice::History(history) => {
                if self.cx.core.is_observer() && self.persistence.has_seen_beyond(from, &history) {
                    self.on_writer_rollback(from).await;
                }
            }
            WorkerNotice::Membership(theirs) => {
                notes::merge(&self.cx, from, theirs, self.raft.active(), &mut self.evictions);
            }
            WorkerNotice::Died { lives } => self.on_dead_peers(lives).await,
            WorkerNotice::Refused { incarnation, index } => {
                if self.raft.is_in(incarnation) && self.raft.has_member(&from) {
                    tracing::debug!(member = %from, %index, "a member has refused a command");
                    self.results.checkpoints.schedule.request();
                }
            }
            WorkerNotice::Digest { incarnation, mark, digest } => {
                if self.raft.is_in(incarnation)
                    && let Some(peer) = self.cx.core.peer_of(&from)
                {
                    self.results.checkpoints.compare(&self.cx, peer, mark, digest);
                }
            }
            WorkerNotice::Compare { incarnation } => {
                if self.raft.is_in(incarnation) && self.raft.has_member(&from) {
                    self.results.checkpoints.request_now();
                }
            }
            WorkerNotice::Load { incarnation, nonce } => {
                if let Some(active) = self.raft.active()
                    && active.id() == incarnation
                    && self.raft.has_member(&from)
                {
                    self.results.senders.start(&self.cx, active, from, nonce);
                }
            }
        }
    }

    /// Handles changes to the group's peers in the catalog.
    pub(super) async fn on_peer_deltas(&mut self, deltas: Vec<PeerDelta>) {
        let observer_tag = self.cx.config().observer_tag();
        for delta in deltas {
            if let PeerDelta::Added(entry) | PeerDelta::Updated(entry) = &delta {
                match entry.tags().contains(&observer_tag) {
                    true => self.peers.tagged_observers.insert(*entry.id()),
                    false => self.peers.tagged_observers.remove(entry.id()),
                };
            }

            match delta {
                PeerDelta::Added(entry) => self.peers.add_candidate(*entry.id()),
                PeerDelta::Updated(entry) => {
                    self.peers.add_candidate(*entry.id());
                    // It may have a ticket now.
                    self.cx.bonds.nudge(entry.id());
                }
                PeerDelta::Removed(peer) => self.peers.remove_candidate(&peer),
            }
        }

        let core = &self.cx.core;
        let may_tail =
            core.config().is_reader() && core.is_observer() && !core.reader().requires_raft();
        match self.peers.candidates() {
            crowd if may_tail && crowd.len() > MAX_DIALED_BY_READER => {
                self.cx.bonds.set_peers(&BTreeSet::new())
            }
            candidates => self.cx.bonds.set_peers(candidates),
        }

        if self.cx.core.bonds().borrow().iter().any(|bonded| bonded.entry.is_none()) {
            // The missing record of a bonded peer may have arrived.
            self.cx.publish_bonds();
        }

        self.update_non_founders().await;
        self.drive(Input::Candidates(self.peers.candidates().clone())).await;
        self.probe_missing_peers();
        // A dead peer may have restarted.
        self.update_dead_peers().await;
    }

    /// Passes the candidates that cannot become voters to the formation.
    pub(super) async fn update_non_founders(&mut self) {
        let mut non_founders = self.peers.tagged_observers.clone();
        // Tickets take time to check, and only a strict group that is not open yet counts its founders.
        let is_open = self.raft.active().is_some_and(|active| active.flags().open);
        if !is_open && !self.cx.core.is_observer() && spec::strict(self.cx.config()).is_some() {
            let (validators, discovery) = (self.cx.config().auth(), &self.cx.discovery);
            let lacks_ticket =
                |peer: &&PeerId| spec::has_run_without_ticket(validators, discovery, peer);
            non_founders.extend(self.peers.candidates().iter().filter(lacks_ticket));
        }

        self.drive(Input::NonFounders(non_founders)).await;
    }

    pub(super) async fn on_task_report(&mut self, report: WorkerTaskReport) {
        match report {
            WorkerTaskReport::Changed(result) => self.on_change_result(*result).await,
            WorkerTaskReport::Digest(member, hashed) => {
                if let Some(active) =
                    self.raft.active().filter(|active| active.node().me() == member)
                {
                    self.results.checkpoints.on_own_digest(&self.cx, active.id(), *hashed);
                }
            }
            WorkerTaskReport::BuildChange(successor) => self.results.begin_build_change(successor),
            WorkerTaskReport::Leaving(member) => {
                if self.raft.has_member(&member) {
                    self.changes.request_leave(member);
                    self.manage_members().await;
                }
            }
            WorkerTaskReport::DepartureAcknowledged(member) => {
                if let Some(departure) = &mut self.departure {
                    departure.on_acknowledged(member);
                }
            }
            WorkerTaskReport::HandedOver(result) => self.on_handover_result(*result).await,
            WorkerTaskReport::Died(dead) => self.on_dead_peers(dead).await,
            WorkerTaskReport::RolledBack(member) => self.on_rollback(member).await,
        }
    }

    async fn on_handover_result(&mut self, result: HandoverResult) {
        for effect in self.handover.on_result(result, self.persistence.is_on_disk()) {
            match effect {
                HandoverEffect::ContinueSession(to) => self.sessions.continue_in(to),
                HandoverEffect::Suspend => self.exit = Some(WorkerExit::unreadable_log()),
                HandoverEffect::ReportLoss(dropped) => report_merge(&self.cx.core, 0, dropped),
                HandoverEffect::Finish(to, outcome) => {
                    self.drive(Input::HandedOver(to, outcome)).await
                }
            }
        }
    }

    async fn on_rollback(&mut self, member: MemberId) {
        if !self.persistence.is_on_disk() || member != self.formation.me() {
            return;
        }

        // First, so that it casts no vote while the refusal is synced.
        self.stop_node().await;
        self.persistence.refuse(&self.cx, member).await;

        self.formation.await_readmission();
        let renewed = self.discard(DiscardReason::RolledBack).await;
        self.cx.core.emit(GroupEvent::Left { reason: LeaveReason::RolledBack });
        self.drive(renewed).await;
    }

    /// Gives up an observer's copy, which may have commands that the writers have lost.
    async fn on_writer_rollback(&mut self, writer: MemberId) {
        tracing::info!(group = %self.cx.group(), "{} loads its state again: the data directory of \
            member {writer} was rolled back", self.cx.name());
        let renewed = self.discard(DiscardReason::RolledBack).await;
        self.drive(renewed).await;
    }

    /// Until a strict group is founded: checks which of the unbonded peers have died on this
    /// machine.
    pub(super) fn probe_missing_peers(&mut self) {
        // A node on disk keeps its promises when it dies, and so still counts.
        if self.raft.active().is_some()
            || self.persistence.is_on_disk()
            || spec::strict(self.cx.config()).is_none()
        {
            return;
        }

        let candidates = self.peers.candidates().iter().copied();
        let missing: Vec<_> = candidates.filter(|peer| self.cx.bonds.get(peer).is_none()).collect();
        if self.dead_peers.begin_probe(&missing, Instant::now()) {
            self.ticks.within(PROBE_INTERVAL);
            dead_peers::probe(&self.cx, Some(missing));
        }
    }

    /// Handles dead peers that this member or another has detected.
    async fn on_dead_peers(&mut self, dead: DeadPeerStartTimes) {
        if self.dead_peers.add(dead) {
            for bond in &self.cx.bonds.bonds() {
                self.dead_peers.send_to(bond);
            }
            self.update_dead_peers().await;
        }
    }

    /// Passes the dead peers that have not restarted to the formation.
    pub(super) async fn update_dead_peers(&mut self) {
        let replaces_members = self.cx.core.awaits_restore() && self.raft.active().is_none();
        let config = self.cx.config();
        let forgets_promises = spec::strict(config).is_some() && !spec::is_on_disk(config);
        if self.dead_peers.is_empty() && !replaces_members && !forgets_promises {
            return;
        }

        let catalog = self.cx.discovery.catalog();
        let mut dead =
            self.dead_peers.still_dead(|peer| Some(catalog.get(peer)?.update_version().start()));

        // An operator who asks for a restore has stopped the old members. Otherwise a node that this one
        // cannot reach may still run, which its heartbeats show if any node passes them on.
        let is_dead = |peer: &&PeerId| {
            self.cx.bonds.last_end(peer) == Some(CloseReason::TimedOut)
                && self.cx.bonds.get(peer).is_none()
                && (replaces_members || forgets_promises && self.cx.discovery.is_silent(peer))
        };
        dead.extend(self.peers.candidates().iter().filter(is_dead));
        if replaces_members {
            self.ticks.within(PROBE_INTERVAL);
        }

        self.drive(Input::Dead(dead)).await;
    }
}

/// Watches this node's own record, whose tickets the group's peer deltas leave out.
pub(super) struct OwnRecordWatch(Option<(watch::Receiver<Catalog>, SignedPeerEntry)>);

impl OwnRecordWatch {
    pub(super) fn new(core: &GroupCaller) -> Self {
        if core.config().auth().is_empty() {
            return Self(None);
        }

        Self(Some((core.discovery().catalog_watch(), core.discovery().me())))
    }

    /// Waits for a new version. Returns `None` if the group requires no tickets. Cancel safe.
    pub(super) async fn changed(&mut self) -> Option<()> {
        let (catalog, known) = self.0.as_mut()?;
        let is_new = |catalog: &Catalog| catalog.local().update_version() != known.update_version();
        let current = catalog.wait_for(is_new).await.ok()?.local().clone();
        *known = current;
        Some(())
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;
    use crate::{
        groups::{
            Group,
            tests::{join, nodes, within},
        },
        testing::Faults,
    };

    #[tokio::test(start_paused = true)]
    async fn join_request_under_another_member_id_is_ignored() {
        let nodes = nodes(3).await;
        let groups: Vec<_> = nodes.iter().map(join).collect();
        for group in &groups {
            within(20, group.when().online()).await;
        }

        let leader = groups.iter().position(Group::is_leader).unwrap();
        let other = (leader + 1) % 3;
        let core = groups[other].shared().core().clone();
        let node = core.node().unwrap();
        let peer = nodes[other].local().id();
        let bond = core.bond_with(&node.view().borrow().leader.unwrap()).unwrap();
        for session in 1..=3 {
            let member = MemberId::new(&peer, session);
            let join = Message::Join { incarnation: node.incarnation(), member };
            bond.send(encode(&WorkerNotice::Formation(join))).unwrap();
        }
        tokio::time::sleep(Duration::from_millis(100)).await;

        // While the peer is bonded, its other member ids are known to be dead.
        nodes.crash(other);
        let at_leader = groups[leader].shared().core().node().unwrap();
        for _ in 0..200 {
            tokio::time::sleep(Duration::from_millis(100)).await;
            let members = at_leader.view().borrow().members.clone();
            let named = members.learners.iter().filter(|learner| learner.session() <= 3);
            assert_eq!(named.count(), 0, "{members:?}");
        }
    }
}
