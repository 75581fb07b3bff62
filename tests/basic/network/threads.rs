//! Handles on threads without a runtime, and before and after the runtime ends.

use std::thread;

use mosaik::{
    Group, Network,
    collections::Map,
    futures::{StreamExt, executor::block_on},
    groups::{ConsensusConfig, Consistency, GroupKey, Quorum},
    streams::{Consumer, Producer},
};
use mosaik_tests::{Counter, lone, nodes, secs, unique_name, within};
use tokio::runtime::{Builder, Runtime};

/// One of each kind.
struct Handles {
    producer: Producer<u64>,
    consumer: Consumer<u64>,
    map: Map<u64, u64>,
    group: Group<Counter>,
}

fn open(node: &Network, other: &Network) -> Handles {
    let group = node
        .groups()
        .with_key(GroupKey::from_secret("threads"))
        .with_state_machine(Counter::default())
        .with_quorum(Quorum::Elastic)
        .with_consensus_config(ConsensusConfig::fast());
    Handles {
        producer: node.streams().produce(),
        consumer: other.streams().consume(),
        map: Map::new(node, "threads"),
        group: group.join(),
    }
}

async fn use_them(handles: &mut Handles) {
    let Handles { producer, consumer, map, group } = handles;
    within(secs(10), "the map", map.when().online()).await;
    within(secs(10), "a write", map.insert(1, 2)).await.unwrap();
    within(secs(10), "the group", group.when().online()).await;
    within(secs(10), "a command", group.execute(1)).await.unwrap();
    within(secs(10), "a query", group.query((), Consistency::Strong)).await.unwrap();
    within(secs(10), "a send", producer.send(7)).await.unwrap();
    assert_eq!(within(secs(10), "its arrival", consumer.next()).await, Some(7));
}

fn runtime() -> Runtime {
    Builder::new_multi_thread().worker_threads(2).enable_all().build().unwrap()
}

#[test]
fn handles_are_opened_and_used_on_threads_without_a_runtime() {
    let runtime = runtime();
    let nodes = runtime.block_on(nodes::<2>());
    let [node, other] = &nodes;
    let opened = thread::scope(|scope| scope.spawn(|| open(node, other)).join());
    let mut handles = opened.unwrap();
    runtime.block_on(use_them(&mut handles));
    // Awaited by whatever runs futures.
    thread::scope(|scope| {
        scope.spawn(|| {
            let Handles { producer, consumer, map, group } = &mut handles;
            block_on(map.insert(3, 4)).unwrap();
            block_on(group.execute(1)).unwrap();
            block_on(group.query((), Consistency::Strong)).unwrap();
            block_on(producer.send_timeout(8, secs(10))).unwrap();
            assert_eq!(block_on(consumer.next()), Some(8));
        });
    });
    drop(handles);
    runtime.block_on(async { nodes.map(drop) });
}

#[test]
fn handles_are_dropped_before_and_after_the_end_of_their_runtime() {
    let runtime = runtime();
    let name = unique_name();
    let build = || runtime.block_on(lone(&name).build()).unwrap();
    let nodes = [build(), build(), build()];
    let early = open(&nodes[0], &nodes[1]);
    let mut late = open(&nodes[1], &nodes[2]);
    drop(early);
    let waiting = late.map.insert(1, 2);
    let [first, second, third] = nodes;
    drop(first);
    drop(runtime);
    // The node has stopped: each operation fails or does nothing.
    assert!(late.producer.try_send(1).is_err());
    assert!(late.map.get(&1).is_none());
    assert!(late.consumer.try_recv().is_err());
    drop(waiting);
    drop(second.streams().produce::<String>());
    drop(Map::<u8, u8>::new(&second, "late"));
    drop((second, late, third));
}

/// A runtime that ends takes nothing with it of a node that was built in another.
#[test]
fn handle_opened_in_another_runtime_outlives_it() {
    let (runtime, other) = (runtime(), runtime());
    let nodes = runtime.block_on(nodes::<2>());
    let mut handles = other.block_on(async { open(&nodes[0], &nodes[1]) });
    drop(other);
    runtime.block_on(use_them(&mut handles));
    drop(handles);
    runtime.block_on(async { drop(nodes) });
}
