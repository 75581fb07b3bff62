//! The log of a reliable stream that waits, or gives items up.

use mosaik::{Network, futures::StreamExt, streams::producer::OnLag};
use mosaik_tests::{node_log::NodeLog, secs};
use tokio::time::sleep;
use tracing::Level;

#[mosaik::network_test(sim)]
async fn losses_are_logged_with_their_cause_once_a_minute([node]: [Network; 1]) {
    let log = NodeLog::listen_at(Level::INFO);
    let builder = node.streams().producer::<u64>();
    let producer = builder.online_when(|consumers| consumers.minimum_of(0)).build().unwrap();
    let lines_of = |count: u64| {
        log.count(&format!("has given up {count} of its items: no consumer was connected"))
    };

    for item in 0..30 {
        producer.send(item).await.unwrap();
        sleep(secs(1)).await;
    }
    assert_eq!((lines_of(1), log.count("has given up")), (1, 1), "{}", log.lines());
    sleep(secs(31)).await;
    assert_eq!(lines_of(29), 1, "{}", log.lines());

    producer.send(30).await.unwrap();
    node.clone().shutdown().await;
    assert_eq!(lines_of(1), 2, "the rest is logged at the end: {}", log.lines());
}

#[mosaik::network_test(sim, timeout = "1200s")]
async fn stall_and_missing_successor_are_warnings(nodes: [Network; 2]) {
    let log = NodeLog::listen();
    let producer = nodes[0].streams().producer::<u64>().with_buffer_size(4).build().unwrap();
    let member = nodes[1].streams().consumer::<u64>().in_group("workers").build();

    let mut sent = 0;
    while producer.send_timeout(sent, secs(70)).await.is_ok() {
        sent += 1;
        assert!(sent < 100, "the producer does not wait");
    }
    assert_eq!(log.count("waits for a consumer that has read nothing"), 1, "{}", log.lines());

    drop(member);
    sleep(secs(605)).await;
    assert_eq!((log.count("has a share group without"), log.count("has given up")), (1, 0));
    sleep(secs(7)).await;
    let line = format!("has given up {sent} of its items: a share group was left without a member");
    assert_eq!(log.count(&line), 1, "{}", log.lines());
}

#[mosaik::network_test(sim)]
async fn consumer_warns_of_gaps_once_a_minute(nodes: [Network; 2]) {
    let log = NodeLog::listen();
    let builder = nodes[0].streams().producer::<u64>().with_buffer_size(8);
    let producer = builder.on_lag(OnLag::DropOldest).build().unwrap();
    let mut consumer = nodes[1].streams().consume::<u64>();
    producer.when().online().await;

    for (pause, lines) in [(0, 1), (1, 1), (60, 2)] {
        sleep(secs(pause)).await;
        let before = consumer.missed();
        (0..100).for_each(|item| producer.try_send(item).unwrap());
        while consumer.recv().await != Some(99) {}
        assert!(consumer.missed() > before);
        assert_eq!(log.count("has missed"), lines, "{}", log.lines());
    }
}

#[mosaik::network_test(sim, timeout = "1h")]
async fn consumer_warns_of_a_producer_that_ends_without_a_goodbye(nodes: [Network; 3]) {
    let log = NodeLog::listen();
    let producers = [0, 1].map(|node| nodes[node].streams().produce::<u64>());
    let mut consumer = nodes[2].streams().consume::<u64>();
    for producer in &producers {
        producer.send(7).await.unwrap();
        assert_eq!(consumer.recv().await, Some(7));
    }

    nodes[0].clone().shutdown().await;
    sleep(secs(600)).await;
    assert_eq!(log.count("may have missed"), 0, "{}", log.lines());

    nodes.crash(1);
    sleep(secs(600)).await;
    assert_eq!(log.count("may have missed the last items"), 1, "{}", log.lines());
}

#[mosaik::network_test(sim)]
async fn member_logs_the_unread_items_of_a_stopped_producer(nodes: [Network; 2]) {
    let log = NodeLog::listen();
    let producer = nodes[0].streams().produce::<u64>();
    let member = nodes[1].streams().consumer::<u64>().in_group("workers").build();
    for item in 0..10 {
        producer.send(item).await.unwrap();
    }
    nodes[0].clone().shutdown().await;

    assert_eq!(member.take(3).count().await, 3);
    nodes[1].clone().shutdown().await;
    assert_eq!(
        (log.count("has given up 7 of"), log.count("has given up")),
        (1, 1),
        "{}",
        log.lines()
    );
}

#[mosaik::network_test(sim, timeout = "1200s")]
async fn unread_items_of_an_ended_producer_are_logged_once(nodes: [Network; 2]) {
    let log = NodeLog::listen_at(Level::INFO);
    let producer = nodes[0].streams().produce::<u64>();
    let member = nodes[1].streams().consumer::<u64>().in_group("workers").build();
    let consumer = nodes[1].streams().consume::<u64>();
    producer.when().subscribed().minimum_of(2).await;

    for item in 0..50 {
        producer.send(item).await.unwrap();
    }
    drop(producer);
    sleep(secs(2)).await;
    drop(member);
    sleep(secs(800)).await;
    drop(consumer);
    sleep(secs(2)).await;

    assert_eq!(log.count("has given up"), 2);
    assert_eq!(log.count("50 of its items: this consumer ended"), 2);
}

#[mosaik::network_test(sim)]
async fn item_that_outlasts_a_drain_is_logged(nodes: [Network; 2]) {
    let producer = nodes[0].streams().produce::<u64>();
    let mut member = nodes[1].streams().consumer::<u64>().in_group("workers").build();
    producer.send(1).await.unwrap();
    member.recv().await.unwrap();

    let log = NodeLog::listen();
    nodes[1].drain().await;
    drop(member);
    assert_eq!(log.count("1 of its items: the drain ended with it in hand"), 1);
    assert_eq!(log.count("has no producer"), 0);
}

#[mosaik::network_test(sim)]
async fn producer_reports_a_stalled_consumer_until_it_reads(nodes: [Network; 2]) {
    let producer = nodes[0].streams().produce::<u64>();
    let mut consumer = nodes[1].streams().consumer::<u64>().in_group("workers").build();
    let stalled = async || {
        let report = nodes[1].inspector().describe(nodes[0].local().addr()).await.unwrap();
        let producer = &report.producers[0];
        (producer.backlog.stalled.clone(), producer.declaration.options.get("stalled").cloned())
    };

    while producer.send_timeout(1, secs(40)).await.is_ok() {}
    let peer = nodes[1].local().id();
    assert_eq!(stalled().await, (vec![peer], Some(peer.fmt_short().to_string())));

    consumer.recv().await.unwrap();
    sleep(secs(2)).await;
    assert_eq!(stalled().await, (Vec::new(), None));
}
