//! Log messages that a new user sees when nodes cannot find each other or refuse each other.

use std::time::Duration;

use mosaik::{
    Network,
    collections::Map,
    futures::StreamExt,
    tickets::{Expiration, SharedKey},
};
use mosaik_tests::{lone, node_log::NodeLog, secs, unique_name, within};
use tokio::time::sleep;
use tracing::Level;

mod older {
    #[mosaik::stream("first.greeting")]
    #[derive(Debug, Clone, PartialEq)]
    pub struct Greeting {
        pub text: String,
    }
}

mod newer {
    #[mosaik::stream("first.greeting")]
    #[derive(Debug, Clone, PartialEq)]
    pub struct Greeting {
        pub text: String,
        pub lang: String,
    }
}

/// Lines of nodes, without those of what they are built on.
fn lines(log: &NodeLog) -> Vec<String> {
    log.lines().lines().filter(|line| line.contains("mosaik")).map(ToOwned::to_owned).collect()
}

#[track_caller]
fn assert_logged(log: &NodeLog, count: usize, words: &str) {
    assert_eq!(log.count(words), count, "{words}:\n{}", lines(log).join("\n"));
}

#[mosaik::network_test(sim, seed = 1)]
async fn stream_without_a_peer_logs_it_once(nodes: [Network; 2]) {
    let log = NodeLog::listen_at(Level::INFO);
    let producer = older::Greeting::producer(&nodes[0]);
    let named = nodes[0].streams().consumer::<u64>().with_stream_id("first.numbers").build();
    sleep(secs(60)).await;
    assert_logged(&log, 1, "\"first.greeting\" has no consumer yet (1 other node in \"");
    assert_logged(&log, 1, "\"first.numbers\" has no producer yet (1 other node in \"");

    let mut consumer = older::Greeting::consumer(&nodes[1]);
    let greeting = older::Greeting { text: "hello".into() };
    within(secs(20), "a send", producer.send(greeting.clone())).await.unwrap();
    assert_eq!(within(secs(20), "its arrival", consumer.next()).await, Some(greeting));
    drop(consumer);
    sleep(secs(60)).await;
    assert_logged(&log, 1, "\"first.greeting\" has no consumer any more");
    assert_logged(&log, 3, "first.");
    drop(named);
}

#[mosaik::network_test(sim, seed = 1)]
async fn lone_node_logs_how_to_connect([node]: [Network; 1]) {
    let log = NodeLog::listen_at(Level::INFO);
    let _consumer = older::Greeting::consumer(&node);
    sleep(secs(6)).await;
    assert_logged(&log, 1, "has no producer yet (0 other nodes in \"");
    assert_logged(&log, 1, "the same network name and secret");
}

#[mosaik::network_test(sim, seed = 1)]
async fn both_ends_log_a_schema_mismatch([a, b]: [Network; 2]) {
    let log = NodeLog::listen_at(Level::INFO);
    let _producer = older::Greeting::producer(&a);
    let _consumers = [newer::Greeting::consumer(&b), newer::Greeting::consumer(&b)];
    sleep(secs(120)).await;
    let (sender, receiver) = (a.local().id().fmt_short(), b.local().id().fmt_short());
    assert_logged(&log, 1, &format!("\"first.greeting\" is not sent to {receiver}"));
    assert_logged(&log, 2, &format!("\"first.greeting\" is not received from {sender}"));
    assert_logged(&log, 2, "`Greeting.lang` is no field at the producer and a string here");
    assert_logged(&log, 2, "here; a field that only one side has must be an `Option`");
    assert_logged(&log, 3, "first.greeting");
}

#[mosaik::network_test(sim, seed = 1)]
async fn compatible_version_of_a_type_is_logged_once([a, b]: [Network; 2]) {
    let log = NodeLog::listen_at(Level::INFO);
    let _producer = a.streams().producer::<u32>().with_stream_id("first.numbers").build().unwrap();
    let _consumer = b.streams().consumer::<u64>().with_stream_id("first.numbers").build();
    sleep(secs(120)).await;
    assert_logged(&log, 1, "\"first.numbers\" has another, compatible version of its type");
    assert_logged(&log, 1, "first.numbers");
}

#[mosaik::network_test(sim, seed = 1)]
async fn refusal_and_lack_of_a_matching_peer_are_logged(nodes: [Network; 3]) {
    let log = NodeLog::listen();
    let choosy = nodes[0].streams().producer::<u64>().with_stream_id("first.choosy");
    let choosy = choosy.require(|_| false).build().unwrap();
    let _refused = nodes[1].streams().consumer::<u64>().with_stream_id("first.choosy").build();
    let samples = || nodes.iter().skip(1).map(older::Greeting::producer);
    let _samples: Vec<_> = samples().collect();
    let _picky = nodes[0].streams().consumer::<older::Greeting>().require(|_| false).build();
    sleep(secs(120)).await;
    assert_logged(&log, 1, "\"first.choosy\" is not received from");
    assert_logged(&log, 1, "the producer does not admit this node; see the conditions and tickets");
    assert_logged(&log, 1, "\"first.choosy\" has no consumer yet: refused ");
    let none_fits = "\"first.greeting\" has no producer yet: 2 in the catalog, and none satisfies";
    assert_logged(&log, 1, none_fits);
    drop(choosy);
}

#[tokio::test(flavor = "current_thread")]
async fn node_refused_by_the_network_logs_it_once() {
    let log = NodeLog::listen();
    let name = unique_name();
    let strict = lone(&name).require_ticket(SharedKey::new("a secret")).build().await.unwrap();
    let stranger = lone(&name).build().await.unwrap();
    for _ in 0..3 {
        stranger.discovery().sync_with(strict.local().addr()).await.unwrap_err();
    }
    let by = strict.local().id().fmt_short();
    assert_logged(&log, 1, &format!("not let in by {by}: it requires a ticket"));
}

#[mosaik::network_test(sim, seed = 1)]
async fn shared_key_admits_every_holder([a, b]: [Network; 2]) {
    let key = SharedKey::new("a secret of both");
    let producer = a.streams().producer::<u64>().with_stream_id("first.members");
    let producer = producer.require_ticket(key.clone()).build().unwrap();
    let mut consumer = b.streams().consumer::<u64>().with_stream_id("first.members").build();
    let other = SharedKey::new("another secret").issue(&b.local().id(), Expiration::Never);
    b.discovery().add_ticket(other).unwrap();
    let refused = producer.send_timeout(1, secs(10)).await;
    assert!(refused.is_err(), "{refused:?}");
    let until = Expiration::after(mosaik::jiff::SignedDuration::from_secs(60));
    b.discovery().add_ticket(key.issue(&b.local().id(), until)).unwrap();
    within(secs(20), "a send", producer.send(2)).await.unwrap();
    assert_eq!(within(secs(20), "its arrival", consumer.next()).await, Some(2));
    sleep(secs(61)).await;
    assert_eq!(producer.consumers().count(), 0, "it has expired");
}

#[mosaik::network_test(sim, seed = 1)]
async fn ids_are_short_wherever_they_are_shown(nodes: [Network; 2]) {
    let log = NodeLog::listen_at(Level::DEBUG);
    let mut events = nodes[0].discovery().events();
    let producer = older::Greeting::producer(&nodes[0]);
    let mut consumer = older::Greeting::consumer(&nodes[1]);
    let mut channels = consumer.events();
    let maps = nodes.each_ref().map(|node| Map::<u8, u8>::new(node, "first.map"));
    within(secs(20), "a send", producer.send(older::Greeting { text: "a".into() })).await.unwrap();
    within(secs(20), "its arrival", consumer.next()).await.unwrap();
    for map in &maps {
        within(secs(20), "the map", map.when().online()).await;
    }
    drop(maps);
    sleep(Duration::from_secs(1)).await;
    let mut shown = lines(&log);
    shown.extend(std::iter::from_fn(|| events.try_recv().ok()).map(|event| format!("{event:?}")));
    shown.extend(std::iter::from_fn(|| channels.try_recv().ok()).map(|event| format!("{event:?}")));
    shown.push(format!("{:?} {:?}", nodes[0].local(), nodes[0].discovery().catalog().local()));
    shown.extend(consumer.producers().map(|channel| format!("{channel:?}")));
    assert!(shown.len() > 20, "there is something to see: {shown:?}");
    for line in shown {
        let longest = line.split(|it: char| !it.is_ascii_hexdigit()).map(str::len).max();
        assert!(longest < Some(32), "{line}");
    }
}
