//! An idle node that retains the log of its last incarnation: hands it over, or reforms from it.

use std::cmp::Reverse;

use tokio::time::Instant;

use super::{
    core::Formation,
    effect::{DiscardReason, Effect, LogRetention},
    input::{FormationView, HandoverOutcome},
    phase::{EnteringPhase, PartingPhase, Phase},
    status::{FormationStatus, QuorumStatus, Stage},
};
use crate::groups::types::ids::IncarnationId;

/// The most refused incarnations that are remembered. Beyond it, they are asked again.
const MAX_REFUSED: usize = 64;

/// The purpose for which a member leaves with its log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum NextStep {
    /// It reforms at once. Its log `is_complete` if it is known to hold every acknowledged command.
    Reform { is_complete: bool },
    /// It prefers `target`. If it `has_lost`, it joins even if calls are dropped.
    Join { target: IncarnationId, has_lost: bool },
}

/// The formation's state for a retained log, until the member has caught up in another incarnation.
#[derive(Debug)]
pub(super) struct Retention {
    incarnation: IncarnationId,
    /// Its ancestor that was founded.
    root: IncarnationId,
    /// The last application index in the log.
    index: u64,
    next: NextStep,
    /// The time since which there is nothing to join.
    alone_since: Option<Instant>,
    is_handing_over: bool,
    retry_at: Instant,
    accepted: Option<IncarnationId>,
    refused: Vec<IncarnationId>,
}

impl Formation {
    pub(super) fn quorum_status(&self) -> QuorumStatus {
        match (&self.phase, &self.retention) {
            (Some(Phase::Member(_)), _) => match &self.raft {
                Some(view) if view.is_stranded => QuorumStatus::Lost(self.candidacy(view)),
                _ => QuorumStatus::Intact,
            },
            (phase, Some(retention)) if self.may_reform() => {
                let founds = matches!(phase, Some(Phase::Entering(entering)) if entering.founds);
                match founds || matches!(retention.next, NextStep::Reform { .. }) {
                    true => QuorumStatus::Reforming,
                    false => QuorumStatus::Retaining { index: retention.index },
                }
            }
            _ => QuorumStatus::Intact,
        }
    }

    /// Leaves an incarnation with its log. A member that has not caught up keeps its earlier log instead.
    pub(super) fn retain(
        &mut self,
        view: &FormationView,
        reason: DiscardReason,
        mut next: NextStep,
    ) -> PartingPhase {
        let incarnation = view.incarnation;
        // One request must not yield two incarnations.
        self.recovers_until = None;
        if let Some(earlier) = &mut self.retention {
            if let NextStep::Join { has_lost, .. } = &mut next {
                *has_lost = false;
            }
            earlier.next = next;
        }
        if self.retention.is_some() || !self.has_opened(view) {
            return self.discard(incarnation, reason);
        }

        self.retention = Some(Retention {
            incarnation,
            root: view.lineage.root().unwrap_or(incarnation),
            index: view.logged,
            next,
            alone_since: None,
            is_handing_over: false,
            retry_at: self.now,
            accepted: None,
            refused: Vec::new(),
        });

        // Without a quorum, any entry may have been acknowledged.
        let is_led =
            reason == DiscardReason::Removed || view.yielded_to.is_some() && !view.is_stranded;
        let retained = if is_led { LogRetention::Committed } else { LogRetention::All };
        self.part(incarnation, reason, retained)
    }

    /// Leaves after a removal. A member of an elastic group may still hold its last copy.
    pub(super) fn removed(&mut self, view: &FormationView) -> PartingPhase {
        let target = view.incarnation;
        self.was_removed = true;
        match self.config.strict {
            Some(_) => self.discard(target, DiscardReason::Removed),
            None => self.retain(
                view,
                DiscardReason::Removed,
                NextStep::Join { target, has_lost: false },
            ),
        }
    }

    pub(super) fn handed_over(&mut self, to: IncarnationId, outcome: HandoverOutcome) {
        let Some(retention) = &mut self.retention else { return };
        retention.is_handing_over = false;
        match outcome {
            HandoverOutcome::Accepted => retention.accepted = Some(to),
            HandoverOutcome::Refused => {
                retention.refused.truncate(MAX_REFUSED - 1);
                retention.refused.push(to);
            }
            HandoverOutcome::Failed => retention.retry_at = self.now + self.config.stagger,
            HandoverOutcome::Unreadable => {
                self.retention = None;
                self.emit(Effect::Release);
            }
        }
    }

    /// Returns the next phase, or `None` while the node stays idle.
    pub(super) fn step_retention(&mut self, retention: &mut Retention) -> Option<Phase> {
        let NextStep::Join { target, has_lost } = retention.next else {
            return Some(self.found_from(retention));
        };
        if retention.is_handing_over {
            return None;
        }

        let leaders = self.peers.open_leaders();
        let leaders =
            leaders.filter_map(|(peer, status)| Some((*peer, status.incarnation?, status.index)));
        let best = leaders
            .filter(|(_, incarnation, _)| !retention.refused.contains(incarnation))
            .max_by_key(|(_, incarnation, index)| {
                (retention.accepted == Some(*incarnation), *incarnation == target, *index)
            });
        let Some((leader, incarnation, _)) = best else {
            return self.is_reform_due(retention).then(|| self.found_from(retention));
        };

        retention.alone_since = None;
        if [Some(retention.incarnation), retention.accepted].contains(&Some(incarnation)) {
            return Some(self.join(leader, incarnation, false));
        }

        if self.is_due(retention.retry_at) {
            retention.is_handing_over = true;
            // A strict member cannot bring about a contest. On disk it may hold the last copy.
            let root = self
                .peers
                .get(&leader)
                .and_then(|status| status.lineage.root())
                .unwrap_or(incarnation);
            let must_follow =
                self.config.strict.is_some() && (root == retention.root || !self.config.is_on_disk);
            let has_lost = has_lost && incarnation == target || must_follow;
            self.emit(Effect::HandOver { leader, incarnation, has_lost });
        }
        None
    }

    fn is_reform_due(&mut self, retention: &mut Retention) -> bool {
        let is_joinable = |status: &FormationStatus| {
            (status.stage, status.quorum) == (Stage::Member, QuorumStatus::Intact)
                && status
                    .incarnation
                    .is_some_and(|incarnation| !retention.refused.contains(&incarnation))
        };
        let since = *retention.alone_since.get_or_insert(self.now);
        if !self.may_reform()
            || self.peers.any_reforming()
            || self.peers.bonded().any(|(_, status)| is_joinable(status))
        {
            return false;
        }

        let own = (retention.index, Reverse(self.peer));
        let ahead = self.peers.bonded().filter(|(peer, status)| match status.quorum {
            QuorumStatus::Retaining { index } => (index, Reverse(**peer)) > own,
            _ => false,
        });
        let rank = u32::try_from(ahead.count()).unwrap_or(u32::MAX);
        let mut due = since + self.config.stagger * rank;
        // Only a leader can bring about the contest that a refused handover needs.
        let needs_contest = !retention.refused.is_empty();
        if !needs_contest {
            due += self.config.reform_after;
        }
        self.is_recovering() || self.reforms_by_itself(needs_contest) && self.is_due(due)
    }

    fn found_from(&mut self, retention: &mut Retention) -> Phase {
        let is_complete = retention.next == NextStep::Reform { is_complete: true };

        // If the start fails, the next attempt waits for `reform_after`.
        retention.next = NextStep::Join { target: retention.incarnation, has_lost: false };
        retention.retry_at = self.now + self.config.reform_after;
        retention.refused.clear();
        retention.alone_since = None;
        self.recovers_until = None;
        self.raft = None;

        let incarnation = self.new_incarnation();
        self.emit(Effect::Reform { incarnation, timing: self.timing, is_complete });
        Phase::Entering(EnteringPhase {
            incarnation,
            founds: true,
            leader_seen_at: self.now,
            request_at: self.now,
        })
    }
}
