//! Waits and calls on the handles of a node that has ended, in each way that it can end.

use mosaik::{
    Network,
    collections::{Map, Once, WorkQueue},
    functions::CallError,
    futures::{
        FutureExt, Stream, StreamExt,
        future::{LocalBoxFuture, join_all},
        stream,
    },
    groups::{CommandError, Consistency, GroupKey, Quorum},
};
use mosaik_tests::{Counter, nodes, secs, within};
use tokio::runtime::{Builder, Runtime};

#[mosaik::stream("tests.ended.item")]
struct Item(u64);

#[mosaik::function("tests.ended.follow")]
async fn follow() -> impl Stream<Item = u64> + use<> {
    stream::pending()
}

#[mosaik::function("tests.ended.unserved", timeout = "60m")]
async fn unserved() {}

/// Returns named waits that only the node's end can finish. Each gives true if it has failed.
async fn waits(node: &Network) -> Vec<(&'static str, LocalBoxFuture<'static, bool>)> {
    let group = node.groups().with_key(GroupKey::from_secret("ended"));
    let group = group.with_state_machine(Counter::default()).with_quorum(Quorum::Strict(3)).join();
    let (map, once) = (Map::<u8, u8>::new(node, "map"), Once::<u8>::new(node, "once"));
    let (jobs, consumer) = (WorkQueue::<u8>::new(node, "jobs"), Item::consumer(node));
    let mut responses = follow::caller(node).stream(()).await.unwrap();
    let (caller, discovery) = (unserved::caller(node), node.discovery().clone());
    // Each future takes clones of the handles, which keep the shared state alive.
    macro_rules! waits {
        ($($name:literal $($handle:ident)? => $wait:expr,)*) => {
            vec![$(($name, { $(let $handle = $handle.clone();)? async move { $wait }.boxed_local() })),*]
        };
    }
    let (closed, online) = (node.closed(), Item::online_producer(node));
    waits![
        "closed" => closed.await.is_ok(),
        "online_producer" => online.await.try_send(Item(1)).is_err(),
        "leader" group => group.when().leader_elected().or_ended().await.is_err(),
        "index" group => group.when().committed().reaches(9).or_ended().await.is_err(),
        "bonds" group => group.bonds().changed().or_ended().await.is_err(),
        "command" group => {
            while !matches!(group.execute(1).await, Err(CommandError::GroupTerminated)) {}
            true
        },
        "query" group => group.query((), Consistency::Strong).await.is_err(),
        "group events" group => {
            let mut events = group.events();
            while events.recv().await.is_ok() {}
            true
        },
        "update" map => map.when().updated().or_ended().await.is_err(),
        "changes" map => map.changes().next().await.is_none(),
        "value" once => once.await_value().or_ended().await.is_err(),
        "job" jobs => jobs.take().await.is_err(),
        "item" consumer => consumer.clone().next().await.is_none(),
        "subscribed" consumer => consumer.when().subscribed().or_ended().await.is_err(),
        "consumer events" consumer => consumer.events().recv().await.is_err(),
        "call" caller => matches!(caller.call(()).await, Err(CallError::NetworkDown)),
        "handlers" caller => caller.when().online().or_ended().await.is_err(),
        "responses" => matches!(responses.next().await, Some(Err(_))),
        "catalog" discovery => {
            let mut catalog = discovery.catalog_watch();
            while catalog.changed().await.is_ok() {}
            true
        },
        "peer events" discovery => {
            let mut events = discovery.events();
            while events.recv().await.is_ok() {}
            true
        },
    ]
}

/// Ends a node by `end`, with waits in progress and with others that begin afterwards.
fn all_waits_fail_after(end: impl FnOnce(Runtime, Network) -> Option<Runtime>) {
    let [runtime, other] = [(); 2]
        .map(|()| Builder::new_multi_thread().worker_threads(1).enable_all().build().unwrap());
    let [node, peer] = runtime.block_on(nodes::<2>());
    let _handler = follow::serve(&peer).unwrap();
    let (mut early, late) = other.block_on(async { (waits(&node).await, waits(&node).await) });
    for (name, wait) in &mut early {
        let _entered = other.enter();
        assert_eq!(wait.now_or_never(), None, "{name}");
    }
    let _runtime = end(runtime, node);
    let checked = early.into_iter().chain(late).map(async |(name, wait)| {
        assert!(within(secs(20), name, wait).await, "{name}");
    });
    other.block_on(join_all(checked));
}

#[test]
fn waits_fail_after_a_shutdown() {
    all_waits_fail_after(|runtime, node| {
        runtime.block_on(node.shutdown());
        Some(runtime)
    });
}

#[test]
fn waits_fail_after_the_network_is_dropped() {
    all_waits_fail_after(|runtime, _| Some(runtime));
}

#[test]
fn waits_fail_after_the_runtime_is_dropped() {
    all_waits_fail_after(|runtime, node| {
        drop(runtime);
        drop(node);
        None
    });
}
