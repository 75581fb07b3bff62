//! A strict group of three that expects seven founders, and so needs four.

use super::*;

fn of_seven() -> Config {
    Config { expected_founders: Some(7), ..strict(3) }
}

fn agreeing(status: FormationStatus) -> FormationStatus {
    FormationStatus { founding_quorum: FoundingQuorum::Members(4), ..status }
}

/// The status of the leader of a founding.
fn founder(number: usize, voters: u16) -> FormationStatus {
    FormationStatus { open: false, voters, ..leading(number, incarnation(0)) }
}

/// The view of a leader with three voters and a learner, of which the first `stored` have responded.
fn founding(stored: usize) -> FormationView {
    let mut view = FormationView { open: false, ..led_by(0, incarnation(1)) };
    view.membership.learners.insert(member(3));
    view.stored_by = (0..stored).map(member).collect();
    view
}

#[test]
fn a_founding_starts_with_a_majority_that_has_the_setting() {
    let mut node = Node::new(0, of_seven());
    let statuses = [agreeing(idle(1)), agreeing(idle(2)), idle(3), idle(4), founder(5, 1)];
    let effects: Vec<_> = statuses.into_iter().flat_map(|status| node.bonded(status)).collect();
    assert_eq!(started(&[effects, node.waits(ms(60_000))].concat()), None);
    assert_eq!(started(&node.bonded(agreeing(idle(6)))), Some(true));
}

#[test]
fn more_nodes_than_expected_found_nothing() {
    let mut node = Node::new(0, of_seven());
    let effects: Vec<_> = (1..8).flat_map(|number| node.bonded(agreeing(idle(number)))).collect();
    let effects = [effects, node.waits(ms(60_000))].concat();
    assert!(
        effects.contains(&Effect::Event(FormationEvent::TooManyFounders { seen: 8, limit: 7 }))
    );
    assert_eq!(started(&effects), None);
}

#[test]
fn a_founding_opens_only_with_the_promises_of_a_majority() {
    let mut node = Node::inside(0, of_seven(), founding(0));
    assert_eq!(proposed(&[node.view(founding(3)), node.waits(ms(5_000))].concat()), []);
    assert_eq!(proposed(&node.view(founding(4))), [FormationProposal::Open]);
}

#[test]
fn a_node_without_the_setting_joins_only_after_the_opening() {
    assert_eq!(started(&Node::new(0, strict(3)).bonded(agreeing(founder(1, 1)))), None);
    assert_eq!(started(&Node::new(0, of_seven()).bonded(agreeing(founder(1, 1)))), Some(false));
    // An older node asks all the same.
    let mut leader = Node::inside(0, of_seven(), founding(0));
    leader.bonded(idle(5));
    let join = Message::Join { incarnation: incarnation(1), member: member(5) };
    assert!(!leader.receives(5, join.clone()).contains(&Effect::AddMember(member(5))));
    leader.view(led_by(0, incarnation(1)));
    assert!(leader.receives(5, join).contains(&Effect::AddMember(member(5))));
}

#[test]
fn a_founding_without_the_setting_is_a_rival_once_it_can_open() {
    let mut node = Node::inside(0, of_seven(), founding(0));
    assert_eq!(proposed(&node.bonded(founder(5, 1))), []);
    assert_eq!(proposed(&node.bonded(founder(5, 3))), [FormationProposal::Dissolve]);
}

#[test]
fn a_removed_member_keeps_its_promise_until_it_has_rejoined() {
    let mut node = Node::inside(2, of_seven(), following(2, 0, incarnation(1)));
    let mut removed = following(2, 0, incarnation(1));
    removed.membership.configs = vec![[0, 1, 3].map(member).into()];
    assert_eq!(discarded(&node.view(removed)), Some(DiscardReason::Removed));
    node.on(Input::Renewed(MemberId::new(&peer(2), 2)));
    let statuses = [idle(4), idle(5), idle(6), founder(4, 1)].map(agreeing);
    for status in statuses {
        assert_eq!(started(&[node.bonded(status), node.waits(ms(60_000))].concat()), None);
    }
    assert_eq!(started(&node.bonded(leading(0, incarnation(1)))), Some(false));
}
