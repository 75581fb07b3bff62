//! Reports membership changes as events, at the leader.
//!
//! The events are the difference between the last reported membership and the current one. So a
//! change is reported even if the leader that began it was lost.

use std::collections::{BTreeMap, BTreeSet};

use super::{Worker, members::MembershipChangeResult, views};
use crate::{
    groups::{
        autopilot::{Action, Reason},
        event::{GroupEvent, MembershipReason},
        member::MemberId,
        raft::{MembershipConfig, Role},
    },
    id::PeerId,
    transport::CloseReason,
};

/// The last reported membership, and the reasons for the changes since.
#[derive(Debug, Default)]
pub(super) struct ReportedMembership {
    /// The membership last reported by this member or by the leader of that time; `None` at first.
    members: Option<MembershipConfig>,
    /// The reason for each change that this leader has made since.
    reasons: BTreeMap<MemberId, MembershipReason>,
}

/// The change in one member's role.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum MemberRoleChange {
    LearnerAdded,
    VoterAdded,
    VoterRemoved,
    MemberRemoved,
}

impl ReportedMembership {
    fn knows(&self, members: &MembershipConfig) -> bool {
        self.members.as_ref().is_some_and(|told| told.at == members.at)
    }
}

impl Worker {
    /// Handles the result of a membership change.
    pub(super) async fn changed(&mut self, changed: MembershipChangeResult) {
        let MembershipChangeResult { action, before, outcome } = changed;
        self.members.changing = false;
        match outcome {
            Ok(()) => {
                self.members.told.reasons.extend(reasons(&action, &before));
                self.tell_changes();
                self.settle_evictions();
                self.look_after_members().await;
            }
            // Retried at the next tick, since an immediate retry would fail for the same cause.
            Err(error) => {
                let group = self.core.config().group_id();
                tracing::debug!(group = %group.fmt_short(), ?action, %error, "a membership change has failed");
            }
        }
    }

    /// Reports the changes since the last report, unless a change is in progress. A leader reports
    /// all of them; another member only those that it made while it led.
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
        // The first membership that a member sees, and changes during founding, are not reported.
        let Some(before) =
            told.members.replace(now.clone()).filter(|_| running.flags.borrow().open)
        else {
            return;
        };
        for (member, change) in difference(&before, &now) {
            // A change that an earlier leader began has no known reason.
            let unfinished = leads.then_some(MembershipReason::Unfinished);
            let reason = reasons.get(&member).copied().or(unfinished);
            if let (Some(peer), Some(reason)) = (member.peer(), reason) {
                self.tell_change(change, &member, peer, reason);
            }
        }
    }

    fn tell_change(
        &mut self,
        change: MemberRoleChange,
        member: &MemberId,
        peer: PeerId,
        reason: MembershipReason,
    ) {
        match change {
            MemberRoleChange::LearnerAdded => {
                self.members.joining.remove(member);
                self.tell_of(GroupEvent::LearnerAdded, peer, reason);
            }
            MemberRoleChange::VoterAdded => self.tell_of(GroupEvent::VoterAdded, peer, reason),
            MemberRoleChange::VoterRemoved => self.tell_of(GroupEvent::VoterRemoved, peer, reason),
            MemberRoleChange::MemberRemoved => self.removed(member, peer, reason),
        }
    }

    /// Emits the event for a change, and counts it in the metrics.
    fn tell_of(
        &self,
        event: impl FnOnce(PeerId, MembershipReason) -> GroupEvent,
        peer: PeerId,
        reason: MembershipReason,
    ) {
        self.core.counts().member_changed(reason);
        self.core.tell(event(peer, reason));
    }

    /// Reports a member's removal, and clears the state kept for it.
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

/// Returns the changes from `before` to `now`, in the order in which they are reported.
fn difference(
    before: &MembershipConfig,
    now: &MembershipConfig,
) -> Vec<(MemberId, MemberRoleChange)> {
    let all =
        |members: &MembershipConfig| -> BTreeSet<MemberId> { &members.voters | &members.learners };
    let (all_before, all_now) = (all(before), all(now));
    let mut changes = Vec::new();
    let mut add = |members: BTreeSet<MemberId>, change| {
        changes.extend(members.into_iter().map(|member| (member, change)));
    };
    add(&now.learners - &all_before, MemberRoleChange::LearnerAdded);
    add(&now.voters - &before.voters, MemberRoleChange::VoterAdded);
    add(&before.voters - &now.voters, MemberRoleChange::VoterRemoved);
    add(&all_before - &all_now, MemberRoleChange::MemberRemoved);
    changes
}

/// Returns the reason for each member that `action` affects.
fn reasons(action: &Action, before: &MembershipConfig) -> BTreeMap<MemberId, MembershipReason> {
    match action {
        Action::Transfer { .. } | Action::FinishJoint { .. } => BTreeMap::new(),
        Action::AddLearner { member, reason } => BTreeMap::from([(*member, (*reason).into())]),
        Action::SetVoters { voters, subjects, reason, .. } => {
            // Voters other than the subjects change only as a consequence.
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

    fn members(voters: &[u64], learners: &[u64]) -> MembershipConfig {
        MembershipConfig {
            voters: set(voters),
            learners: set(learners),
            ..MembershipConfig::default()
        }
    }

    #[test]
    fn what_a_leader_takes_over_says_who_comes_and_who_goes() {
        let changes =
            difference(&members(&[1, 2, 3], &[4, 5, 6]), &members(&[1, 2, 4], &[3, 5, 7]));
        let expected = [
            (7, MemberRoleChange::LearnerAdded),
            (4, MemberRoleChange::VoterAdded),
            (3, MemberRoleChange::VoterRemoved),
            (6, MemberRoleChange::MemberRemoved),
        ];
        assert_eq!(changes, expected.map(|(member, change)| (MemberId::from(member), change)));
        let gone = difference(&members(&[1, 2], &[]), &members(&[1], &[]));
        let changes: Vec<_> = gone.iter().map(|(_, change)| *change).collect();
        assert_eq!(changes, [MemberRoleChange::VoterRemoved, MemberRoleChange::MemberRemoved]);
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
