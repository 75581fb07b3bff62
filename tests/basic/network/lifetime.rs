//! A stopped node leaves nothing behind.

use mosaik::{Network, StreamId, collections::Map, discovery::Event, futures::StreamExt};
use mosaik_tests::{eventually, nodes, secs, within};
use tokio::runtime::Handle;

fn tasks() -> usize {
    Handle::current().metrics().num_alive_tasks()
}

/// Two nodes that have exchanged something, so that every kind of task has run.
async fn busy_nodes() -> [mosaik::Network; 2] {
    let nodes = nodes::<2>().await;
    let producer = nodes[0].streams().produce::<String>();
    let mut consumer = nodes[1].streams().consume::<String>();
    within(secs(5), "the subscription", producer.when().subscribed()).await;
    within(secs(5), "a send", producer.send("hello".to_string())).await.unwrap();
    let received = within(secs(5), "its arrival", consumer.next()).await;
    assert_eq!(received.as_deref(), Some("hello"));
    nodes
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn no_task_outlives_a_dropped_network() {
    // iroh keeps a few tasks of its own for the process, from the first endpoint on.
    drop(busy_nodes().await);
    eventually(secs(10), "the first nodes' end", || tasks() <= 2).await;
    let before = tasks();
    drop(busy_nodes().await);
    let took = eventually(secs(5), "the end of all tasks", || tasks() <= before).await;
    println!("the last task ended {took:?} after the drop");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn shutdown_returns_after_all_tasks_end() {
    let [a, b] = busy_nodes().await;
    let (a_tasks, mut events) = (a.running_tasks(), b.discovery().events());
    assert!(a_tasks > 0);
    let id = a.local().id();
    within(secs(5), "the shutdown", a.shutdown()).await;
    let departed = async { while events.recv().await != Ok(Event::PeerDeparted(id)) {} };
    within(secs(5), "word of the departure", departed).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn handles_report_that_their_network_ended() {
    let [a, b] = busy_nodes().await;
    let producer = a.streams().produce::<u64>();
    let mut consumer = b.streams().consume::<u64>();
    within(secs(5), "the subscription", producer.when().subscribed()).await;
    drop((a, b));
    let ended = async {
        while producer.send(1).await.is_ok() {}
        while consumer.next().await.is_some() {}
    };
    within(secs(10), "the end of both handles", ended).await;
}

/// Dropping a handle releases its tasks, catalog slots and registry entries.
#[mosaik::network_test(sim, seed = 1)]
async fn short_lived_handles_leave_nothing_behind(nodes: [Network; 2]) {
    let [one, two] = &nodes;
    let running = || [one.running_tasks(), two.running_tasks()];
    let mut before = None;
    // The first round shows what a node keeps for good.
    for (round, count) in [20, 1000].into_iter().enumerate() {
        for number in 0..count {
            let id = StreamId::from(format!("{round} {number}").as_str());
            let producer = one.streams().producer::<u64>().with_stream_id(id).build().unwrap();
            let mut consumer = two.streams().consumer::<u64>().with_stream_id(id).build();
            if number % 20 == 0 {
                within(secs(10), "a send", producer.send(number)).await.unwrap();
                assert_eq!(within(secs(10), "its arrival", consumer.next()).await, Some(number));
                let map = Map::<u64, u64>::new(one, id);
                within(secs(10), "a map", map.when().online()).await;
                within(secs(10), "a write", map.insert(1, 2)).await.unwrap();
            }
        }
        tokio::time::sleep(secs(60)).await;
        assert_eq!(one.discovery().me().streams().len(), 0);
        assert_eq!(one.discovery().me().groups().len(), 0);
        assert_eq!(*before.get_or_insert_with(running), running());
    }
}
