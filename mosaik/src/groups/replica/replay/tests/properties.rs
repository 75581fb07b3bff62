//! The promises of a replay, for random histories.

use proptest::{
    prelude::*,
    test_runner::{Config, RngSeed},
};

use super::*;
use crate::groups::replica::state::ApplyOutcomeKind;

/// Calls of up to three commands; `true` pushes a new number.
fn script() -> impl Strategy<Value = Vec<Vec<bool>>> {
    prop::collection::vec(prop::collection::vec(prop::bool::weighted(0.6), 1..4), 0..12)
}

/// Runs a script in one session, and returns the numbers that it has popped.
fn run(half: &mut Half, session: u64, script: &[Vec<bool>]) -> Vec<u64> {
    let (mut seen, mut next) = (half.numbers(), session * 1000);
    for call in script {
        let edit = |is_push: &bool| {
            next += 1;
            seen.extend(is_push.then_some(next));
            if *is_push { Edit::Push(next) } else { Edit::Pop }
        };
        half.call(session, &call.iter().map(edit).collect::<Vec<_>>());
    }
    let left = half.numbers();
    seen.into_iter().filter(|number| !left.contains(number)).collect()
}

fn parent(script: &[Vec<bool>]) -> Half {
    let mut parent = Half::founded(1, LARGE_LIMIT);
    run(&mut parent, 1, script);
    parent
}

fn sorted(mut numbers: Vec<u64>) -> Vec<u64> {
    numbers.sort_unstable();
    numbers
}

proptest! {
    #![proptest_config(Config { cases: 48, rng_seed: RngSeed::Fixed(26), failure_persistence: None, ..Config::default() })]

    #[test]
    fn untouched_halves_join_without_a_change(past in script()) {
        let parent = parent(&past);
        let (mut winner, loser) = (parent.reformed(2), parent.reformed(3));
        prop_assert!(winner.absorb(&loser).is_empty());
        prop_assert!(winner.log.entries.is_empty());
        prop_assert_eq!(winner.numbers(), parent.numbers());
    }

    #[test]
    fn a_call_that_both_halves_applied_counts_once(past in script(), more in script()) {
        let mut winner = parent(&past);
        let mut loser = winner.reformed(2);
        winner.push(1, [7]);
        loser.push(1, [7, 8]);
        run(&mut winner, 2, &more);
        let expected = [winner.numbers(), vec![8]].concat();
        prop_assert_eq!(winner.absorb(&loser).same, 1);
        // The caller has no response yet, and sends the call again.
        winner.log(call(0, SessionId(1), past.len() as u64 + 2, &[Edit::Push(8)]));
        prop_assert_eq!(winner.numbers(), expected);
    }

    #[test]
    fn versions_only_grow(past in script(), ours in script(), theirs in script(), repeats in 0..9) {
        let mut winner = parent(&past);
        let mut loser = winner.reformed(2);
        prop_assert_eq!(loser.replica.index(), winner.replica.index());
        run(&mut winner, 2, &ours);
        run(&mut loser, 3, &theirs);
        // These consume indices, and are not replayed.
        (0..repeats).for_each(|_| loser.log(call(0, SessionId(9), 1, &[Edit::Pop])));
        let highest = winner.replica.index().max(loser.replica.index());
        winner.absorb(&loser);
        prop_assert!(winner.replica.index() >= highest + u64::from(!theirs.is_empty()));
    }

    #[test]
    fn only_pops_made_by_both_halves_change(past in script(), ours in script(), theirs in script()) {
        let mut winner = parent(&past);
        let mut loser = winner.reformed(2);
        let (popped, mut twice) = (run(&mut winner, 2, &ours), run(&mut loser, 3, &theirs));
        twice.retain(|number| popped.contains(number));
        let report = winner.absorb(&loser);
        let change = |changed: &ChangedCommand| (changed.command(), changed.before(), changed.after());
        let expected = twice.iter().map(|number| (Ok(Edit::Pop), Ok(Some(*number)), Ok(None::<u64>)));
        prop_assert_eq!(Vec::from_iter(report.changed.iter().map(change)), Vec::from_iter(expected));
        prop_assert_eq!(report.same as usize + twice.len(), theirs.concat().len());
    }

    #[test]
    fn an_interrupted_or_repeated_replay_ends_alike(past in script(), theirs in script(), cut in 0..9_usize) {
        let (mut winner, mut straight) = (parent(&past), parent(&past));
        let mut loser = winner.reformed(2);
        run(&mut loser, 3, &theirs);
        for batch in winner.batches(&loser).iter().take(cut) {
            winner.commit(batch);
            winner.commit(batch);
        }
        winner.absorb(&loser);
        straight.absorb(&loser);
        prop_assert_eq!(winner.numbers(), straight.numbers());
    }

    #[test]
    fn three_halves_keep_the_same_elements_in_any_order(past in script(), scripts in [script(), script(), script()]) {
        let parent = parent(&past);
        let half = |at: usize| {
            let mut half = parent.reformed(at as u64 + 2);
            run(&mut half, at as u64 + 2, &scripts[at]);
            half
        };
        let mut direct = half(0);
        direct.absorb(&half(1));
        direct.absorb(&half(2));
        // The first half reaches the last on two ways.
        let (mut middle, mut last) = (half(1), half(2));
        middle.absorb(&half(0));
        last.absorb(&half(0));
        last.absorb(&middle);
        prop_assert_eq!(sorted(direct.numbers()), sorted(last.numbers()));
    }
}

/// The guide says so.
#[test]
fn command_order_depends_on_the_merge_order_of_three_halves() {
    let half = |number| {
        let mut half = Half::founded(number, LARGE_LIMIT);
        half.push(number, [number]);
        half
    };
    for order in [[1, 2, 3], [1, 3, 2]] {
        let [mut winner, second, third] = order.map(half);
        winner.absorb(&second);
        winner.absorb(&third);
        assert_eq!(winner.numbers(), order);
    }
}

#[test]
fn a_call_with_different_responses_in_the_two_halves_is_reported_once() {
    let mut winner = Half::founded(1, LARGE_LIMIT);
    winner.push(1, [5, 6]);
    let mut loser = winner.reformed(2);
    winner.call(2, &[Edit::Pop]);
    winner.call(1, &[Edit::Pop]);
    loser.call(1, &[Edit::Pop]);
    let [changed] = &winner.absorb(&loser).changed[..] else { panic!() };
    assert_eq!((changed.before(), changed.after()), (Ok(Some(5_u64)), Ok(Some(6_u64))));
    assert!(winner.absorb(&loser).is_empty());
}

#[test]
fn a_third_half_with_a_copy_of_a_call_does_not_hide_that_its_caller_got_another_response() {
    for is_in_winner in [true, false] {
        let mut winner = Half::founded(1, LARGE_LIMIT);
        winner.push(1, [5, 6]);
        let mut callers = winner.reformed(2);
        winner.call(2, &[Edit::Pop]);
        let mut third = winner.reformed(3);
        third.call(1, &[Edit::Pop]);
        third.push(3, [7]);
        if is_in_winner {
            winner.call(1, &[Edit::Pop]);
        }
        callers.call(1, &[Edit::Pop]);
        assert_eq!(winner.absorb(&third).changed, []);
        let [changed] = &winner.absorb(&callers).changed[..] else { panic!() };
        assert_eq!((changed.before(), changed.after()), (Ok(Some(5_u64)), Ok(Some(6_u64))));
    }
}

#[test]
fn the_response_to_a_call_in_flight_is_kept_if_another_member_hands_it_over() {
    let (mut winner, mut loser) = (Half::founded(1, LARGE_LIMIT), Half::founded(2, LARGE_LIMIT));
    loser.push(2, [5, 6]);
    loser.call(2, &[Edit::Pop]);
    winner.absorb(&loser);
    let mut outcomes = Vec::new();
    winner.replica.recall(SessionId(2), &mut outcomes);
    let last = outcomes.last().unwrap();
    assert!(last.sequence == 3 && matches!(last.kind, ApplyOutcomeKind::Repeated(_)), "{last:?}");
}

#[test]
fn a_panic_in_a_replay_is_reported_and_an_earlier_one_is_not_retried() {
    let (mut winner, mut loser) = (Half::founded(1, LARGE_LIMIT), Half::founded(2, LARGE_LIMIT));
    winner.push(1, [1]);
    loser.call(2, &[Edit::PushFirst(2)]);
    loser.push(2, [3]);
    let report = winner.absorb(&loser);
    let reason = DropReason::Refused { index: 1_u64.into() };
    assert_eq!(report.dropped, [DroppedCalls { caller: peer(2), calls: 1, reason }]);
    assert_eq!(winner.numbers(), [1, 3]);

    let mut loser = winner.reformed(3);
    loser.call(3, &[Edit::PushFirst(4)]);
    winner.call(1, &[Edit::Pop, Edit::Pop]);
    assert!(winner.absorb(&loser).is_empty());
    assert!(winner.numbers().is_empty());
}
