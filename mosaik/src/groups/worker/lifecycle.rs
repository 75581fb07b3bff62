//! Handles bond events, and leaves the group gracefully.

use tokio::time::Instant;

use super::{
    OPENING, Worker, WorkerExit, WorkerTaskReport,
    departure::{DepartingRole, Departure, DepartureView},
    messages::{MemberRequest, WorkerNotice, decode, encode},
    spec,
};
use crate::{
    groups::{
        bonds::{BondEvent, BondHandle},
        error::Error,
        event::GroupEvent,
        formation::{FormationStatus, Input, Message, Stage},
        member::{IncarnationId, MemberId},
        raft::{RaftNode, Role},
    },
    lifecycle::STARTUP_LIMIT,
    schema::declaration::{Declarations, SchemaChoice},
};

impl Worker {
    pub(super) async fn heard(&mut self, event: BondEvent) {
        match event {
            BondEvent::Up(bond) => self.bonded(bond).await,
            BondEvent::Down { bond, reason } => {
                tracing::debug!(peer = %bond.peer().fmt_short(), %reason, "a bond has ended");
                self.unbonded(&bond).await;
            }
            BondEvent::Status { from, status } => {
                if let (Some(peer), Some(status)) =
                    (self.core.peer_of(&from), decode::<FormationStatus>(&status))
                {
                    self.members.statuses.insert(peer, status.clone());
                    self.tell(Input::Status { from: peer, status }).await;
                }
            }
            BondEvent::Message { from, message } => {
                if let Some(word) = decode(&message) {
                    self.heard_word(from, word).await;
                }
            }
            BondEvent::NoCapacity(peer) => self.on_no_capacity(peer).await,
            BondEvent::Mismatch { peer, mismatch, status } => {
                let is_alone = self.running.as_ref().is_some_and(|it| it.is_founder)
                    && self.members.statuses.values().all(|it| it.observer);
                let is_new = is_alone || self.core.health().age() < STARTUP_LIMIT;
                let status = status.and_then(|it| decode(&it));
                if self.refusals.insert(peer, mismatch.clone(), status, is_new) {
                    let (group, name) =
                        (self.core.config().group_id(), &self.core.config().title.name);
                    tracing::warn!(group = %group.fmt_short(), "{name} is not shared with {}: {mismatch}", peer.fmt_short());
                    let (field, ours, theirs) = (mismatch.field, mismatch.ours, mismatch.theirs);
                    self.core.tell(GroupEvent::ConfigMismatch { peer, field, ours, theirs });
                }
                self.update_seen();
                self.tell(Input::Tick).await;
            }
        }
    }

    async fn bonded(&mut self, bond: BondHandle) {
        self.refusals.remove(&bond.peer());
        if self.turns_away(&bond) {
            return;
        }
        self.publish_bonds();
        self.tick_soon();
        let peer = bond.peer();
        self.core.tell(GroupEvent::Bonded(peer));
        if let Some(running) = &self.running {
            let _ = running.node.reachable(bond.member()).await;
        }
        self.tell_unwanted_to(&bond);
        self.tell_deaths_to(&bond);
        self.send_mark(&bond);
        if let Some(status) = decode::<FormationStatus>(bond.status()) {
            self.members.statuses.insert(peer, status.clone());
            self.tell(Input::Bonded { peer, status }).await;
        }
    }

    async fn unbonded(&mut self, bond: &BondHandle) {
        let peer = bond.peer();
        self.publish_bonds();
        if self.turned_away.remove(&bond.member()) {
            return;
        }
        self.core.tell(GroupEvent::Unbonded(peer));
        // The peer may be bonded as another member already.
        if self.bonds.get(&peer).is_none() {
            self.members.statuses.remove(&peer);
            self.tell(Input::Unbonded(peer)).await;
        }
    }

    pub(super) fn publish_bonds(&self) {
        self.core.set_bonds(self.bonds.bonds());
    }

    async fn heard_word(&mut self, from: MemberId, word: WorkerNotice) {
        match word {
            // A peer may ask to join only under the member id of its bond.
            WorkerNotice::Formation(Message::Join { member, .. }) if member != from => {}
            WorkerNotice::Formation(message) => {
                if let Some(peer) = from.peer() {
                    self.tell(Input::Message { from: peer, message }).await;
                }
            }
            WorkerNotice::Unwanted { incarnation, evict, barred } => {
                if self.is_in(incarnation) {
                    self.heard_unwanted(from, evict, barred);
                }
            }
            WorkerNotice::Mark(mark) => {
                if let Some(disk) = self.disk.as_ref().filter(|_| self.is_member(&from)) {
                    disk.defer_mark(from, mark);
                }
            }
            WorkerNotice::Died { lives } => self.died(lives).await,
            WorkerNotice::Refused { incarnation, index } => {
                if self.is_in(incarnation) && self.is_member(&from) {
                    tracing::debug!(member = %from, %index, "a member has refused a command");
                    self.digests.doubt();
                }
            }
            WorkerNotice::Digest { incarnation, mark, digest } => {
                if self.is_in(incarnation)
                    && let Some(peer) = from.peer()
                {
                    self.compare(peer, mark, digest);
                }
            }
        }
    }

    pub(super) fn is_in(&self, incarnation: IncarnationId) -> bool {
        self.running.as_ref().is_some_and(|it| it.node.incarnation() == incarnation)
    }

    pub(super) fn is_member(&self, member: &MemberId) -> bool {
        let members = self.running.as_ref().map(|it| it.view.borrow().members.clone());
        members.is_some_and(|it| it.voters.contains(member) || it.learners.contains(member))
    }

    /// Begins to leave the group, or to stop as a member that stays in it.
    pub(super) fn begin_departure(&mut self, is_for_good: bool) -> &mut Departure {
        // Outages are no longer reported, so a report that is due would wake the worker without end.
        self.outages.recovered();
        let lease = self.core.config().consensus().lease();
        let deadline = self.core.shutdown().leave_by();
        self.departure.insert(Departure::new(is_for_good, deadline, lease, Instant::now()))
    }

    /// Takes the next step of the departure, and ends the worker after the last.
    pub(super) async fn depart(&mut self) {
        let (view, node, now) = (self.departure_view(), self.core.node(), Instant::now());
        let Some(departure) = &mut self.departure else { return };
        let is_needed = departure.is_needed(&view, now);
        if !is_needed || now >= departure.deadline {
            return self.end_departure(&view, is_needed).await;
        }
        if let Some(node) = &node {
            node.silence();
            let term = node.current_view().term;
            if departure.announces((term, view.leader), now) {
                self.announce_departure(node, &view);
            }
            if view.role == DepartingRole::Leader && self.members.leaving.insert(node.me()) {
                self.look_after_members().await;
            }
        }
        if view.has_only_copy && view.bonded_voters == 0 && self.formation.is_recoverable() {
            self.tell(Input::Recover).await;
        }
        self.tick_within(OPENING);
    }

    fn departure_view(&self) -> DepartureView {
        let node = self.core.node();
        let raft = node.as_ref().map(|node| node.current_view().clone()).unwrap_or_default();
        let role = match &node {
            Some(_) if raft.role == Role::Leader => DepartingRole::Leader,
            Some(node) if raft.members.voters.contains(&node.me()) => DepartingRole::Voter,
            Some(node) if raft.members.contains(&node.me()) && !self.core.is_observer() => {
                DepartingRole::Learner
            }
            _ => DepartingRole::Bystander,
        };
        let mut view = DepartureView {
            role,
            strict: spec::strict(self.core.config()),
            leader: raft.leader.filter(|leader| self.bonds.member(leader).is_some()),
            is_in_touch: node.as_ref().is_some_and(|node| node.is_in_touch()),
            voters: raft.members.voters.len(),
            notifies_all: self.store.is_none() && role != DepartingRole::Bystander,
            has_only_copy: self.store.is_none()
                && !self.core.is_observer()
                && (self.retained.is_some() || self.core.applied().index().0 > 0),
            ..DepartureView::default()
        };
        for status in self.members.statuses.values() {
            let votes = raft.members.voters.contains(&status.member);
            if status.observer && !votes || self.bonds.member(&status.member).is_none() {
                continue;
            }
            view.bonded_voters += usize::from(votes);
            if self.members.leaving.contains(&status.member) {
                continue;
            }
            *if votes { &mut view.staying_voters } else { &mut view.spares } += 1;
            // A leader's learner may still be catching up.
            let is_fellow = status.stage == Stage::Member
                && status.incarnation.is_some_and(|it| self.is_in(it));
            view.has_only_copy &= !(votes || is_fellow && role != DepartingRole::Leader);
        }
        view
    }

    /// Asks the leader to remove this member. A writer in memory also notifies the other writers, any
    /// of which may lead next or be leaving too.
    fn announce_departure(&self, node: &RaftNode, view: &DepartureView) {
        let request = encode(&(node.incarnation(), MemberRequest::Leave));
        let statuses = self.members.statuses.values();
        let writers = statuses.filter(|it| view.notifies_all && !it.observer).map(|it| it.member);
        let receivers = writers.filter(|it| Some(*it) != view.leader).chain(view.leader);
        for bond in receivers.filter_map(|member| self.bonds.member(&member)) {
            let (request, worker) = (request.clone(), self.inner.clone());
            let limit = node.timing().election_max;
            self.core.tasks().spawn("groups.departure", async move {
                // After a failure the departure is announced again.
                if bond.request(request, limit).await.is_ok() {
                    drop(worker.send(WorkerTaskReport::DepartureAcknowledged(bond.member())).await);
                }
            });
        }
    }

    /// Stops the member. `is_cut_short` is true if the group still needs it.
    async fn end_departure(&mut self, view: &DepartureView, is_cut_short: bool) {
        let Some(departure) = self.departure.take() else { return };
        let (group, name) =
            (self.core.config().group_id().fmt_short(), &self.core.config().title.name);
        let copy = self.describe_copy().filter(|_| view.has_only_copy && !departure.is_removed);
        match (copy, is_cut_short) {
            (Some(copy), false) if view.spares > 0 => {
                tracing::warn!(%group, "{name} loses {copy}: a strict group without its quorum \
                hands nothing over; run `mosaik groups recover` before you stop its last voter")
            }
            (Some(copy), false) => {
                tracing::warn!(%group, "{name} loses {copy}: this node leaves with the \
                only copy in sight, which is in memory; keep it on disk, or start another writer first")
            }
            (Some(copy), true) => {
                tracing::warn!(%group, "{name} loses {copy}: no other writer has taken the \
                only copy over in time; raise --shutdown-timeout")
            }
            (None, true) => {
                tracing::warn!(%group, "{name} is left before the others could take over, and \
                may pause until they notice; raise --shutdown-timeout")
            }
            (None, false) => {}
        }
        // Observers cannot take over, and must not keep the last voter from deleting its log.
        let is_alone =
            view.spares == 0 && view.voters <= usize::from(view.role == DepartingRole::Leader);
        // Unless the others know, they may need this vote again. Of two voters, both remove one.
        let is_acknowledged =
            departure.is_acknowledged(view) && (self.disk.is_none() || view.voters != 2);
        let is_known = departure.is_removed || is_alone || is_acknowledged;
        self.disk.iter().for_each(|disk| disk.flush());
        if let Some(node) = self.core.node() {
            node.shutdown().await;
        }
        self.close_log(departure.is_for_good && is_known).await;
        self.exit = Some(WorkerExit::Left);
        if let Some(caller) = departure.caller {
            // The caller may have stopped waiting.
            let _ = caller.send(is_known.then_some(()).ok_or(Error::Timeout));
        }
    }

    /// Describes the size of this member's state; `None` for a collection without entries.
    fn describe_copy(&self) -> Option<String> {
        let Some(collection) = self.core.collection() else {
            return Some(format!("its state after {} commands", self.core.applied().index().0));
        };
        let fields =
            collection.fields(self.core.config().id, &mut Declarations::new(SchemaChoice::None));
        let entries: u64 = fields.iter().map(|field| field.len).sum();
        (entries > 0).then(|| format!("its {entries} entries"))
    }
}
