//! Barred voters: voters that are due for removal, but keep their votes because a strict group
//! would have too few without them.
//!
//! The leader closes its bonds with them, and instructs the other members to do the same. It also
//! announces the pending evictions, so that the next leader continues them.

use std::collections::BTreeSet;

use bytes::Bytes;

use super::{
    Worker,
    messages::{WorkerNotice, encode},
};
use crate::{
    groups::{
        autopilot::Reason, bonds::BondHandle, event::GroupEvent, member::MemberId, raft::Role,
    },
    transport::CloseReason,
};

impl Worker {
    /// At the leader: reports the voters that the autopilot has barred, and closes their bonds.
    pub(super) fn bar(&mut self) {
        let found = self.autopilot.barred().clone();
        for (member, reason) in &found {
            if !self.barred_told.contains(member)
                && let Some(peer) = member.peer()
            {
                self.core.tell(GroupEvent::VoterBarred(peer, (*reason).into()));
            }
        }
        self.barred_told = found.keys().copied().collect();
        // A voter that is silent, leaving or restarted has no bond to close, or may reconnect.
        let unwelcome = |reason: &Reason| matches!(reason, Reason::Evicted | Reason::TicketExpired);
        let closed = found.into_iter().filter(|(_, reason)| unwelcome(reason));
        let barred = closed.map(|(member, _)| member).collect();
        let changed = self.close_barred(barred);
        if changed || !std::mem::replace(&mut self.members.unwanted_told, true) {
            self.tell_unwanted();
        }
    }

    /// Replaces the set of barred voters: closes the bonds of new ones, and redials those that are
    /// no longer barred. Returns true if the set has changed.
    fn close_barred(&mut self, barred: BTreeSet<MemberId>) -> bool {
        self.core.barred.store(barred.clone().into());
        if self.members.barred == barred {
            return false;
        }
        let before = std::mem::replace(&mut self.members.barred, barred);
        for member in self.members.barred.difference(&before) {
            if let Some(bond) = self.bonds.member(member) {
                bond.close(CloseReason::GroupRefused);
            }
        }
        for peer in before.difference(&self.members.barred).filter_map(MemberId::peer) {
            self.bonds.nudge(&peer);
        }
        self.settle_evictions();
        true
    }

    /// At a member that has lost its leader: readmits the barred voters, since the next leader may
    /// need their votes. Otherwise that leader bars them again.
    pub(super) fn relent(&mut self) {
        let Some(running) = &self.running else { return };
        let leads = running.view.borrow().role == Role::Leader;
        if !leads && !self.members.barred.is_empty() && !running.node.is_in_touch() {
            self.close_barred(BTreeSet::new());
        }
    }

    /// Closes a new bond if its member is barred, and returns true in that case.
    pub(super) fn turns_away(&mut self, bond: &BondHandle) -> bool {
        let unwelcome = self.members.barred.contains(&bond.member());
        if unwelcome {
            self.turned_away.insert(bond.member());
            bond.close(CloseReason::GroupRefused);
        }
        unwelcome
    }

    fn unwanted(&self) -> Option<Bytes> {
        let incarnation = self.running.as_ref()?.node.incarnation();
        let evict = self.members.evict.iter().copied().collect();
        let barred = self.members.barred.iter().copied().collect();
        Some(encode(&WorkerNotice::Unwanted { incarnation, evict, barred }))
    }

    /// At the leader: sends the pending evictions and the barred voters to all members.
    pub(super) fn tell_unwanted(&self) {
        let Some(word) = self.unwanted() else { return };
        for bond in self.bonds.bonds() {
            // If this fails, the member gets the notice with its next bond.
            let _ = bond.send(word.clone());
        }
    }

    /// At the leader: sends the pending evictions and the barred voters over a new bond.
    pub(super) fn tell_unwanted_to(&self, bond: &BondHandle) {
        let nobody = self.members.evict.is_empty() && self.members.barred.is_empty();
        let word = self.unwanted().filter(|_| !nobody && self.members.is_leading());
        if let Some(word) = word {
            // If this fails, the member gets the notice with its next bond.
            let _ = bond.send(word);
        }
    }

    /// Adopts the pending evictions and the barred voters, if the sender is the leader.
    pub(super) fn heard_unwanted(
        &mut self,
        from: MemberId,
        evict: Vec<MemberId>,
        barred: Vec<MemberId>,
    ) {
        let Some(running) = &self.running else { return };
        let view = running.view.borrow().clone();
        if view.leader != Some(from) || from == running.node.me() {
            return;
        }
        let (members, me) = (view.members, running.node.me());
        let is_voter = |member: &MemberId| members.voters.contains(member);
        let is_member = |member: &MemberId| is_voter(member) || members.learners.contains(member);
        self.members.evict = evict.into_iter().filter(is_member).collect();
        // A member bars neither the leader nor itself; if it is barred, its peers enforce that.
        let others = |member: &MemberId| is_voter(member) && *member != from && *member != me;
        self.close_barred(barred.into_iter().filter(others).collect());
    }
}
