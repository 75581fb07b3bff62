//! Tickets that come later than the entry that names them.

use mosaik::{
    Network,
    discovery::{Event, PeerInfo},
    futures::FutureExt,
    streams::{State, SubscribeError},
    tickets::Expiration,
};
use mosaik_tests::{secs, within};

use super::{DOOR, For, in_secs, large_ticket, pass, ticket, until};

fn sees_tickets(node: &Network, of: &Network) -> Option<usize> {
    let catalog = node.discovery().catalog();
    catalog.get(&of.local().id()).map(|entry| entry.tickets().len())
}

fn knows_version(node: &Network, of: &Network) -> bool {
    let catalog = node.discovery().catalog();
    let seen = catalog.get(&of.local().id()).map(|entry| entry.update_version());
    seen == Some(of.discovery().me().update_version())
}

#[mosaik::network_test(sim, seeds = 5)]
async fn gossiped_record_waits_for_its_tickets_without_a_refusal(nodes: [Network; 3]) {
    let [a, b, _c] = &nodes;
    let producer = a.streams().producer::<u64>().require_ticket(For(DOOR)).build().unwrap();
    until("the news of the stream", || knows_version(b, a)).await;
    nodes.partition(&[&[0], &[1]]);
    let consumer = b.streams().consume::<u64>();
    b.discovery().add_ticket(large_ticket(b, DOOR, Expiration::Never)).unwrap();
    until("news of the ticket by way of the third", || knows_version(a, b)).await;
    assert_eq!(sees_tickets(a, b), Some(0));
    nodes.heal();
    let mut refusals = Vec::new();
    until("the subscription", || {
        refusals.extend(consumer.refusals().map(|(_, error)| error));
        producer.consumers().count() == 1
    })
    .await;
    assert!(!refusals.contains(&SubscribeError::NotAllowed), "{refusals:?}");
    assert_eq!(sees_tickets(a, b), Some(1));
}

#[mosaik::network_test(sim, seeds = 5)]
async fn small_tickets_are_passed_on_with_the_entry(nodes: [Network; 3]) {
    let [a, b, c] = &nodes;
    nodes.partition(&[&[0], &[1]]);
    b.discovery().add_ticket(ticket(b, DOOR, Expiration::Never)).unwrap();
    until("news of the ticket", || knows_version(c, b)).await;
    // The third node fetches the ticket because one of its consumers requires it.
    let _reader = c.streams().consumer::<u64>().require_ticket(For(DOOR)).build();
    let _producer = b.streams().produce::<u64>();
    until("the ticket at the third", || sees_tickets(c, b) == Some(1)).await;
    // The first can reach only the third, and learns a newer entry from it with all that is small.
    let learnt = async {
        while sees_tickets(a, b) != Some(1) {
            b.discovery().add_tags(mosaik::UniqueId::random());
            until("the newest entry at the third", || knows_version(c, b)).await;
            a.discovery().sync_with(c.local().addr()).await.unwrap();
        }
    };
    within(secs(60), "the ticket by way of the third", learnt).await;
}

/// A predicate that reads tickets by itself.
fn shows_a_ticket(peer: &PeerInfo) -> bool {
    peer.has_valid_ticket(DOOR, |data| !data.is_empty())
}

#[mosaik::network_test(sim, seeds = 5)]
async fn producer_predicate_is_reevaluated_when_a_ticket_arrives(nodes: [Network; 2]) {
    let [a, b] = &nodes;
    let producer = a.streams().producer::<u64>().require(shows_a_ticket).build().unwrap();
    let consumer = b.streams().consume::<u64>();
    let is_refused = || consumer.refusals().any(|(_, error)| error == SubscribeError::NotAllowed);
    until("a refusal", is_refused).await;
    pass(secs(20)).await;
    b.discovery().add_ticket(large_ticket(b, DOOR, Expiration::Never)).unwrap();
    let is_subscribed = || producer.when().subscribed() == true;
    let took = until("the subscription", is_subscribed).await;
    assert!(took < secs(1), "{took:?}");
    // A refresh interrupts nothing, also while the new body is on its way.
    let mut state = producer.consumers().next().unwrap().state_watcher().clone();
    assert_eq!(*state.borrow_and_update(), State::Connected);
    b.discovery().replace_ticket(large_ticket(b, DOOR, in_secs(1000))).unwrap();
    pass(secs(20)).await;
    assert_eq!(*state.borrow(), State::Connected);
    assert!(state.changed().now_or_never().is_none(), "it was the same subscription all along");
    b.discovery().remove_tickets_of(DOOR);
    let took = until("the end", || producer.consumers().count() == 0).await;
    assert!(took < secs(1), "{took:?}");
}

#[mosaik::network_test(sim, seeds = 5)]
async fn consumer_predicate_is_reevaluated_when_a_ticket_arrives(nodes: [Network; 2]) {
    let [a, b] = &nodes;
    let producer = a.streams().produce::<u64>();
    let consumer = b.streams().consumer::<u64>().require(shows_a_ticket).build();
    until("news of the stream", || knows_version(b, a)).await;
    pass(secs(20)).await;
    assert_eq!(consumer.producers().count(), 0);
    a.discovery().add_ticket(large_ticket(a, DOOR, Expiration::Never)).unwrap();
    let took = until("the subscription", || consumer.producers().count() == 1).await;
    assert!(took < secs(1), "{took:?}");
    a.discovery().remove_tickets_of(DOOR);
    let took = until("the end", || producer.consumers().count() == 0).await;
    assert!(took < secs(1), "{took:?}");
}

#[mosaik::network_test(sim, seeds = 5)]
async fn predicate_sees_tickets_of_a_producer_that_is_known_from_others(nodes: [Network; 3]) {
    let [a, b, _c] = &nodes;
    nodes.partition(&[&[0], &[1]]);
    let _producer = a.streams().produce::<u64>();
    a.discovery().add_ticket(large_ticket(a, DOOR, Expiration::Never)).unwrap();
    until("news by way of the third", || knows_version(b, a)).await;
    let consumer = b.streams().consumer::<u64>().require(shows_a_ticket).build();
    pass(secs(5)).await;
    assert_eq!((sees_tickets(b, a), consumer.producers().count()), (Some(0), 0));
    nodes.heal();
    until("the subscription", || consumer.producers().count() == 1).await;
}

#[mosaik::network_test(sim, seeds = 5)]
async fn tickets_added_by_connected_peers_are_visible_and_reported(nodes: [Network; 2]) {
    let [a, b] = &nodes;
    let producer = a.streams().produce::<u64>();
    let _consumer = b.streams().consume::<u64>();
    producer.when().subscribed().await;
    let mut events = a.discovery().events();
    let with_ticket = producer.when().subscribed().with_predicate(|peer| peer.tickets().len() == 1);
    b.discovery().add_ticket(large_ticket(b, DOOR, Expiration::Never)).unwrap();
    within(secs(5), "the condition", with_ticket).await;
    assert_eq!(sees_tickets(a, b), Some(1));
    let reported = async {
        while !matches!(
            events.recv().await.unwrap(),
            Event::PeerUpdated(entry) if entry.tickets().len() == 1
        ) {}
    };
    within(secs(5), "the event", reported).await;
}
