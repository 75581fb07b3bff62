//! Moves waiting frames from a busy member to an idle one.
//!
//! The producer recalls a member's frames, and the member says how many its application has taken.
//! Only then are the others reassigned, so no item is read twice.

use std::time::Duration;

use tokio::time::Instant;

use super::{CursorId, ShareGroup, ShareGroupMember, ShareMemberPhase};

/// The time that a frame waits at one member before it moves to an idle one.
const RECALL_AFTER: Duration = Duration::from_secs(1);
/// The time for which a member does not count as idle after it said so, and then left frames unread.
/// Its application only polls now and then.
const POLLING_FOR: Duration = Duration::from_secs(60);

/// Measures how long one member's frames have waited.
#[derive(Debug)]
pub(super) struct RecallTimer {
    /// The count of frames that the member had been assigned at some time.
    assigned: Option<(u64, Instant)>,
    /// Doubles with each recall until the member reads. Otherwise frames could pass for ever
    /// between members that only poll now and then.
    delay: Duration,
    /// See [`POLLING_FOR`].
    polls_until: Option<Instant>,
}

impl RecallTimer {
    pub(super) fn only_polls(&self) -> bool {
        self.polls_until.is_some_and(|until| Instant::now() < until)
    }

    pub(super) fn on_progress(&mut self) {
        self.delay = RECALL_AFTER;
    }
}

impl ShareGroup {
    /// Records that the member returns frames on request, and reports when it is idle.
    pub(in crate::streams::producer) fn allow_recalls(&mut self, id: CursorId) {
        if let Some(member) = self.member(id) {
            member.recall =
                Some(RecallTimer { assigned: None, delay: RECALL_AFTER, polls_until: None });
        }
    }

    /// Records whether the member's application waits for an item.
    pub(in crate::streams::producer) fn set_idle(&mut self, id: CursorId, is_idle: bool) {
        let Some(member) = self.member(id) else { return };
        member.reported_idle = is_idle;
        if is_idle && member.phase == ShareMemberPhase::Busy {
            member.phase = ShareMemberPhase::Active;
        }
    }

    fn others(&self, id: CursorId) -> impl Iterator<Item = &ShareGroupMember> {
        self.members.iter().filter(move |member| member.id != id)
    }

    /// Returns true if the member has frames, and another one is idle or makes progress.
    pub(in crate::streams::producer) fn is_overtaken(&self, id: CursorId) -> bool {
        let is_overtaken = self.members.iter().any(|member| member.id == id && member.overtaken);
        self.owes(id) && (is_overtaken || self.others(id).any(ShareGroupMember::is_idle))
    }

    /// Returns true if the member's streams must stay open for a recall: one that is under way or,
    /// with `takes_over`, a later one.
    pub(in crate::streams::producer) fn may_return(&self, id: CursorId, takes_over: bool) -> bool {
        let Some(member) = self.members.iter().find(|member| member.id == id) else { return false };
        let has_others = self.others(id).any(|other| other.phase != ShareMemberPhase::Finished);
        member.phase == ShareMemberPhase::Recalled
            || (takes_over && has_others && member.recall.is_some() && !member.given.is_empty())
    }

    /// Returns true if a frame has waited at the member for long, and another member is idle. Must
    /// be called at intervals.
    pub(in crate::streams::producer) fn is_recall_due(
        &mut self,
        id: CursorId,
        now: Instant,
    ) -> bool {
        let Some(member) = self.member(id) else { return false };
        let Some(timer) = &mut member.recall else { return false };
        let since = match timer.assigned {
            Some((count, since)) if member.acknowledged < count => since,
            _ => {
                timer.assigned = Some((member.acknowledged + member.given.len() as u64, now));
                return false;
            }
        };

        let waited = now - since;
        if waited >= RECALL_AFTER && std::mem::take(&mut member.reported_idle) {
            timer.polls_until = Some(now + POLLING_FOR);
        }
        waited >= timer.delay && self.others(id).any(ShareGroupMember::is_idle)
    }

    /// Begins a recall, if the member can take one. Returns the count of frames sent to it.
    pub(in crate::streams::producer) fn recall(&mut self, id: CursorId) -> Option<u64> {
        let mut members = self.members.iter_mut();
        let member =
            members.find(|member| member.id == id && member.phase == ShareMemberPhase::Active)?;
        let timer = member.recall.as_mut()?;
        timer.assigned = None;
        timer.delay = timer.delay.saturating_mul(2);
        member.phase = ShareMemberPhase::Recalled;

        let sent = member.given.len() - std::mem::take(&mut member.unsent);
        member.unassign(sent, &mut self.pending);
        let count = member.acknowledged + sent as u64;
        self.dispatch();
        Some(count)
    }

    /// Ends a recall. The member's application has `taken` so many frames in total, and the rest
    /// are reassigned; with `None` the member keeps them.
    pub(in crate::streams::producer) fn end_recall(&mut self, id: CursorId, taken: Option<u64>) {
        self.acknowledge(id, taken.unwrap_or(0));
        let mut members = self.members.iter_mut();
        let found =
            members.find(|member| member.id == id && member.phase == ShareMemberPhase::Recalled);
        let Some(member) = found else { return };

        if taken.is_some() {
            member.phase = ShareMemberPhase::Busy;
            member.overtaken = false;
            member.acknowledged += member.given.len() as u64;
            member.unassign(0, &mut self.pending);
            self.fair_share = Some(self.pending.len().div_ceil(self.members.len()));
        } else {
            member.phase = ShareMemberPhase::Active;
        }
        self.dispatch();
    }
}
