//! Nodes with sockets in a test whose time is paused: tokio sets the clock on whenever nothing runs,
//! while the packets take their real time.

use mosaik::{collections::Map, futures::StreamExt};
use mosaik_tests::{lone, secs, unique_name, within};

#[tokio::test(start_paused = true)]
async fn nodes_find_each_other_while_time_is_paused() {
    let name = unique_name();
    let [a, b] = [lone(&name).build().await.unwrap(), lone(&name).build().await.unwrap()];
    // An hour is over soon.
    let hour = secs(3600);
    within(hour, "a sync", a.discovery().sync_with(b.local().addr())).await.unwrap();
    let (producer, mut consumer) = (a.streams().produce::<u64>(), b.streams().consume::<u64>());
    for number in 0..100 {
        within(hour, "a send", producer.send(number)).await.unwrap();
        assert_eq!(within(hour, "its arrival", consumer.next()).await, Some(number));
    }
    let [map, there] = [&a, &b].map(|node| Map::<u64, u64>::new(node, "paused"));
    within(hour, "the map", there.when().online()).await;
    let version = within(hour, "a write", map.insert(1, 2)).await.unwrap();
    within(hour, "its arrival", there.when().reaches(version)).await;
    assert_eq!(there.get(&1), Some(2));
}
