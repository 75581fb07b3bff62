//! Closures of the user that panic: the node, the stream and everything else go on.

use std::panic::{AssertUnwindSafe, catch_unwind};

use mosaik::{
    Network,
    collections::Map,
    futures::{FutureExt, StreamExt},
    streams::Conditions,
};
use mosaik_tests::{eventually, secs, within};

fn panics<T>(of: impl FnOnce() -> T) -> bool {
    catch_unwind(AssertUnwindSafe(of)).is_err()
}

#[mosaik::network_test(sim, seed = 1)]
async fn panicking_predicate_admits_no_peer(nodes: [Network; 3]) {
    let one = nodes[1].local().id();
    let producer = nodes[0].streams().producer::<u64>().require(move |peer| {
        assert_eq!(*peer.id(), one, "on purpose");
        true
    });
    let producer = producer.build().unwrap();
    let mut let_in = nodes[1].streams().consume::<u64>();
    let mut kept_out = nodes[2].streams().consume::<u64>();
    let picky = nodes[2].streams().consumer::<u64>().require(|_| panic!("on purpose")).build();
    within(secs(10), "a consumer", producer.when().subscribed()).await;
    let crowded = producer.when().subscribed().with_predicate(|_| panic!("on purpose"));
    for number in 0..3 {
        within(secs(10), "a send", producer.send(number)).await.unwrap();
        assert_eq!(within(secs(10), "its arrival", let_in.next()).await, Some(number));
    }
    tokio::time::sleep(secs(40)).await;
    assert_eq!(producer.consumers().count(), 1);
    assert!(crowded.now_or_never().is_none() && kept_out.next().now_or_never().is_none());
    assert!(!picky.when().subscribed().is_condition_met());
}

#[mosaik::network_test(sim, seed = 1)]
async fn panicking_condition_stays_unmet(nodes: [Network; 2]) {
    let streams = nodes[0].streams();
    let fails = |_: Conditions| -> Conditions { panic!("on purpose") };
    assert!(panics(|| streams.producer::<u64>().online_when(fails).build()));
    assert!(panics(|| streams.consumer::<u64>().online_when(fails).build()));
    let announced = || nodes[0].discovery().me().streams().len();
    assert_eq!(announced(), 0, "there is no producer");
    let (producer, mut consumer) = (streams.produce::<u64>(), nodes[1].streams().consume::<u64>());
    within(secs(10), "a send", producer.send(7)).await.unwrap();
    assert_eq!(within(secs(10), "its arrival", consumer.next()).await, Some(7));
    drop(producer);
    eventually(secs(5), "its end", || announced() == 0).await;
}

#[mosaik::network_test(sim, seed = 1)]
async fn panic_in_an_entry_update_reaches_the_caller(nodes: [Network; 1]) {
    let map = Map::<u64, u64>::new(&nodes[0], "panics");
    within(secs(10), "the map", map.when().online()).await;
    let update = map.entry(1).update(|_| panic!("on purpose"));
    assert!(AssertUnwindSafe(update).catch_unwind().await.is_err());
    let (_, value) = map.entry(1).update(|_| Some(2)).await.unwrap();
    assert_eq!((value, map.get(&1)), (Some(2), Some(2)));
}
