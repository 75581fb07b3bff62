//! What a member hears over its bonds, and how it takes its leave.

use std::collections::BTreeSet;

use tokio::time::{sleep, timeout};

use super::{
    AGAIN, FAREWELL, LAST_WORDS, Worker,
    messages::{MemberRequest, Word, decode, encode},
};
use crate::groups::{
    bonds::{Bond, BondEvent, Mismatch},
    event::GroupEvent,
    formation::{Input, Message, Status},
    member::{IncarnationId, MemberId},
    raft::{ChangeError, Node, RaftView, Role},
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
                    (self.core.peer_of(&from), decode::<Status>(&status))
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

    async fn bonded(&mut self, bond: Bond) {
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
        if let Some(status) = decode::<Status>(bond.status()) {
            self.members.statuses.insert(peer, status.clone());
            self.tell(Input::Bonded { peer, status }).await;
        }
    }

    async fn unbonded(&mut self, bond: &Bond) {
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

    async fn heard_word(&mut self, from: MemberId, word: Word) {
        match word {
            // Who wants to be taken in names itself, as it is bonded.
            Word::Formation(Message::Join { member, .. }) if member != from => {}
            Word::Formation(message) => {
                if let Some(peer) = from.peer() {
                    self.tell(Input::Heard { from: peer, message }).await;
                }
            }
            Word::Unwanted { incarnation, evict, barred } => {
                if self.is_in(incarnation) {
                    self.heard_unwanted(from, evict, barred);
                }
            }
            Word::Died { lives } => self.died(lives).await,
            Word::Refused { incarnation, index } => {
                if self.is_in(incarnation) && self.is_member(&from) {
                    tracing::debug!(member = %from, %index, "a member has refused a command");
                    self.digests.doubt();
                }
            }
            Word::Digest { incarnation, mark, digest } => {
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

    /// Leaves in good order: hands leadership on, and says that this member does not come back.
    /// `false` if there are others, and the one who is to take it out has not heard it.
    pub(super) async fn farewell(&mut self) -> bool {
        let Some(running) = &self.running else { return true };
        let node = running.node.clone();
        node.silence();
        let leaving = encode(&(node.incarnation(), MemberRequest::Leave));
        // It takes a few round trips, of which an election time has more.
        let limit = FAREWELL.max(node.timing().election_max);
        let handed_on = timeout(limit, self.hand_on(&node)).await.is_ok();
        tracing::debug!(group = %self.core.config().group_id().fmt_short(), handed_on, "leaving a group");
        let (leader, others) = {
            let view = node.view();
            let view = view.borrow();
            let members = view.members.voters.iter().chain(&view.members.learners);
            (view.leader, members.filter(|member| **member != node.me()).count())
        };
        let bond = leader.and_then(|leader| self.bonds.member(&leader));
        let mut heard = others == 0;
        if let Some(bond) = bond {
            // A leader that does not hear it sees by itself that this member is silent.
            heard |= bond.request(leaving, limit).await.is_ok();
            drop(timeout(limit, released(&node)).await);
        }
        node.shutdown().await;
        heard
    }

    /// If this node leads, hands leadership to another, and waits until that leads.
    async fn hand_on(&self, node: &Node) {
        while node.view().borrow().role == Role::Leader {
            match self.hand_on_now(node).await {
                Ok(()) => return,
                // A change of members comes to its end first.
                Err(ChangeError::Busy) => sleep(AGAIN).await,
                Err(_) => return,
            }
        }
    }

    async fn hand_on_now(&self, node: &Node) -> Result<(), ChangeError> {
        let mut view = node.view();
        let is_settled = |view: &RaftView| !view.changing && !view.members.joint;
        if !is_settled(&view.borrow()) {
            return Err(ChangeError::Busy);
        }
        // Without its only voter a group could do nothing: somebody else votes before it goes, however
        // new he is.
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

/// Waits until this member is not needed any more. Of two voters the other one cannot do anything
/// alone: that it is alone from now on takes both.
async fn released(node: &Node) {
    let mut view = node.view();
    let me = node.me();
    let is_needed = |view: &RaftView| view.members.voters.len() == 2 && view.role != Role::Leader;
    if !is_needed(&view.borrow()) {
        return;
    }
    let is_out = |view: &RaftView| !view.members.configs.last().is_some_and(|it| it.contains(&me));
    if view.wait_for(is_out).await.is_ok() {
        // It is in the log here, and the leader is yet to hear that; it may say nothing after that.
        drop(timeout(LAST_WORDS, view.wait_for(|view| !view.changing)).await);
    }
}
