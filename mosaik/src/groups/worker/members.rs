//! Membership management: the leader runs the autopilot and executes its changes.

use std::collections::{BTreeMap, BTreeSet};

use tokio::{sync::mpsc, time::Instant};

use super::{Worker, WorkerTaskReport, changes::ReportedMembership, evictions::Eviction};
use crate::{
    groups::{
        autopilot::{Action, Autopilot, AutopilotView, Member, VotingPreference},
        formation::FormationStatus,
        member::{IncarnationId, MemberId},
        raft::{ChangeError, MembershipConfig, RaftNode, RaftView, Role},
        redundancy::RedundancyWatch,
        slow_members::SlowMemberWatch,
    },
    id::PeerId,
};

/// The state of the members that Raft does not track.
pub(super) struct MemberTracker {
    /// The members that have asked to join.
    pub(super) joining: BTreeSet<MemberId>,
    /// The members that have announced that they leave.
    pub(super) leaving: BTreeSet<MemberId>,
    /// The members whose eviction an operator has requested.
    pub(super) evict: BTreeSet<MemberId>,
    /// Voters whose bonds are closed; see `barred_voters.rs`.
    pub(super) barred: BTreeSet<MemberId>,
    /// True once this leader has announced `evict` and `barred`.
    pub(super) unwanted_told: bool,
    /// The callers that wait for an eviction.
    pub(super) evictions: Vec<Eviction>,
    /// The last status of each bonded peer.
    pub(super) statuses: BTreeMap<PeerId, FormationStatus>,
    /// True if this node led at the last check.
    leading: bool,
    /// True while a membership change is in progress.
    pub(super) changing: bool,
    pub(super) told: ReportedMembership,
    pub(super) redundancy: RedundancyWatch,
    slow: SlowMemberWatch,
    /// The last peer that had no capacity for a bond with this node, and the time of its refusal.
    pub(super) no_capacity: Option<(PeerId, Instant)>,
    done: mpsc::Sender<WorkerTaskReport>,
}

/// The result of a membership change.
#[derive(Debug)]
pub(super) struct MembershipChangeResult {
    pub(super) action: Action,
    pub(super) before: MembershipConfig,
    pub(super) outcome: Result<(), ChangeError>,
}

impl MemberTracker {
    pub(super) fn new(done: mpsc::Sender<WorkerTaskReport>) -> Self {
        Self {
            joining: BTreeSet::new(),
            leaving: BTreeSet::new(),
            evict: BTreeSet::new(),
            barred: BTreeSet::new(),
            unwanted_told: false,
            evictions: Vec::new(),
            statuses: BTreeMap::new(),
            leading: false,
            changing: false,
            told: ReportedMembership::default(),
            redundancy: RedundancyWatch::default(),
            slow: SlowMemberWatch::default(),
            no_capacity: None,
            done,
        }
    }

    pub(super) fn is_leading(&self) -> bool {
        self.leading
    }

    /// Keeps only the join requests for which `is_here` returns true.
    fn keep_joining(&mut self, is_here: impl Fn(&MemberId) -> bool) {
        self.joining.retain(is_here);
    }

    /// Drops the requests to join and leave when leadership ends; they must be made again to the
    /// next leader, even if that is this node.
    fn lead_no_more(&mut self) {
        if std::mem::replace(&mut self.leading, false) {
            self.joining.clear();
            self.leaving.clear();
        }
    }

    /// Returns the highest command count that a member of the incarnation has reported.
    pub(super) fn commands_of(&self, incarnation: IncarnationId) -> u64 {
        let of_it = |status: &&FormationStatus| status.incarnation == Some(incarnation);
        self.statuses.values().filter(of_it).map(|status| status.index).max().unwrap_or(0)
    }

    /// Returns the command count that the incarnation's leader has reported, if any.
    pub(super) fn commands_of_leader(&self, incarnation: IncarnationId) -> Option<u64> {
        let leads =
            |status: &&FormationStatus| status.incarnation == Some(incarnation) && status.leading;
        self.statuses.values().find(leads).map(|status| status.index)
    }

    pub(super) fn preference(&self, member: &MemberId) -> VotingPreference {
        match self.statuses.values().find(|status| status.member == *member) {
            Some(status) if status.observer => VotingPreference::Observer,
            Some(status) if status.reluctant => VotingPreference::Reluctant,
            _ => VotingPreference::Normal,
        }
    }
}

impl Worker {
    /// Resets the membership state when a Raft node starts or ends.
    pub(super) fn forget_members(&mut self) {
        self.end_evictions();
        let members = &mut self.members;
        members.joining.clear();
        members.leaving.clear();
        members.evict.clear();
        members.barred.clear();
        members.leading = false;
        members.told = ReportedMembership::default();
    }

    /// Drops the join requests of members that have joined, or are no longer bonded under that id.
    pub(super) fn forget_who_is_gone(&mut self) {
        let members = self.running.as_ref().map(|it| it.view.borrow().members.clone());
        let is_new = |member: &MemberId| !members.as_ref().is_some_and(|all| all.contains(member));
        self.members.keep_joining(|member| is_new(member) && self.bonds.member(member).is_some());
    }

    /// At the leader: asks the autopilot for the next membership change, and starts it.
    pub(super) async fn look_after_members(&mut self) {
        self.forget_who_is_gone();
        self.tell_changes();
        let Some(view) = self.members_view() else {
            return self.members.lead_no_more();
        };
        if !std::mem::replace(&mut self.members.leading, true) {
            self.autopilot.begin();
            self.members.unwanted_told = false;
            self.members.slow = SlowMemberWatch::default();
            // These may date from an earlier leader, and name members that are removed by now.
            let is_member =
                |member: &MemberId| view.voters.contains(member) || view.learners.contains(member);
            self.members.evict.retain(is_member);
            self.members.leaving.retain(is_member);
        }
        self.warn_of_slow_members();
        if self.members.changing {
            return;
        }
        let actions = self.autopilot.plan(&view, Instant::now());
        if view.open && !view.changing && !view.joint {
            self.bar();
        }
        if let (Some(action), Some(running)) = (actions.into_iter().next(), &self.running) {
            self.members.changing = true;
            let (node, done) = (running.node.clone(), self.members.done.clone());
            self.core.tasks().spawn("groups.change", async move {
                let before = node.view().borrow().members.clone();
                let outcome = change(&node, &action, &before).await;
                if outcome.is_ok() {
                    // The next change must not start before the view shows this one as complete.
                    let is_seen = |view: &RaftView| !view.changing || view.role != Role::Leader;
                    drop(node.view().wait_for(is_seen).await);
                }
                // Fails only if the worker has ended.
                let _ = done
                    .send(WorkerTaskReport::Changed(Box::new(MembershipChangeResult {
                        action,
                        before,
                        outcome,
                    })))
                    .await;
            });
        }
    }

    fn warn_of_slow_members(&mut self) {
        let Some(node) = self.running.as_ref().map(|it| &it.node) else { return };
        let config = self.core.config();
        for slow in self.members.slow.observe(&node.progress(), node.written(), Instant::now()) {
            let Some(peer) = self.core.peer_of(&slow.member) else { continue };
            let (group, name) = (config.group_id().fmt_short(), &config.title.name);
            tracing::warn!(%group, "{name}: {} {slow}", peer.fmt_short());
        }
    }

    /// Returns true if the group is online, its members are in contact, and no change is due.
    pub(super) fn is_settled(&self) -> bool {
        let is_healthy = self.running.as_ref().is_some_and(|it| it.view.borrow().is_healthy);
        let is_online = self.core.seen().borrow().online;
        let is_final = |view: AutopilotView| self.autopilot.is_settled(&view, Instant::now());
        is_healthy
            && is_online
            && self.members.evictions.is_empty()
            && !self.owes_checkpoint()
            && (self.is_following() || self.members_view().is_some_and(is_final))
    }

    /// Returns true if the membership needs periodic checks, now or soon.
    pub(super) fn wants_ticks(&self) -> bool {
        match (self.members_view(), &self.running) {
            (Some(view), _) => Autopilot::wants_ticks(&view) || view.alive.len() > 1,
            (None, Some(_)) => true,
            (None, None) => false,
        }
    }

    fn members_view(&self) -> Option<AutopilotView> {
        let running = self.running.as_ref()?;
        let (raft, flags) = (running.view.borrow(), *running.flags.borrow());
        let node = &running.node;
        if !super::views::is_leading(running, &raft) {
            return None;
        }
        let MembershipConfig { voters, learners, joint, .. } = raft.members.clone();
        let progress: BTreeMap<_, _> =
            node.progress().into_iter().map(|it| (it.member, it)).collect();
        // A sole voter does not check its own tickets.
        let alone = voters.len() == 1 && voters.contains(&node.me());
        let member = |id: &MemberId| {
            let progress = progress.get(id);
            let member = Member {
                matched: progress.and_then(|it| it.matched),
                acknowledged: progress.and_then(|it| it.acknowledged),
                preference: self.preference_of(id),
                expired: !(alone && *id == node.me()) && self.is_expired(id),
                leaving: self.members.leaving.contains(id),
                evict: self.members.evict.contains(id),
            };
            (*id, member)
        };
        let joiner = |id: &MemberId| {
            (*id, Member { preference: self.members.preference(id), ..Member::default() })
        };
        let joiners = self.members.joining.iter().map(joiner);
        let bonds = self.bonds.bonds();
        let alive = bonds.iter().map(|bond| (bond.peer(), bond.member()));
        Some(AutopilotView {
            me: node.me(),
            open: flags.open,
            yielded: flags.yielded_to.is_some(),
            members: joiners.chain(voters.iter().chain(&learners).map(member)).collect(),
            voters,
            learners,
            joint,
            changing: raft.changing,
            log_end: node.log_end().unwrap_or(0),
            joining: self.members.joining.clone(),
            alive: alive.chain([(self.core.local(), node.me())]).collect(),
        })
    }

    fn preference_of(&self, member: &MemberId) -> VotingPreference {
        if !member.is_of(&self.core.local()) {
            return self.members.preference(member);
        }
        let own = self.formation.status();
        match (own.observer, own.reluctant) {
            (true, _) => VotingPreference::Observer,
            (false, true) => VotingPreference::Reluctant,
            (false, false) => VotingPreference::Normal,
        }
    }
}

async fn change(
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

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;
    use crate::{
        groups::{
            Group,
            formation::Message,
            tests::{join, nodes, within},
            worker::messages::{WorkerNotice, encode},
        },
        testing::Faults,
    };

    #[test]
    fn who_has_asked_to_come_or_go_is_forgotten_with_its_bond_or_the_lead() {
        let mut members = MemberTracker::new(mpsc::channel(1).0);
        let [one, two] = [1, 2].map(MemberId::from);
        members.joining.extend([one, two]);
        members.leaving.insert(one);
        members.keep_joining(|member| *member == two);
        assert_eq!(members.joining, BTreeSet::from([two]));
        // A follower keeps a request that arrives before it becomes leader.
        members.lead_no_more();
        assert_eq!(members.leaving, BTreeSet::from([one]));
        members.leading = true;
        members.lead_no_more();
        assert!(members.joining.is_empty() && members.leaving.is_empty());
    }

    #[tokio::test(start_paused = true)]
    async fn nobody_is_taken_in_by_a_name_that_is_not_its_own() {
        let nodes = nodes(3).await;
        let groups: Vec<_> = nodes.iter().map(join).collect();
        for group in &groups {
            within(20, group.when().online()).await;
        }
        let leader = groups.iter().position(Group::is_leader).unwrap();
        let other = (leader + 1) % 3;
        let core = groups[other].shared().core().clone();
        let (node, peer) = (core.node().unwrap(), nodes[other].local().id());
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
            let named = members.learners.iter().filter(|it| it.session() <= 3);
            assert_eq!(named.count(), 0, "{members:?}");
        }
    }
}
