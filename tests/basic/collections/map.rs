//! Maps.

use std::time::Duration;

use mosaik::{
    Network,
    collections::{Change, Error, Lagged, Map, MapChange},
    futures::StreamExt,
};
use mosaik_tests::{eventually, secs, within};

use super::{config, done, everywhere, four, online, reach};

type Scores = Map<String, u64>;

fn key(text: &str) -> String {
    text.to_owned()
}

#[mosaik::network_test(sim, seed = 1)]
async fn insert_and_read(nodes: [Network; 4]) {
    let (one, two, reader, late) = four!(nodes, Scores, "map");
    let first = done(one.insert(key("a"), 1)).await;
    let second = done(two.insert(key("b"), 2)).await;
    assert!(second > first);
    // An upsert.
    let third = done(one.insert(key("a"), 3)).await;
    let late = late().await;
    everywhere!(third, [one, two, reader, late], |map: &dyn Reads| {
        assert_eq!(map.all(), [(key("a"), 3), (key("b"), 2)]);
    });
    assert_eq!((one.get(&key("a")), one.get(&key("x"))), (Some(3), None));
    assert!(reader.contains_key(&key("b")) && !reader.contains_key(&key("c")));
    assert_eq!((late.len(), late.is_empty(), late.version()), (2, false, third));
}

/// Read access common to writers and readers.
trait Reads {
    fn all(&self) -> Vec<(String, u64)>;
}

impl<const W: bool> Reads for Map<String, u64, W> {
    fn all(&self) -> Vec<(String, u64)> {
        let sorted: Vec<_> = self.iter_sorted().collect();
        assert_eq!(sorted.len(), self.len());
        let mut keys: Vec<_> = self.keys().collect();
        keys.sort();
        assert_eq!(keys, sorted.iter().map(|(key, _)| key.clone()).collect::<Vec<_>>());
        for ((key, value), shown) in self.iter().zip(self.values()) {
            assert_eq!((self.get(&key), value), (Some(shown), shown));
        }
        assert!(self.get(&key("absent")).is_none() && !self.contains_key(&key("absent")));
        sorted
    }
}

#[mosaik::network_test(sim, seed = 1)]
async fn all_members_iterate_in_the_same_order(nodes: [Network; 4]) {
    let (one, two, reader, late) = four!(nodes, Scores, "order");
    for number in 0..100 {
        done(one.insert(format!("{number}"), number)).await;
    }
    for number in (0..100).step_by(3) {
        done(two.remove(&format!("{number}"))).await;
    }
    let version = done(two.insert(key("0"), 7)).await;
    let late = late().await;
    let order: Vec<_> = one.iter().collect();
    assert_eq!(order.len(), 67);
    reach(two.when(), version).await;
    assert_eq!(two.iter().collect::<Vec<_>>(), order);
    reach(reader.when(), version).await;
    assert_eq!(reader.iter().collect::<Vec<_>>(), order);
    reach(late.when(), version).await;
    assert_eq!(late.iter().collect::<Vec<_>>(), order);
}

#[mosaik::network_test(sim, seed = 1)]
async fn extend_is_one_write_and_the_last_value_wins(nodes: [Network; 4]) {
    let (one, two, reader, late) = four!(nodes, Scores, "extend");
    let before = done(two.insert(key("a"), 9)).await;
    let entries = [(key("a"), 1), (key("b"), 2), (key("a"), 3)];
    let version = done(one.extend(entries)).await;
    assert_eq!(version.0.0, before.0.0 + 1);
    let late = late().await;
    everywhere!(version, [one, two, reader, late], |map: &dyn Reads| {
        assert_eq!(map.all(), [(key("a"), 3), (key("b"), 2)]);
    });
}

#[mosaik::network_test(sim, seed = 1)]
async fn empty_extend_or_remove_writes_nothing(nodes: [Network; 1]) {
    let map = Scores::new_with_config(&nodes[0], "empty", config());
    // Even before it is online.
    assert_eq!(done(map.extend([])).await.0.0, 0);
    online(map.when()).await;
    let version = done(map.insert(key("a"), 1)).await;
    assert_eq!(done(map.extend([])).await, version);
    assert_eq!(done(map.remove_many([])).await, version);
    assert_eq!(done(map.insert(key("b"), 1)).await.0.0, version.0.0 + 1);
}

#[mosaik::network_test(sim, seed = 1)]
async fn remove_deletes_entries(nodes: [Network; 4]) {
    let (one, two, reader, late) = four!(nodes, Scores, "removals");
    done(one.extend((0..6).map(|number| (format!("{number}"), number)))).await;
    let before = done(two.remove(&key("0"))).await;
    // Removing a missing key succeeds and counts as a write.
    assert!(done(one.remove(&key("0"))).await > before);
    let version = done(two.remove_many([key("1"), key("x"), key("2")])).await;
    let late = late().await;
    everywhere!(version, [one, two, reader, late], |map: &dyn Reads| {
        assert_eq!(map.all(), [(key("3"), 3), (key("4"), 4), (key("5"), 5)]);
    });
    let version = done(two.clear()).await;
    everywhere!(version, [one, two, reader, late], |map: &dyn Reads| {
        assert!(map.all().is_empty());
    });
    assert!(done(one.clear()).await > version);
}

#[mosaik::network_test(sim, seed = 1)]
async fn writes_return_the_previous_value(nodes: [Network; 4]) {
    let (one, two, reader, late) = four!(nodes, Scores, "answers");
    assert_eq!(done(one.insert_and_get(key("a"), 1)).await.1, None);
    assert_eq!(done(two.insert_and_get(key("a"), 2)).await.1, Some(1));
    assert_eq!(done(one.remove_and_get(&key("a"))).await.1, Some(2));
    let (version, gone) = done(two.remove_and_get(&key("a"))).await;
    assert_eq!(gone, None);
    let late = late().await;
    everywhere!(version, [one, two, reader, late], |map: &dyn Reads| {
        assert!(map.all().is_empty());
    });
}

#[mosaik::network_test(sim, seed = 1)]
async fn exchange_inserts_replaces_and_removes(nodes: [Network; 4]) {
    let (one, two, reader, late) = four!(nodes, Scores, "exchange");
    let a = || key("a");
    assert!(done(one.try_exchange(a(), None, Some(1))).await.1, "inserts what is absent");
    assert!(!done(two.try_exchange(a(), None, Some(2))).await.1, "it is there now");
    assert!(!done(two.try_exchange(a(), Some(7), Some(2))).await.1, "it has another value");
    assert!(done(two.try_exchange(a(), Some(1), Some(2))).await.1, "replaces");
    let version = done(one.try_exchange(a(), Some(1), None)).await.0;
    everywhere!(version, [one, two, reader], |map: &dyn Reads| {
        assert_eq!(map.all(), [(key("a"), 2)]);
    });
    assert!(done(one.try_exchange(a(), Some(2), None)).await.1, "removes");
    assert!(done(one.try_exchange(a(), None, None)).await.1, "nothing is nothing");
    assert!(!done(one.try_exchange(a(), Some(2), None)).await.1, "nothing to remove");
    let version = done(two.try_exchange(a(), None, Some(5))).await.0;
    let late = late().await;
    everywhere!(version, [one, two, reader, late], |map: &dyn Reads| {
        assert_eq!(map.all(), [(key("a"), 5)]);
    });
}

#[mosaik::network_test(sim, seed = 1)]
async fn concurrent_updates_are_not_lost(nodes: [Network; 3]) {
    let maps = nodes.map(|node| (Scores::new_with_config(&node, "update", config()), node));
    for (map, _) in &maps {
        online(map.when()).await;
    }
    let count = |map: Scores| async move {
        for _ in 0..20 {
            let update = || map.entry(key("n")).update(|n| Some(n.unwrap_or(0) + 1));
            while let Err(error) = update().await {
                assert_eq!(error, Error::Conflict(key("n")));
            }
        }
    };
    let counted = maps.iter().map(|(map, _)| count(map.clone()));
    within(secs(60), "updates", mosaik::futures::future::join_all(counted)).await;
    eventually(secs(5), "the sum", || maps.iter().all(|(map, _)| map.get(&key("n")) == Some(60)))
        .await;
    let (_, none) = done(maps[0].0.entry(key("n")).update(|_| None)).await;
    assert_eq!((none, maps[0].0.is_empty()), (None, true));
}

#[mosaik::network_test(sim, seed = 1)]
async fn iterator_ignores_later_writes(nodes: [Network; 1]) {
    let map = Scores::new_with_config(&nodes[0], "iter", config());
    online(map.when()).await;
    let version = done(map.extend((0..100).map(|number| (format!("{number}"), number)))).await;
    let mut iter = map.iter();
    assert_eq!((iter.len(), iter.version()), (100, version));
    iter.next();
    done(map.clear()).await;
    assert_eq!((iter.count(), map.len()), (99, 0));
    let (state, version) = map.snapshot();
    done(map.insert(key("a"), 1)).await;
    assert!(state.is_empty() && map.version() > version);
}

#[mosaik::network_test(sim, seed = 1)]
async fn entries_expire_at_their_deadline(nodes: [Network; 4]) {
    let (one, two, reader, late) = four!(nodes, Scores, "deadlines");
    let second = Duration::from_secs(1);
    done(one.insert_for(key("short"), 1, second)).await;
    done(two.insert_for(key("long"), 2, second * 60)).await;
    done(one.insert_for(key("renewed"), 3, second)).await;
    done(two.insert_for(key("renewed"), 4, second * 60)).await;
    done(one.insert_for(key("kept"), 5, second)).await;
    let version = done(one.insert(key("kept"), 6)).await;
    assert_eq!(one.len(), 4);
    let mut changes = reader.changes_since(version);
    let ended = within(secs(3), "the end of an entry", changes.next()).await.unwrap().unwrap();
    assert_eq!(ended.change, MapChange::Removed { key: key("short"), value: 1 });
    assert!(ended.version > version, "it is a version of its own");
    let late = late().await;
    let left = [(key("kept"), 6), (key("long"), 2), (key("renewed"), 4)];
    everywhere!(ended.version, [one, two, reader, late], |map: &dyn Reads| {
        assert_eq!(map.all(), left);
    });
    eventually(secs(90), "all deadlines", || one.len() == 1 && late.len() == 1).await;
}

#[mosaik::network_test(sim, seed = 1)]
async fn deadlines_outlive_the_leader(nodes: [Network; 3]) {
    let mut maps: Vec<_> =
        nodes.iter().map(|node| Scores::new_with_config(node, "orphans", config())).collect();
    for map in &maps {
        online(map.when()).await;
    }
    let version = done(maps[0].insert_for(key("a"), 1, secs(20))).await;
    reach(maps[2].when(), version).await;
    // Any of them may be the leader. The others must notice each departure before the next.
    for _ in 0..2 {
        tokio::time::sleep(secs(5)).await;
        maps.remove(0);
    }
    assert_eq!(maps[0].len(), 1);
    eventually(secs(60), "the end of the entry", || maps[0].is_empty()).await;
}

#[mosaik::network_test(sim, seed = 1)]
async fn member_entries_expire_with_their_member(nodes: [Network; 3]) {
    let [one, two, three] = nodes;
    let here = Scores::new_with_config(&one, "presence", config());
    let there = Scores::new_with_config(&two, "presence", config());
    let reader = Scores::reader_with_config(&three, "presence", config());
    for when in [here.when(), there.when(), reader.when()] {
        online(when).await;
    }
    done(there.insert_while_member(key("two"), 2)).await;
    done(here.insert_while_member(key("one"), 1)).await;
    let version = done(there.insert(key("plain"), 3)).await;
    reach(reader.when(), version).await;
    tokio::time::sleep(secs(15)).await;
    assert_eq!(reader.len(), 3, "they stay for as long as their owners do");
    two.shutdown().await;
    drop(there);
    eventually(secs(30), "the end of the entry", || !reader.contains_key(&key("two"))).await;
    assert_eq!(reader.all(), [(key("one"), 1), (key("plain"), 3)]);
}

#[mosaik::network_test(sim, seed = 1)]
async fn member_entries_expire_when_it_closes_the_map(nodes: [Network; 2]) {
    let here = Scores::new_with_config(&nodes[0], "closed", config());
    let there = Scores::new_with_config(&nodes[1], "closed", config());
    online(here.when()).await;
    online(there.when()).await;
    let version = done(there.insert_while_member(key("two"), 2)).await;
    reach(here.when(), version).await;
    drop(there);
    eventually(secs(30), "the end of the entry", || here.is_empty()).await;
}

#[mosaik::network_test(sim, seed = 1)]
async fn member_entries_expire_when_it_restarts(mut nodes: [Network; 3]) {
    let mut maps = nodes.each_ref().map(|node| Scores::new_with_config(node, "anew", config()));
    for map in &maps {
        online(map.when()).await;
    }
    let version = done(maps[1].insert_while_member(key("two"), 2)).await;
    reach(maps[0].when(), version).await;
    nodes.crash(1);
    nodes.restart(1).await;
    maps[1] = Scores::new_with_config(&nodes[1], "anew", config());
    online(maps[1].when()).await;
    // It is not silent for as long as would end the entry, too.
    eventually(secs(8), "the end of the entry", || maps[0].is_empty()).await;
}

#[mosaik::network_test(sim, seed = 1)]
async fn changes_are_reported_in_order_with_versions(nodes: [Network; 2]) {
    let writer = Scores::new_with_config(&nodes[0], "changes", config());
    let reader = Scores::reader_with_config(&nodes[1], "changes", config());
    online(writer.when()).await;
    online(reader.when()).await;
    let mut changes = reader.changes();
    let first = done(writer.insert(key("a"), 1)).await;
    let second = done(writer.extend([(key("a"), 2), (key("b"), 3)])).await;
    done(writer.remove(&key("x"))).await;
    let fourth = done(writer.remove(&key("a"))).await;
    let fifth = done(writer.clear()).await;
    let inserted = |key, value, before| MapChange::Inserted { key, value, before };
    let expected = [
        (first, inserted(key("a"), 1, None)),
        (second, inserted(key("a"), 2, Some(1))),
        (second, inserted(key("b"), 3, None)),
        (fourth, MapChange::Removed { key: key("a"), value: 2 }),
        (fifth, MapChange::Cleared),
    ];
    for (version, change) in expected.clone() {
        let reported = within(secs(5), "a change", changes.next()).await.unwrap().unwrap();
        assert_eq!((reported.version, reported.change), (version, change));
    }
    // Again, from a version on.
    let again: Vec<_> = writer.changes_since(second).take(2).map(Result::unwrap).collect().await;
    let again: Vec<_> =
        again.into_iter().map(|Change { version, change, .. }| (version, change)).collect();
    assert_eq!(again, expected[3..]);
}

#[mosaik::network_test(sim, seed = 1)]
async fn slow_listener_is_notified_of_lag(nodes: [Network; 2]) {
    let writer = Scores::new_with_config(&nodes[0], "lagged", config());
    online(writer.when()).await;
    let mut changes = writer.changes();
    let version = done(writer.extend((0..5000).map(|number| (format!("{number}"), number)))).await;
    let lagged = within(secs(5), "the lag", changes.next()).await.unwrap().unwrap_err();
    assert_eq!(lagged.version, version);
    let next = done(writer.insert(key("a"), 1)).await;
    let reported = within(secs(5), "a change", changes.next()).await.unwrap().unwrap();
    assert_eq!(reported.version, next);
    // A reader that gets a snapshot never sees what it consists of as changes.
    let late = Scores::reader_with_config(&nodes[1], "lagged", config());
    let mut changes = late.changes();
    reach(late.when(), next).await;
    let mut expected = Vec::new();
    while let Some(heard) = mosaik::futures::FutureExt::now_or_never(changes.next()).flatten() {
        expected.push(heard);
    }
    let all_told = expected.iter().filter(|heard| heard.is_ok()).count() >= 5001;
    assert!(all_told || expected.iter().any(|heard| matches!(heard, Err(Lagged { .. }))));
    assert_eq!(late.len(), 5001);
}

#[mosaik::network_test(sim, seed = 1)]
async fn failed_write_returns_its_input(nodes: [Network; 2]) {
    let map = Map::<u64, Vec<u8>>::new_with_config(&nodes[0], "large", config());
    online(map.when()).await;
    match map.insert(1, vec![7; 9 << 20]).await {
        Err(Error::TooLarge { value: (1, value), .. }) => assert_eq!(value.len(), 9 << 20),
        other => panic!("{other:?}"),
    }
    // More than 4 MiB are several writes.
    let version = done(map.extend((0..10).map(|key| (key, vec![0; 1 << 20])))).await;
    assert_eq!((version.0.0, map.len()), (3, 10));
    // Nobody is there to agree.
    let reader = Map::<u64, u64>::reader_with_config(&nodes[0], "nobody", config());
    drop(reader);
    let strict = config().with_quorum(mosaik::groups::Quorum::Strict(3));
    let lonely = Map::<u64, u64>::new_with_config(&nodes[1], "lonely", strict);
    match within(secs(10), "an answer", lonely.insert(1, 2)).await {
        Err(Error::Offline((1, 2), _)) => {}
        other => panic!("{other:?}"),
    }
    match within(secs(10), "an answer", lonely.extend([(1, 2), (3, 4)])).await {
        Err(Error::Offline(entries, _)) => assert_eq!(entries, [(1, 2), (3, 4)]),
        other => panic!("{other:?}"),
    }
}
