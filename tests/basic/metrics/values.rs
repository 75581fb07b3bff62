//! Names, labels and values of what two nodes do.

use mosaik::{
    StreamId,
    functions::Caller,
    futures::StreamExt,
    groups::{ConsensusConfig, GroupKey},
    primitives::ShortFmtExt,
    streams::producer::OnLag,
    tickets::SharedKey,
};
use mosaik_tests::{discover_all, lone, nodes, secs, unique_name, within};

use super::{address, exporting, scrape_until};

const STREAM: &str = "metrics.numbers";

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn both_ends_of_a_stream_are_counted_where_they_are() {
    // The nodes are of one network, so what the exporter shows is the sum of both.
    let (name, stream) = (unique_name(), StreamId::from(STREAM).short().to_string());
    let a = exporting(lone(&name)).build().await.unwrap();
    let b = lone(&name).build().await.unwrap();
    let nodes = [a, b];
    discover_all(&nodes).await;
    let [a, b] = nodes;
    let producer = a.streams().producer::<u64>().with_stream_id(STREAM).build().unwrap();
    let mut consumer = b.streams().consumer::<u64>().with_stream_id(STREAM).build();
    within(secs(5), "the subscription", producer.when().subscribed()).await;
    for number in 0..100 {
        producer.send(number).await.unwrap();
        assert_eq!(within(secs(5), "a datum", consumer.next()).await, Some(number));
    }
    let labels = [("stream", stream.as_str()), ("intent", STREAM)];
    let scrape = scrape_until(address(&a), "all received", |scrape| {
        scrape.value(&a, "mosaik_streams_datums_total", &labels) == Some(200)
    })
    .await;
    for (name, value) in [
        ("mosaik_streams_producer_items_sent_total", 100),
        ("mosaik_streams_producer_items_dropped_total", 0),
        ("mosaik_streams_producer_bytes_sent_total", 100),
        ("mosaik_streams_producer_consumers", 1),
        ("mosaik_streams_producer_consumers_accepted_total", 1),
        ("mosaik_streams_consumers_active", 1),
        ("mosaik_streams_consumer_producers", 1),
        ("mosaik_streams_consumer_items_received_total", 100),
        ("mosaik_streams_consumer_bytes_received_total", 100),
        ("mosaik_streams_bytes_total", 200),
    ] {
        assert_eq!(scrape.value(&a, name, &labels), Some(value), "{name} in\n{}", scrape.0);
    }
    for (name, least) in [
        ("mosaik_streams_producers_active", 1),
        ("mosaik_streams_connections_accepted_total", 1),
        ("mosaik_discovery_catalog_size", 2),
        ("mosaik_discovery_catalog_syncs_total", 2),
        ("mosaik_discovery_peers_discovered_total", 2),
        // A control and a bulk connection, counted by both.
        ("mosaik_network_connections_opened_total", 4),
        ("mosaik_network_egress_bytes_total", 1000),
        ("mosaik_network_ingress_bytes_total", 1000),
    ] {
        let value = scrape.value(&a, name, &[]);
        assert!(value >= Some(least), "{name} is {value:?} in\n{}", scrape.0);
    }
    drop(consumer);
    within(secs(5), "b's end", b.shutdown()).await;
    let scrape = scrape_until(address(&a), "without the consumer", |scrape| {
        scrape.value(&a, "mosaik_streams_consumers_active", &labels) == Some(0)
            && scrape.value(&a, "mosaik_streams_producer_consumers", &labels) == Some(0)
            && scrape.value(&a, "mosaik_discovery_catalog_size", &[]) == Some(0)
    })
    .await;
    let total = scrape.value(&a, "mosaik_streams_consumer_items_received_total", &labels);
    assert_eq!(total, Some(100), "counters stay");
    assert!(scrape.value(&a, "mosaik_discovery_peers_departed_total", &[]) >= Some(1));
}

#[tokio::test]
async fn gaps_are_counted_at_the_consumer() {
    let node = exporting(lone(&unique_name())).build().await.unwrap();
    let builder = node.streams().producer::<u64>().with_stream_id(STREAM).with_buffer_size(8);
    let producer = builder.on_lag(OnLag::DropOldest).build().unwrap();
    let mut consumer =
        node.streams().consumer::<u64>().with_stream_id(STREAM).include_local().build();
    within(secs(5), "the subscription", producer.when().subscribed()).await;

    (0..50_000).for_each(|item| producer.try_send(item).unwrap());
    while within(secs(5), "an item", consumer.next()).await != Some(49_999) {}
    let stream = StreamId::from(STREAM).short().to_string();
    let labels = [("stream", stream.as_str()), ("intent", STREAM)];
    let scrape = scrape_until(address(&node), "the missed items", |scrape| {
        let missed = scrape.value(&node, "mosaik_streams_consumer_items_missed_total", &labels);
        missed == Some(consumer.missed())
    })
    .await;
    assert!(scrape.value(&node, "mosaik_streams_consumer_gaps_total", &labels) >= Some(1));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn refusals_are_counted_by_reason() {
    let (name, stream) = (unique_name(), StreamId::from(STREAM).short().to_string());
    let a = exporting(lone(&name)).build().await.unwrap();
    let nodes = [a, lone(&name).build().await.unwrap(), lone(&name).build().await.unwrap()];
    discover_all(&nodes).await;
    let [a, b, c] = &nodes;
    let foreign = [("reason", "different_network")];
    let before = scrape_until(address(a), "published", |scrape| {
        scrape.value(a, "mosaik_discovery_refusals_total", &[("reason", "forged")]) == Some(0)
    })
    .await;
    let refused = before.value(a, "mosaik_network_connections_refused_total", &foreign);
    assert_eq!(refused, None, "there is no such series yet");
    let producer = a.streams().producer::<u64>().with_stream_id(STREAM).with_max_consumers(1);
    let producer = producer.build().unwrap();
    let _first = b.streams().consumer::<u64>().with_stream_id(STREAM).build();
    within(secs(5), "the subscription", producer.when().subscribed()).await;
    let _second = c.streams().consumer::<u64>().with_stream_id(STREAM).build();
    let closed = a.streams().producer::<u64>().with_stream_id("closed");
    let _closed = closed.require_ticket(SharedKey::new("a secret")).build().unwrap();
    let _outside = b.streams().consumer::<u64>().with_stream_id("closed").build();
    // A peer that knows the address but not the network.
    let stranger = lone(&unique_name()).build().await.unwrap();
    let sync = stranger.discovery().sync_with(a.local().addr());
    within(secs(5), "a sync across networks", sync).await.unwrap();
    let reason = ("reason", "no_capacity");
    scrape_until(address(a), "refused", |scrape| {
        let of_stream = [("stream", stream.as_str()), ("intent", STREAM), reason];
        scrape.value(a, "mosaik_streams_producer_consumers_rejected_total", &of_stream) >= Some(1)
            && scrape.value(a, "mosaik_streams_connections_rejected_total", &[reason]) >= Some(1)
            && scrape.value(a, "mosaik_network_connections_refused_total", &foreign) >= Some(1)
            && scrape.value(a, "mosaik_tickets_refused_total", &[("reason", "missing")]) >= Some(1)
            && scrape.value(a, "mosaik_discovery_refusals_total", &[("reason", "forged")])
                == Some(0)
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn two_networks_in_one_process_have_separate_series() {
    let [a, _b] = nodes::<2>().await;
    let other = exporting(lone(&unique_name())).build().await.unwrap();
    scrape_until(address(&other), "both", |scrape| {
        scrape.value(&a, "mosaik_discovery_catalog_size", &[]) == Some(2)
            && scrape.value(&other, "mosaik_discovery_catalog_size", &[]) == Some(0)
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_group_is_counted_by_each_of_its_members() {
    let name = unique_name();
    let a = exporting(lone(&name)).build().await.unwrap();
    let mut nodes = vec![a];
    for _ in 0..3 {
        nodes.push(lone(&name).build().await.unwrap());
    }
    discover_all(&nodes).await;
    let key = GroupKey::from_secret("metrics");
    let groups: Vec<_> = nodes[..3].iter().map(|node| Counter::join(node, key)).collect();
    for group in &groups {
        within(secs(20), "the group", group.when().online()).await;
    }
    for group in &groups {
        within(secs(5), "a command", group.add(1)).await.unwrap();
    }
    let group = groups[0].id().short().to_string();
    let labels = [("group", group.as_str()), ("intent", "metrics.counter")];
    // The nodes are of one network, so what the exporter shows is the sum of all.
    // No command waits for the bond between the followers.
    let scrape = scrape_until(address(&nodes[0]), "all applied and bonded", |scrape| {
        scrape.value(&nodes[0], "mosaik_groups_raft_committed", &labels) == Some(9)
            && scrape.value(&nodes[0], "mosaik_groups_bonds_active", &labels) == Some(6)
    })
    .await;
    for (name, value) in [
        ("mosaik_groups_raft_leader", 1),
        ("mosaik_groups_raft_committee_voters", 9),
        ("mosaik_groups_raft_committee_non_voters", 0),
        ("mosaik_groups_raft_committee_size", 9),
    ] {
        assert_eq!(scrape.value(&nodes[0], name, &labels), Some(value), "{name} in\n{}", scrape.0);
    }
    assert_eq!(scrape.value(&nodes[0], "mosaik_groups_active", &[]), Some(3));
    // Each is counted by a task of its own.
    scrape_until(address(&nodes[0]), "all counts", |scrape| {
        let counts = [
            ("mosaik_groups_raft_elections_total", 3),
            ("mosaik_groups_raft_term", 3),
            ("mosaik_groups_raft_leader_changes_total", 3),
            ("mosaik_groups_bonds_messages_sent_total", 6),
            ("mosaik_groups_bonds_messages_received_total", 6),
            ("mosaik_groups_bonds_bytes_sent_total", 100),
            ("mosaik_groups_bonds_bytes_received_total", 100),
        ];
        counts.iter().all(|(name, least)| scrape.value(&nodes[0], name, &labels) >= Some(*least))
    })
    .await;
    // Another one joins: it is a learner, since four voters are not better than three.
    let joined = Counter::join(&nodes[3], key);
    within(secs(20), "the group", joined.when().online()).await;
    let of_reason = [labels[0], labels[1], ("reason", "joined")];
    scrape_until(address(&nodes[0]), "the change", |scrape| {
        let changes = "mosaik_groups_raft_committee_changes_total";
        scrape.value(&nodes[0], changes, &of_reason) == Some(1)
    })
    .await;
    drop((groups, joined));
    scrape_until(address(&nodes[0]), "without the group", |scrape| {
        scrape.value(&nodes[0], "mosaik_groups_active", &[]) == Some(0)
            && scrape.value(&nodes[0], "mosaik_groups_bonds_active", &labels) == Some(0)
    })
    .await;
}

#[mosaik::group_state("metrics.counter", quorum = 3, consensus = ConsensusConfig::fast())]
#[derive(Clone, Default)]
struct Counter(u64);

#[mosaik::group_state]
impl Counter {
    pub fn add(&mut self, number: u64) -> u64 {
        self.0 += number;
        self.0
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn declassified_values_are_counted() {
    let node = exporting(lone(&unique_name())).build().await.unwrap();
    let zone = mosaik::tickets::TrustZone::new(unique_name()).require(SharedKey::new("a secret"));
    node.zones().define(zone.clone());
    for number in 0..3_u8 {
        assert_eq!(zone.seal(number).declassify("a test"), number);
    }
    scrape_until(address(&node), "counted", |scrape| {
        scrape.value(&node, "mosaik_zones_declassified_total", &[]) == Some(3)
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn calls_are_counted_under_their_intent_and_a_bare_id_has_none() {
    let name = unique_name();
    let nodes = [exporting(lone(&name)).build().await.unwrap(), lone(&name).build().await.unwrap()];
    discover_all(&nodes).await;
    let [a, b] = &nodes;
    let handler = a.functions().handler().with_function_id("metrics.echo");
    let _handler = handler.serve(|number: u8, _| async move { Ok::<_, ()>(number) }).unwrap();
    let caller: Caller<u8, u8> = b.functions().caller().with_function_id("metrics.echo").build();
    for number in 0..3 {
        within(secs(10), "a response", caller.call(number)).await.unwrap();
    }
    let id = StreamId::random();
    let _producer = a.streams().producer::<u8>().with_stream_id(id).build().unwrap();
    let (function, stream) = (caller.function_id().short().to_string(), id.short().to_string());
    let labels = [("function", function.as_str()), ("intent", "metrics.echo")];
    scrape_until(address(a), "counted", |scrape| {
        scrape.value(a, "mosaik_functions_calls_accepted_total", &labels) == Some(3)
            && scrape.value(a, "mosaik_functions_calls_answered_total", &labels) == Some(3)
            && scrape.value(a, "mosaik_streams_producer_consumers", &[("stream", &stream)])
                == Some(0)
    })
    .await;
}
