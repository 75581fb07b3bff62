//! Decides what a host does next about one group, without I/O.

use crate::{groups::ListedMember, id::PeerId};

/// A host's member of one group.
#[derive(Clone, Debug)]
pub(super) struct LocalCopy {
    pub(super) is_stored: bool,
    /// The leader, while the member is online and its state is the group's.
    pub(super) leader: Option<PeerId>,
    /// `None` during a membership change.
    pub(super) members: Option<Vec<ListedMember>>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum PlacementStep {
    Join,
    /// Gives up a join that the plan no longer has.
    Close,
    Evict(PeerId),
    /// Asks this leader for the leadership.
    RequestLead(PeerId),
}

impl LocalCopy {
    /// Returns true if the voters are the planned holders, and there is no other member.
    pub(super) fn is_settled(&self, planned: &[PeerId]) -> bool {
        self.members.as_ref().is_some_and(|members| {
            members.len() == planned.len()
                && members.iter().all(|member| member.votes && planned.contains(&member.peer))
        })
    }
}

/// `planned` has the leader first.
///
/// No host gives up a stored copy by its own plan, which may be outdated. Only the group's leader removes a
/// member, and only while each planned holder has caught up. So even under a wrong plan a group keeps its quorum
/// of current copies.
pub(super) fn next_step(
    me: PeerId,
    planned: &[PeerId],
    copy: Option<&LocalCopy>,
) -> Option<PlacementStep> {
    let is_holder = planned.contains(&me);
    let Some(copy) = copy else { return is_holder.then_some(PlacementStep::Join) };
    if !is_holder && !copy.is_stored {
        return Some(PlacementStep::Close);
    }

    let leader = copy.leader?;
    let members = copy.members.as_ref()?;
    if leader != me {
        // The planned leader asks, since only it knows that it is not about to stop.
        let is_due = planned.first() == Some(&me) && copy.is_settled(planned);
        return is_due.then_some(PlacementStep::RequestLead(leader));
    }

    let has_caught_up = |holder: &PeerId| {
        members.iter().any(|member| member.peer == *holder && member.is_caught_up)
    };
    let may_evict = planned.iter().all(has_caught_up);
    #[cfg(any(test, feature = "faults"))]
    let may_evict = may_evict
        || crate::test_hooks::faults::is_present(crate::test_hooks::faults::Fault::EvictsEarly);
    if !may_evict {
        return None;
    }

    // A learner could otherwise get the vote of the next, and a silent voter adds nothing to the quorum.
    let others = members.iter().filter(|member| !planned.contains(&member.peer));
    let first =
        others.min_by_key(|member| (member.votes, member.is_caught_up, member.peer == me))?;
    Some(PlacementStep::Evict(first.peer))
}

#[cfg(test)]
mod tests {
    use iroh::SecretKey;

    use super::{PlacementStep::*, *};

    fn host(name: char) -> PeerId {
        SecretKey::from_bytes(&[name as u8; 32]).public()
    }

    /// The step of host `a`. In `members`, a learner is followed by `?`, and one that lags by `-`.
    fn step(planned: &str, leader: char, members: &str) -> Option<PlacementStep> {
        let member = |word: &str| ListedMember {
            peer: host(word.chars().next().unwrap()),
            votes: !word.contains('?'),
            is_caught_up: !word.contains('-'),
        };
        let members = Some(members.split(' ').map(member).collect());
        let copy = LocalCopy { is_stored: true, leader: Some(host(leader)), members };
        next_step(host('a'), &Vec::from_iter(planned.chars().map(host)), Some(&copy))
    }

    #[test]
    fn only_the_leader_evicts_and_only_when_all_holders_have_caught_up() {
        assert_eq!(step("abd", 'a', "a b c"), None);
        assert_eq!(step("abd", 'a', "a b c d?-"), None);
        assert_eq!(step("abd", 'a', "a b- c d?"), None);
        assert_eq!(step("abd", 'b', "a b c d?"), None);
        assert_eq!(step("abd", 'a', "a b c d?"), Some(Evict(host('c'))));
    }

    #[test]
    fn learners_go_first_then_silent_voters_and_the_leader_last() {
        assert_eq!(step("def", 'a', "a b c- d? e? f? g?"), Some(Evict(host('g'))));
        assert_eq!(step("def", 'a', "a b c- d? e? f?"), Some(Evict(host('c'))));
        assert_eq!(step("def", 'a', "a b d e? f?"), Some(Evict(host('b'))));
        assert_eq!(step("def", 'a', "a d e f?"), Some(Evict(host('a'))));
    }

    #[test]
    fn planned_leader_asks_once_the_members_are_settled() {
        assert_eq!(step("abd", 'b', "a b c d?"), None);
        assert_eq!(step("abd", 'b', "a b d"), Some(RequestLead(host('b'))));
        assert_eq!(step("dba", 'b', "a b d"), None);
    }

    #[test]
    fn holder_joins_and_only_a_copy_without_a_log_is_closed() {
        let planned = [host('b')];
        assert_eq!(next_step(host('b'), &planned, None), Some(Join));
        assert_eq!(next_step(host('a'), &planned, None), None);

        let copy = |is_stored| LocalCopy { is_stored, leader: None, members: None };
        assert_eq!(next_step(host('a'), &planned, Some(&copy(false))), Some(Close));
        assert_eq!(next_step(host('a'), &planned, Some(&copy(true))), None);
    }
}
