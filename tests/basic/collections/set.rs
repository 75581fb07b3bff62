//! Sets.

use std::time::Duration;

use mosaik::{
    Network,
    collections::{Error, Lagged, Map, Set, SetChange},
    futures::{StreamExt, future::join_all},
};
use mosaik_tests::{eventually, secs, within};

use super::{config, done, everywhere, four, online, reach};

type Names = Set<String>;

fn name(text: &str) -> String {
    text.to_owned()
}

fn names<const N: usize>(texts: [&str; N]) -> [String; N] {
    texts.map(name)
}

/// Read access common to writers and readers.
trait Reads {
    fn all(&self) -> Vec<String>;
}

impl<const W: bool> Reads for Set<String, W> {
    fn all(&self) -> Vec<String> {
        let sorted: Vec<_> = self.iter_sorted().collect();
        assert_eq!((sorted.len(), sorted.is_empty()), (self.len(), self.is_empty()));
        assert!(sorted.iter().all(|name| self.contains(name)) && !self.contains(&name("absent")));
        let mut values: Vec<_> = self.iter().collect();
        values.sort();
        assert_eq!(values, sorted);
        let (state, version) = self.snapshot();
        assert_eq!((state.len(), version), (sorted.len(), self.version()));
        sorted
    }
}

#[mosaik::network_test(sim, seed = 1)]
async fn insert_and_read(nodes: [Network; 4]) {
    let (one, two, reader, late) = four!(nodes, Names, "set");
    let first = done(one.insert(name("a"))).await;
    let second = done(two.insert(name("b"))).await;
    assert!(second > first);
    let late = late().await;
    everywhere!(second, [one, two, reader, late], |set: &dyn Reads| {
        assert_eq!(set.all(), names(["a", "b"]));
    });
    assert!(reader.contains(&name("b")) && !reader.contains(&name("c")));
    assert_eq!((late.len(), late.is_empty(), late.version()), (2, false, second));
}

#[mosaik::network_test(sim, seed = 1)]
async fn duplicate_insert_is_ignored(nodes: [Network; 4]) {
    let (one, two, reader, late) = four!(nodes, Names, "again");
    let first = done(one.insert(name("a"))).await;
    let second = done(two.insert(name("a"))).await;
    assert_eq!(second.0.0, first.0.0 + 1, "it is a write all the same");
    let late = late().await;
    everywhere!(second, [one, two, reader, late], |set: &dyn Reads| {
        assert_eq!(set.all(), names(["a"]));
    });
}

#[mosaik::network_test(sim, seed = 1)]
async fn one_concurrent_insert_reports_a_new_value(nodes: [Network; 3]) {
    let sets = nodes.each_ref().map(|node| Names::new_with_config(node, "claims", config()));
    for set in &sets {
        online(set.when()).await;
    }
    let claim = |number: u32| {
        let sets = &sets;
        async move {
            let claims = sets.iter().map(|set| set.try_insert(number.to_string()));
            let won = join_all(claims).await;
            won.into_iter().filter(|won| won.as_ref().is_ok_and(|(_, is_new)| *is_new)).count()
        }
    };
    let won = within(secs(20), "claims", join_all((0..20).map(claim))).await;
    assert_eq!(won, [1; 20]);
}

#[mosaik::network_test(sim, seed = 1)]
async fn writes_return_previous_membership(nodes: [Network; 4]) {
    let (one, two, reader, late) = four!(nodes, Names, "answers");
    assert!(done(one.try_insert(name("a"))).await.1);
    assert!(!done(two.try_insert(name("a"))).await.1);
    assert!(done(two.try_remove(&name("a"))).await.1);
    assert!(!done(one.try_remove(&name("a"))).await.1);
    let (version, is_new) = done(two.try_insert(name("a"))).await;
    assert!(is_new);
    let late = late().await;
    everywhere!(version, [one, two, reader, late], |set: &dyn Reads| {
        assert_eq!(set.all(), names(["a"]));
    });
}

#[mosaik::network_test(sim, seed = 1)]
async fn all_members_iterate_in_the_same_order(nodes: [Network; 4]) {
    let (one, two, reader, late) = four!(nodes, Names, "order");
    for number in 0..60 {
        done(one.insert(format!("{number}"))).await;
    }
    for number in (0..60).step_by(3) {
        done(two.remove(&format!("{number}"))).await;
    }
    let version = done(two.insert(name("0"))).await;
    let late = late().await;
    let order: Vec<_> = two.iter().collect();
    assert_eq!(order.len(), 41);
    reach(one.when(), version).await;
    assert_eq!(one.iter().collect::<Vec<_>>(), order);
    reach(reader.when(), version).await;
    assert_eq!(reader.iter().collect::<Vec<_>>(), order);
    reach(late.when(), version).await;
    assert_eq!(late.iter().collect::<Vec<_>>(), order);
}

#[mosaik::network_test(sim, seed = 1)]
async fn extend_is_one_write(nodes: [Network; 4]) {
    let (one, two, reader, late) = four!(nodes, Names, "extend");
    let before = done(two.insert(name("a"))).await;
    let version = done(one.extend(names(["b", "a", "c", "b"]))).await;
    assert_eq!(version.0.0, before.0.0 + 1);
    let late = late().await;
    everywhere!(version, [one, two, reader, late], |set: &dyn Reads| {
        assert_eq!(set.all(), names(["a", "b", "c"]));
    });
}

#[mosaik::network_test(sim, seed = 1)]
async fn empty_extend_or_remove_writes_nothing(nodes: [Network; 1]) {
    let set = Names::new_with_config(&nodes[0], "empty", config());
    // Even before it is online.
    assert_eq!(done(set.extend([])).await.0.0, 0);
    online(set.when()).await;
    let version = done(set.insert(name("a"))).await;
    assert_eq!(done(set.extend([])).await, version);
    assert_eq!(done(set.remove_many([])).await, version);
    assert_eq!(done(set.insert(name("b"))).await.0.0, version.0.0 + 1);
}

#[mosaik::network_test(sim, seed = 1)]
async fn remove_deletes_values(nodes: [Network; 4]) {
    let (one, two, reader, late) = four!(nodes, Names, "removals");
    done(one.extend((0..6).map(|number| format!("{number}")))).await;
    let before = done(two.remove(&name("0"))).await;
    // Removing a missing value succeeds and counts as a write.
    assert!(done(one.remove(&name("0"))).await > before);
    let version = done(two.remove_many(names(["1", "x", "2", "1"]))).await;
    let late = late().await;
    everywhere!(version, [one, two, reader, late], |set: &dyn Reads| {
        assert_eq!(set.all(), names(["3", "4", "5"]));
    });
}

#[mosaik::network_test(sim, seed = 1)]
async fn clear_removes_all(nodes: [Network; 4]) {
    let (one, two, reader, late) = four!(nodes, Names, "clear");
    done(one.extend(names(["a", "b"]))).await;
    let version = done(two.clear()).await;
    let late = late().await;
    everywhere!(version, [one, two, reader, late], |set: &dyn Reads| {
        assert!(set.all().is_empty());
    });
    assert!(done(one.clear()).await > version, "nothing to clear is a write");
    let version = done(one.insert(name("c"))).await;
    everywhere!(version, [two, reader, late], |set: &dyn Reads| {
        assert_eq!(set.all(), names(["c"]));
    });
}

#[mosaik::network_test(sim, seed = 1)]
async fn subset_relation_is_computed(nodes: [Network; 4]) {
    let small = Names::new_with_config(&nodes[0], "small", config());
    let large = Names::new_with_config(&nodes[0], "large", config());
    let reader = Names::reader_with_config(&nodes[1], "large", config());
    for when in [small.when(), large.when(), reader.when()] {
        online(when).await;
    }
    assert!(small.is_subset(&large) && large.is_subset(&small), "none in none");
    let version = done(large.extend(names(["a", "b", "c"]))).await;
    assert!(small.is_subset(&large) && !large.is_subset(&small));
    let small_version = done(small.extend(names(["a", "c"]))).await;
    assert!(small.is_subset(&large) && !large.is_subset(&small));
    // Writers and readers alike.
    let there = Names::reader_with_config(&nodes[0], "large", config());
    assert!(small.is_subset(&there) && !there.is_subset(&small) && there.is_subset(&large));
    reach(reader.when(), version).await;
    assert!(reader.is_subset(&reader.clone()));
    // On another node, at a second writer, and at who comes late.
    let second = Names::writer_with_config(&nodes[2], "large", config());
    let late = Names::reader_with_config(&nodes[3], "large", config());
    let [here, there, far] = [&nodes[1], &nodes[2], &nodes[3]]
        .map(|node| Names::reader_with_config(node, "small", config()));
    for small in [&here, &there, &far] {
        reach(small.when(), small_version).await;
    }
    reach(second.when(), version).await;
    reach(late.when(), version).await;
    assert!(here.is_subset(&reader) && !reader.is_subset(&here));
    assert!(there.is_subset(&second) && !second.is_subset(&there));
    assert!(far.is_subset(&late) && !late.is_subset(&far));
    done(small.insert(name("d"))).await;
    assert!(!small.is_subset(&large) && !large.is_subset(&small));
    let (here, _) = small.snapshot();
    assert!(here.is_subset(&small.snapshot().0));
}

#[mosaik::network_test(sim, seed = 1)]
async fn iterator_ignores_later_writes(nodes: [Network; 1]) {
    let set = Set::<u64>::new_with_config(&nodes[0], "iter", config());
    online(set.when()).await;
    let version = done(set.extend(0..100)).await;
    let mut iter = set.iter();
    assert_eq!((iter.len(), iter.version()), (100, version));
    iter.next();
    let sorted = set.iter_sorted();
    done(set.clear()).await;
    assert_eq!((iter.count(), set.len()), (99, 0));
    assert!(sorted.rev().eq((0..100).rev()));
}

#[mosaik::network_test(sim, seed = 1)]
async fn values_expire_at_their_deadline(nodes: [Network; 4]) {
    let (one, two, reader, late) = four!(nodes, Names, "deadlines");
    let second = Duration::from_secs(1);
    done(one.insert_for(name("short"), second)).await;
    done(two.insert_for(name("long"), second * 60)).await;
    done(one.insert_for(name("renewed"), second)).await;
    done(two.insert_for(name("renewed"), second * 60)).await;
    done(one.insert_for(name("kept"), second)).await;
    let version = done(one.insert(name("kept"))).await;
    assert_eq!(one.len(), 4);
    let mut changes = reader.changes_since(version);
    let ended = within(secs(3), "the end of a value", changes.next()).await.unwrap().unwrap();
    assert_eq!(ended.change, SetChange::Removed(name("short")));
    assert!(ended.version > version, "it is a version of its own");
    let late = late().await;
    everywhere!(ended.version, [one, two, reader, late], |set: &dyn Reads| {
        assert_eq!(set.all(), names(["kept", "long", "renewed"]));
    });
    eventually(secs(90), "all deadlines", || one.len() == 1 && late.len() == 1).await;
}

#[mosaik::network_test(sim, seed = 1)]
async fn member_values_expire_with_their_member(nodes: [Network; 3]) {
    let [one, two, three] = nodes;
    let here = Names::new_with_config(&one, "presence", config());
    let there = Names::new_with_config(&two, "presence", config());
    let reader = Names::reader_with_config(&three, "presence", config());
    for when in [here.when(), there.when(), reader.when()] {
        online(when).await;
    }
    done(there.insert_while_member(name("two"))).await;
    done(here.insert_while_member(name("one"))).await;
    let version = done(there.insert(name("plain"))).await;
    reach(reader.when(), version).await;
    tokio::time::sleep(secs(15)).await;
    assert_eq!(reader.len(), 3, "they stay for as long as their owners do");
    two.shutdown().await;
    drop(there);
    eventually(secs(30), "the end of the value", || !reader.contains(&name("two"))).await;
    assert_eq!(reader.all(), names(["one", "plain"]));
}

#[mosaik::network_test(sim, seed = 1)]
async fn changes_are_reported_in_order_with_versions(nodes: [Network; 2]) {
    let writer = Names::new_with_config(&nodes[0], "changes", config());
    let reader = Names::reader_with_config(&nodes[1], "changes", config());
    online(writer.when()).await;
    online(reader.when()).await;
    let mut changes = reader.changes();
    let first = done(writer.insert(name("a"))).await;
    // Nothing is different afterwards.
    done(writer.insert(name("a"))).await;
    done(writer.insert_for(name("a"), secs(3600))).await;
    let second = done(writer.extend(names(["a", "b", "c"]))).await;
    done(writer.remove(&name("x"))).await;
    let third = done(writer.remove(&name("a"))).await;
    let fourth = done(writer.clear()).await;
    done(writer.clear()).await;
    let expected = [
        (first, SetChange::Inserted(name("a"))),
        (second, SetChange::Inserted(name("b"))),
        (second, SetChange::Inserted(name("c"))),
        (third, SetChange::Removed(name("a"))),
        (fourth, SetChange::Cleared),
    ];
    for (version, change) in expected.clone() {
        let reported = within(secs(5), "a change", changes.next()).await.unwrap().unwrap();
        assert_eq!((reported.version, reported.change), (version, change));
    }
    // Again, from a version on.
    let again: Vec<_> = writer.changes_since(second).take(2).map(Result::unwrap).collect().await;
    let again: Vec<_> =
        again.into_iter().map(|reported| (reported.version, reported.change)).collect();
    assert_eq!(again, expected[3..]);
}

#[mosaik::network_test(sim, seed = 1)]
async fn slow_listener_is_notified_of_lag(nodes: [Network; 1]) {
    let set = Set::<u64>::new_with_config(&nodes[0], "lagged", config());
    online(set.when()).await;
    let mut changes = set.changes();
    let version = done(set.extend(0..5000)).await;
    let lagged: Lagged = within(secs(5), "the lag", changes.next()).await.unwrap().unwrap_err();
    assert_eq!(lagged.version, version);
    let next = done(set.insert(9999)).await;
    let reported = within(secs(5), "a change", changes.next()).await.unwrap().unwrap();
    assert_eq!((reported.version, reported.change), (next, SetChange::Inserted(9999)));
}

#[mosaik::network_test(sim, seed = 1)]
#[ignore = "long"]
async fn failed_write_returns_its_input(nodes: [Network; 2]) {
    let set = Set::<Vec<u8>>::new_with_config(&nodes[0], "large", config());
    online(set.when()).await;
    match set.insert(vec![7; 9 << 20]).await {
        Err(Error::TooLarge { value, .. }) => assert_eq!(value.len(), 9 << 20),
        other => panic!("{other:?}"),
    }
    // More than 4 MiB are several writes.
    let version = done(set.extend((0..10).map(|byte| vec![byte; 1 << 20]))).await;
    assert_eq!((version.0.0, set.len()), (3, 10));
    // Nobody is there to agree.
    let strict = config().with_quorum(mosaik::groups::Quorum::Strict(3));
    let lonely = Set::<u64>::new_with_config(&nodes[1], "lonely", strict);
    std::assert_matches!(
        within(secs(10), "an answer", lonely.insert(1)).await,
        Err(Error::Offline(1, _))
    );
    let answer = within(secs(10), "an answer", lonely.try_insert(1)).await;
    std::assert_matches!(answer, Err(Error::Offline(1, _)));
    match within(secs(10), "an answer", lonely.remove_many([1, 2])).await {
        Err(Error::Offline(values, _)) => assert_eq!(values, [1, 2]),
        other => panic!("{other:?}"),
    }
}

#[mosaik::network_test(sim, seed = 1)]
async fn set_and_map_are_different_collections(nodes: [Network; 2]) {
    let set = Names::new(&nodes[0], "names");
    let map = Map::<String, ()>::new(&nodes[0], mosaik::unique_id!("names"));
    assert_ne!(set.group_id(), map.group_id());
    let reader = Names::reader(&nodes[1], "names");
    let version = done(set.insert(name("a"))).await;
    reach(reader.when(), version).await;
    assert!(reader.contains(&name("a")) && map.is_empty());
}
