//! A consumer on the node of its producer.

use mosaik::{
    Network,
    functions::Preference,
    futures::{FutureExt, StreamExt},
};
use mosaik_tests::{node_log::NodeLog, secs, within};
use tokio::time::sleep;

#[mosaik::network_test(sim, seed = 1, seeds = 3)]
async fn consumer_receives_from_its_own_node_only_if_it_asks(nodes: [Network; 2]) {
    let (streams, log) = (nodes[0].streams(), NodeLog::listen());
    let (own, mut plain) = (streams.produce::<u64>(), streams.consume::<u64>());
    sleep(secs(6)).await;
    assert_eq!(log.count("its only producer is on this node"), 1, "{}", log.lines());

    let other = nodes[1].streams().produce::<u64>();
    let mut both = streams.consumer::<u64>().include_local().build();
    let mut local = streams.consumer::<u64>().prefer(Preference::Local).build();
    for producer in [&own, &other] {
        within(secs(10), "the consumers", producer.when().subscribed().minimum_of(1)).await;
    }
    sleep(secs(1)).await;
    own.send(1).await.unwrap();
    assert_eq!((both.next().await, local.next().await), (Some(1), Some(1)));
    other.send(2).await.unwrap();
    assert_eq!((both.next().await, plain.next().await), (Some(2), Some(2)));
    assert_eq!(local.next().now_or_never(), None);
}

#[mosaik::stream("tests.local", include_local = true)]
struct Echo(u8);

#[mosaik::network_test(sim)]
async fn declared_stream_includes_the_local_producer([node]: [Network; 1]) {
    let (producer, mut consumer) = (Echo::producer(&node), Echo::consumer(&node));
    within(secs(10), "the send", producer.send(Echo(1))).await.unwrap();
    assert_eq!(consumer.next().await.map(|echo| echo.0), Some(1));
}
