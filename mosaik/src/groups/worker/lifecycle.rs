//! Handles bond events, and leaves the group gracefully.

use std::collections::BTreeSet;

use tokio::time::{sleep, timeout};

use super::{
    AGAIN, FAREWELL, LAST_WORDS, Worker,
    messages::{MemberRequest, WorkerNotice, decode, encode},
};
use crate::groups::{
    autopilot::VotingPreference,
    bonds::{BondEvent, BondHandle, Mismatch},
    event::GroupEvent,
    formation::{FormationStatus, Input, Message},
    member::{IncarnationId, MemberId},
    raft::{ChangeError, RaftNode, RaftView, Role},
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
            BondEvent::Mismatch { peer, mismatch } => {
                let (field, ours, theirs) = (mismatch.field, mismatch.ours, mismatch.theirs);
                let (group, name) = (self.core.config().group_id(), &self.core.config().title.name);
                let advice = match field {
                    Mismatch::PROTOCOL => "run the same release of mosaik on all members",
                    _ => "configure it alike, and run the same version of its types",
                };
                tracing::warn!(
                    group = %group.fmt_short(),
                    "{name} is not shared with {}: its {field} is {ours} here and {theirs} there; \
                     {advice}",
                    peer.fmt_short()
                );
                self.core.tell(GroupEvent::ConfigMismatch { peer, field, ours, theirs });
            }
        }
    }

    async fn bonded(&mut self, bond: BondHandle) {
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

    /// Stops gracefully. A member on disk stays in the group, and only transfers leadership.
    pub(super) async fn stop(&mut self) {
        let (Some(disk), Some(node)) = (&self.disk, self.core.node()) else {
            self.farewell().await;
            return;
        };
        disk.flush();
        node.silence();
        // Of fewer voters, the rest is no quorum.
        if node.current_view().members.voters.len() > 2 {
            drop(timeout(FAREWELL.max(node.timing().election_max), self.hand_on(&node)).await);
        }
        node.shutdown().await;
        self.close_log(false).await;
    }

    /// Leaves gracefully: transfers leadership, and asks the leader to remove this member. Returns
    /// false if there are other members and no leader has acknowledged the request.
    pub(super) async fn farewell(&mut self) -> bool {
        let Some(running) = &self.running else { return true };
        let node = running.node.clone();
        node.silence();
        let leaving = encode(&(node.incarnation(), MemberRequest::Leave));
        // Each step takes a few round trips, which fit into an election timeout.
        let limit = FAREWELL.max(node.timing().election_max);
        let handed_on = timeout(limit, self.hand_on(&node)).await.is_ok();
        tracing::debug!(group = %self.core.config().group_id().fmt_short(), handed_on, "leaving a group");
        let (leader, others) = {
            let view = node.view();
            let view = view.borrow();
            let members = view.members.voters.iter().chain(&view.members.learners);
            // Observers cannot take over, and must not keep the last voter from deleting its log.
            let may_vote = |member: &&MemberId| {
                self.disk.is_none()
                    || view.members.voters.contains(member)
                    || self.members.preference(member) != VotingPreference::Observer
            };
            (view.leader, members.filter(may_vote).filter(|member| **member != node.me()).count())
        };
        let bond = leader.and_then(|leader| self.bonds.member(&leader));
        let mut heard = others == 0;
        if let Some(bond) = bond {
            // If the request is lost, the leader removes this member for its silence.
            heard |= bond.request(leaving, limit).await.is_ok();
            heard &= timeout(limit, released(&node)).await.is_ok() || self.disk.is_none();
        }
        node.shutdown().await;
        heard
    }

    /// If this node leads, transfers leadership and waits until the successor leads.
    async fn hand_on(&self, node: &RaftNode) {
        while node.view().borrow().role == Role::Leader {
            match self.hand_on_now(node).await {
                Ok(()) => return,
                // A membership change must complete first.
                Err(ChangeError::Busy) => sleep(AGAIN).await,
                Err(_) => return,
            }
        }
    }

    async fn hand_on_now(&self, node: &RaftNode) -> Result<(), ChangeError> {
        let mut view = node.view();
        let is_settled = |view: &RaftView| !view.changing && !view.members.joint;
        if !is_settled(&view.borrow()) {
            return Err(ChangeError::Busy);
        }
        // A group cannot work without its only voter, so a learner is promoted first, however
        // recently it has joined.
        let is_alone = view.borrow().members.voters.len() == 1;
        let to = if is_alone { self.heir(node) } else { self.members.successor(node) };
        let Some(to) = to else { return Ok(()) };
        if is_alone {
            node.change_voters(BTreeSet::from([to]), BTreeSet::new(), true).await?;
            let votes = |view: &RaftView| is_settled(view) && view.members.voters.contains(&to);
            // It fails only when the node has ended.
            drop(view.wait_for(votes).await);
        }
        node.transfer_to(to).await
    }
}

/// Waits until this member's vote is no longer needed. In a group of two voters, both must
/// acknowledge the removal of one.
async fn released(node: &RaftNode) {
    let mut view = node.view();
    let me = node.me();
    let is_needed = |view: &RaftView| view.members.voters.len() == 2 && view.role != Role::Leader;
    if !is_needed(&view.borrow()) {
        return;
    }
    let is_out = |view: &RaftView| !view.members.configs.last().is_some_and(|it| it.contains(&me));
    if view.wait_for(is_out).await.is_ok() {
        // The leader still needs this member's acknowledgement, and may never report the commit.
        drop(timeout(LAST_WORDS, view.wait_for(|view| !view.changing)).await);
    }
}
