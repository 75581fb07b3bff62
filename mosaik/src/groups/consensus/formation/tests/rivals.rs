//! Two incarnations meet.

use super::*;

fn led(number: usize, of: u64, index: u64) -> FormationView {
    FormationView { logged: index, applied: index, ..led_by(number, incarnation(of)) }
}

fn score(of: u64, index: u64) -> ContestScore {
    ContestScore { incarnation: incarnation(of), index, voters: 3 }
}

fn challenge(of: u64, index: u64, challenged: u64) -> Message {
    let challenged = incarnation(challenged);
    Message::Challenge {
        nonce: 7,
        challenger: score(of, index),
        challenged,
        history: Box::default(),
    }
}

const fn yields(winner: IncarnationId) -> FormationProposal {
    FormationProposal::Yield { winner }
}

#[test]
fn the_older_incarnation_challenges_the_younger_one() {
    let mut older = Node::inside(0, elastic(), led(0, 1, 10));
    let messages = sent(&older.bonded(leading(3, incarnation(2))));
    let [(3, Message::Challenge { challenger, challenged, .. })] = messages[..] else {
        panic!("{messages:?}")
    };
    assert_eq!((challenger, challenged), (score(1, 10), incarnation(2)));
    assert_eq!(sent(&older.waits(ms(900))), []);
    assert_eq!(sent(&older.waits(ms(200))).len(), 1);
    let mut younger = Node::inside(0, elastic(), led(0, 2, 10));
    younger.bonded(leading(3, incarnation(1)));
    assert_eq!(sent(&younger.waits(ms(5_000))), []);
}

#[test]
fn challenged_leader_decides_by_its_current_score() {
    let checked = |theirs: u64, index: u64| {
        let mut node = Node::inside(0, elastic(), led(0, 5, 10));
        node.bonded(leading(3, incarnation(theirs)));
        let effects = node.receives(3, challenge(theirs, index, 5));
        (proposed(&effects), sent(&effects))
    };
    assert_eq!(checked(1, 11), (vec![yields(incarnation(1))], vec![]));
    let prevails = Message::Prevail { nonce: 7, winner: score(5, 10), loser: incarnation(1) };
    assert_eq!(checked(1, 9), (vec![], vec![(3, prevails)]));
    // Of equals the older one.
    assert_eq!(checked(1, 10), (vec![yields(incarnation(1))], vec![]));
    assert_eq!(checked(6, 10).0, []);
}

#[test]
fn challenge_is_ignored_by_followers_and_other_incarnations() {
    let mut follower = Node::inside(0, elastic(), following(0, 1, incarnation(5)));
    follower.bonded(leading(3, incarnation(1)));
    assert_eq!(proposed(&follower.receives(3, challenge(1, 99, 5))), []);
    let mut other = Node::inside(0, elastic(), led(0, 5, 10));
    other.bonded(leading(3, incarnation(1)));
    assert_eq!(proposed(&other.receives(3, challenge(1, 99, 4))), []);
}

#[test]
fn challenger_yields_only_to_a_timely_matching_response() {
    let prevails = |nonce| Message::Prevail { nonce, winner: score(2, 20), loser: incarnation(1) };
    let challenged = || {
        let mut node = Node::inside(0, elastic(), led(0, 1, 10));
        let messages = sent(&node.bonded(leading(3, incarnation(2))));
        let Message::Challenge { nonce, .. } = messages[0].1 else { panic!("{messages:?}") };
        (node, nonce)
    };
    let (mut node, nonce) = challenged();
    assert_eq!(proposed(&node.receives(3, prevails(nonce.wrapping_add(1)))), []);
    assert_eq!(proposed(&node.receives(3, prevails(nonce))), [yields(incarnation(2))]);
    let (mut late, nonce) = challenged();
    late.waits(ms(1_100));
    assert_eq!(proposed(&late.receives(3, prevails(nonce))), []);
}

#[test]
fn loser_keeps_its_log_until_the_winner_is_confirmed_alive() {
    let yielded = |view: FormationView| FormationView { yielded_to: Some(incarnation(2)), ..view };
    let lost = Some(DiscardReason::Yielded { winner: incarnation(2) });
    let mut node = Node::inside(0, elastic(), yielded(following(0, 1, incarnation(1))));
    assert_eq!(discarded(&node.waits(ms(60_000))), None);
    assert_eq!(discarded(&node.bonded(leading(3, incarnation(2)))), lost);
    // The leader goes last, and then hands its log over.
    let mut leader = Node::inside(0, elastic(), yielded(led(0, 1, 10)));
    assert_eq!(discarded(&leader.bonded(leading(3, incarnation(2)))), None);
    let effects = leader.waits(ms(1_000));
    assert_eq!(discarded(&effects), lost);
    let effects = leader.on(Input::Renewed(MemberId::new(&peer(0), 2)));
    let handover =
        Effect::HandOver { leader: peer(3), incarnation: incarnation(2), has_lost: true };
    assert!(effects.contains(&handover), "{effects:?}");
}

#[test]
fn loser_revokes_its_yield_if_the_winner_is_gone() {
    let yielded = FormationView { yielded_to: Some(incarnation(2)), ..led(0, 1, 10) };
    let mut node = Node::inside(0, elastic(), yielded);
    assert_eq!(proposed(&node.waits(ms(14_900))), []);
    assert_eq!(proposed(&node.waits(ms(200))), [yields(incarnation(1))]);
}

#[test]
fn oldest_incarnation_breaks_a_cycle_of_yields() {
    let taken_back = |ours: u64, theirs: u64| {
        let yielded = FormationView { yielded_to: Some(incarnation(theirs)), ..led(0, ours, 10) };
        let mut node = Node::inside(0, elastic(), yielded);
        let other = leading(3, incarnation(theirs));
        let other = FormationStatus { yielded_to: Some(incarnation(ours)), ..other };
        proposed(&node.bonded(other))
    };
    assert_eq!(taken_back(1, 2), [yields(incarnation(1))]);
    assert_eq!(taken_back(2, 1), []);
}

#[test]
fn yield_chain_is_followed_past_departed_incarnations() {
    let mut view = led(0, 3, 1);
    view.yielded_to = Some(incarnation(2));
    let mut node = Node::inside(0, elastic(), view);
    let between =
        FormationStatus { yielded_to: Some(incarnation(1)), ..leading(3, incarnation(2)) };
    node.bonded(between);
    assert_eq!(discarded(&node.waits(ms(2_000))), None);
    node.bonded(idle(3));
    let winner = incarnation(1);
    let met = node.bonded(leading(4, winner));
    assert_eq!(discarded(&met), Some(DiscardReason::Yielded { winner }));
}

#[test]
fn a_loser_releases_its_log_once_the_application_reads_the_next_one() {
    let (ours, winner) = (incarnation(1), incarnation(2));
    let yielded = FormationView { yielded_to: Some(winner), ..following(0, 1, ours) };
    let mut node = Node::inside(0, elastic(), yielded);
    node.bonded(leading(3, winner));
    node.on(Input::Renewed(member(0)));
    let accepted =
        Input::HandedOver(winner, crate::groups::consensus::formation::HandoverOutcome::Accepted);
    assert_eq!(started(&node.on(accepted)), Some(false));

    // The last membership in the log adds another learner, and is not committed.
    let mut view = following(0, 3, winner);
    view.membership.committed = false;
    let releases =
        |effects: Vec<Effect>| effects.iter().any(|effect| matches!(effect, Effect::Release));
    assert!(!releases(node.view(view.clone())));
    assert!(releases(node.view(FormationView { is_revealed: true, ..view })));
}

#[test]
fn member_without_a_quorum_waits_for_its_majority_before_it_leaves_for_a_rival() {
    for (does_return, expected) in [(true, None), (false, Some(DiscardReason::Reforming))] {
        let view = FormationView { is_stranded: true, ..following(0, 1, incarnation(1)) };
        let mut node = Node::inside(0, elastic(), view);
        node.waits(ms(5_000));
        assert_eq!(discarded(&node.bonded(leading(3, incarnation(2)))), None);
        assert_eq!(discarded(&node.waits(ms(400))), None);
        if does_return {
            node.bonded(leading(1, incarnation(1)));
        }
        assert_eq!(discarded(&node.waits(ms(200))), expected);
    }
}
