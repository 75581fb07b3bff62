use super::{
    TokenAction::{Add, Exchange, Pop, Remove},
    *,
};

/// A history in which the nth write has version n, and is made by node n.
fn history(writes: &[(TokenAction, Option<u64>)]) -> TokenHistory {
    let mut history = TokenHistory::default();
    for (version, (action, token)) in (1..).zip(writes.iter().copied()) {
        let (node, client) = (version as usize, version);
        history.add(node, version, TokenEvent::Follows(Some(0)));
        history.add(node, version, TokenEvent::Invoked { client, action, version: 0 });
        let outcome = TokenOutcome::Acknowledged { token, versions: version..=version };
        history.add(node, version, TokenEvent::Returned { client, outcome });
    }
    history
}

/// Returns the violations if the run ends with these tokens.
fn check(history: &mut TokenHistory, tokens: &[u64]) -> String {
    history.add(0, 99, TokenEvent::Holds(tokens.to_vec()));
    history.check().join("; ")
}

fn list(history: &mut TokenHistory, version: u64, popped: Option<u64>) {
    history.add(0, 50, TokenEvent::Changed { caller: version as usize, version, popped });
}

#[test]
fn an_added_token_is_present_once_whatever_is_reported() {
    let history = &mut history(&[(Add(7), Some(7))]);
    list(history, 1, None);
    assert_eq!(check(history, &[7]), "");
    assert_eq!(check(history, &[]), "1 tokens vanished, such as [7]");
    assert_eq!(check(history, &[7, 7]), "token 7 is present twice");
    assert_eq!(check(history, &[7, 8]), "token 8 was never accepted");
}

#[test]
fn a_taken_token_stays_taken_and_a_second_taker_is_listed() {
    for take in [Pop, Remove(7)] {
        let once = &mut history(&[(Add(7), Some(7)), (take, Some(7))]);
        assert_eq!(check(once, &[]), "");
        assert_eq!(check(once, &[7]), "token 7 was taken, and is back without a report");
        let twice = &mut history(&[(Add(7), Some(7)), (take, Some(7)), (take, Some(7))]);
        assert_eq!(check(twice, &[]), "token 7 was taken twice without a report");
        list(twice, 3, None);
        assert_eq!(check(twice, &[]), "");
    }
}

#[test]
fn a_take_that_found_nothing_explains_a_token_only_if_it_is_listed() {
    for take in [Pop, Remove(7)] {
        let history = &mut history(&[(Add(7), Some(7)), (take, None)]);
        assert_eq!(check(history, &[]), "1 tokens vanished, such as [7]");
        list(history, 2, (take == Pop).then_some(7));
        assert_eq!(check(history, &[]), "");
    }
}

#[test]
fn a_pop_without_a_response_explains_one_token() {
    let history = &mut history(&[(Add(7), Some(7)), (Add(8), Some(8))]);
    history.add(0, 3, TokenEvent::Invoked { client: 0, action: Pop, version: 0 });
    assert_eq!(check(history, &[8]), "");
    assert_eq!(check(history, &[]), "2 tokens vanished, such as [7, 8]");
}

#[test]
fn a_crash_in_memory_excuses_only_the_unshared_writes_of_its_node() {
    let history = &mut history(&[(Add(7), Some(7)), (Add(8), Some(8)), (Add(9), Some(9))]);
    history.add(0, 4, TokenEvent::Shared { until_us: 2 });
    history.add(1, 5, TokenEvent::LostMemory);
    history.add(2, 5, TokenEvent::LostMemory);
    assert_eq!(check(history, &[]), "2 tokens vanished, such as [7, 9]");
}

#[test]
fn a_pop_of_a_crashed_node_explains_another_token_only_if_it_was_interrupted() {
    let history = &mut history(&[(Add(7), Some(7)), (Add(8), Some(8)), (Pop, Some(7))]);
    history.add(3, 4, TokenEvent::LostMemory);
    assert_eq!(check(history, &[]), "1 tokens vanished, such as [8]");
    history.add(3, 5, TokenEvent::Invoked { client: 9, action: Pop, version: 0 });
    history.add(3, 6, TokenEvent::Follows(None));
    let outcome = TokenOutcome::Acknowledged { token: None, versions: 4..=4 };
    history.add(3, 7, TokenEvent::Returned { client: 9, outcome });
    history.add(3, 8, TokenEvent::LostMemory);
    assert_eq!(check(history, &[]), "");
}

#[test]
fn of_two_exchanges_of_one_token_the_loser_is_listed() {
    let exchange = |expected, new| (Exchange { expected, new }, Some(new));
    let failed = (Exchange { expected: Some(7), new: 6 }, None);
    let history =
        &mut history(&[exchange(None, 7), exchange(Some(7), 8), exchange(Some(7), 9), failed]);
    assert_eq!(check(history, &[8]), "the exchange for 9 vanished without a report");
    list(history, 3, None);
    assert_eq!(check(history, &[8]), "");
    assert!(check(history, &[6]).starts_with("the exchange for 6 failed, and took effect"));
    assert_eq!(check(history, &[5]), "token 5 was never accepted");
}

#[test]
fn versions_grow_and_members_end_equal() {
    let history = &mut history(&[(Add(7), Some(7))]);
    history.add(1, 9, TokenEvent::Holds(vec![]));
    assert_eq!(check(history, &[7]), "the members differ after healing, with [1, 0] tokens");
    history.add(1, 9, TokenEvent::Holds(vec![7]));
    history.add(1, 9, TokenEvent::Invoked { client: 1, action: Pop, version: 0 });
    assert_eq!(check(history, &[7]), "client 1 got version 0 after 1");
}
