//! Members: opening, dissolving, being removed.

use super::*;

const OURS: fn() -> IncarnationId = || incarnation(1);

fn closed(stored: &[usize]) -> FormationView {
    let stored_by = stored.iter().map(|number| member(*number)).collect();
    FormationView { open: false, stored_by, ..led_by(0, OURS()) }
}

#[test]
fn a_strict_group_opens_once_all_voters_have_stored_the_membership() {
    let mut node = Node::inside(0, strict(3), closed(&[0]));
    assert_eq!(proposed(&node.view(closed(&[0, 1]))), []);
    assert_eq!(proposed(&node.view(closed(&[0, 1, 2]))), [FormationProposal::Open]);
    // Again if it does not show; and it is not given up any more.
    assert_eq!(proposed(&node.waits(ms(999))), []);
    assert!(node.waits(ms(60_000)).iter().all(|effect| {
        !matches!(effect, Effect::Propose(proposal) if *proposal != FormationProposal::Open)
    }));
}

#[test]
fn a_strict_group_that_cannot_open_is_dissolved() {
    let mut node = Node::inside(0, strict(3), closed(&[0, 1]));
    assert_eq!(proposed(&node.waits(ms(9_900))), []);
    assert_eq!(proposed(&node.waits(ms(200))), [FormationProposal::Dissolve]);
    // At once, if a founder is known to be gone.
    let mut node = Node::inside(0, strict(3), closed(&[0, 1]));
    node.bonded(idle(2));
    let again = FormationStatus { member: MemberId::new(&peer(2), 2), ..idle(2) };
    assert_eq!(proposed(&node.bonded(again)), [FormationProposal::Dissolve]);
    // When that is committed, all go.
    let dissolved = FormationView { dissolved: true, ..closed(&[0]) };
    assert_eq!(discarded(&node.view(dissolved)), Some(DiscardReason::Dissolved));
}

fn with_voters(configs: &[&[usize]], mut view: FormationView) -> FormationView {
    let set = |numbers: &&[usize]| numbers.iter().copied().map(member).collect();
    view.membership.configs = configs.iter().map(set).collect();
    view
}

#[test]
fn elastic_group_opens_at_once_or_waits_a_second_for_known_candidates() {
    for (candidates, delay) in [(0, 0), (2, 1000)] {
        let mut node = Node::new(0, elastic());
        node.formation.phase = Some(Phase::Member(MemberPhase::new(OURS())));
        (1..=candidates).for_each(|number| drop(node.bonded(idle(number))));
        let at_once = node.view(with_voters(&[&[0]], closed(&[0])));
        assert_eq!(proposed(&at_once).is_empty(), delay > 0);
        assert_eq!(proposed(&[at_once, node.waits(ms(delay))].concat()), [FormationProposal::Open]);
    }
}

#[test]
fn a_strict_group_does_not_open_with_too_few_voters_or_a_joint_configuration() {
    for configs in [&[&[0][..]][..], &[&[0], &[0, 1, 2]]] {
        let mut node = Node::inside(0, strict(3), with_voters(configs, closed(&[0, 1, 2])));
        assert_eq!(proposed(&node.waits(ms(10_500))), [FormationProposal::Dissolve]);
    }
}

#[test]
fn a_founding_dissolves_for_an_older_one_and_for_an_open_one() {
    for (rival, open, dissolves) in [(0, false, true), (2, false, false), (2, true, true)] {
        let mut node = Node::inside(0, strict(3), closed(&[0]));
        let effects = node.bonded(FormationStatus { open, ..leading(3, incarnation(rival)) });
        assert_eq!(proposed(&effects) == [FormationProposal::Dissolve], dissolves);
    }
}

#[test]
fn a_member_leaves_a_leaderless_founding_only_before_its_promise() {
    let leaves = |configs| {
        let view = FormationView { open: false, ..following(1, 0, OURS()) };
        let effects = Node::inside(1, strict(3), with_voters(configs, view)).waits(ms(60_000));
        effects.iter().any(|effect| matches!(effect, Effect::Abandon { log_end: Some(5), .. }))
    };
    assert!(leaves(&[&[0]]) && leaves(&[&[0], &[0, 1, 2]]));
    assert!(!leaves(&[&[0, 1, 2]]) && !leaves(&[&[0, 1, 2], &[0, 1, 2, 3, 4]]));
}

#[test]
fn dissolution_claim_is_ignored_for_an_open_group() {
    let gone = || Message::Gone { incarnation: OURS(), ending: IncarnationEnd::Dissolved };
    let mut node = Node::inside(0, strict(3), following(0, 1, OURS()));
    node.bonded(leading(1, OURS()));
    assert_eq!(discarded(&node.receives(1, gone())), None);
    let mut closed = Node::inside(0, strict(3), closed(&[0]));
    closed.bonded(idle(1));
    assert_eq!(discarded(&closed.receives(1, gone())), Some(DiscardReason::Dissolved));
}

fn removed(at: u64) -> Message {
    removed_in(0, at)
}

fn removed_in(term: u64, at: u64) -> Message {
    Message::Removed { incarnation: OURS(), member: member(0), term, at }
}

#[test]
fn removal_notice_is_accepted_only_from_the_leader() {
    let inside = || {
        let mut node = Node::inside(0, strict(3), following(0, 1, OURS()));
        node.bonded(leading(1, OURS()));
        node
    };
    assert_eq!(discarded(&inside().receives(1, removed(2))), Some(DiscardReason::Removed));
    // By a membership that this member knows already, or by one before it.
    assert_eq!(discarded(&inside().receives(1, removed(1))), None);
    // A member that follows, one that is in another incarnation, and one that only says it leads.
    let follows = FormationStatus { leading: false, ..leading(2, OURS()) };
    for other in [follows, leading(2, incarnation(2)), leading(2, OURS())] {
        let mut node = inside();
        node.bonded(other);
        assert_eq!(discarded(&node.receives(2, removed(2))), None);
    }
}

#[test]
fn joiner_that_was_never_added_gets_a_removal_notice() {
    // It has the log up to there, and the leader that would take it in is lost.
    let mut view = following(0, 1, OURS());
    view.membership.configs = vec![[member(1), member(2), member(3)].into()];
    let inside = || {
        let mut node = Node::inside(0, elastic(), view.clone());
        node.bonded(leading(1, OURS()));
        node
    };
    assert_eq!(discarded(&inside().waits(ms(60_000))), None);
    assert_eq!(discarded(&inside().receives(1, removed(0))), None);
    assert_eq!(discarded(&inside().receives(1, removed(1))), Some(DiscardReason::Removed));
}

#[test]
fn later_leader_can_revoke_an_uncommitted_membership() {
    // It is named by an entry that a leader of term 4 has logged, and that nobody else has.
    let mut view = following(0, 1, OURS());
    (view.term, view.membership.term, view.membership.at) = (4, 4, 20);
    let inside = || {
        let mut node = Node::inside(0, elastic(), view.clone());
        node.bonded(leading(1, OURS()));
        node
    };
    for (term, ending) in [(3, None), (4, None), (5, Some(DiscardReason::Removed))] {
        assert_eq!(discarded(&inside().receives(1, removed_in(term, 12))), ending);
    }
}

#[test]
fn removal_notice_from_a_leader_never_followed_is_accepted() {
    let mut node = Node::inside(0, strict(3), following(0, 1, OURS()));
    node.bonded(leading(1, OURS()));
    node.bonded(leading(2, OURS()));
    assert_eq!(discarded(&node.receives(2, removed(2))), None);
    // The one before has stepped down by now.
    node.bonded(FormationStatus { leading: false, ..leading(1, OURS()) });
    assert_eq!(discarded(&node.receives(2, removed(2))), Some(DiscardReason::Removed));
    // It is the leader itself.
    let mut leader = Node::inside(0, strict(3), led_by(0, OURS()));
    leader.bonded(leading(1, OURS()));
    assert_eq!(discarded(&leader.receives(1, removed(2))), None);
}

#[test]
fn leader_sends_and_repeats_removal_notices() {
    let mut node = Node::inside(0, elastic(), led_by(0, OURS()));
    let stray = FormationStatus { leading: false, ..leading(3, OURS()) };
    let notified = Message::Removed { incarnation: OURS(), member: member(3), term: 0, at: 1 };
    assert_eq!(sent(&node.bonded(stray)), [(3, notified.clone())]);
    assert_eq!(sent(&node.waits(ms(900))), []);
    assert_eq!(sent(&node.waits(ms(200))), [(3, notified)]);
}

#[test]
fn member_leaves_when_the_membership_excludes_it() {
    let mut node = Node::inside(0, elastic(), following(0, 1, OURS()));
    let mut without = following(0, 1, OURS());
    without.membership.configs = vec![[member(1), member(2)].into()];
    without.membership.committed = false;
    assert_eq!(discarded(&node.view(without.clone())), None);
    without.membership.committed = true;
    assert_eq!(discarded(&node.view(without)), Some(DiscardReason::Removed));
}

#[test]
fn observer_leaves_once_all_voters_are_gone() {
    let reader = |config| {
        let mut view = following(5, 0, OURS());
        view.membership.learners = [member(5)].into();
        let mut node = Node::inside(5, Config { observer: true, ..config }, view);
        node.on(Input::Candidates((0..4).map(peer).collect()));
        (0..3).for_each(|voter| drop(node.bonded(leading(voter, OURS()))));
        node
    };
    let again =
        |number| FormationStatus { member: MemberId::new(&peer(number), 2), ..idle(number) };
    let gone = |node: &mut Node, number| node.on(Input::Unbonded(peer(number)));

    // All have begun anew: that is sure.
    for config in [strict(3), elastic()] {
        let mut node = reader(config);
        for voter in [0, 1] {
            assert_eq!(discarded(&node.bonded(again(voter))), None);
        }
        assert_eq!(discarded(&node.bonded(again(2))), Some(DiscardReason::Deserted));
    }

    // They are out of sight: an elastic group begins without them, if somebody is there to do it.
    let mut node = reader(elastic());
    (0..3).for_each(|voter| drop(gone(&mut node, voter)));
    assert_eq!(discarded(&node.waits(ms(60_000))), None);
    node.bonded(idle(4));
    assert_eq!(discarded(&node.waits(ms(14_900))), None);
    assert_eq!(discarded(&node.waits(ms(200))), Some(DiscardReason::Deserted));

    // A strict one only when there are enough, and nobody would wait for those who voted.
    let strict_reader = || {
        let mut node = reader(strict(3));
        (0..3).for_each(|voter| drop(gone(&mut node, voter)));
        (3..5).for_each(|founder| drop(node.bonded(idle(founder))));
        node
    };
    let dead = || Input::Dead((0..3).map(peer).collect());
    let forgotten = || Input::Candidates([peer(3), peer(4), peer(6)].into());
    for all_gone in [dead(), forgotten()] {
        let mut node = strict_reader();
        assert_eq!(discarded(&node.waits(ms(60_000))), None);
        assert_eq!(discarded(&node.on(all_gone)), None, "two wait, and three are needed");
        assert_eq!(discarded(&node.bonded(idle(6))), Some(DiscardReason::Deserted));
    }

    // One of them is back in time.
    let mut node = reader(elastic());
    (0..3).for_each(|voter| drop(gone(&mut node, voter)));
    node.bonded(idle(4));
    node.waits(ms(10_000));
    node.bonded(leading(1, OURS()));
    assert_eq!(discarded(&node.waits(ms(60_000))), None);
}

#[test]
fn dead_voters_of_a_membership_from_before_a_join_are_no_lost_quorum() {
    for (number, is_reported) in [(0, true), (5, false)] {
        let view = FormationView { is_stranded: true, ..following(number, 1, OURS()) };
        let mut node = Node::inside(number, strict(3), view);
        let restarted =
            |number| FormationStatus { member: MemberId::new(&peer(number), 2), ..idle(number) };
        let effects =
            [idle(1), idle(2), restarted(1), restarted(2)].map(|status| node.bonded(status));
        let lost = FormationEvent::QuorumUnrecoverable { incarnation: OURS(), dead: 2, voters: 3 };
        assert_eq!(effects.concat().contains(&Effect::Event(lost)), is_reported);
    }
}

#[test]
fn unknown_sessions_are_a_lost_quorum_only_with_bonds_and_without_a_leader() {
    for (is_bonded, is_stranded) in [(false, false), (false, true), (true, false), (true, true)] {
        let view = FormationView { is_stranded, ..following(0, 1, OURS()) };
        let mut node = Node::inside(0, strict(3), view.clone());
        for voter in [1, 2] {
            node.bonded(idle(voter));
            if !is_bonded {
                node.on(Input::Unbonded(peer(voter)));
            }
        }
        let voters = [member(0), MemberId::new(&peer(1), 2), MemberId::new(&peer(2), 2)];
        let membership =
            LoggedMembership { configs: vec![voters.into()], ..view.membership.clone() };
        let effects = node.view(FormationView { membership, ..view });
        let lost = FormationEvent::QuorumUnrecoverable { incarnation: OURS(), dead: 2, voters: 3 };
        assert_eq!(effects.contains(&Effect::Event(lost)), is_bonded && is_stranded);
        let effects = node.bonded(leading(3, incarnation(99)));
        assert_eq!(discarded(&effects).is_some(), is_bonded && is_stranded);
    }
}
