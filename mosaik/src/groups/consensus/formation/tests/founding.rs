//! When there is nothing to join.

use super::*;

#[test]
fn lone_elastic_node_founds_after_the_bootstrap_delay() {
    let mut node = Node::new(0, elastic());
    assert_eq!(started(&node.waits(ms(990))), None);
    assert_eq!(started(&node.waits(ms(20))), Some(true));
}

#[test]
fn a_strict_group_is_not_founded_by_too_few() {
    let mut node = Node::new(0, strict(3));
    node.bonded(idle(1));
    let effects = node.waits(ms(60_000));
    assert_eq!((sent(&effects), started(&effects)), (vec![], None));
    assert_eq!(started(&node.bonded(idle(2))), Some(true));
}

#[test]
fn strict_group_is_not_founded_if_two_halves_could_found() {
    let mut node = Node::new(0, strict(3));
    let effects: Vec<Effect> = (1..6).flat_map(|number| node.bonded(idle(number))).collect();
    let notified = Effect::Event(FormationEvent::TooManyFounders { seen: 6, limit: 5 });
    let effects = [effects, node.waits(ms(60_000))].concat();
    assert_eq!(effects.iter().filter(|effect| **effect == notified).count(), 1);
    assert_eq!((sent(&effects), started(&effects)), (vec![], None));
    // Nor by others with this node's help.
    let founder = FormationStatus { open: false, ..leading(1, incarnation(1)) };
    assert_eq!(started(&node.bonded(founder)), None);
}

/// The dead are the last ones of seven that are known; two others are bonded.
fn is_founded(dead: usize) -> bool {
    let mut node = Node::new(0, strict(3));
    node.on(Input::Candidates((0..7).map(peer).collect()));
    node.on(Input::Dead((7 - dead..7).map(peer).collect()));
    node.bonded(idle(1));
    let effects = [node.bonded(idle(2)), node.waits(ms(60_000))].concat();
    started(&effects).is_some()
}

#[test]
fn dead_peers_count_only_if_their_incarnation_may_survive() {
    assert!(is_founded(4) && is_founded(3));
    // Two that are silent may be the majority of a group whose third founder has died.
    assert!(!is_founded(2) && !is_founded(0));
}

#[test]
fn second_candidate_founds_if_the_first_times_out() {
    let mut node = Node::new(1, strict(3));
    node.waits(ms(60_000));
    let effects = [node.bonded(idle(0)), node.bonded(idle(2)), node.waits(ms(490))].concat();
    assert_eq!(started(&effects), None);
    assert_eq!(started(&node.waits(ms(20))), Some(true));
}

#[test]
fn a_founding_is_joined_by_candidates_and_not_by_observers() {
    let founder = || FormationStatus { open: false, ..leading(1, incarnation(1)) };
    assert_eq!(started(&Node::new(0, strict(3)).bonded(founder())), Some(false));
    let observer = Config { observer: true, ..strict(3) };
    assert_eq!(started(&Node::new(0, observer).bonded(founder())), None);
}

#[test]
fn no_founding_while_a_peer_is_in_an_incarnation() {
    let mut node = Node::new(0, elastic());
    let founding =
        FormationStatus { stage: Stage::Founding, incarnation: Some(incarnation(1)), ..idle(1) };
    node.bonded(founding);
    let effects = node.waits(ms(60_000));
    assert_eq!((sent(&effects), started(&effects)), (vec![], None));
    // Once it leads and takes commands, it is joined.
    let effects = node.bonded(leading(1, incarnation(1)));
    assert_eq!(started(&effects), Some(false));
    let join = Message::Join { incarnation: incarnation(1), member: member(0) };
    assert_eq!(sent(&effects), [(1, join)]);
}

#[test]
fn a_node_that_a_full_group_refuses_founds_no_second_one() {
    let mut node = Node::new(0, elastic());
    let effects = [node.on(Input::NoCapacity), node.bonded(idle(1)), node.waits(ms(9_900))];
    assert_eq!(started(&effects.concat()), None);
    assert_eq!(started(&node.waits(ms(200))), Some(true), "once the refusals have ended");
}

#[test]
fn a_start_that_fails_at_once_is_repeated_after_a_pause() {
    for founds in [false, true] {
        let mut node = Node::new(0, elastic());
        let effects = match founds {
            true => node.waits(ms(1000)),
            false => node.bonded(leading(1, incarnation(1))),
        };
        assert_eq!(started(&effects), Some(founds));
        let renewed = node.on(Input::Renewed(MemberId::new(&peer(0), 2)));
        let effects = [renewed, node.bonded(idle(2)), node.waits(ms(990))];
        assert_eq!(started(&effects.concat()), None);
        assert_eq!(started(&node.waits(ms(20))), Some(founds));
    }
}
