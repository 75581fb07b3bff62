//! Telling who comes and goes, at the member that leads.
//!
//! What is told is the difference between the members as they were told last and as they are: so
//! nothing is left out whose leader was lost before it could tell it.

use std::collections::{BTreeMap, BTreeSet};

use super::{Worker, members::Changed, views};
use crate::{
    groups::{
        autopilot::{Action, Reason},
        event::{GroupEvent, MembershipReason},
        member::MemberId,
        raft::{Members as InRaft, Role},
    },
    id::PeerId,
    transport::CloseReason,
};

/// What is known of the members beside who they are.
#[derive(Debug, Default)]
pub(super) struct Told {
    /// Those that were told last, by this member or by whoever led then; none at the beginning.
    members: Option<InRaft>,
    /// Why this leader has changed them since.
    reasons: BTreeMap<MemberId, MembershipReason>,
}

/// What has become of one member.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Change {
    LearnerAdded,
    VoterAdded,
    VoterRemoved,
    MemberRemoved,
}

impl Told {
    fn knows(&self, members: &InRaft) -> bool {
        self.members.as_ref().is_some_and(|told| told.at == members.at)
    }
}

impl Worker {
    /// A change has been made, or not.
    pub(super) async fn changed(&mut self, changed: Changed) {
        let Changed { action, before, outcome } = changed;
        self.members.changing = false;
        match outcome {
            Ok(()) => {
                self.members.told.reasons.extend(reasons(&action, &before));
                self.tell_changes();
                self.settle_evictions();
                self.look_after_members().await;
            }
            // It is tried again at the next tick: what kept it from being made is still there now.
            Err(error) => {
                let group = self.core.config().group_id();
                tracing::debug!(group = %group.fmt_short(), ?action, %error, "a change of members was not made");
            }
        }
    }

    /// Tells what has changed since it was told last, if nothing is about to change: at the leader, and
    /// what this member has changed while it led.
    pub(super) fn tell_changes(&mut self) {
        let Some(running) = &self.running else { return };
        let view = running.view.borrow();
        let told = &mut self.members.told;
        let leads = view.role == Role::Leader;
        let now = if leads { &view.members } else { &view.committed };
        let is_settled = !leads || !view.changing && views::is_leading(running, &view);
        let is_whole = !now.joint && !now.voters.is_empty();
        if self.members.changing || !is_settled || !is_whole || told.knows(now) {
            return;
        }
        let now = now.clone();
        drop(view);
        let reasons = std::mem::take(&mut told.reasons);
        // Who founds a group, or comes to it, tells of no changes.
        let Some(before) =
            told.members.replace(now.clone()).filter(|_| running.flags.borrow().open)
        else {
            return;
        };
        for (member, change) in difference(&before, &now) {
            // A leader before had begun with it: what it was for is not known any more.
            let unfinished = leads.then_some(MembershipReason::Unfinished);
            let reason = reasons.get(&member).copied().or(unfinished);
            if let (Some(peer), Some(reason)) = (member.peer(), reason) {
                self.tell_change(change, &member, peer, reason);
            }
        }
    }

    fn tell_change(
        &mut self,
        change: Change,
        member: &MemberId,
        peer: PeerId,
        reason: MembershipReason,
    ) {
        match change {
            Change::LearnerAdded => {
                self.members.joining.remove(member);
                self.tell_of(GroupEvent::LearnerAdded, peer, reason);
            }
            Change::VoterAdded => self.tell_of(GroupEvent::VoterAdded, peer, reason),
            Change::VoterRemoved => self.tell_of(GroupEvent::VoterRemoved, peer, reason),
            Change::MemberRemoved => self.removed(member, peer, reason),
        }
    }

    /// Tells of a change, and counts it.
    fn tell_of(
        &self,
        event: impl FnOnce(PeerId, MembershipReason) -> GroupEvent,
        peer: PeerId,
        reason: MembershipReason,
    ) {
        self.core.counts().member_changed(reason);
        self.core.tell(event(peer, reason));
    }

    /// Somebody is no member any more.
    fn removed(&mut self, member: &MemberId, peer: PeerId, reason: MembershipReason) {
        self.tell_of(GroupEvent::MemberRemoved, peer, reason);
        self.members.leaving.remove(member);
        if reason == MembershipReason::Left {
            self.strangers.leave(peer);
        }
        self.members.evict.remove(member);
        if reason == MembershipReason::TicketEnded
            && let Some(bond) = self.bonds.member(member)
        {
            bond.close(CloseReason::GroupRefused);
        }
    }
}

/// What makes these members of those, in the order in which it is told.
fn difference(before: &InRaft, now: &InRaft) -> Vec<(MemberId, Change)> {
    let all = |members: &InRaft| -> BTreeSet<MemberId> { &members.voters | &members.learners };
    let (all_before, all_now) = (all(before), all(now));
    let mut changes = Vec::new();
    let mut add = |members: BTreeSet<MemberId>, change| {
        changes.extend(members.into_iter().map(|member| (member, change)));
    };
    add(&now.learners - &all_before, Change::LearnerAdded);
    add(&now.voters - &before.voters, Change::VoterAdded);
    add(&before.voters - &now.voters, Change::VoterRemoved);
    add(&all_before - &all_now, Change::MemberRemoved);
    changes
}

/// Why each of these members is another than before.
fn reasons(action: &Action, before: &InRaft) -> BTreeMap<MemberId, MembershipReason> {
    match action {
        Action::Transfer { .. } | Action::FinishJoint { .. } => BTreeMap::new(),
        Action::AddLearner { member, reason } => BTreeMap::from([(*member, (*reason).into())]),
        Action::SetVoters { voters, subjects, reason, .. } => {
            // The rest has come because of them.
            let why = |member: &MemberId| match subjects.contains(member) {
                true => (*reason).into(),
                false => MembershipReason::Replacement,
            };
            let changed = voters.symmetric_difference(&before.voters);
            changed.map(|member| (*member, why(member))).collect()
        }
        Action::RemoveLearners { members, reason } => {
            members.iter().map(|member| (*member, (*reason).into())).collect()
        }
    }
}

impl From<Reason> for MembershipReason {
    fn from(reason: Reason) -> Self {
        match reason {
            Reason::Asked => Self::Joined,
            Reason::Stable => Self::CaughtUp,
            Reason::Even => Self::Surplus,
            Reason::Unfinished => Self::Unfinished,
            Reason::Restarted => Self::Restarted,
            Reason::Leaving => Self::Left,
            Reason::Evicted => Self::Evicted,
            Reason::TicketExpired => Self::TicketEnded,
            Reason::Silent => Self::Silent,
            Reason::Reluctant => Self::Replacement,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn set(numbers: &[u64]) -> BTreeSet<MemberId> {
        numbers.iter().copied().map(MemberId::from).collect()
    }

    fn members(voters: &[u64], learners: &[u64]) -> InRaft {
        InRaft { voters: set(voters), learners: set(learners), ..InRaft::default() }
    }

    #[test]
    fn what_a_leader_takes_over_says_who_comes_and_who_goes() {
        let changes =
            difference(&members(&[1, 2, 3], &[4, 5, 6]), &members(&[1, 2, 4], &[3, 5, 7]));
        let expected = [
            (7, Change::LearnerAdded),
            (4, Change::VoterAdded),
            (3, Change::VoterRemoved),
            (6, Change::MemberRemoved),
        ];
        assert_eq!(changes, expected.map(|(member, change)| (MemberId::from(member), change)));
        let gone = difference(&members(&[1, 2], &[]), &members(&[1], &[]));
        let changes: Vec<_> = gone.iter().map(|(_, change)| *change).collect();
        assert_eq!(changes, [Change::VoterRemoved, Change::MemberRemoved]);
    }

    #[test]
    fn who_changes_because_of_others_replaces_them() {
        let (voters, subjects) = (set(&[1, 2, 4]), set(&[3]));
        let reason = Reason::Silent;
        let action = Action::SetVoters { voters, retain: false, subjects, reason };
        let reasons = reasons(&action, &members(&[1, 2, 3], &[4]));
        let expected = [(3, MembershipReason::Silent), (4, MembershipReason::Replacement)];
        assert_eq!(reasons, expected.map(|(member, why)| (MemberId::from(member), why)).into());
    }
}
