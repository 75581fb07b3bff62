//! Evictions that an operator has requested, and blocked voters. Nothing here does I/O.
//!
//! A blocked voter is due for removal, but keeps its vote because a strict group would have too few
//! without it. The leader closes its bond with it, and instructs the other members to do the same.
//! It also announces the pending evictions, so that the next leader continues them.
//! The public API calls such a voter *barred*.

use std::collections::{BTreeMap, BTreeSet};

use tokio::{sync::oneshot, time::Instant};

use crate::{
    groups::{
        commands::notices::WorkerNotice,
        consensus::{autopilot::Reason, raft::RaftView},
        types::{
            error::OperateError,
            ids::{IncarnationId, MemberId},
        },
    },
    id::PeerId,
};

type EvictionResponder = oneshot::Sender<Result<(), OperateError>>;

/// The members that are to be evicted or are blocked.
#[derive(Debug, Default)]
pub(super) struct Evictions {
    /// The members whose eviction an operator has requested.
    requested: BTreeSet<MemberId>,
    callers: Vec<EvictionCaller>,
    /// The blocked voters whose bonds are closed.
    blocked: BTreeSet<MemberId>,
    /// True once this leader has announced `requested` and `blocked`.
    is_announced: bool,
    /// The voters for which `GroupEvent::VoterBarred` has been emitted.
    reported: BTreeSet<MemberId>,
    /// Barred members whose bonds were closed without `Bonded`, and so need no `Unbonded` event.
    refused_bonds: BTreeSet<MemberId>,
}

/// A caller that waits for a member's eviction.
#[derive(Debug)]
struct EvictionCaller {
    peer: PeerId,
    member: MemberId,
    until: Instant,
    done: EvictionResponder,
}

/// An action that follows from blocking voters. Effects must be executed in order.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum EvictionEffect {
    /// Emits `GroupEvent::VoterBarred`.
    Report(PeerId, Reason),
    /// Publishes the blocked voters for reports.
    Publish(BTreeSet<MemberId>),
    CloseBond(MemberId),
    Redial(PeerId),
    /// Calls [`Evictions::resolve`].
    Resolve,
    /// Sends [`Evictions::notice`] to all members.
    Announce,
}

impl Evictions {
    pub(super) fn is_requested(&self, member: &MemberId) -> bool {
        self.requested.contains(member)
    }

    pub(super) fn requested(&self) -> &BTreeSet<MemberId> {
        &self.requested
    }

    /// Continues evictions that were requested before a restart.
    pub(super) fn resume(&mut self, members: impl Iterator<Item = MemberId>) {
        self.requested.extend(members);
    }

    pub(super) fn has_callers(&self) -> bool {
        !self.callers.is_empty()
    }

    pub(super) fn has_blocked(&self) -> bool {
        !self.blocked.is_empty()
    }

    /// Returns true if no member is blocked or to be evicted.
    pub(super) fn is_empty(&self) -> bool {
        self.requested.is_empty() && self.blocked.is_empty()
    }

    /// Returns the leader's announcement of the pending evictions and the blocked voters.
    pub(super) fn notice(&self, incarnation: IncarnationId) -> WorkerNotice {
        let evict = self.requested.iter().copied().collect();
        let blocked = self.blocked.iter().copied().collect();
        WorkerNotice::Unwanted { incarnation, evict, blocked }
    }

    /// Begins an eviction. It completes when the removal is committed, under any leader, or when
    /// the member is blocked.
    pub(super) fn request(
        &mut self,
        peer: PeerId,
        member: MemberId,
        until: Instant,
        done: EvictionResponder,
    ) {
        self.requested.insert(member);
        self.callers.push(EvictionCaller { peer, member, until, done });
    }

    /// Gives up an eviction. The next [`Self::block`] announces that.
    pub(super) fn withdraw(&mut self, member: &MemberId) {
        self.requested.remove(member);
        self.is_announced = false;
        for caller in self.callers.extract_if(.., |caller| caller.member == *member) {
            let refusal =
                OperateError::Unsuitable(caller.peer, "no other member can take its vote");
            // The caller may have stopped waiting.
            let _ = caller.done.send(Err(refusal));
        }
    }

    pub(super) fn on_removed(&mut self, member: &MemberId) {
        self.requested.remove(member);
    }

    /// Drops the requests that date from an earlier leader and name members that are removed.
    pub(super) fn begin_leading(&mut self, is_member: impl Fn(&MemberId) -> bool) {
        self.is_announced = false;
        self.requested.retain(is_member);
    }

    /// Responds to the callers whose evictions have completed or timed out. `is_needed` returns
    /// true for a member without which there is no quorum.
    pub(super) fn resolve(
        &mut self,
        view: &RaftView,
        is_needed: impl Fn(&MemberId) -> bool,
        now: Instant,
    ) {
        let is_agreed = !view.changing && !view.members.joint;
        for caller in std::mem::take(&mut self.callers) {
            let member = &caller.member;
            let is_removed = is_agreed && !view.members.contains(member);
            let outcome = if is_removed || self.blocked.contains(member) {
                Ok(())
            } else if now < caller.until {
                self.callers.push(caller);
                continue;
            } else if is_needed(member) {
                Err(OperateError::Unsuitable(caller.peer, "without it there is no quorum"))
            } else {
                Err(OperateError::Timeout)
            };

            // Here and below, the caller may have stopped waiting.
            let _ = caller.done.send(outcome);
        }
    }

    /// Ends all pending evictions, because the incarnation or the member id `me` changes.
    pub(super) fn reset(&mut self, me: MemberId) {
        for EvictionCaller { member, done, .. } in std::mem::take(&mut self.callers) {
            // Only the eviction of this member itself has succeeded.
            let _ = done.send(if member == me { Ok(()) } else { Err(OperateError::Timeout) });
        }

        self.requested.clear();
        self.blocked.clear();
    }

    /// At the leader: reports the voters whose removal the autopilot has deferred, and blocks those
    /// that are evicted or have no ticket.
    pub(super) fn block(&mut self, found: &BTreeMap<MemberId, Reason>) -> Vec<EvictionEffect> {
        let new = found.iter().filter(|(member, _)| !self.reported.contains(member));
        let mut effects: Vec<_> = new
            .filter_map(|(member, why)| Some(EvictionEffect::Report(member.peer()?, *why)))
            .collect();
        self.reported = found.keys().copied().collect();

        // A voter that is silent, leaving or restarted has no bond to close, or may reconnect.
        let closed =
            found.iter().filter(|(_, why)| matches!(why, Reason::Evicted | Reason::TicketExpired));
        let blocked: BTreeSet<_> = closed.map(|(member, _)| *member).collect();
        let has_changed = blocked != self.blocked;
        effects.extend(self.set_blocked(blocked));

        if has_changed || !std::mem::replace(&mut self.is_announced, true) {
            effects.push(EvictionEffect::Announce);
        }
        effects
    }

    /// Adopts the pending evictions and the blocked voters, if the sender is the leader.
    pub(super) fn on_notice(
        &mut self,
        from: MemberId,
        evict: Vec<MemberId>,
        blocked: Vec<MemberId>,
        me: MemberId,
        view: &RaftView,
    ) -> Vec<EvictionEffect> {
        if view.leader != Some(from) || from == me {
            return Vec::new();
        }

        self.requested = evict.into_iter().filter(|member| view.members.contains(member)).collect();

        // A member blocks neither the leader nor itself; if it is blocked, its peers enforce that.
        let is_other = |member: &MemberId| {
            view.members.voters.contains(member) && *member != from && *member != me
        };
        self.set_blocked(blocked.into_iter().filter(is_other).collect())
    }

    /// Readmits all blocked voters.
    pub(super) fn readmit(&mut self) -> Vec<EvictionEffect> {
        self.set_blocked(BTreeSet::new())
    }

    /// Replaces the set of blocked voters: closes the bonds of new ones, and redials those that are
    /// no longer blocked.
    fn set_blocked(&mut self, blocked: BTreeSet<MemberId>) -> Vec<EvictionEffect> {
        let mut effects = vec![EvictionEffect::Publish(blocked.clone())];
        if self.blocked != blocked {
            effects
                .extend(blocked.difference(&self.blocked).copied().map(EvictionEffect::CloseBond));
            let readmitted = self.blocked.difference(&blocked).filter_map(MemberId::peer);
            effects.extend(readmitted.map(EvictionEffect::Redial));
            effects.push(EvictionEffect::Resolve);
            self.blocked = blocked;
        }
        effects
    }

    /// Returns true if a new bond is to be closed because its member is blocked.
    pub(super) fn refuse_bond(&mut self, member: MemberId) -> bool {
        let is_blocked = self.blocked.contains(&member);
        if is_blocked {
            self.refused_bonds.insert(member);
        }
        is_blocked
    }

    /// Returns true if a bond that has ended was refused by [`Self::refuse_bond`].
    pub(super) fn take_refused_bond(&mut self, member: &MemberId) -> bool {
        self.refused_bonds.remove(member)
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::{EvictionEffect::*, *};
    use crate::groups::worker::samples::{incarnation, member, member_set, membership, peer};

    fn led_by_one(voters: &[u8]) -> RaftView {
        RaftView {
            leader: Some(member(1)),
            members: membership(1, voters, &[]),
            ..RaftView::default()
        }
    }

    #[test]
    fn blocked_voter_is_reported_once_and_refused_until_readmitted() {
        let mut evictions = Evictions::default();
        let found = BTreeMap::from([(member(2), Reason::Evicted)]);
        let publish = || Publish(member_set(&[2]));
        let report = Report(peer(2), Reason::Evicted);
        assert_eq!(
            evictions.block(&found),
            [report, publish(), CloseBond(member(2)), Resolve, Announce]
        );
        assert_eq!(evictions.block(&found), [publish(), Announce]);
        assert_eq!(evictions.block(&found), [publish()]);
        assert!(evictions.refuse_bond(member(2)) && evictions.take_refused_bond(&member(2)));
        assert_eq!(evictions.readmit(), [Publish(member_set(&[])), Redial(peer(2)), Resolve]);
        assert!(!evictions.refuse_bond(member(2)) && !evictions.take_refused_bond(&member(2)));
    }

    #[test]
    fn silent_voter_is_reported_but_not_blocked() {
        let mut evictions = Evictions::default();
        let effects = evictions.block(&BTreeMap::from([(member(2), Reason::Silent)]));
        assert_eq!(effects, [Report(peer(2), Reason::Silent), Publish(member_set(&[])), Announce]);
        assert!(!evictions.refuse_bond(member(2)));
    }

    #[test]
    fn follower_adopts_only_its_leaders_notice_and_blocks_only_other_voters() {
        let mut evictions = Evictions::default();
        let view = led_by_one(&[1, 2, 3]);
        let evict = || vec![member(3), member(4)];
        let all = || [1, 2, 3, 4].map(member).to_vec();
        assert_eq!(evictions.on_notice(member(3), evict(), all(), member(2), &view), []);
        assert!(evictions.is_empty());
        evictions.on_notice(member(1), evict(), all(), member(2), &view);
        let incarnation = incarnation(1);
        let evict = vec![member(3)];
        let blocked = vec![member(3)];
        assert_eq!(
            evictions.notice(incarnation),
            WorkerNotice::Unwanted { incarnation, evict, blocked }
        );
    }

    #[test]
    fn eviction_resolves_on_committed_removal_or_at_its_deadline() {
        let mut evictions = Evictions::default();
        let now = Instant::now();
        let until = now + Duration::from_secs(1);
        let [mut removed, mut needed, mut late] = [2, 3, 4].map(|number| {
            let (done, outcome) = oneshot::channel();
            evictions.request(peer(number), member(number), until, done);
            outcome
        });
        let view = led_by_one(&[1, 3, 4]);
        let is_needed = |voter: &MemberId| *voter == member(3);
        evictions.resolve(&RaftView { changing: true, ..view.clone() }, is_needed, now);
        assert!(removed.try_recv().is_err());
        evictions.resolve(&view, is_needed, until);
        std::assert_matches!(removed.try_recv(), Ok(Ok(())));
        std::assert_matches!(needed.try_recv(), Ok(Err(OperateError::Unsuitable(..))));
        std::assert_matches!(late.try_recv(), Ok(Err(OperateError::Timeout)));
    }
}
