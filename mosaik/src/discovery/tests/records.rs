//! Changes of a record, and the events and indexes that report them.

use super::*;

#[tokio::test(start_paused = true)]
async fn a_change_reaches_everyone_within_a_moment() {
    let world = World::new(2);
    let nodes = world.nodes(12);
    converged(&nodes, 5 * SECOND).await;
    sleep(2 * SECOND).await;
    let tag = Tag::from("changed");
    let begun = Instant::now();
    nodes[5].discovery.add_tags(tag);
    assert!(nodes[5].discovery.catalog().local().tags().contains(&tag));
    let id = nodes[5].id();
    for node in &nodes {
        node.until(SECOND, |catalog| catalog.get(&id).unwrap().tags().contains(&tag)).await;
    }
    assert!(begun.elapsed() < Duration::from_millis(500), "{:?}", begun.elapsed());
}

#[tokio::test(start_paused = true)]
async fn events_come_once_and_in_order() {
    let world = World::new(12);
    let a = world.node(1, Config::builder());
    let mut events = a.discovery.events();
    let b = world.node(2, Config::builder().with_bootstrap(a.id()).with_tags("first"));
    let discovered = timeout(SECOND, events.recv()).await.unwrap().unwrap();
    assert_eq!(discovered, Event::PeerDiscovered(b.discovery.me().into_unsigned()));
    b.discovery.sync_with(a.id()).await.unwrap();
    sleep(200 * SECOND).await;
    assert!(events.try_recv().is_err(), "beats and syncs of what is known are no events");
    b.discovery.add_tags("second");
    let updated = timeout(SECOND, events.recv()).await.unwrap().unwrap();
    assert_eq!(updated, Event::PeerUpdated(b.discovery.me().into_unsigned()));
    let id = b.id();
    b.leave().await;
    let departed = timeout(SECOND, events.recv()).await.unwrap().unwrap();
    assert_eq!(departed, Event::PeerDeparted(id));
}

#[tokio::test(start_paused = true)]
async fn an_entry_too_large_for_gossip_arrives_all_the_same() {
    let world = World::new(15);
    let nodes = world.nodes(5);
    converged(&nodes, 5 * SECOND).await;
    let tags: Vec<_> = (0..1000_u64).map(Tag::from_u64).collect();
    nodes[2].discovery.add_tags(tags);
    let id = nodes[2].id();
    for node in &nodes {
        node.until(5 * SECOND, |catalog| catalog.get(&id).unwrap().tags().len() == 1000).await;
    }
    let too_many: Vec<_> = (0..10_000_u64).map(Tag::from_u64).collect();
    nodes[2].discovery.add_tags(too_many);
    assert_eq!(nodes[2].discovery.catalog().local().tags().len(), 1000);
}

#[tokio::test(start_paused = true)]
async fn an_entry_with_large_tickets_is_gossiped_without_them() {
    let world = World::new(20);
    let [a, b] = <[Node; 2]>::try_from(world.nodes(2)).unwrap_or_else(|_| unreachable!());
    a.until(5 * SECOND, |catalog| catalog.peers_count() == 1).await;
    let ticket = crate::discovery::credential::Ticket::new("class".into(), vec![7; 20_000].into());
    b.discovery.add_ticket(ticket).unwrap();
    sleep(10 * SECOND).await;
    let begun = Instant::now();
    b.discovery.add_tags("changed");
    let id = b.id();
    a.until(5 * SECOND, |catalog| catalog.get(&id).unwrap().tags().len() == 1).await;
    // Whoever learns of it by a beat alone waits for longer than that before it asks.
    assert!(begun.elapsed() < Duration::from_millis(150), "{:?}", begun.elapsed());
}

#[tokio::test(start_paused = true)]
async fn streams_are_followed_by_id() {
    let world = World::new(16);
    let nodes = world.nodes(3);
    converged(&nodes, 5 * SECOND).await;
    let stream = StreamId::from("prices");
    let mut peers = nodes[1].discovery.stream_peers(stream);
    assert_eq!(peers.next().await.unwrap(), []);
    nodes[2].discovery.add_stream(stream).unwrap();
    let deltas = timeout(SECOND, peers.next()).await.unwrap().unwrap();
    std::assert_matches!(&deltas[..], [PeerDelta::Added(entry)] if *entry.id() == nodes[2].id());
    nodes[2].discovery.remove_stream(stream).unwrap();
    let deltas = timeout(SECOND, peers.next()).await.unwrap().unwrap();
    assert_eq!(deltas, [PeerDelta::Removed(nodes[2].id())]);
}

#[tokio::test(start_paused = true)]
async fn members_of_a_group_find_each_other() {
    let world = World::new(18);
    let nodes = world.nodes(3);
    converged(&nodes, 5 * SECOND).await;
    let group = GroupId::from("ledger");
    let mut peers = nodes[1].discovery.group_peers(group);
    assert_eq!(peers.next().await.unwrap(), []);
    for node in &nodes[1..] {
        node.discovery.add_group(group).unwrap();
        assert!(node.discovery.catalog().local().groups().contains(&group));
    }
    let deltas = timeout(SECOND, peers.next()).await.unwrap().unwrap();
    std::assert_matches!(&deltas[..], [PeerDelta::Added(entry)] if *entry.id() == nodes[2].id());
    nodes[2].discovery.remove_group(group).unwrap();
    let deltas = timeout(SECOND, peers.next()).await.unwrap().unwrap();
    assert_eq!(deltas, [PeerDelta::Removed(nodes[2].id())]);
    assert!(nodes[0].discovery.catalog().local().groups().is_empty());
}
