//! Observing vectors: iterators, change events, late readers and refused writes.

use mosaik::{
    Network,
    collections::{self, Error, Map, VecChange},
    futures::{FutureExt, StreamExt, future::join_all},
    groups::Quorum,
};
use mosaik_tests::{eventually, secs, within};
use serde::{Deserialize, Serialize};

use super::{List, config, done, online, reach};

#[mosaik::network_test(sim, seed = 1)]
async fn iterator_ignores_later_writes(nodes: [Network; 1]) {
    let list = List::new_with_config(&nodes[0], "iter", config());
    online(list.when()).await;
    let version = done(list.extend(0..100)).await;
    let mut iter = list.iter();
    assert_eq!((iter.len(), iter.version()), (100, version));
    assert_eq!((iter.next(), iter.next_back(), iter.len()), (Some(0), Some(99), 98));
    done(list.clear()).await;
    assert_eq!((iter.next(), iter.count(), list.len()), (Some(1), 97, 0));
    let (state, version) = list.snapshot();
    done(list.push_back(1)).await;
    assert!(state.is_empty() && list.version() > version);
    let (state, _) = list.snapshot();
    done(list.pop_back()).await;
    assert_eq!((state.len(), state.front(), state.back()), (1, Some(1), Some(1)));
    assert_eq!(
        (state.get(0), state.index_of(&1), format!("{state:?}")),
        (Some(1), Some(0), "[1]".to_owned())
    );
}

#[mosaik::network_test(sim, seed = 1)]
async fn iterator_can_be_sorted(nodes: [Network; 2]) {
    let writer = List::new_with_config(&nodes[0], "sorted", config());
    let reader = List::reader_with_config(&nodes[1], "sorted", config());
    let version = done(writer.extend([3, 1, 2, 1])).await;
    reach(reader.when(), version).await;
    let sorted = reader.iter_sorted();
    assert_eq!((sorted.len(), sorted.collect::<Vec<_>>()), (4, vec![1, 1, 2, 3]));
    assert_eq!(reader.iter().collect::<Vec<_>>(), [3, 1, 2, 1]);
}

#[mosaik::network_test(sim, seed = 1)]
async fn changes_are_reported_in_order_with_versions(nodes: [Network; 2]) {
    let writer = List::new_with_config(&nodes[0], "changes", config());
    let reader = List::reader_with_config(&nodes[1], "changes", config());
    online(writer.when()).await;
    online(reader.when()).await;
    let mut changes = reader.changes();
    let inserted = |index, value| VecChange::Inserted { index, value };
    let removed = |index, value| VecChange::Removed { index, value };
    let mut expected = Vec::new();
    let version = done(writer.extend([10, 20])).await;
    expected.extend([(version, inserted(0, 10)), (version, inserted(1, 20))]);
    expected.push((done(writer.push_front(5)).await, inserted(0, 5)));
    expected.push((done(writer.push_back(30)).await, inserted(3, 30)));
    expected.push((done(writer.insert(1, 7)).await, inserted(1, 7)));
    expected.push((done(writer.remove(2)).await, removed(2, 10)));
    expected.push((done(writer.swap(0, 3)).await, VecChange::Swapped { one: 0, other: 3 }));
    expected.push((done(writer.pop_front()).await, removed(0, 30)));
    expected.push((done(writer.pop_back()).await, removed(2, 5)));
    expected.push((done(writer.truncate(1)).await, VecChange::Truncated { len: 1 }));
    expected.push((done(writer.clear()).await, VecChange::Cleared));
    for (version, change) in expected.clone() {
        let reported = within(secs(5), "a change", changes.next()).await.unwrap().unwrap();
        assert_eq!((reported.version, reported.change), (version, change));
    }
    // Again, from a version on.
    let since = expected[4].0;
    let again = writer.changes_since(since).take(expected.len() - 5);
    let again: Vec<_> = again.map(|reported| reported.unwrap()).collect().await;
    let again: Vec<_> =
        again.into_iter().map(|reported| (reported.version, reported.change)).collect();
    assert_eq!(again, expected[5..]);
}

#[mosaik::network_test(sim, seed = 1)]
async fn no_op_write_emits_no_change(nodes: [Network; 1]) {
    let list = List::new_with_config(&nodes[0], "silent", config());
    online(list.when()).await;
    let mut changes = list.changes();
    done(list.clear()).await;
    done(list.pop_back()).await;
    done(list.pop_front()).await;
    done(list.remove(0)).await;
    done(list.truncate(0)).await;
    done(list.swap(0, 1)).await;
    assert!(list.insert(1, 1).await.is_err());
    assert_eq!(list.version().0.0, 7);
    assert!(changes.next().now_or_never().is_none());
    let version = done(list.push_back(1)).await;
    let reported = within(secs(5), "a change", changes.next()).await.unwrap().unwrap();
    assert_eq!(
        (reported.version, reported.change),
        (version, VecChange::Inserted { index: 0, value: 1 })
    );
}

#[mosaik::network_test(sim, seed = 1)]
async fn slow_listener_is_notified_of_lag(nodes: [Network; 1]) {
    let list = List::new_with_config(&nodes[0], "lagged", config());
    online(list.when()).await;
    let mut changes = list.changes();
    let version = done(list.extend(0..5000)).await;
    let lagged = within(secs(5), "the lag", changes.next()).await.unwrap().unwrap_err();
    assert_eq!(lagged.version, version);
    let next = done(list.truncate(4)).await;
    let reported = within(secs(5), "a change", changes.next()).await.unwrap().unwrap();
    assert_eq!((reported.version, reported.change), (next, VecChange::Truncated { len: 4 }));
}

/// A late reader gets a snapshot, not the log.
#[mosaik::network_test(sim, seed = 1)]
async fn late_reader_gets_all_of_a_long_vector(nodes: [Network; 2]) {
    let config = config().snapshot_every(20);
    let writer = List::new_with_config(&nodes[0], "long", config.clone());
    online(writer.when()).await;
    done(writer.extend(0..20_000)).await;
    for round in 0..100 {
        done(writer.insert(round * 150, 1_000_000 + round)).await;
        done(writer.remove(19_000 - round * 100)).await;
    }
    let version = done(writer.swap(3, 12_345)).await;
    let late = List::reader_with_config(&nodes[1], "long", config);
    reach(late.when(), version).await;
    assert_eq!((late.len(), late.version()), (20_000, version));
    assert!(late.iter().eq(writer.iter()));
    // Later writes land at the same index on both nodes.
    let version = done(writer.insert(10_000, 1)).await;
    reach(late.when(), version).await;
    assert!(late.iter().eq(writer.iter()));
}

#[mosaik::network_test(sim, seed = 1)]
async fn failed_write_returns_its_input(nodes: [Network; 2]) {
    type Blobs = collections::Vec<Vec<u8>>;
    let blobs = Blobs::new_with_config(&nodes[0], "large", config());
    online(blobs.when()).await;
    match blobs.push_back(vec![7; 9 << 20]).await {
        Err(Error::TooLarge { value, .. }) => assert_eq!(value.len(), 9 << 20),
        other => panic!("{other:?}"),
    }
    // More than 4 MiB are several writes.
    let version = done(blobs.extend((0..10).map(|byte| vec![byte; 1 << 20]))).await;
    assert_eq!((version.0.0, blobs.len()), (3, 10));
    assert!(blobs.iter().zip(0..).all(|(blob, byte)| blob == vec![byte; 1 << 20]));
    // Nobody is there to agree.
    let strict = config().with_quorum(Quorum::Strict(3));
    let lonely = List::new_with_config(&nodes[1], "lonely", strict);
    assert_eq!(done(lonely.extend([])).await.0.0, 0);
    let writes = [lonely.push_back(1).boxed(), lonely.push_front(1).boxed()];
    let writes = writes.into_iter().chain([lonely.insert(0, 1).boxed()]);
    for outcome in within(secs(10), "answers", join_all(writes)).await {
        std::assert_matches!(outcome, Err(Error::Offline(1, _)));
    }
    std::assert_matches!(lonely.remove(7).await, Err(Error::Offline(7, _)));
    std::assert_matches!(lonely.remove_and_get(7).await, Err(Error::Offline(7, _)));
    std::assert_matches!(lonely.pop_back_and_get().await, Err(Error::Offline(..)));
    std::assert_matches!(lonely.extend([1, 2]).await, Err(Error::Offline(back, _)) if back == [1, 2]);
}

/// Elements of any serde type: one that has no order and no equality.
#[derive(Clone, Serialize, Deserialize)]
struct Job {
    name: String,
    weight: f64,
    after: Vec<Option<u32>>,
}

#[mosaik::network_test(sim, seed = 1)]
async fn elements_need_only_serde(nodes: [Network; 2]) {
    type Jobs = collections::Vec<Job>;
    let writer = Jobs::new_with_config(&nodes[0], "jobs", config());
    let reader = Jobs::reader_with_config(&nodes[1], "jobs", config());
    let job = Job { name: "sweep".into(), weight: 0.5, after: vec![None, Some(3)] };
    let version = done(writer.push_back(job)).await;
    reach(reader.when(), version).await;
    let there = reader.back().unwrap();
    assert_eq!((&*there.name, there.weight, there.after), ("sweep", 0.5, vec![None, Some(3)]));
    let units = collections::Vec::<()>::new_with_config(&nodes[0], "units", config());
    done(units.extend([(); 3])).await;
    assert_eq!((units.len(), units.index_of(&())), (3, Some(0)));
}

#[mosaik::network_test(sim, seed = 1)]
async fn id_and_kind_name_the_vector(nodes: [Network; 2]) {
    let writer = List::new(&nodes[0], "def");
    let reader = List::reader(&nodes[1], "def");
    let version = done(writer.push_back(1)).await;
    reach(reader.when(), version).await;
    eventually(secs(5), "the element", || reader.contains(&1)).await;
    assert!(format!("{writer:?}").starts_with("Vec {"));
    // Another kind under the same id is another collection.
    let map = Map::<u64, u64>::new(&nodes[0], "def");
    assert_ne!(map.group_id(), writer.group_id());
    // Another type is not.
    let texts = collections::Vec::<String>::new(&nodes[0], "def");
    assert_eq!(texts.group_id(), writer.group_id());
    assert!(texts.push_back("a".into()).await.is_err());
}
