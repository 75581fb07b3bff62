//! Priority queues without a bound.

use std::ops::{Bound, RangeBounds};

use mosaik::{
    Network,
    collections::{Error, PriorityQueue, QueueChange},
    futures::{StreamExt, future::join_all},
};
use mosaik_tests::{secs, within};

use super::{config, done, everywhere, four, online, reach};

type Jobs = PriorityQueue<i64, String, u64>;
type Job = (i64, String, u64);

fn key(text: &str) -> String {
    text.to_owned()
}

fn job(priority: i64, text: &str, value: u64) -> Job {
    (priority, key(text), value)
}

/// Read access common to writers and readers.
trait Reads {
    /// Ascending.
    fn all(&self) -> Vec<Job>;
    fn keys(&self) -> String;
}

impl<const W: bool> Reads for PriorityQueue<i64, String, u64, { u64::MAX }, W> {
    fn all(&self) -> Vec<Job> {
        let all: Vec<_> = self.iter().collect();
        assert_eq!((self.len(), self.is_empty()), (all.len(), all.is_empty()));
        let mut down = all.clone();
        down.sort_by_key(|(priority, ..)| std::cmp::Reverse(*priority));
        assert_eq!(self.iter_desc().collect::<Vec<_>>(), down);
        assert_eq!((self.get_min(), self.get_max()), (all.first().cloned(), down.first().cloned()));
        assert_eq!(self.min_priority(), all.first().map(|first| first.0));
        assert_eq!(self.max_priority(), all.last().map(|last| last.0));
        for (priority, key, value) in &all {
            assert!(self.contains_key(key));
            assert_eq!((self.get(key), self.get_priority(key)), (Some(*value), Some(*priority)));
        }
        let absent = key("absent");
        assert_eq!((self.get(&absent), self.get_priority(&absent)), (None, None));
        assert!(!self.contains_key(&absent));
        assert_eq!(self.range(..).collect::<Vec<_>>(), all);
        assert_eq!(self.snapshot().0.iter().count(), all.len());
        all
    }

    fn keys(&self) -> String {
        self.all().into_iter().map(|(_, key, _)| key).collect()
    }
}

#[mosaik::network_test(sim, seed = 1)]
async fn insert_and_read(nodes: [Network; 4]) {
    let (one, two, reader, late) = four!(nodes, Jobs, "queue");
    let first = done(one.insert(5, key("a"), 1)).await;
    let second = done(two.insert(-3, key("b"), 2)).await;
    let third = done(one.insert(7, key("c"), 3)).await;
    assert!(first < second && second < third);
    let late = late().await;
    everywhere!(third, [one, two, reader, late], |queue: &dyn Reads| {
        assert_eq!(queue.all(), [job(-3, "b", 2), job(5, "a", 1), job(7, "c", 3)]);
    });
    assert_eq!(reader.get_min(), Some(job(-3, "b", 2)));
    assert_eq!(late.get_max(), Some(job(7, "c", 3)));
    assert_eq!((two.get(&key("x")), two.get_priority(&key("x"))), (None, None));
    assert!(!late.contains_key(&key("x")));
}

#[mosaik::network_test(sim, seed = 1)]
async fn empty_queue_has_no_min_or_max(nodes: [Network; 4]) {
    let (one, two, reader, late) = four!(nodes, Jobs, "none");
    assert_eq!(done(one.pop_min_and_get()).await.1, None);
    let (version, none) = done(two.pop_max_and_get()).await;
    assert_eq!(none, None);
    assert_eq!(version.0.0, 2, "nothing to pop is a write");
    let late = late().await;
    everywhere!(version, [one, two, reader, late], |queue: &dyn Reads| {
        assert!(queue.all().is_empty());
    });
    assert_eq!((one.get_min(), one.max_priority()), (None, None));
}

#[mosaik::network_test(sim, seed = 1)]
async fn insert_replaces_an_existing_key(nodes: [Network; 4]) {
    let (one, two, reader, late) = four!(nodes, Jobs, "upsert");
    done(one.extend([job(1, "a", 1), job(2, "b", 2)])).await;
    let version = done(two.insert(3, key("a"), 9)).await;
    let late = late().await;
    everywhere!(version, [one, two, reader, late], |queue: &dyn Reads| {
        assert_eq!(queue.all(), [job(2, "b", 2), job(3, "a", 9)]);
    });
}

#[mosaik::network_test(sim, seed = 1)]
async fn equal_priorities_are_ordered_by_age_on_all_members(nodes: [Network; 4]) {
    let (one, two, reader, late) = four!(nodes, Jobs, "ties");
    for (number, text) in ["d", "a", "c", "b"].into_iter().enumerate() {
        let writer = if number % 2 == 0 { &one } else { &two };
        done(writer.insert(1, key(text), 0)).await;
    }
    // Behind the others with the same priority; a value changes nothing of that.
    done(one.insert(1, key("d"), 1)).await;
    done(two.update_value(&key("a"), 1)).await;
    let version = done(two.update_priority(&key("c"), 1)).await;
    let late = late().await;
    everywhere!(version, [one, two, reader, late], |queue: &dyn Reads| {
        assert_eq!(queue.keys(), "abdc");
    });
    // A member that got a snapshot goes on in the same order.
    let version = done(one.extend([job(1, "e", 0), job(0, "z", 0), job(1, "f", 0)])).await;
    everywhere!(version, [one, two, reader, late], |queue: &dyn Reads| {
        assert_eq!(queue.keys(), "zabdcef");
    });
    assert_eq!((late.get_min().unwrap().1, late.get_max().unwrap().1), (key("z"), key("a")));
}

#[mosaik::network_test(sim, seed = 1)]
async fn order_survives_snapshots(nodes: [Network; 4]) {
    let nodes = &nodes;
    let open = || config().snapshot_every(5);
    let one = Jobs::writer_with_config(&nodes[0], "snapshots", open());
    let two = Jobs::writer_with_config(&nodes[1], "snapshots", open());
    online(one.when()).await;
    online(two.when()).await;
    for number in 0..60 {
        done(one.insert(number % 3, format!("{number}"), 0)).await;
        done(two.update_priority(&format!("{}", number / 2), number % 5)).await;
    }
    let version = done(one.remove(&key("7"))).await;
    let late = Jobs::reader_with_config(&nodes[3], "snapshots", open());
    reach(late.when(), version).await;
    let order: Vec<_> = one.iter().collect();
    assert_eq!(late.iter().collect::<Vec<_>>(), order);
    assert!(late.iter_desc().eq(one.iter_desc()));
    let version = done(one.insert(1, key("last"), 0)).await;
    reach(late.when(), version).await;
    assert!(late.iter().eq(one.iter()));
}

#[mosaik::network_test(sim, seed = 1)]
async fn extend_is_one_write_and_the_last_value_wins(nodes: [Network; 4]) {
    let (one, two, reader, late) = four!(nodes, Jobs, "extend");
    let before = done(two.insert(9, key("a"), 9)).await;
    let version = done(one.extend([job(1, "a", 1), job(2, "b", 2), job(3, "a", 3)])).await;
    assert_eq!(version.0.0, before.0.0 + 1);
    let late = late().await;
    everywhere!(version, [one, two, reader, late], |queue: &dyn Reads| {
        assert_eq!(queue.all(), [job(2, "b", 2), job(3, "a", 3)]);
    });
}

#[mosaik::network_test(sim, seed = 1)]
async fn empty_extend_or_remove_writes_nothing(nodes: [Network; 1]) {
    let queue = Jobs::new_with_config(&nodes[0], "empty", config());
    // Even before it is online.
    assert_eq!(done(queue.extend([])).await.0.0, 0);
    online(queue.when()).await;
    let version = done(queue.insert(1, key("a"), 1)).await;
    assert_eq!(done(queue.extend([])).await, version);
    assert_eq!(done(queue.remove_keys([])).await, version);
    assert_eq!(done(queue.insert(1, key("b"), 1)).await.0.0, version.0.0 + 1);
}

#[mosaik::network_test(sim, seed = 1)]
async fn priority_is_updated(nodes: [Network; 4]) {
    let (one, two, reader, late) = four!(nodes, Jobs, "priority");
    done(one.extend([job(1, "a", 1), job(2, "b", 2)])).await;
    let before = done(two.update_priority(&key("a"), 5)).await;
    let version = done(one.update_priority(&key("x"), 5)).await;
    assert_eq!(version.0.0, before.0.0 + 1, "of what is absent it is a write without effect");
    let late = late().await;
    everywhere!(version, [one, two, reader, late], |queue: &dyn Reads| {
        assert_eq!(queue.all(), [job(2, "b", 2), job(5, "a", 1)]);
    });
}

#[mosaik::network_test(sim, seed = 1)]
async fn value_is_updated(nodes: [Network; 4]) {
    let (one, two, reader, late) = four!(nodes, Jobs, "value");
    done(one.extend([job(1, "a", 1), job(2, "b", 2)])).await;
    let before = done(two.update_value(&key("a"), 7)).await;
    let version = done(one.update_value(&key("x"), 5)).await;
    assert_eq!(version.0.0, before.0.0 + 1);
    let late = late().await;
    everywhere!(version, [one, two, reader, late], |queue: &dyn Reads| {
        assert_eq!(queue.all(), [job(1, "a", 7), job(2, "b", 2)]);
    });
}

#[mosaik::network_test(sim, seed = 1)]
async fn exchange_replaces_and_removes(nodes: [Network; 4]) {
    let (one, two, reader, late) = four!(nodes, Jobs, "exchange");
    let (a, b) = (key("a"), key("b"));
    done(one.extend([job(1, "a", 1), job(1, "b", 2)])).await;
    assert!(done(two.try_exchange_value(&a, 1, Some(5))).await.1, "replaces");
    assert!(!done(one.try_exchange_value(&a, 1, Some(6))).await.1, "it has another value");
    assert!(!done(one.try_exchange_value(&key("x"), 1, Some(6))).await.1, "it is not there");
    assert!(!done(one.try_exchange_value(&b, 7, None)).await.1, "nor is it removed");
    let version = done(one.try_exchange_value(&a, 9, None)).await.0;
    let late = late().await;
    everywhere!(version, [one, two, reader, late], |queue: &dyn Reads| {
        // Priority and place are kept.
        assert_eq!(queue.all(), [job(1, "a", 5), job(1, "b", 2)]);
    });
    assert!(done(two.try_exchange_value(&b, 2, None)).await.1, "removes");
    assert!(!done(two.try_exchange_value(&b, 2, None)).await.1, "it is gone");
    let version = done(one.try_exchange_value(&a, 5, Some(6))).await.0;
    everywhere!(version, [one, two, reader, late], |queue: &dyn Reads| {
        assert_eq!(queue.all(), [job(1, "a", 6)]);
    });
}

#[mosaik::network_test(sim, seed = 1)]
async fn remove_deletes_entries(nodes: [Network; 4]) {
    let (one, two, reader, late) = four!(nodes, Jobs, "removals");
    done(one.extend((0..6).map(|number| (number, format!("{number}"), 0)))).await;
    let before = done(two.remove(&key("0"))).await;
    // Removing a missing key succeeds and counts as a write.
    assert!(done(one.remove(&key("0"))).await > before);
    let version = done(two.remove_keys(["1", "x", "2", "1"].map(key))).await;
    let late = late().await;
    everywhere!(version, [one, two, reader, late], |queue: &dyn Reads| {
        assert_eq!(queue.keys(), "345");
    });
    let version = done(two.clear()).await;
    everywhere!(version, [one, two, reader, late], |queue: &dyn Reads| {
        assert!(queue.all().is_empty());
    });
    assert!(done(one.clear()).await > version);
}

#[mosaik::network_test(sim, seed = 1)]
async fn remove_returns_the_entry(nodes: [Network; 4]) {
    let (one, two, reader, late) = four!(nodes, Jobs, "answers");
    done(one.extend([job(1, "a", 1), job(2, "b", 2)])).await;
    assert_eq!(done(two.remove_and_get(&key("a"))).await.1, Some((1, 1)));
    let (version, gone) = done(one.remove_and_get(&key("a"))).await;
    assert_eq!(gone, None);
    let late = late().await;
    everywhere!(version, [one, two, reader, late], |queue: &dyn Reads| {
        assert_eq!(queue.all(), [job(2, "b", 2)]);
    });
}

#[mosaik::network_test(sim, seed = 1)]
async fn both_ends_are_popped_in_order(nodes: [Network; 4]) {
    let (one, two, reader, late) = four!(nodes, Jobs, "pops");
    let jobs = [job(2, "a", 1), job(1, "b", 2), job(2, "c", 3), job(1, "d", 4), job(2, "e", 5)];
    done(one.extend(jobs)).await;
    assert_eq!(done(two.pop_max_and_get()).await.1, Some(job(2, "a", 1)), "the oldest of them");
    assert_eq!(done(one.pop_min_and_get()).await.1, Some(job(1, "b", 2)), "here as well");
    assert_eq!(done(one.pop_max_and_get()).await.1, Some(job(2, "c", 3)));
    let (version, popped) = done(two.pop_min_and_get()).await;
    assert_eq!(popped, Some(job(1, "d", 4)));
    let late = late().await;
    everywhere!(version, [one, two, reader, late], |queue: &dyn Reads| {
        assert_eq!(queue.all(), [job(2, "e", 5)]);
    });
}

#[mosaik::network_test(sim, seed = 1)]
async fn each_entry_is_popped_once(nodes: [Network; 3]) {
    let queues = nodes.each_ref().map(|node| Jobs::new_with_config(node, "workers", config()));
    for queue in &queues {
        online(queue.when()).await;
    }
    done(queues[0].extend((0..60).map(|number| (number, format!("{number}"), 0)))).await;
    let work = |queue: &Jobs| {
        let queue = queue.clone();
        async move {
            let mut popped = Vec::new();
            while let Some((priority, ..)) = queue.pop_max_and_get().await.unwrap().1 {
                popped.push(priority);
            }
            assert!(popped.is_sorted_by(|one, next| one > next));
            popped
        }
    };
    let popped = within(secs(60), "all jobs", join_all(queues.iter().map(work))).await;
    let mut all: Vec<_> = popped.into_iter().flatten().collect();
    all.sort_unstable();
    assert!(all.into_iter().eq(0..60));
}

#[mosaik::network_test(sim, seed = 1)]
async fn ranges_are_read(nodes: [Network; 4]) {
    let (one, two, reader, late) = four!(nodes, Jobs, "ranges");
    let jobs = (0..10).map(|number| (number / 2, format!("{number}"), 0));
    let version = done(one.extend(jobs)).await;
    let late = late().await;
    reach(two.when(), version).await;
    reach(reader.when(), version).await;
    reach(late.when(), version).await;
    fn keys<const W: bool>(
        queue: &PriorityQueue<i64, String, u64, { u64::MAX }, W>,
        range: impl RangeBounds<i64>,
    ) -> String {
        queue.range(range).map(|(_, key, _)| key).collect()
    }
    assert_eq!(keys(&one, 1..3), "2345");
    assert_eq!(keys(&two, 1..=3), "234567");
    assert_eq!(keys(&reader, ..2), "0123");
    assert_eq!(keys(&late, ..=0), "01");
    assert_eq!(keys(&late, 4..), "89");
    assert_eq!(keys(&late, ..), "0123456789");
    assert_eq!(keys(&reader, (Bound::Excluded(1), Bound::Excluded(3))), "45");
    assert_eq!(keys(&reader, (Bound::Excluded(3), Bound::Unbounded)), "89");
    assert_eq!(keys(&reader, 7..), "");
    let range = late.range(2..4);
    assert_eq!((range.version(), range.size_hint()), (version, (0, Some(10))));
    done(one.clear()).await;
    assert_eq!(range.count(), 4, "it keeps what it began with");
}

#[mosaik::network_test(sim, seed = 1)]
async fn ranges_without_entries_are_empty(nodes: [Network; 4]) {
    let (one, two, reader, late) = four!(nodes, Jobs, "inverted");
    done(one.extend((0..40).map(|number| (number, format!("{number}"), 0)))).await;
    #[allow(clippy::reversed_empty_ranges, reason = "that is what is tested")]
    let inverted = 30..=5;
    let ranges = [
        (Bound::Included(5), Bound::Excluded(5)),
        (Bound::Excluded(5), Bound::Excluded(5)),
        (Bound::Excluded(5), Bound::Included(5)),
        (Bound::Excluded(5), Bound::Excluded(6)),
        (Bound::Included(30), Bound::Excluded(2)),
        (Bound::Excluded(40), Bound::Unbounded),
    ];
    for range in ranges {
        assert_eq!(two.range(range).count(), 0);
        done(two.remove_range(range)).await;
    }
    assert_eq!(two.range(inverted.clone()).count(), 0);
    let version = done(two.remove_range(inverted)).await;
    let late = late().await;
    everywhere!(version, [one, two, reader, late], |queue: &dyn Reads| {
        assert_eq!(queue.all().len(), 40);
    });
}

#[mosaik::network_test(sim, seed = 1)]
async fn ranges_are_removed(nodes: [Network; 4]) {
    let (one, two, reader, late) = four!(nodes, Jobs, "remove-ranges");
    let jobs = (0..20).map(|number| (number / 2, char::from(b'a' + number as u8).into(), 0));
    done(one.extend(jobs)).await;
    done(one.remove_range(8..)).await;
    done(two.remove_range(..1)).await;
    done(one.remove_range(..=1)).await;
    done(two.remove_range(2..3)).await;
    done(one.remove_range(&3..=&3)).await;
    let version = done(two.remove_range((Bound::Excluded(4), Bound::Excluded(6)))).await;
    let late = late().await;
    everywhere!(version, [one, two, reader, late], |queue: &dyn Reads| {
        assert_eq!(queue.keys(), "ijmnop");
    });
    done(one.remove_range((Bound::Excluded(6), Bound::Included(7)))).await;
    let version = done(two.remove_range((Bound::Excluded(4), Bound::Unbounded))).await;
    everywhere!(version, [one, two, reader, late], |queue: &dyn Reads| {
        assert_eq!(queue.keys(), "ij");
    });
    let version = done(one.remove_range(..)).await;
    everywhere!(version, [one, two, reader, late], |queue: &dyn Reads| {
        assert!(queue.all().is_empty());
    });
}

#[mosaik::network_test(sim, seed = 1)]
async fn iterators_ignore_later_writes(nodes: [Network; 1]) {
    let queue = Jobs::new_with_config(&nodes[0], "iter", config());
    online(queue.when()).await;
    let jobs = (0..100).map(|number| (number % 7, format!("{number}"), 0));
    let version = done(queue.extend(jobs)).await;
    let (mut up, mut down) = (queue.iter(), queue.iter_desc());
    assert_eq!((up.len(), up.version(), down.version()), (100, version, version));
    assert_eq!((up.next(), down.next()), (Some(job(0, "0", 0)), Some(job(6, "6", 0))));
    done(queue.clear()).await;
    assert_eq!((up.len(), down.len()), (99, 99));
    assert_eq!((up.count(), down.count(), queue.len()), (99, 99, 0));
}

#[mosaik::network_test(sim, seed = 1)]
async fn changes_are_reported_in_order_with_versions(nodes: [Network; 2]) {
    let writer = Jobs::new_with_config(&nodes[0], "changes", config());
    let reader = Jobs::reader_with_config(&nodes[1], "changes", config());
    online(writer.when()).await;
    online(reader.when()).await;
    let mut changes = reader.changes();
    let first = done(writer.insert(1, key("a"), 1)).await;
    let second = done(writer.extend([job(2, "b", 2), job(3, "a", 3)])).await;
    let third = done(writer.update_priority(&key("a"), 4)).await;
    let fourth = done(writer.update_value(&key("a"), 5)).await;
    done(writer.update_value(&key("x"), 5)).await;
    let fifth = done(writer.try_exchange_value(&key("a"), 5, Some(6))).await.0;
    done(writer.try_exchange_value(&key("a"), 5, None)).await;
    let sixth = done(writer.pop_max_and_get()).await.0;
    let seventh = done(writer.remove_range(2..3)).await;
    done(writer.clear()).await;
    let eighth = done(writer.insert(1, key("c"), 1)).await;
    let ninth = done(writer.remove_range(..)).await;
    let inserted =
        |(priority, key, value), before| QueueChange::Inserted { priority, key, value, before };
    let removed = |(priority, key, value)| QueueChange::Removed { priority, key, value };
    let expected = [
        (first, inserted(job(1, "a", 1), None)),
        (second, inserted(job(2, "b", 2), None)),
        (second, inserted(job(3, "a", 3), Some((1, 1)))),
        (third, inserted(job(4, "a", 3), Some((3, 3)))),
        (fourth, inserted(job(4, "a", 5), Some((4, 3)))),
        (fifth, inserted(job(4, "a", 6), Some((4, 5)))),
        (sixth, removed(job(4, "a", 6))),
        (seventh, removed(job(2, "b", 2))),
        (eighth, inserted(job(1, "c", 1), None)),
        (ninth, QueueChange::Cleared),
    ];
    for (version, change) in expected {
        let reported = within(secs(5), "a change", changes.next()).await.unwrap().unwrap();
        assert_eq!((reported.version, reported.change), (version, change));
    }
}

#[mosaik::network_test(sim, seed = 1)]
async fn failed_write_returns_its_input(nodes: [Network; 2]) {
    let queue = PriorityQueue::<u8, u64, Vec<u8>>::new_with_config(&nodes[0], "large", config());
    online(queue.when()).await;
    match queue.insert(1, 2, vec![7; 9 << 20]).await {
        Err(Error::TooLarge { value: (1, 2, value), .. }) => assert_eq!(value.len(), 9 << 20),
        other => panic!("{other:?}"),
    }
    // More than 4 MiB are several writes.
    let version = done(queue.extend((0..10).map(|key| (1, key, vec![0; 1 << 20])))).await;
    assert_eq!((version.0.0, queue.len()), (3, 10));
    // Nobody is there to agree.
    let strict = config().with_quorum(mosaik::groups::Quorum::Strict(3));
    let lonely = Jobs::new_with_config(&nodes[1], "lonely", strict);
    match within(secs(10), "an answer", lonely.insert(1, key("a"), 2)).await {
        Err(Error::Offline(given, _)) => assert_eq!(given, job(1, "a", 2)),
        other => panic!("{other:?}"),
    }
    match within(secs(10), "an answer", lonely.pop_min_and_get()).await {
        Err(Error::Offline(..)) => {}
        other => panic!("{other:?}"),
    }
    match within(secs(10), "an answer", lonely.update_priority(&key("a"), 2)).await {
        Err(Error::Offline(given, _)) => assert_eq!(given, "a"),
        other => panic!("{other:?}"),
    }
}
