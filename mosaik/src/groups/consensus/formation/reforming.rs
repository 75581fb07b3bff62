//! A member without a quorum: goes on from the longest reachable log, or leaves for those who have.

use std::{cmp::Reverse, time::Duration};

use super::{
    core::Formation,
    effect::DiscardReason,
    input::FormationView,
    message::Message,
    phase::{MemberPhase, PartingPhase, QuorumLoss},
    retention::NextStep,
    status::{FormationStatus, LogPosition, QuorumStatus},
};
use crate::{
    groups::types::ids::{IncarnationId, MemberId},
    id::PeerId,
};

/// The time for which a request to recover holds.
pub(crate) const RECOVERY: Duration = Duration::from_secs(30);

impl Formation {
    /// Returns true if this node holds a log that [`Input::Recover`](super::Input::Recover) applies to.
    pub(crate) fn is_recoverable(&self) -> bool {
        self.quorum_status() != QuorumStatus::Intact
    }

    pub(super) fn recover(&mut self) {
        self.recovers_until = Some(self.now + RECOVERY);
        let Some(incarnation) = self.incarnation() else { return };
        let members: Vec<PeerId> =
            self.bonded_members(incarnation).map(|(peer, _)| *peer).collect();
        members.into_iter().for_each(|peer| self.send(peer, Message::Recover { incarnation }));
    }

    pub(super) fn is_recovering(&self) -> bool {
        self.recovers_until.is_some_and(|until| self.now < until)
    }

    pub(super) fn may_reform(&self) -> bool {
        !self.config.observer && self.has_ticket && (!self.veto.own_state || self.is_recovering())
    }

    /// Returns true if this node reforms without an operator's request once its time has come.
    /// `has_cause` is true in the few cases in which a group that needs a majority does.
    pub(super) fn reforms_by_itself(&self, has_cause: bool) -> bool {
        self.config.strict.is_none()
            && (has_cause || !self.config.needs_majority)
            && !self.veto.expects_members
    }

    /// Returns the other voter, if this member is one of exactly two in memory and has no quorum.
    pub(crate) fn missing_voter(&self) -> Option<MemberId> {
        self.other_voter(self.raft.as_ref().filter(|view| view.is_stranded)?)
    }

    fn other_voter(&self, view: &FormationView) -> Option<MemberId> {
        let [voters] = &view.membership.configs[..] else { return None };
        if self.config.is_on_disk || voters.len() != 2 || !voters.contains(&self.me) {
            return None;
        }
        voters.iter().find(|voter| **voter != self.me).copied()
    }

    /// Returns true if this member holds every acknowledged command, and nobody else can acknowledge one:
    /// each needed both voters, and the other's log has ended.
    fn is_last_voter(&self, view: &FormationView) -> bool {
        let Some(other) = self.other_voter(view) else { return false };
        self.config.needs_majority
            && (self.ended_voter == Some(other) || self.peers.is_dead(&other))
    }

    /// Returns true if this member reforms before it stops with the only copy, so that a spare takes that over.
    pub(crate) fn reforms_for_spares(&self) -> bool {
        if !self.config.needs_majority {
            return self.config.strict.is_none();
        }

        // Newcomers with no member beside them would found an empty group, which is worse.
        let has_other_member =
            self.peers.bonded().any(|(_, status)| !status.observer && status.inside().is_some());
        let would_be_founded = self.peers.founders().next().is_some() && !has_other_member;
        // The other one of two voters cannot write without this one.
        would_be_founded || self.raft.as_ref().is_some_and(|view| self.other_voter(view).is_some())
    }

    /// Returns the end of the log that this member would reform from.
    pub(super) fn candidacy(&self, view: &FormationView) -> Option<LogPosition> {
        let is_own = self.retention.is_none() && self.has_opened(view);
        let own = LogPosition { term: view.last_term, index: view.log_end.unwrap_or(0) };
        self.may_reform().then(|| if is_own { own } else { LogPosition::default() })
    }

    pub(super) fn has_opened(&self, view: &FormationView) -> bool {
        // A member may not know yet that `Open` is committed; a command proves it.
        view.open || view.logged > 0 && (self.config.is_on_disk || self.config.strict.is_none())
    }

    /// Returns the bonded members of an incarnation.
    fn bonded_members(
        &self,
        incarnation: IncarnationId,
    ) -> impl Iterator<Item = (&PeerId, &FormationStatus)> {
        self.peers.bonded().filter(move |(_, status)| status.is_member_of(incarnation))
    }

    /// Returns the open incarnation that a member of `ours` may leave for without a contest.
    pub(super) fn successor(&self, ours: IncarnationId) -> Option<IncarnationId> {
        let rivals = self.peers.rivals_of(ours).map(|(_, status)| status);
        let best = rivals.max_by_key(|rival| (rival.lineage.contains(ours), rival.index))?;
        let may_follow = self.config.strict.is_none() || best.lineage.contains(ours);
        if may_follow { best.incarnation } else { None }
    }

    /// Applies the rules for a lost quorum.
    pub(super) fn reform(
        &mut self,
        state: &mut MemberPhase,
        view: &FormationView,
    ) -> Option<PartingPhase> {
        let ours = state.incarnation;
        if !view.is_stranded {
            state.quorum_loss = None;
            self.recovers_until = None;
            return None;
        }
        if self.veto.reforming && !self.is_recovering() {
            state.quorum_loss = None;
            return None;
        }

        let loss = self.update_loss(state.quorum_loss, view);
        state.quorum_loss = Some(loss);
        // A quorum that a bonded member still reaches is not lost.
        if self.bonded_members(ours).any(|(_, status)| status.quorum == QuorumStatus::Intact) {
            return None;
        }

        let is_minority = loss.electable_since.is_none();
        if let Some(successor) = self.successor(ours)
            && is_minority
            && self.has_opened(view)
        {
            // Bonds return one by one after a split. An unrelated rival may refuse this log, and the member
            // would then reform just before it meets its own majority.
            let descends = self.peers.bonded().any(|(_, status)| {
                status.incarnation == Some(successor) && status.lineage.contains(ours)
            });
            let met_at = if descends { None } else { loss.rival_since };
            let is_due = self.is_due(loss.since + self.config.gather_for)
                && met_at.is_none_or(|at| self.is_due(at + self.config.stagger));
            let next = NextStep::Join { target: successor, has_lost: false };
            return is_due.then(|| self.retain(view, DiscardReason::Reforming, next));
        }

        // The quorum was lost a lease before this member could notice.
        let delay = self.config.reform_after.saturating_sub(self.timing.election_max);
        let due = loss.electable_since.unwrap_or(loss.since) + delay;
        let is_automatic = self.reforms_by_itself(self.is_last_voter(view));
        let is_due = is_minority && self.is_recovering() || is_automatic && self.is_due(due);
        if !is_due || !self.may_reform() || loss.is_deferring || !self.is_due(loss.defers_until) {
            return None;
        }
        let is_complete = self.is_last_voter(view) && self.retention.is_none();
        Some(self.retain(view, DiscardReason::Reforming, NextStep::Reform { is_complete }))
    }

    fn update_loss(&self, before: Option<QuorumLoss>, view: &FormationView) -> QuorumLoss {
        let ours = view.incarnation;
        let now = self.now;
        let new = QuorumLoss {
            since: now,
            electable_since: None,
            rival_since: None,
            is_deferring: false,
            defers_until: now,
        };
        let mut loss = before.unwrap_or(new);

        let is_absent = |voter: &_| {
            *voter != self.me
                && !self.bonded_members(ours).any(|(_, status)| status.member == *voter)
        };
        loss.electable_since =
            (!view.membership.is_lost(is_absent)).then(|| loss.electable_since.unwrap_or(now));
        loss.rival_since = self.successor(ours).map(|_| loss.rival_since.unwrap_or(now));

        let own = (self.candidacy(view), Reverse(self.peer));
        let is_behind = self.bonded_members(ours).any(|(peer, status)| match status.quorum {
            QuorumStatus::Lost(log) => (log, Reverse(*peer)) > own,
            _ => false,
        });
        // The last voter would wait for a learner that never reforms.
        let defers = is_behind && !self.is_last_voter(view) || self.peers.any_reforming();
        if std::mem::replace(&mut loss.is_deferring, defers) {
            loss.defers_until = now + self.config.gather_for;
        }
        loss
    }
}
