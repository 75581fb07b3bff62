//! Decides when a member that leaves may stop. Nothing here does I/O.
//!
//! The worker keeps running meanwhile. A leader's autopilot treats the member like any that leaves: it
//! adds and promotes another writer if it is the only voter, and transfers leadership.

use std::{collections::BTreeSet, time::Duration};

use tokio::{sync::oneshot, time::Instant};

use crate::groups::types::{error::OperateError, ids::MemberId, index::Term, majority::majority};

/// The number of leases for which a departure waits without contact to a quorum: a few elections.
const PATIENCE: u32 = 3;
/// The time for which the holder of the only copy looks for another writer.
const LAST_SEARCH: Duration = Duration::from_secs(2);

/// The departure of this member.
#[derive(Debug)]
pub(super) struct MemberDeparture {
    /// False for a member on disk that only stops, and stays in the group.
    is_for_good: bool,
    /// The caller of `leave`.
    caller: Option<oneshot::Sender<Result<(), OperateError>>>,
    /// The members that have acknowledged the last announcement.
    acknowledged: BTreeSet<MemberId>,
    /// The members that have acknowledged any announcement.
    responsive: BTreeSet<MemberId>,
    /// True once the leader has removed this member.
    is_removed: bool,
    deadline: Instant,
    lease: Duration,
    started_at: Instant,
    in_touch_at: Instant,
    announced: Option<((Term, Option<MemberId>), Instant)>,
    /// The end of the search for another writer, once that has begun.
    search_deadline: Option<Instant>,
}

/// The part of a member in its group.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum DepartingRole {
    Leader,
    Voter,
    /// A learner that could be promoted.
    Learner,
    /// An observer, or a member without a log.
    #[default]
    Bystander,
}

/// The group as a departing member sees it. The peers that it counts are bonded, and not observers.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct DepartureView {
    pub(super) role: DepartingRole,
    /// `Strict(n)`; `None` is elastic.
    pub(super) strict: Option<usize>,
    /// The leader, if that is a bonded peer.
    pub(super) leader: Option<MemberId>,
    pub(super) is_in_touch: bool,
    /// The number of all voters.
    pub(super) voters: usize,
    /// The peers that vote.
    pub(super) bonded_voters: usize,
    /// The peers that vote, and have not announced that they leave.
    pub(super) staying_voters: usize,
    /// The peers that do not vote, and have not announced that they leave.
    pub(super) spares: usize,
    /// True if the departure is announced to all writers, and not only to the leader.
    pub(super) notifies_all: bool,
    /// True if this member has a state in memory that no staying peer is known to have.
    pub(super) has_only_copy: bool,
    /// True if it reforms without its quorum, so that a spare can take that copy over.
    pub(super) reforms: bool,
}

impl MemberDeparture {
    pub(super) fn new(is_for_good: bool, deadline: Instant, lease: Duration, now: Instant) -> Self {
        Self {
            is_for_good,
            caller: None,
            acknowledged: BTreeSet::new(),
            responsive: BTreeSet::new(),
            is_removed: false,
            deadline,
            lease,
            started_at: now,
            in_touch_at: now,
            announced: None,
            search_deadline: None,
        }
    }

    pub(super) fn set_caller(&mut self, caller: oneshot::Sender<Result<(), OperateError>>) {
        self.caller = Some(caller);
    }

    pub(super) fn is_for_good(&self) -> bool {
        self.is_for_good
    }

    pub(super) fn is_overdue(&self, now: Instant) -> bool {
        now >= self.deadline
    }

    pub(super) fn on_acknowledged(&mut self, member: MemberId) {
        self.acknowledged.insert(member);
        self.responsive.insert(member);
    }

    /// Returns true if a writer has not responded to the announcements. The bond to a killed one
    /// lasts for seconds.
    pub(super) fn is_silent(&self, member: &MemberId, now: Instant) -> bool {
        self.announced.is_some()
            && now >= self.started_at + self.lease
            && !self.responsive.contains(member)
    }

    pub(super) fn on_removed(&mut self) {
        self.is_removed = true;
    }

    /// Returns true if the group's state is lost when this member stops.
    pub(super) fn loses_state(&self, view: &DepartureView) -> bool {
        view.has_only_copy && !self.is_removed
    }

    /// Returns true while the holder of the only copy waits for a writer that it has not met.
    /// `begin_search` is called once, and returns false if there is nowhere to look.
    pub(super) fn is_searching(
        &mut self,
        view: &DepartureView,
        now: Instant,
        begin_search: impl FnOnce() -> bool,
    ) -> bool {
        if !self.loses_state(view) || view.spares > 0 {
            return false;
        }

        let deadline = || if begin_search() { now + LAST_SEARCH } else { now };
        now < *self.search_deadline.get_or_insert_with(deadline)
    }

    /// Returns true if all members that could need this one again know that it leaves.
    pub(super) fn is_known(&self, view: &DepartureView, has_log_on_disk: bool) -> bool {
        // Observers cannot take over, and must not keep the last voter from deleting its log.
        let is_alone =
            view.spares == 0 && view.voters <= usize::from(view.role == DepartingRole::Leader);
        // Unless the others know, they may need this vote again. Of two voters, both remove one.
        let is_acknowledged = self.is_acknowledged(view) && (!has_log_on_disk || view.voters != 2);
        self.is_removed || is_alone || is_acknowledged
    }

    /// Responds to the caller of `leave`, if there is one.
    pub(super) fn finish(self, is_known: bool) {
        if let Some(caller) = self.caller {
            // The caller may have stopped waiting.
            let _ = caller.send(is_known.then_some(()).ok_or(OperateError::Timeout));
        }
    }

    /// Returns true if the departure is to be announced: at first, to each new leader, and again
    /// after half a lease.
    pub(super) fn announces(&mut self, led: (Term, Option<MemberId>), now: Instant) -> bool {
        let is_new = self.announced.is_none_or(|(before, _)| before != led);
        if is_new {
            self.acknowledged.clear();
        }

        let is_due = is_new || self.announced.is_some_and(|(_, at)| now >= at + self.lease / 2);
        if is_due {
            self.announced = Some((led, now));
        }
        self.is_for_good && is_due
    }

    fn is_acknowledged(&self, view: &DepartureView) -> bool {
        view.leader.is_some_and(|leader| self.acknowledged.contains(&leader))
    }

    /// Returns true while the group still gains from this member's presence. The deadline is the
    /// caller's to check.
    pub(super) fn is_needed(&mut self, view: &DepartureView, now: Instant) -> bool {
        if view.is_in_touch {
            self.in_touch_at = now;
        }

        let majority = majority(view.voters);
        let votes = matches!(view.role, DepartingRole::Leader | DepartingRole::Voter);
        let is_stalled = now >= self.in_touch_at + self.lease * PATIENCE;
        if !self.is_for_good {
            let has_successor = view.leader.is_some();
            return votes && !has_successor && view.bonded_voters >= majority && !is_stalled;
        }
        if self.is_removed {
            return false;
        }

        // Of voters that leave together, the last must know that it is the last.
        let is_unacknowledged = view.notifies_all && self.acknowledged.len() < view.staying_voters;
        if is_unacknowledged && now < self.started_at + self.lease / 2 {
            return true;
        }

        let has_quorum = view.bonded_voters + usize::from(votes) >= majority;
        if view.has_only_copy && view.spares > 0 && (has_quorum || view.reforms) {
            return true;
        }
        if !has_quorum || is_stalled {
            return false;
        }

        // A strict group removes none of its last n voters, unless a spare replaces it.
        let is_kept = view.strict.is_some_and(|n| view.voters <= n) && view.spares == 0;
        let goes_on = match is_kept {
            true => view.staying_voters >= majority,
            false => view.staying_voters + view.spares > 0,
        };

        match view.role {
            DepartingRole::Leader => goes_on,
            DepartingRole::Voter if is_kept => {
                goes_on && !self.is_acknowledged(view) && now < self.started_at + self.lease
            }
            DepartingRole::Voter => goes_on,
            DepartingRole::Learner => goes_on && view.leader.is_some(),
            DepartingRole::Bystander => view.leader.is_some() && !self.is_acknowledged(view),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const LEASE: Duration = Duration::from_secs(1);

    fn follower_of_three() -> DepartureView {
        DepartureView {
            role: DepartingRole::Voter,
            leader: Some(MemberId::from(1)),
            is_in_touch: true,
            voters: 3,
            bonded_voters: 2,
            staying_voters: 2,
            ..DepartureView::default()
        }
    }

    #[test]
    fn voter_waits_for_its_removal_unless_a_strict_group_keeps_it() {
        let now = Instant::now();
        let elastic = follower_of_three();
        let strict = DepartureView { strict: Some(3), ..elastic };
        let mut departure = MemberDeparture::new(true, now, LEASE, now);
        assert!(departure.is_needed(&strict, now));
        departure.acknowledged.extend(elastic.leader);
        assert!(!departure.is_needed(&strict, now));
        assert!(departure.is_needed(&DepartureView { spares: 1, ..strict }, now));
        assert!(departure.is_needed(&elastic, now));
        departure.is_removed = true;
        assert!(!departure.is_needed(&elastic, now));
    }

    #[test]
    fn member_out_of_touch_gives_up_unless_a_spare_waits_for_the_only_copy() {
        let now = Instant::now();
        let cut_off = DepartureView { is_in_touch: false, ..follower_of_three() };
        let mut departure = MemberDeparture::new(true, now, LEASE, now);
        assert!(departure.is_needed(&cut_off, now + LEASE));
        assert!(!departure.is_needed(&cut_off, now + LEASE * PATIENCE));
        let last = DepartureView { has_only_copy: true, spares: 1, bonded_voters: 0, ..cut_off };
        assert!(!departure.is_needed(&last, now + LEASE * PATIENCE));
        let reforming = DepartureView { reforms: true, ..last };
        assert!(departure.is_needed(&reforming, now + LEASE * PATIENCE));
    }

    #[test]
    fn acknowledgement_suffices_except_for_one_of_two_voters_on_disk() {
        let now = Instant::now();
        let three = follower_of_three();
        let two = DepartureView { voters: 2, ..three };
        let mut departure = MemberDeparture::new(true, now, LEASE, now);
        assert!(!departure.is_known(&three, true));
        departure.on_acknowledged(MemberId::from(1));
        assert!(departure.is_known(&three, true) && departure.is_known(&two, false));
        assert!(!departure.is_known(&two, true));
        departure.on_removed();
        assert!(departure.is_known(&two, true));
    }
}
