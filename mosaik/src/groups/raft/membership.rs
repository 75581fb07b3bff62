//! Changes of members. One at a time: whoever makes them (the autopilot) waits for each.
//!
//! A change of voters is two entries, of which the second ends the first. A caller that drops the
//! future in between leaves the group joint, until somebody calls [`Node::finish_joint`].

use std::collections::BTreeSet;

use openraft::{
    ChangeMembers,
    errors::{ChangeMembershipError, ClientWriteError, InitializeError, RaftError},
    raft::VoteRequest,
};
use tokio::time::timeout;

use super::{
    errors::ChangeError,
    node::Node,
    type_config::{LeaderId, Types, Vote, entry_id},
};
use crate::groups::member::MemberId;

type Change = ChangeMembers<MemberId, ()>;

/// When a group has begun.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Begun {
    /// By this call.
    Now,
    /// Before it, perhaps with other voters: nothing was done.
    Before,
}

impl Node {
    /// Begins a group with these voters, this member among them, and stands for election. Nothing
    /// happens if this log has begun already, or if this member has voted in the group: it is
    /// founded, then.
    pub(crate) async fn initialize(
        &self,
        voters: BTreeSet<MemberId>,
    ) -> Result<Begun, ChangeError> {
        match self.call(self.raft().initialize(voters)).await? {
            Ok(()) => Ok(Begun::Now),
            Err(RaftError::APIError(InitializeError::NotAllowed(_))) => Ok(Begun::Before),
            Err(RaftError::APIError(InitializeError::NotInMembers(error))) => {
                Err(ChangeError::Impossible(error.to_string()))
            }
            Err(RaftError::Fatal(_)) => Err(ChangeError::Stopped),
        }
    }

    /// Sends the log to a member that does not vote. Returns when that is committed, not when the
    /// member has caught up: see [`Node::progress`].
    pub(crate) async fn add_learner(&self, member: MemberId) -> Result<(), ChangeError> {
        self.renew_lease().await;
        let added = self.call(self.raft().add_learner(member, (), false)).await;
        added?.map(|_| ()).map_err(change_error)
    }

    /// Makes voters of learners, and removes voters, in one change. A learner must have caught up
    /// and be alive: with one that is not, the group may stand still for good. With `retain` those
    /// who vote no more stay as learners.
    pub(crate) async fn change_voters(
        &self,
        promote: BTreeSet<MemberId>,
        remove: BTreeSet<MemberId>,
        retain: bool,
    ) -> Result<(), ChangeError> {
        let changes = vec![Change::RemoveVoters(remove), Change::AddVoterIds(promote)];
        self.change(Change::Batch(changes), retain).await
    }

    /// Stops sending the log to learners.
    pub(crate) async fn remove_learners(
        &self,
        members: BTreeSet<MemberId>,
    ) -> Result<(), ChangeError> {
        self.change(Change::RemoveNodes(members), false).await
    }

    /// Ends a change that another leader has begun; nothing if there is none.
    pub(crate) async fn finish_joint(&self) -> Result<(), ChangeError> {
        self.change(Change::AddVoterIds(BTreeSet::new()), false).await
    }

    async fn change(&self, change: Change, retain: bool) -> Result<(), ChangeError> {
        self.renew_lease().await;
        let changed = self.call(self.raft().change_membership(change, retain)).await;
        changed?.map(|_| ()).map_err(change_error)
    }

    /// Hands leadership over to a voter that has answered of late, and waits until it leads. The
    /// leader takes no proposals meanwhile. If nothing comes of it within two election times, this
    /// member stands for election again: openraft would wait for good.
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
        // What was answered last was sent up to two round trips ago.
        let fresh = self.timing().election_max;
        let alive = |progress: &super::MemberProgress| {
            progress.member == member && progress.acknowledged.is_some_and(|age| age <= fresh)
        };
        if !self.progress().iter().any(alive) {
            return impossible("it has not answered of late");
        }
        self.ask(self.raft().trigger().transfer_leader(member)).await?;
        let me = self.me();
        let mut view = self.view();
        let other_leads = view.wait_for(|view| view.leader.is_some_and(|leader| leader != me));
        let led = timeout(self.timing().election_max * 2, other_leads).await;
        // What is borrowed of the view must not live on beside what follows.
        match led.map(|led| led.map(drop)) {
            Ok(led) => led.map_err(|_| ChangeError::Stopped),
            Err(_) => {
                self.take_back(member).await?;
                impossible("it has not taken over")
            }
        }
    }

    /// Ends a leadership that was to be handed over, and stands for the next. openraft starts no
    /// election at who leads, and gives leadership up only for a later vote: this member grants the
    /// next one to whom it has asked, which does not hear of it, and asks for the one after that.
    async fn take_back(&self, asked: MemberId) -> Result<(), ChangeError> {
        let term = self.view().borrow().term.0;
        let leader_id = LeaderId { term: term + 1, voted_for: asked };
        let last = Some(entry_id(term, u64::MAX));
        let mut request = VoteRequest::new(Vote { leader_id, committed: false }, last);
        // No lease is in the way: whoever had it has given it up.
        request.leadership_transfer = true;
        self.ask(self.raft().vote(request)).await?;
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
