//! Handles members whose tickets have expired.
//!
//! The leader removes them (see `members.rs`), which ends their bonds. If the leader's own ticket
//! expires, its autopilot transfers leadership. The followers check the leader too: if it stays,
//! they close their bonds with it, so that a new leader is elected and removes it.
//!
//! If the voters with tickets are not a quorum, no member can be removed. The group then refuses
//! commands and keeps its bonds until enough voters have new tickets. In a trust zone the bonds
//! with peers without tickets end, since those may not know of a revocation and carry on.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use tokio::time::Instant;

use crate::{
    discovery::credential::Verdict,
    groups::types::{ids::MemberId, majority::is_majority},
    id::PeerId,
};

/// The time that the leader has to remove voters without tickets when the rest is not a quorum.
/// Beyond it the group goes offline with `TicketsExpired`.
const REMOVAL_GRACE: Duration = Duration::from_secs(1);
/// The time that a leader without a ticket has to transfer leadership. Beyond it the others close
/// their bonds with it.
const TRANSFER_GRACE: Duration = Duration::from_secs(5);

/// A peer whose tickets or record are missing for this long counts as having no ticket.
const MISSING_GRACE: Duration = Duration::from_secs(10);

/// Decides when missing or expired tickets have consequences. It does no I/O.
#[derive(Debug, Default)]
pub(super) struct TicketTracker {
    /// The peers whose tickets or records are missing, and since when.
    missing: BTreeMap<PeerId, Instant>,
    leader_without_ticket: Option<(PeerId, Instant)>,
    /// The time since which the voters with valid tickets have not formed a quorum.
    quorum_lost_since: Option<Instant>,
    /// True while the group refuses commands for lack of such a quorum.
    is_expired: bool,
}

/// A change in whether the voters with valid tickets form a quorum.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum TicketQuorumChange {
    Lost,
    Restored,
}

impl TicketTracker {
    /// Returns true while the group refuses commands because too few voters have tickets.
    pub(super) fn is_expired(&self) -> bool {
        self.is_expired
    }

    /// Returns true if a peer counts as having no ticket. `verdict` is `None` without its record.
    pub(super) fn lacks_ticket(
        &self,
        peer: &PeerId,
        verdict: Option<Verdict>,
        now: Instant,
    ) -> bool {
        match verdict {
            Some(Verdict::Valid(_)) => false,
            Some(Verdict::Invalid) => true,
            Some(Verdict::Pending) | None => {
                self.missing.get(peer).is_some_and(|since| *since + MISSING_GRACE <= now)
            }
        }
    }

    /// Tracks since when a peer's announced tickets or its record have been missing, so that it
    /// does not count as valid indefinitely. Returns the peers whose tickets are to be fetched.
    pub(super) fn track_missing(
        &mut self,
        verdicts: impl IntoIterator<Item = (PeerId, Option<Verdict>)>,
        now: Instant,
    ) -> Vec<PeerId> {
        let before = std::mem::take(&mut self.missing);
        let mut pending = Vec::new();
        for (peer, verdict) in verdicts {
            match verdict {
                Some(Verdict::Valid(_) | Verdict::Invalid) => continue,
                Some(Verdict::Pending) => pending.push(peer),
                None => {}
            }
            self.missing.insert(peer, before.get(&peer).copied().unwrap_or(now));
        }
        pending
    }

    /// Records the result of [`lacks_quorum`], and returns the change to report, if any.
    pub(super) fn check_quorum(
        &mut self,
        is_lost: bool,
        now: Instant,
    ) -> Option<TicketQuorumChange> {
        self.quorum_lost_since = is_lost.then(|| self.quorum_lost_since.unwrap_or(now));
        let is_expired = self.quorum_lost_since.is_some_and(|since| since + REMOVAL_GRACE <= now);
        if is_expired {
            self.leader_without_ticket = None;
        }

        match (std::mem::replace(&mut self.is_expired, is_expired), is_expired) {
            (false, true) => Some(TicketQuorumChange::Lost),
            (true, false) => Some(TicketQuorumChange::Restored),
            _ => None,
        }
    }

    /// Records that this member follows a leader without a ticket, or else `None`. Returns that
    /// leader if the bond with it is to be closed.
    pub(super) fn check_leader(&mut self, leader: Option<PeerId>, now: Instant) -> Option<PeerId> {
        match self.leader_without_ticket {
            Some((known, since)) if leader == Some(known) => {
                (since + TRANSFER_GRACE <= now).then_some(known)
            }
            _ => {
                self.leader_without_ticket = leader.map(|leader| (leader, now));
                None
            }
        }
    }
}

/// Returns true if those of the voters that have tickets are not a majority.
pub(super) fn lacks_quorum(
    voters: &BTreeSet<MemberId>,
    is_expired: impl Fn(&MemberId) -> bool,
) -> bool {
    // A sole voter does not check its own tickets.
    voters.len() > 1 && !is_majority(voters, |member| !is_expired(member))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::groups::worker::samples::{member, member_set, peer};

    #[test]
    fn missing_ticket_counts_as_none_after_its_grace() {
        let mut tickets = TicketTracker::default();
        let now = Instant::now();
        let verdicts = [(peer(1), Some(Verdict::Pending)), (peer(2), None)];
        assert_eq!(tickets.track_missing(verdicts, now), [peer(1)]);
        tickets.track_missing(verdicts, now + MISSING_GRACE / 2);
        assert!(!tickets.lacks_ticket(&peer(2), None, now + MISSING_GRACE / 2));
        assert!(tickets.lacks_ticket(&peer(2), None, now + MISSING_GRACE));
        tickets.track_missing([], now + MISSING_GRACE);
        assert!(!tickets.lacks_ticket(&peer(2), None, now + MISSING_GRACE));
        assert!(tickets.lacks_ticket(&peer(2), Some(Verdict::Invalid), now));
    }

    #[test]
    fn lost_quorum_is_reported_once_after_its_grace() {
        let mut tickets = TicketTracker::default();
        let now = Instant::now();
        let later = now + REMOVAL_GRACE;
        assert_eq!(tickets.check_quorum(true, now), None);
        assert_eq!(tickets.check_quorum(true, later), Some(TicketQuorumChange::Lost));
        assert_eq!((tickets.check_quorum(true, later), tickets.is_expired()), (None, true));
        assert_eq!(tickets.check_quorum(false, later), Some(TicketQuorumChange::Restored));
        assert_eq!(tickets.check_quorum(true, later), None);
    }

    #[test]
    fn each_leader_without_ticket_gets_its_own_grace() {
        let mut tickets = TicketTracker::default();
        let now = Instant::now();
        let (first, second) = (Some(peer(1)), Some(peer(2)));
        assert_eq!(tickets.check_leader(first, now), None);
        assert_eq!(tickets.check_leader(first, now + TRANSFER_GRACE), first);
        assert_eq!(tickets.check_leader(second, now + TRANSFER_GRACE), None);
        assert_eq!(tickets.check_leader(None, now + TRANSFER_GRACE * 2), None);
        assert_eq!(tickets.check_leader(second, now + TRANSFER_GRACE * 2), None);
    }

    #[test]
    fn quorum_needs_a_majority_with_tickets_unless_the_voter_is_alone() {
        let lacks = |voters| lacks_quorum(&member_set(voters), |voter| *voter == member(1));
        assert_eq!([lacks(&[1]), lacks(&[1, 2]), lacks(&[1, 2, 3])], [false, true, false]);
    }
}
