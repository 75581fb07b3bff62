//! Behaviour common to all collections: awaitable conditions, refusals and admission.

use std::collections::HashMap;

use mosaik::{
    Bytes, Network,
    collections::{Cell, Error, Map, Once, PriorityQueue, Set, Vec as List, Version},
    futures::{
        FutureExt, StreamExt,
        future::{BoxFuture, join_all},
    },
    groups::Quorum,
    tickets::Expiration,
};
use mosaik_tests::{
    secs,
    tickets::{For, ticket},
    within,
};
use serde::{Deserialize, Serialize, Serializer, ser::Error as _};

use super::{config, done, four, online, reach};

type Scores = Map<u64, u64>;

#[mosaik::network_test(sim, seed = 1)]
async fn next_write_is_awaited_on_every_member(nodes: [Network; 4]) {
    let (one, two, reader, late) = four!(nodes, Scores, "updated");
    let first = done(one.insert(1, 1)).await;
    let late = late().await;
    let all = [one.when(), two.when(), reader.when(), late.when()];
    for when in all {
        reach(when, first).await;
        // At once, if it is there.
        assert!(when.reaches(first).now_or_never().is_some());
        assert!(when.reaches(Version::default()).now_or_never().is_some());
    }
    let next = all.map(|when| when.updated().boxed());
    let mut after = all.map(|when| when.reaches(Version(first.0 + 2_u64)).boxed());
    tokio::time::sleep(secs(3)).await;
    for when in all {
        assert!(when.updated().now_or_never().is_none(), "nothing was written");
    }
    // A no-op still counts as a write.
    let second = done(two.remove(&7)).await;
    for when in all {
        reach(when, second).await;
    }
    // They count from the call on, though nobody has asked them before.
    assert!(join_all(next).now_or_never().is_some());
    for after in &mut after {
        assert!(after.now_or_never().is_none(), "that is one version too early");
    }
    done(one.clear()).await;
    within(secs(5), "the version after", join_all(after)).await;
    assert_eq!((first.to_string(), *second), ("1".to_owned(), first.0 + 1_u64));
}

/// The value comes back from each write that nobody is there to agree on.
fn refused<V, T>(
    write: impl Future<Output = Result<V, Error<T>>> + Send + 'static,
    given: T,
) -> BoxFuture<'static, ()>
where
    V: std::fmt::Debug + PartialEq + Send + 'static,
    T: PartialEq + Send + 'static,
{
    async move { std::assert_matches!(write.await, Err(Error::Offline(back, _)) if back == given) }
        .boxed()
}

#[mosaik::network_test(sim, seed = 1)]
async fn every_failed_write_returns_its_input(nodes: [Network; 1]) {
    let [node] = &nodes;
    let strict = || config().with_quorum(Quorum::Strict(3));
    let map = Scores::new_with_config(node, "map", strict());
    let list = List::<u64>::new_with_config(node, "vec", strict());
    let set = Set::<u64>::new_with_config(node, "set", strict());
    let jobs = PriorityQueue::<i8, u64, u64>::new_with_config(node, "queue", strict());
    let second = secs(1);
    let writes = vec![
        refused(map.insert_and_get(1, 2), (1, 2)),
        refused(map.insert_for(1, 2, second), (1, 2)),
        refused(map.insert_while_member(1, 2), (1, 2)),
        refused(map.try_exchange(1, None, Some(2)), (1, None, Some(2))),
        refused(map.remove(&1), 1),
        refused(map.remove_and_get(&1), 1),
        refused(map.remove_many([1, 2]), vec![1, 2]),
        refused(map.clear(), ()),
        refused(list.swap(1, 2), ()),
        refused(list.truncate(1), ()),
        refused(list.pop_back(), ()),
        refused(list.pop_front(), ()),
        refused(list.pop_front_and_get(), ()),
        refused(list.clear(), ()),
        refused(set.insert_for(1, second), 1),
        refused(set.insert_while_member(1), 1),
        refused(set.extend([1, 2]), vec![1, 2]),
        refused(set.remove(&1), 1),
        refused(set.try_remove(&1), 1),
        refused(set.clear(), ()),
        refused(jobs.extend([(1, 2, 3)]), vec![(1, 2, 3)]),
        refused(jobs.update_value(&2, 3), 2),
        refused(jobs.try_exchange_value(&2, 3, None), 2),
        refused(jobs.remove(&2), 2),
        refused(jobs.remove_and_get(&2), 2),
        refused(jobs.remove_keys([2, 3]), vec![2, 3]),
        refused(jobs.remove_range(..), ()),
        refused(jobs.pop_max_and_get(), ()),
        refused(jobs.clear(), ()),
    ];
    within(secs(10), "answers", join_all(writes)).await;
    let updated = map.entry(1).update(|_| Some(1));
    std::assert_matches!(within(secs(10), "an answer", updated).await, Err(Error::Offline(1, _)));
}

/// 13 cannot be encoded.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Deserialize)]
struct Picky(u8);

const BAD: Picky = Picky(13);

impl Serialize for Picky {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        match *self {
            BAD => Err(S::Error::custom("unlucky")),
            Self(number) => serializer.serialize_newtype_struct("Picky", &number),
        }
    }
}

/// Returns the value handed back by a write that failed to encode.
async fn unencoded<V: std::fmt::Debug, T>(write: impl Future<Output = Result<V, Error<T>>>) -> T {
    match write.await {
        Err(Error::Encoding(given, _)) => given,
        other => panic!("{other:?}"),
    }
}

#[mosaik::network_test(sim, seed = 1)]
async fn unencodable_value_is_returned(nodes: [Network; 1]) {
    let [node] = &nodes;
    let map = Map::<Picky, Picky>::new_with_config(node, "map", config());
    let list = List::<Picky>::new_with_config(node, "vec", config());
    let set = Set::<Picky>::new_with_config(node, "set", config());
    let cell = Cell::<Picky>::new_with_config(node, "cell", config());
    let once = Once::<Picky>::new_with_config(node, "once", config());
    let jobs = PriorityQueue::<Picky, Picky, Picky>::new_with_config(node, "queue", config());
    for when in [map.when(), list.when(), set.when(), cell.when(), once.when(), jobs.when()] {
        online(when).await;
    }
    let good = Picky(1);
    assert_eq!(unencoded(map.insert(good, BAD)).await, (good, BAD));
    assert_eq!(unencoded(map.insert(BAD, good)).await, (BAD, good));
    let all = vec![(good, good), (BAD, good)];
    assert_eq!(unencoded(map.extend(all.clone())).await, all, "all or nothing");
    assert_eq!(unencoded(map.try_exchange(good, None, Some(BAD))).await, (good, None, Some(BAD)));
    assert_eq!(unencoded(map.remove(&BAD)).await, BAD);
    assert_eq!(unencoded(list.push_back(BAD)).await, BAD);
    assert_eq!(unencoded(list.insert(0, BAD)).await, BAD);
    assert_eq!(unencoded(list.extend([good, BAD])).await, [good, BAD]);
    assert_eq!(unencoded(set.insert(BAD)).await, BAD);
    assert_eq!(unencoded(set.remove_many([BAD])).await, [BAD]);
    assert_eq!(unencoded(cell.write(BAD)).await, BAD);
    assert_eq!(unencoded(cell.try_exchange(Some(BAD), None)).await, (Some(BAD), None));
    assert_eq!(unencoded(once.write(BAD)).await, BAD);
    assert_eq!(unencoded(jobs.insert(BAD, good, good)).await, (BAD, good, good));
    assert_eq!(unencoded(jobs.update_priority(&good, BAD)).await, good);
    unencoded(jobs.remove_range(BAD..)).await;
    // None of these was a write, and what cannot be encoded is never there.
    let versions = [map.version(), list.version(), set.version(), cell.version(), once.version()];
    assert_eq!((versions, jobs.version()), ([Version::default(); 5], Version::default()));
    assert!(!map.contains_key(&BAD) && !set.contains(&BAD) && jobs.get(&BAD).is_none());
}

/// Each fits into a write, but not together with the one before.
#[mosaik::network_test(sim, seed = 1)]
async fn large_elements_are_extended_one_by_one(nodes: [Network; 1]) {
    let blobs = List::<Bytes>::new_with_config(&nodes[0], "blobs", config());
    online(blobs.when()).await;
    let sizes = [1, 3 << 20, 6 << 20, 2];
    let version = done(blobs.extend(sizes.map(|size| Bytes::from(vec![7; size])))).await;
    assert!(blobs.iter().map(|blob| blob.len()).eq(sizes));
    assert_eq!(version.0.0, 3);
}

#[mosaik::network_test(sim, seed = 1)]
async fn impossible_options_are_refused(nodes: [Network; 1]) {
    let impossible = [
        config().with_max_voters(0),
        config().with_max_voters(32),
        config().with_quorum(Quorum::Strict(2)),
        config().with_quorum(Quorum::Strict(7)),
    ];
    for config in impossible {
        let map = Scores::new_with_config(&nodes[0], "options", config);
        assert_eq!(map.insert(1, 2).await, Err(Error::Failed(map.failure().unwrap().into())));
    }
    let map = Scores::new_with_config(&nodes[0], "options", config());
    done(map.insert(1, 2)).await;
}

#[mosaik::network_test(sim, seed = 1)]
async fn values_are_compared_by_encoding(nodes: [Network; 1]) {
    let map = Map::<u8, f64>::new_with_config(&nodes[0], "floats", config());
    online(map.when()).await;
    done(map.extend([(1, f64::NAN), (2, 0.0)])).await;
    assert!(!done(map.try_exchange(2, Some(-0.0), Some(1.0))).await.1);
    assert!(done(map.try_exchange(1, Some(f64::NAN), Some(1.0))).await.1);
    assert_eq!((map.get(&1), map.get(&2)), (Some(1.0), Some(0.0)));
}

/// A hash map is encoded in another order each time that it is decoded.
#[mosaik::network_test(sim, seed = 1)]
async fn unordered_values_can_be_updated(nodes: [Network; 1]) {
    type Scores = HashMap<u64, u64>;
    let map = Map::<u64, Scores>::new_with_config(&nodes[0], "unordered", config());
    let cell = Cell::<Scores>::new_with_config(&nodes[0], "unordered", config());
    online(map.when()).await;
    online(cell.when()).await;
    let more = |scores: Option<Scores>| {
        let mut scores = scores.unwrap_or_default();
        scores.insert(scores.len() as u64, 0);
        Some(scores)
    };
    for count in 1..=20 {
        let (_, scores) = done(map.entry(1).update(more)).await;
        assert_eq!(scores.map(|scores| scores.len()), Some(count));
        let (_, scores) = done(cell.update(more)).await;
        assert_eq!(scores.map(|scores| scores.len()), Some(count));
    }
}

/// A pending write keeps the collection open.
#[mosaik::network_test(sim, seed = 1)]
async fn write_can_be_awaited_without_a_handle(nodes: [Network; 2]) {
    let map = Map::<u64, u64>::new_with_config(&nodes[0], "write", config());
    let written = map.insert(1, 2);
    drop(map);
    let version = done(written).await;
    assert_eq!(version.0.0, 1);
}

#[mosaik::network_test(sim, seed = 1)]
async fn collection_ends_with_its_network(nodes: [Network; 2]) {
    let [node, other] = nodes;
    let map = Scores::new_with_config(&node, "ends", config());
    let there = Scores::new_with_config(&other, "ends", config());
    online(map.when()).await;
    online(there.when()).await;
    let version = done(map.insert(1, 2)).await;
    let (mut changes, updated) = (map.changes(), map.when().updated());
    node.shutdown().await;
    assert_eq!(map.insert(3, 4).await, Err(Error::NetworkDown));
    assert_eq!(map.extend([(3, 4)]).await, Err(Error::NetworkDown));
    within(secs(5), "the end", map.when().offline()).await;
    assert!(within(secs(5), "the end of the changes", changes.next()).await.is_none());
    assert!(map.when().online().now_or_never().is_none() && updated.now_or_never().is_none());
    // The last known state stays readable.
    assert_eq!((map.get(&1), map.version()), (Some(2), version));
    // The others go on.
    within(secs(30), "a write of the other one", async {
        while there.insert(5, 6).await.is_err() {}
    })
    .await;
    assert_eq!((there.len(), map.len()), (2, 1));
}

const DOOR: mosaik::UniqueId = mosaik::unique_id!("tests.collections.door");

#[mosaik::network_test(sim, seed = 1)]
async fn peer_without_a_ticket_is_refused(nodes: [Network; 4]) {
    for node in &nodes[..3] {
        node.discovery().add_ticket(ticket(node, DOOR, Expiration::Never)).unwrap();
    }
    let guarded = || config().require_ticket(For(DOOR));
    let one = Scores::new_with_config(&nodes[0], "door", guarded());
    let two = Scores::new_with_config(&nodes[1], "door", guarded());
    let reader = Scores::reader_with_config(&nodes[2], "door", guarded());
    online(one.when()).await;
    online(two.when()).await;
    let outside = Scores::reader_with_config(&nodes[3], "door", guarded());
    done(one.insert(1, 1)).await;
    let version = done(two.insert(2, 2)).await;
    reach(reader.when(), version).await;
    assert_eq!(reader.len(), 2);
    let waited = tokio::time::timeout(secs(10), outside.when().online()).await;
    assert!(waited.is_err() && outside.is_empty());
    // With a ticket it gets in.
    let late = ticket(&nodes[3], DOOR, Expiration::Never);
    nodes[3].discovery().add_ticket(late).unwrap();
    online(outside.when()).await;
    reach(outside.when(), version).await;
    assert_eq!(outside.len(), 2);
}
