//! Membership changes: the leader runs the autopilot, executes its actions one at a time, and
//! reports them.
//!
//! The events are the difference between the last reported membership and the current one. So a
//! change is reported even if the leader that began it was lost.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use tokio::time::Instant;

use super::{WorkerTaskReport, context::WorkerContext};
use crate::{
    groups::{
        consensus::{
            autopilot::{Action, Autopilot, AutopilotView, Reason},
            raft::{ChangeError, MembershipConfig, RaftNode, RaftView, Role},
        },
        health::{event::MembershipReason, slow_members::SlowMemberWatch},
        types::ids::MemberId,
    },
    id::PeerId,
};

/// The requested, running and completed membership changes.
pub(super) struct MembershipChanges {
    autopilot: Autopilot,
    /// The members that have requested to join.
    joining: BTreeSet<MemberId>,
    /// The members that have announced that they leave.
    leaving: BTreeSet<MemberId>,
    /// True if this node led at the last check.
    leading: bool,
    /// True while a membership change is in progress.
    changing: bool,
    /// The membership last reported by this member or by the leader of that time; `None` at first.
    reported: Option<MembershipConfig>,
    /// The reason for each change that this leader has made since.
    reasons: BTreeMap<MemberId, MembershipReason>,
    slow: SlowMemberWatch,
}

/// The result of a membership change.
#[derive(Debug)]
pub(super) struct MembershipChangeResult {
    action: Action,
    before: MembershipConfig,
    outcome: Result<(), ChangeError>,
}

/// The change in one member's role.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum MemberRoleChange {
    LearnerAdded,
    VoterAdded,
    VoterRemoved,
    MemberRemoved,
}

/// A completed change of one member, to be emitted as an event.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct MemberChangeReport {
    pub(super) change: MemberRoleChange,
    pub(super) member: MemberId,
    pub(super) peer: PeerId,
    pub(super) reason: MembershipReason,
}

impl MembershipChanges {
    pub(super) fn new(autopilot: Autopilot) -> Self {
        Self {
            autopilot,
            joining: BTreeSet::new(),
            leaving: BTreeSet::new(),
            leading: false,
            changing: false,
            reported: None,
            reasons: BTreeMap::new(),
            slow: SlowMemberWatch::default(),
        }
    }

    pub(super) fn autopilot(&self) -> &Autopilot {
        &self.autopilot
    }

    /// Sets the time for which a member counts as healthy after an acknowledgement.
    pub(super) fn set_fresh(&mut self, fresh: Duration) {
        self.autopilot.set_fresh(fresh);
    }

    pub(super) fn joining(&self) -> &BTreeSet<MemberId> {
        &self.joining
    }

    pub(super) fn is_leaving(&self, member: &MemberId) -> bool {
        self.leaving.contains(member)
    }

    pub(super) fn is_leading(&self) -> bool {
        self.leading
    }

    /// Records that a writer has bonded, or else that it leads or has gone.
    pub(super) fn set_returned(&mut self, member: MemberId, has_returned: bool) {
        self.autopilot.set_returned(member, has_returned);
    }

    pub(super) fn request_join(&mut self, member: MemberId) {
        self.joining.insert(member);
    }

    /// Records that a member leaves. Returns true if that is new.
    pub(super) fn request_leave(&mut self, member: MemberId) -> bool {
        self.leaving.insert(member)
    }

    /// Keeps only the join requests for which `is_pending` returns true.
    pub(super) fn retain_joining(&mut self, is_pending: impl Fn(&MemberId) -> bool) {
        self.joining.retain(is_pending);
    }

    /// Records that this node leads. Returns true if it did not at the last check.
    pub(super) fn begin_leading(&mut self, is_member: impl Fn(&MemberId) -> bool) -> bool {
        let is_new = !std::mem::replace(&mut self.leading, true);
        if is_new {
            self.autopilot.begin();
            self.slow = SlowMemberWatch::default();
            // These may date from an earlier leader, and name members that are removed.
            self.leaving.retain(is_member);
        }
        is_new
    }

    /// Drops the requests to join and leave when leadership ends; they must be made again to the
    /// next leader, even if that is this node.
    pub(super) fn stop_leading(&mut self) {
        if std::mem::replace(&mut self.leading, false) {
            self.joining.clear();
            self.leaving.clear();
        }
    }

    /// Forgets the membership when a Raft node starts or ends. A running change still reports its
    /// result.
    pub(super) fn reset(&mut self) {
        self.joining.clear();
        self.leaving.clear();
        self.leading = false;
        self.reported = None;
        self.reasons.clear();
    }

    pub(super) fn is_changing(&self) -> bool {
        self.changing
    }

    /// Returns the autopilot's next action. Call it only while no change is in progress.
    pub(super) fn plan(&mut self, view: &AutopilotView, now: Instant) -> Option<Action> {
        self.autopilot.plan(view, now)
    }

    /// Executes an action in a task, which reports the result to the worker.
    pub(super) fn start(&mut self, cx: &WorkerContext, node: RaftNode, action: Action) {
        self.changing = true;
        let reports = cx.reports.clone();

        cx.core.tasks().spawn("groups.change", async move {
            let before = node.view().borrow().members.clone();
            let outcome = execute(&node, &action, &before).await;
            if outcome.is_ok() {
                // The next change must not start before the view shows this one as complete.
                let is_seen = |view: &RaftView| !view.changing || view.role != Role::Leader;
                drop(node.view().wait_for(is_seen).await);
            }

            let result = MembershipChangeResult { action, before, outcome };
            // Fails only if the worker has ended.
            let _ = reports.send(WorkerTaskReport::Changed(Box::new(result))).await;
        });
    }

    /// Ends the running change. Returns its action and error if it has failed.
    pub(super) fn finish(
        &mut self,
        result: MembershipChangeResult,
    ) -> Option<(Action, ChangeError)> {
        let MembershipChangeResult { action, before, outcome } = result;
        self.changing = false;

        if outcome.is_ok() {
            self.reasons.extend(reasons(&action, &before));
        }
        outcome.err().map(|error| (action, error))
    }

    /// Returns the changes since the last report, unless a change is in progress. A leader reports
    /// all of them; another member only those that it made while it led. `is_established` is true
    /// for a leader that has applied the first entry of its term.
    pub(super) fn take_reports(
        &mut self,
        view: &RaftView,
        is_established: bool,
        is_open: bool,
    ) -> Vec<MemberChangeReport> {
        let leads = view.role == Role::Leader;
        let now = if leads { &view.members } else { &view.committed };
        let is_stable = !leads || !view.changing && is_established;
        let is_whole = !now.joint && !now.voters.is_empty();
        let is_reported = self.reported.as_ref().is_some_and(|reported| reported.at == now.at);
        if self.changing || !is_stable || !is_whole || is_reported {
            return Vec::new();
        }

        let reasons = std::mem::take(&mut self.reasons);
        // The first membership that a member sees, and changes during founding, are not reported.
        let before = match self.reported.replace(now.clone()) {
            Some(before) if is_open => before,
            _ => return Vec::new(),
        };

        // A change that an earlier leader began has no known reason.
        let unfinished = leads.then_some(MembershipReason::Unfinished);
        let mut reports = Vec::new();
        for (member, change) in difference(&before, now) {
            let Some(peer) = member.peer() else { continue };
            let Some(reason) = reasons.get(&member).copied().or(unfinished) else { continue };

            match change {
                MemberRoleChange::LearnerAdded => _ = self.joining.remove(&member),
                MemberRoleChange::MemberRemoved => _ = self.leaving.remove(&member),
                MemberRoleChange::VoterAdded | MemberRoleChange::VoterRemoved => {}
            }
            reports.push(MemberChangeReport { change, member, peer, reason });
        }
        reports
    }

    pub(super) fn warn_of_slow_members(&mut self, cx: &WorkerContext, node: &RaftNode) {
        for slow in self.slow.observe(&node.progress(), node.written(), Instant::now()) {
            let Some(peer) = cx.core.peer_of(&slow.member) else { continue };
            tracing::warn!(group = %cx.group(), "{}: {} {slow}", cx.name(), peer.fmt_short());
        }
    }
}

async fn execute(
    node: &RaftNode,
    action: &Action,
    before: &MembershipConfig,
) -> Result<(), ChangeError> {
    match action {
        Action::FinishJoint { .. } => node.finish_joint().await,
        Action::AddLearner { member, .. } => node.add_learner(*member).await,
        Action::SetVoters { voters, retain, .. } => {
            let promote = voters.difference(&before.voters).copied().collect();
            let remove = before.voters.difference(voters).copied().collect();
            node.change_voters(promote, remove, *retain).await
        }
        Action::RemoveLearners { members, .. } => node.remove_learners(members.clone()).await,
        Action::Transfer { to, .. } => node.transfer_to(*to).await,
    }
}

/// Returns the changes from `before` to `now`, in the order in which they are reported.
fn difference(
    before: &MembershipConfig,
    now: &MembershipConfig,
) -> Vec<(MemberId, MemberRoleChange)> {
    let all =
        |members: &MembershipConfig| -> BTreeSet<MemberId> { &members.voters | &members.learners };
    let all_before = all(before);
    let all_now = all(now);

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
            // Beside the subjects, a voter comes only as a replacement, and goes only if it leaves.
            let why = |member: &MemberId| match subjects.contains(member) {
                true => (*reason).into(),
                false if voters.contains(member) => MembershipReason::Replacement,
                false => MembershipReason::Left,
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
            Reason::JoinRequested => Self::Joined,
            Reason::Stable => Self::CaughtUp,
            Reason::Even => Self::Surplus,
            Reason::Spread => Self::Spread,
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
    use crate::groups::{
        consensus::autopilot::Settings,
        worker::samples::{member, membership},
    };

    fn changes() -> MembershipChanges {
        MembershipChanges::new(Autopilot::new(Settings::new(None, 5)))
    }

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
    fn difference_lists_additions_before_removals() {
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
    fn voters_other_than_the_subjects_replace_them_or_leave() {
        let voters = set(&[1, 4]);
        let subjects = set(&[3]);
        let reason = Reason::Silent;
        let action = Action::SetVoters { voters, retain: false, subjects, reason };
        let reasons = reasons(&action, &members(&[1, 2, 3], &[4]));
        let expected = [
            (2, MembershipReason::Left),
            (3, MembershipReason::Silent),
            (4, MembershipReason::Replacement),
        ];
        assert_eq!(reasons, expected.map(|(member, why)| (MemberId::from(member), why)).into());
    }

    #[test]
    fn join_and_leave_requests_end_with_the_bond_or_the_leadership() {
        let mut members = changes();
        let [one, two] = [1, 2].map(MemberId::from);
        members.joining.extend([one, two]);
        members.leaving.insert(one);
        members.retain_joining(|member| *member == two);
        assert_eq!(members.joining, BTreeSet::from([two]));
        // A follower keeps a request that arrives before it becomes leader.
        members.stop_leading();
        assert_eq!(members.leaving, BTreeSet::from([one]));
        members.leading = true;
        members.stop_leading();
        assert!(members.joining.is_empty() && members.leaving.is_empty());
    }

    #[test]
    fn change_is_reported_once_by_the_leader_or_by_the_member_that_made_it() {
        let reported = |role, is_initiator| {
            let view = |members: MembershipConfig| RaftView {
                role,
                committed: members.clone(),
                members,
                ..RaftView::default()
            };
            let mut changes = changes();
            let before = membership(1, &[1], &[]);
            assert_eq!(changes.take_reports(&view(before.clone()), true, true), []);

            let after = view(membership(2, &[1], &[2]));
            if is_initiator {
                changes.changing = true;
                assert_eq!(changes.take_reports(&after, true, true), []);
                let action =
                    Action::AddLearner { member: member(2), reason: Reason::JoinRequested };
                changes.finish(MembershipChangeResult { action, before, outcome: Ok(()) });
            }

            let reports = changes.take_reports(&after, true, true);
            assert_eq!(changes.take_reports(&after, true, true), []);
            reports.iter().map(|report| report.reason).collect::<Vec<_>>()
        };

        assert_eq!(reported(Role::Leader, true), [MembershipReason::Joined]);
        assert_eq!(reported(Role::Leader, false), [MembershipReason::Unfinished]);
        assert_eq!(reported(Role::Follower, true), [MembershipReason::Joined]);
        assert_eq!(reported(Role::Follower, false), []);
    }
}
