use clap::ValueEnum;
use rand::{RngExt, SeedableRng, rngs::StdRng};

use super::{
    super::model::{ObjectAction::*, WorkloadKind},
    OperationResult::*,
    *,
};

fn op(from: u64, to: u64, action: ObjectAction, result: OperationResult) -> ClientOperation {
    ClientOperation { node: 0, key: 0, action, result, invoked_us: from, returned_us: to }
}

fn found(writes: u64, value: i64) -> OperationResult {
    Found(ObjectState { writes, values: [value, 0, 0, 0] })
}

fn holds(history: &[ClientOperation]) -> bool {
    let verdict = check(history, SEARCH_LIMIT);
    assert_ne!(verdict, Linearizability::Undecided);
    verdict == Linearizability::Holds
}

#[test]
fn a_read_may_miss_a_write_only_until_it_returns() {
    let write = op(0, 5, Write(7), found(0, 0));
    assert!(holds(&[write, op(4, 9, Read, found(0, 0))]));
    assert!(!holds(&[write, op(6, 9, Read, found(0, 0))]));
}

#[test]
fn reads_neither_go_back_nor_see_the_future() {
    let write = op(2, 20, Write(7), found(0, 0));
    assert!(!holds(&[write, op(3, 4, Read, found(1, 7)), op(5, 6, Read, found(0, 0))]));
    assert!(!holds(&[write, op(0, 1, Read, found(1, 7))]));
}

#[test]
fn a_write_counts_as_often_as_its_result_allows() {
    for (result, allowed) in
        [(found(0, 0), 1..=1), (Committed, 1..=1), (Refused, 0..=0), (Unknown, 0..=1)]
    {
        for times in 0..3 {
            let read = op(2, 3, Read, found(times, 5 * times as i64));
            assert_eq!(holds(&[op(0, 1, Add(5), result), read]), allowed.contains(&times));
        }
    }
}

#[test]
fn an_unknown_write_may_come_late_but_not_vanish() {
    let write = op(0, 1, Insert(7), Unknown);
    assert!(holds(&[write, op(2, 3, Read, found(0, 0)), op(4, 5, Read, found(0, 7))]));
    assert!(!holds(&[write, op(2, 3, Read, found(0, 7)), op(4, 5, Read, found(0, 0))]));
}

#[test]
fn two_swaps_of_one_value_do_not_both_succeed() {
    let swap = |new, result| op(0, 9, CompareSwap { expected: 0, new }, result);
    assert!(holds(&[swap(1, found(1, 2)), swap(2, found(0, 0))]));
    assert!(!holds(&[swap(1, found(0, 0)), swap(2, found(0, 0))]));
}

#[test]
fn half_a_transfer_is_rejected() {
    let transfer = op(0, 9, Transfer { from: 0, to: 1, amount: 5 }, found(0, 0));
    let read = |values| op(1, 2, Read, Found(ObjectState { writes: 1, values }));
    assert!(holds(&[transfer, read([-5, 5, 0, 0])]));
    assert!(!holds(&[transfer, read([-5, 0, 0, 0])]));
}

#[test]
fn keys_are_independent() {
    let insert = op(0, 1, Insert(7), found(0, 0));
    let other = |value| ClientOperation { key: 1, ..op(2, 3, Read, found(0, value)) };
    assert!(holds(&[insert, other(0)]));
    assert!(!holds(&[insert, other(7)]));
}

#[test]
fn a_search_beyond_its_limit_is_undecided() {
    let mut history: Vec<_> = (1..20).map(|value| op(0, 1, Insert(value), Unknown)).collect();
    history.push(op(2, 3, Read, found(0, 99)));
    assert_eq!(check(&history, 100), Linearizability::Undecided);
}

/// The definition of linearizability, without any pruning.
fn has_order(rest: &[ClientOperation], state: ObjectState) -> bool {
    rest.iter().all(|it| it.result == Unknown)
        || (0..rest.len()).any(|index| {
            let mut rest = rest.to_vec();
            let first = rest.remove(index);
            rest.iter().all(|it| it.result == Unknown || it.returned_us >= first.invoked_us)
                && first.found().is_none_or(|found| found == state)
                && has_order(&rest, state.after(first.action))
        })
}

#[test]
fn the_search_agrees_with_trying_every_order() {
    let (mut rng, mut valid) = (StdRng::seed_from_u64(1), 0);
    for workload in WorkloadKind::value_variants().iter().cycle().take(4_000) {
        let (mut state, mut history) = (ObjectState::default(), Vec::new());
        for step in 0..7 {
            let action = if rng.random() { Read } else { workload.write(1, state, &mut rng) };
            let result = [Unknown, Committed, Found(state)][rng.random_range(0..8).min(2)];
            let from = step * 3 + rng.random_range(0..10);
            history.push(op(from, from + rng.random_range(0..8), action, result));
            // Some writes are lost.
            state = if rng.random_bool(0.85) { state.after(action) } else { state };
        }
        let expected = has_order(&history, ObjectState::default());
        assert_eq!(holds(&history), expected, "{history:#?}");
        valid += usize::from(expected);
    }
    assert!((500..3_500).contains(&valid), "{valid}");
}
