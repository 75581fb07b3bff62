use futures::FutureExt;
use iroh::SecretKey;

use super::*;

fn peer(seed: u8, tags: &[&str]) -> PeerEntry {
    let id = SecretKey::from_bytes(&[seed; 32]).public();
    PeerEntry::new("net", id).add_tags(tags.iter().copied().map(Tag::from))
}

fn roster() -> Roster {
    Roster::new("stream".into())
}

fn resolves(condition: &mut Conditions) -> bool {
    condition.now_or_never().is_some()
}

#[test]
fn first_await_is_level_triggered_and_later_ones_edge_triggered() {
    let roster = roster();
    let mut one = Conditions::new(&roster);
    assert!(!resolves(&mut one));
    roster.publish(vec![peer(1, &[])]);
    assert!(resolves(&mut one) && !resolves(&mut one));
    assert!(resolves(&mut one.clone()), "a clone starts afresh");
    roster.publish(vec![peer(1, &[]), peer(2, &[])]);
    assert!(!resolves(&mut one), "still met is no edge");
    roster.publish(vec![]);
    assert!(!resolves(&mut one) && one == false);
    roster.publish(vec![peer(1, &[])]);
    assert!(resolves(&mut one) && true == one);
}

#[test]
fn no_change_is_missed_between_the_call_and_the_first_poll() {
    let roster = roster();
    let mut came = Conditions::new(&roster);
    let mut left = Conditions::new(&roster).unmet();
    roster.publish(vec![peer(1, &[])]);
    roster.publish(vec![]);
    assert!(resolves(&mut came) && came == false);
    assert!(resolves(&mut left));
    roster.publish(vec![peer(1, &[])]);
    roster.publish(vec![]);
    assert!(resolves(&mut came) && resolves(&mut left));
}

#[test]
fn no_change_is_missed_however_many_come_before_the_first_poll() {
    let roster = roster();
    let mut came = Conditions::new(&roster);
    roster.publish(vec![peer(1, &[])]);
    (0..100_000).for_each(|_| roster.publish(vec![]));
    assert!(resolves(&mut came) && !resolves(&mut came));
    let late = Conditions::new(&roster);
    (0..100_000).for_each(|_| roster.publish(vec![]));
    drop(late);
}

#[test]
fn unreferenced_states_are_freed() {
    let roster = roster();
    let when = When::new(roster.clone(), |online| online);
    let waiting = Conditions::new(&roster);
    let first = Arc::downgrade(&waiting.last);
    roster.publish(vec![peer(1, &[])]);
    let second = Arc::downgrade(&roster.current());
    roster.publish(vec![]);
    assert!(first.upgrade().is_some() && second.upgrade().is_some());
    drop(waiting);
    assert!(first.upgrade().is_none() && second.upgrade().is_none());
    assert!(!when.is_online());
}

#[test]
fn condition_met_only_at_creation_does_not_resolve() {
    let roster = roster();
    roster.publish(vec![peer(1, &[])]);
    let mut one = Conditions::new(&roster);
    roster.publish(vec![]);
    assert!(!resolves(&mut one));
}

#[test]
fn only_peers_that_pass_every_filter_count() {
    let roster = roster();
    let red = Conditions::new(&roster).with_tags("red").minimum_of(2);
    let named = Conditions::new(&roster).with_predicate(|peer| peer.tags().len() == 2);
    roster.publish(vec![peer(1, &["red"]), peer(2, &["red", "old"]), peer(3, &[])]);
    assert!(red == true && named == true);
    assert!(Conditions::new(&roster).with_tags(["red", "old"]) == true);
    assert!(Conditions::new(&roster).with_tags(["red", "old"]).minimum_of(2) == false);
    let panics = Conditions::new(&roster).with_predicate(|_| panic!("on purpose"));
    assert!(panics == false);
}

#[tokio::test]
async fn publishing_wakes_a_waiting_condition() {
    let roster = roster();
    let two = tokio::spawn(Conditions::new(&roster).minimum_of(2));
    tokio::task::yield_now().await;
    roster.publish(vec![peer(1, &[])]);
    tokio::task::yield_now().await;
    assert!(!two.is_finished());
    roster.publish(vec![peer(1, &[]), peer(1, &[])]);
    two.await.unwrap();
    assert_eq!(roster.waiter_count(), 0);
}

#[test]
fn closed_roster_stays_offline() {
    let roster = roster();
    let when = When::new(roster.clone(), |online| online.minimum_of(0));
    assert!(when.is_online() && when.online().now_or_never().is_some());
    assert!(when.offline().now_or_never().is_none());
    roster.close();
    roster.publish(vec![]);
    assert!(!when.is_online() && when.online().now_or_never().is_none());
    assert!(when.offline().now_or_never().is_some());
    assert_eq!(when.online().or_ended().now_or_never(), Some(Err(Ended)));
}

#[test]
fn a_dropped_condition_leaves_nothing_behind() {
    let roster = roster();
    let mut one = Conditions::new(&roster);
    assert!(!resolves(&mut one));
    assert_eq!(roster.waiter_count(), 1);
    drop(one);
    assert_eq!(roster.waiter_count(), 0);
}
