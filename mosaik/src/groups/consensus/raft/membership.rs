//! Membership changes. The autopilot makes one at a time, and waits for each.
//!
//! A change of voters takes two entries: a joint configuration, then the final one. Dropping the
//! future between them leaves the group joint until [`RaftNode::finish_joint`] is called.

use std::collections::BTreeSet;

use openraft::{
    ChangeMembers, EntryPayload,
    errors::{ChangeMembershipError, ClientWriteError, InitializeError, RaftError},
    raft::{Precondition, VoteRequest},
};
use tokio::time::timeout;

use super::{
    errors::ChangeError,
    node::RaftNode,
    type_config::{LeaderId, RaftMembership, Types, Vote, entry_id},
};
use crate::groups::types::ids::MemberId;

type RaftMembershipChange = ChangeMembers<MemberId, ()>;

/// The result of [`RaftNode::initialize`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum InitializeOutcome {
    /// This call founded the group.
    Now,
    /// The group was already founded, perhaps with other voters; nothing changed.
    Before,
}

impl RaftNode {
    /// Founds a group with these voters, which include this member, and stands for election. Does
    /// nothing if the log has entries or this member has voted, since the group then exists.
    pub(crate) async fn initialize(
        &self,
        voters: BTreeSet<MemberId>,
    ) -> Result<InitializeOutcome, ChangeError> {
        match self.call(self.raft().initialize(voters)).await? {
            Ok(()) => Ok(InitializeOutcome::Now),
            Err(RaftError::APIError(InitializeError::NotAllowed(_))) => {
                Ok(InitializeOutcome::Before)
            }
            Err(RaftError::APIError(error)) => Err(ChangeError::Impossible(error.to_string())),
            Err(RaftError::Fatal(_)) => Err(ChangeError::Stopped),
        }
    }

    /// Adds a learner. Returns when the change is committed, not when the member has caught up: see
    /// [`RaftNode::progress`].
    pub(crate) async fn add_learner(&self, member: MemberId) -> Result<(), ChangeError> {
        if self.has_costly_log() {
            Box::pin(self.snapshot_for_newcomer()).await;
        }

        self.renew_lease().await;
        let added = self.call(self.raft().add_learner(member, (), false)).await;
        added?.map(|_| ()).map_err(change_error)
    }

    /// Promotes learners and removes voters, in one change. A promoted learner must be alive and
    /// caught up, or the group may stall permanently. With `retain`, removed voters become
    /// learners.
    pub(crate) async fn change_voters(
        &self,
        promote: BTreeSet<MemberId>,
        remove: BTreeSet<MemberId>,
        retain: bool,
    ) -> Result<(), ChangeError> {
        self.renew_lease().await;
        let state = self.raft().with_raft_state(|state| state.membership_state.clone());
        let state = self.call_infallible(state).await?;
        let before = state.effective();
        let is_committed = state.committed().log_id() == before.log_id();
        let ([old], true) = (&before.membership().get_joint_config()[..], is_committed) else {
            return Err(ChangeError::Busy);
        };

        let new = &(old - &remove) | &promote;
        // Openraft skips the joint entry where majorities overlap. But members of all releases take the first
        // set of voters as committed.
        if new != *old {
            let members: BTreeSet<MemberId> = before.nodes().map(|(member, ())| *member).collect();
            let joint = RaftMembership::new(vec![old.clone(), new], members)
                .map_err(|error| ChangeError::Impossible(error.to_string()))?;
            let unchanged =
                Precondition::LastMembershipLogId { last_membership_log_id: *before.log_id() };
            self.call(self.raft().append_membership(joint, EntryPayload::Blank, [unchanged]))
                .await?
                .map_err(change_error)?;
        }

        self.change(RaftMembershipChange::AddVoterIds(BTreeSet::new()), retain).await
    }

    /// Stops sending the log to learners.
    pub(crate) async fn remove_learners(
        &self,
        members: BTreeSet<MemberId>,
    ) -> Result<(), ChangeError> {
        self.change(RaftMembershipChange::RemoveNodes(members), false).await
    }

    /// Completes a joint configuration that another leader left, if there is one.
    pub(crate) async fn finish_joint(&self) -> Result<(), ChangeError> {
        self.change(RaftMembershipChange::AddVoterIds(BTreeSet::new()), false).await
    }

    async fn change(&self, change: RaftMembershipChange, retain: bool) -> Result<(), ChangeError> {
        self.renew_lease().await;
        let changed = self.call(self.raft().change_membership(change, retain)).await;
        changed?.map(|_| ()).map_err(change_error)
    }

    /// Transfers leadership to a voter that has responded recently, and waits for the new leader.
    /// Proposals are refused meanwhile. After two election timeouts this member stands for election
    /// again, because openraft's election timer is off at a leader.
    pub(crate) async fn transfer_to(&self, member: MemberId) -> Result<(), ChangeError> {
        let impossible = |why: &str| Err(ChangeError::Impossible(why.into()));
        let view = self.view().borrow().clone();
        if view.leader != Some(self.me()) {
            return Err(ChangeError::NotLeader { leader: view.leader });
        }
        if view.changing || view.members.joint {
            return Err(ChangeError::Busy);
        }
        if member == self.me() || !view.members.voters.contains(&member) {
            return impossible("it is no other voter");
        }

        // The last acknowledged request was sent up to two round trips ago.
        let fresh = self.timing().election_max;
        let alive = |progress: &super::MemberProgress| {
            progress.member == member && progress.acknowledged.is_some_and(|age| age <= fresh)
        };
        if !self.progress().iter().any(alive) {
            return impossible("it has not answered of late");
        }

        self.call_infallible(self.raft().trigger().transfer_leader(member)).await?;
        let me = self.me();
        let mut view = self.view();
        let other_leads = view.wait_for(|view| view.leader.is_some_and(|leader| leader != me));
        let led = timeout(self.timing().election_max * 2, other_leads).await;
        // Drops the borrow of the view before the next await.
        match led.map(|led| led.map(drop)) {
            Ok(led) => led.map_err(|_| ChangeError::Stopped),
            Err(_) => {
                self.reclaim_leadership(member).await?;
                impossible("it has not taken over")
            }
        }
    }

    /// Steps down after a failed transfer, and stands for election. Openraft ignores that request on
    /// a leader, and steps down only for a higher vote. So this member locally grants the next term
    /// to `target`, without notifying it, and stands for the term after that.
    async fn reclaim_leadership(&self, target: MemberId) -> Result<(), ChangeError> {
        let term = self.view().borrow().term.0;
        let leader_id = LeaderId { term: term + 1, voted_for: target };
        let last = Some(entry_id(term, u64::MAX));
        let mut request = VoteRequest::new(Vote { leader_id, committed: false }, last);
        // Bypasses the lease, which this leader has given up.
        request.leadership_transfer_from = self.log().vote();

        self.call_infallible(self.raft().vote(request)).await?;
        Ok(self.elect().await?)
    }
}

fn change_error(error: RaftError<Types, ClientWriteError<Types>>) -> ChangeError {
    let error = match error {
        RaftError::Fatal(_) => return ChangeError::Stopped,
        RaftError::APIError(error) => error,
    };
    match error {
        ClientWriteError::ForwardToLeader(forward) => {
            ChangeError::NotLeader { leader: forward.leader_id }
        }
        ClientWriteError::LogEntryDiscarded(_) => ChangeError::Discarded,
        ClientWriteError::ChangeMembershipError(
            ChangeMembershipError::InProgress(_) | ChangeMembershipError::UncommittedLeaderLog(_),
        )
        | ClientWriteError::PreconditionFailed(_) => ChangeError::Busy,
        ClientWriteError::ChangeMembershipError(error) => {
            ChangeError::Impossible(error.to_string())
        }
    }
}
