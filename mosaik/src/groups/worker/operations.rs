//! Operations requested through a group's handle: leave, enlist, step down, transfer, evict, recover.

use std::collections::BTreeMap;

use tokio::{
    sync::oneshot,
    time::{sleep, timeout},
};

use super::{Worker, messages::encode};
use crate::groups::{
    autopilot::VotingPreference,
    error::Error,
    formation::{Input, RECOVERY},
    group::{LeaderStatus, Operation, OperationRequest},
    member::MemberId,
    raft::{ChangeError, RaftNode, Role},
};

impl Worker {
    pub(super) async fn operate(&mut self, (operation, done): OperationRequest) {
        if let Operation::Leave = operation {
            if self.is_needed_on_disk() {
                let _ = done.send(Err(Error::Unsuitable(
                    self.core.local(),
                    "without it there is no quorum",
                )));
                return;
            }
            self.core.set_leaving();
            self.begin_departure(true).caller = Some(done);
            return;
        }
        if let Operation::Recover = operation {
            return self.recover(done).await;
        }
        if let Operation::Enlist = operation {
            self.enlist().await;
            let _ = done.send(Ok(()));
            return;
        }
        let Some(node) = self.leading() else {
            let _ = done.send(Err(Error::NotLeader));
            return;
        };
        match operation {
            Operation::Leave | Operation::Enlist | Operation::Recover => {}
            Operation::StepDown => {
                let me = self.core.local();
                let unsuitable = Error::Unsuitable(me, "no other voter can lead");
                self.hand_over(node, |_| true, unsuitable, done);
            }
            Operation::TransferTo(peer) => {
                let unsuitable = Error::Unsuitable(peer, "it is no voter that has answered lately");
                self.hand_over(node, |voter| voter.is_of(&peer), unsuitable, done);
            }
            Operation::Evict(peer) => self.evict(&node, peer, done).await,
        }
    }

    async fn recover(&mut self, done: oneshot::Sender<Result<(), Error>>) {
        self.look().await;
        if !self.formation.is_recoverable() {
            let reason = match self.running {
                Some(_) => "its group has a quorum",
                None => "it has no log to go on from",
            };
            // Here and below, the caller may have stopped waiting.
            let _ = done.send(Err(Error::Unsuitable(self.core.local(), reason)));
            return;
        }
        let (group, name) =
            (self.core.config().group_id().fmt_short(), &self.core.config().title.name);
        tracing::warn!(%group, "{name} is recovered by hand: acknowledged commands that only the missing \
            members hold can be lost, and so can new ones if those members still run");
        self.tell(Input::Recover).await;
        let core = self.core.clone();
        self.core.tasks().spawn("groups.recover", async move {
            let mut seen = core.seen().subscribe();
            // A follower counts as online for another lease after it has lost its leader.
            let is_stranded = || {
                core.node().is_none_or(|node| {
                    let view = node.current_view();
                    view.role != Role::Leader && !view.is_healthy
                })
            };
            let online =
                timeout(RECOVERY, seen.wait_for(|seen| seen.online && !is_stranded())).await;
            let _ = done.send(online.map(drop).map_err(|_| Error::Timeout));
        });
    }

    /// Returns true if the other voters that are bonded could not go on without this member's log.
    fn is_needed_on_disk(&self) -> bool {
        if self.store.is_some() && self.retained.is_some() && !self.core.is_observer() {
            return true;
        }
        let (Some(node), Some(_)) = (self.core.node(), &self.disk) else { return false };
        let voters = node.current_view().members.voters.clone();
        let bonded = voters.iter().filter(|voter| self.bonds.member(voter).is_some()).count();
        voters.contains(&node.me()) && bonded + 1 < voters.len() && bonded <= voters.len() / 2
    }

    /// Turns this observer into a member that may vote and found the group, and announces that.
    async fn enlist(&mut self) {
        self.formation.enlist();
        let session = self.formation.me().session();
        self.bonds.renew(session, false, encode(&self.formation.status()));
        for peer in &self.candidates {
            // Other observers have refused a bond so far.
            self.bonds.nudge(peer);
        }
        self.tell(Input::Tick).await;
    }

    fn leading(&self) -> Option<RaftNode> {
        let node = &self.running.as_ref()?.node;
        let leads = node.view().borrow().role == Role::Leader;
        leads.then(|| node.clone())
    }

    /// Transfers leadership to a voter for which `may` returns true, and sends the result to
    /// `done`. If only one voter qualifies, the transfer succeeds only if that voter becomes
    /// leader.
    fn hand_over(
        &self,
        node: RaftNode,
        may: impl Fn(&MemberId) -> bool,
        unsuitable: Error,
        done: oneshot::Sender<Result<(), Error>>,
    ) {
        let (members, me) = (node.view().borrow().members.clone(), node.me());
        let voters = members.voters.into_iter().filter(|voter| *voter != me && may(voter));
        let is_willing =
            |voter: &MemberId| self.members.preference(voter) == VotingPreference::Normal;
        let voters: BTreeMap<_, _> = voters.map(|voter| (voter, is_willing(&voter))).collect();
        let (mut seen, local) = (self.core.seen().subscribe(), self.core.local());
        self.core.tasks().spawn("groups.transfer", async move {
            let handed = match successor(&node, &voters).await {
                Some(to) => transfer(&node, to, voters.len() == 1).await,
                None if node.view().borrow().role != Role::Leader => Err(Error::NotLeader),
                None => Err(unsuitable),
            };
            if handed.is_ok() {
                // `Group::leader` lags behind the Raft node, and callers read it next.
                let is_named = |seen: &LeaderStatus| seen.leader.is_some_and(|it| it != local);
                let _ = timeout(node.timing().election_max, seen.wait_for(is_named)).await;
            }
            // The caller may have stopped waiting.
            let _ = done.send(handed);
        });
    }
}

/// Returns the most suitable of these voters that has responded recently. A newly elected leader
/// waits for responses, at most for a lease.
async fn successor(node: &RaftNode, voters: &BTreeMap<MemberId, bool>) -> Option<MemberId> {
    let timing = *node.timing();
    loop {
        let progress = node.progress().into_iter();
        let fit = progress.filter(|other| {
            let lately = other.acknowledged.is_some_and(|age| age <= timing.election_max);
            lately && voters.contains_key(&other.member)
        });
        let best = fit.max_by_key(|other| (voters.get(&other.member), other.matched));
        let led_since = node.view().borrow().led_since?;
        if best.is_some() || voters.is_empty() || led_since.elapsed() > timing.election_max {
            return best.map(|other| other.member);
        }
        sleep(timing.heartbeat / 4).await;
    }
}

async fn transfer(node: &RaftNode, to: MemberId, must_be: bool) -> Result<(), Error> {
    node.transfer_to(to).await.map_err(|error| match error {
        ChangeError::NotLeader { .. } => Error::NotLeader,
        ChangeError::Stopped => Error::GroupTerminated,
        ChangeError::Busy | ChangeError::Impossible(_) | ChangeError::Discarded => Error::Timeout,
    })?;
    let other = must_be && node.view().borrow().leader != Some(to);
    if other { Err(Error::Timeout) } else { Ok(()) }
}
