//! Priority queues with a bound.

use mosaik::{
    Network,
    collections::{PriorityQueue, QueueChange},
    futures::{StreamExt, future::join_all},
};
use mosaik_tests::{secs, within};

use super::{config, done, everywhere, four, online, reach};

type Best = PriorityQueue<u64, String, u64, 3>;

fn key(text: &str) -> String {
    text.to_owned()
}

/// Read access common to writers and readers.
trait Reads {
    /// Ascending.
    fn keys(&self) -> String;
}

impl<const CAP: u64, const W: bool> Reads for PriorityQueue<u64, String, u64, CAP, W> {
    fn keys(&self) -> String {
        assert!(self.len() as u64 <= CAP);
        assert_eq!(self.capacity(), CAP);
        assert_eq!(self.iter_desc().len(), self.len());
        self.iter().map(|(_, key, _)| key).collect()
    }
}

fn entries<const N: usize>(entries: [(u64, &str); N]) -> [(u64, String, u64); N] {
    entries.map(|(priority, text)| (priority, key(text), priority))
}

#[mosaik::network_test(sim, seed = 1)]
async fn insert_beyond_the_bound_evicts_the_lowest(nodes: [Network; 4]) {
    let (one, two, reader, late) = four!(nodes, Best, "lowest");
    for (priority, text) in [(5, "a"), (3, "b"), (4, "c")] {
        done(one.insert(priority, key(text), 0)).await;
    }
    assert_eq!(one.keys(), "bca", "it is full");
    let version = done(two.insert(9, key("d"), 0)).await;
    let late = late().await;
    everywhere!(version, [one, two, reader, late], |queue: &dyn Reads| {
        assert_eq!(queue.keys(), "cad");
    });
    assert!(!late.contains_key(&key("b")) && late.get(&key("b")).is_none());
}

#[mosaik::network_test(sim, seed = 1)]
async fn insert_below_the_lowest_priority_evicts_itself(nodes: [Network; 4]) {
    let (one, two, reader, late) = four!(nodes, Best, "below");
    let before = done(one.extend(entries([(5, "a"), (3, "b"), (4, "c")]))).await;
    let version = done(two.insert(2, key("d"), 0)).await;
    assert_eq!(version.0.0, before.0.0 + 1, "it is a write all the same");
    let late = late().await;
    everywhere!(version, [one, two, reader, late], |queue: &dyn Reads| {
        assert_eq!(queue.keys(), "bca");
    });
}

#[mosaik::network_test(sim, seed = 1)]
async fn oldest_of_equal_priorities_is_evicted_first(nodes: [Network; 4]) {
    let (one, two, reader, late) = four!(nodes, Best, "equals");
    for (writer, text) in [(&one, "c"), (&two, "a"), (&one, "b"), (&two, "d")] {
        done(writer.insert(1, key(text), 0)).await;
    }
    let version = two.version();
    let late = late().await;
    everywhere!(version, [one, two, reader, late], |queue: &dyn Reads| {
        assert_eq!(queue.keys(), "abd");
    });
    // Writing an entry again makes it the newest.
    done(one.insert(1, key("a"), 1)).await;
    done(two.update_priority(&key("b"), 1)).await;
    done(two.update_value(&key("d"), 1)).await;
    let version = done(one.insert(1, key("e"), 0)).await;
    everywhere!(version, [one, two, reader, late], |queue: &dyn Reads| {
        assert_eq!(queue.keys(), "abe");
    });
}

#[mosaik::network_test(sim, seed = 1)]
async fn existing_key_is_replaced_without_eviction(nodes: [Network; 4]) {
    let (one, two, reader, late) = four!(nodes, Best, "replaced");
    done(one.extend(entries([(5, "a"), (3, "b"), (4, "c")]))).await;
    // Below all others.
    let version = done(two.insert(1, key("a"), 7)).await;
    let late = late().await;
    everywhere!(version, [one, two, reader, late], |queue: &dyn Reads| {
        assert_eq!(queue.keys(), "abc");
    });
    assert_eq!(reader.get_min(), Some((1, key("a"), 7)));
}

#[mosaik::network_test(sim, seed = 1)]
async fn updates_never_evict(nodes: [Network; 4]) {
    let (one, two, reader, late) = four!(nodes, Best, "updates");
    done(one.extend(entries([(5, "a"), (3, "b"), (4, "c")]))).await;
    done(one.update_priority(&key("c"), 0)).await;
    done(two.update_value(&key("b"), 8)).await;
    done(one.update_priority(&key("x"), 100)).await;
    let version = done(two.try_exchange_value(&key("a"), 5, Some(6))).await.0;
    let late = late().await;
    everywhere!(version, [one, two, reader, late], |queue: &dyn Reads| {
        assert_eq!(queue.keys(), "cba");
    });
}

#[mosaik::network_test(sim, seed = 1)]
async fn extend_keeps_the_highest(nodes: [Network; 4]) {
    let (one, two, reader, late) = four!(nodes, Best, "extend");
    let before = done(one.insert(4, key("a"), 0)).await;
    let many = entries([(1, "b"), (9, "c"), (2, "d"), (8, "e"), (3, "f"), (0, "g")]);
    let version = done(two.extend(many)).await;
    assert_eq!(version.0.0, before.0.0 + 1);
    let late = late().await;
    everywhere!(version, [one, two, reader, late], |queue: &dyn Reads| {
        assert_eq!(queue.keys(), "aec");
    });
}

#[mosaik::network_test(sim, seed = 1)]
async fn extend_evicts_after_its_last_insert(nodes: [Network; 4]) {
    let (one, two, reader, late) = four!(nodes, Best, "after");
    done(one.extend(entries([(1, "a"), (2, "b"), (3, "c")]))).await;
    let version = done(two.extend(entries([(4, "d"), (9, "a")]))).await;
    let late = late().await;
    everywhere!(version, [one, two, reader, late], |queue: &dyn Reads| {
        assert_eq!(queue.keys(), "cda");
    });
    // For a duplicate key, the last entry counts.
    let version = done(one.extend(entries([(20, "x"), (10, "y"), (0, "x")]))).await;
    everywhere!(version, [one, two, reader, late], |queue: &dyn Reads| {
        assert_eq!(queue.keys(), "day");
    });
}

#[mosaik::network_test(sim, seed = 1)]
async fn extend_evicts_equal_priorities_in_insertion_order(nodes: [Network; 4]) {
    let (one, two, reader, late) = four!(nodes, Best, "extend-equals");
    let version =
        done(one.extend(entries([(1, "e"), (1, "d"), (1, "c"), (1, "b"), (1, "a")]))).await;
    let late = late().await;
    everywhere!(version, [one, two, reader, late], |queue: &dyn Reads| {
        assert_eq!(queue.keys(), "cba");
    });
}

#[mosaik::network_test(sim, seed = 1)]
async fn removals_free_capacity(nodes: [Network; 4]) {
    let (one, two, reader, late) = four!(nodes, Best, "room");
    done(one.extend(entries([(5, "a"), (3, "b"), (4, "c")]))).await;
    done(two.remove(&key("a"))).await;
    done(one.insert(1, key("d"), 0)).await;
    assert_eq!(one.keys(), "dbc");
    assert_eq!(done(two.pop_max_and_get()).await.1, Some((4, key("c"), 4)));
    done(two.remove_range(..2)).await;
    let version = done(one.extend(entries([(0, "e"), (7, "f")]))).await;
    let late = late().await;
    everywhere!(version, [one, two, reader, late], |queue: &dyn Reads| {
        assert_eq!(queue.keys(), "ebf");
    });
    let version = done(one.clear()).await;
    everywhere!(version, [one, two, reader, late], |queue: &dyn Reads| {
        assert_eq!(queue.keys(), "");
    });
}

#[mosaik::network_test(sim, seed = 1)]
async fn bound_of_one_keeps_the_highest(nodes: [Network; 4]) {
    type Top = PriorityQueue<u64, String, u64, 1>;
    let (one, two, reader, late) = four!(nodes, Top, "top");
    done(one.insert(5, key("a"), 0)).await;
    done(two.insert(3, key("b"), 0)).await;
    assert_eq!(two.keys(), "a");
    let version = done(two.insert(5, key("c"), 0)).await;
    let late = late().await;
    everywhere!(version, [one, two, reader, late], |queue: &dyn Reads| {
        assert_eq!(queue.keys(), "c", "the older of the two has gone");
    });
}

#[mosaik::network_test(sim, seed = 1)]
async fn bound_of_zero_keeps_nothing(nodes: [Network; 4]) {
    type Nothing = PriorityQueue<u64, String, u64, 0>;
    let (one, two, reader, late) = four!(nodes, Nothing, "nothing");
    done(one.insert(5, key("a"), 0)).await;
    let version = done(two.extend(entries([(1, "b"), (2, "c")]))).await;
    let late = late().await;
    everywhere!(version, [one, two, reader, late], |queue: &dyn Reads| {
        assert_eq!(queue.keys(), "");
    });
    assert_eq!(done(one.pop_max_and_get()).await.1, None);
}

#[mosaik::network_test(sim, seed = 1)]
async fn evictions_are_reported(nodes: [Network; 2]) {
    let writer = Best::new_with_config(&nodes[0], "told", config());
    let reader = Best::reader_with_config(&nodes[1], "told", config());
    online(writer.when()).await;
    online(reader.when()).await;
    let full = done(writer.extend(entries([(5, "a"), (3, "b"), (4, "c")]))).await;
    reach(reader.when(), full).await;
    let mut changes = reader.changes();
    let inserted = |priority: u64, text: &str| QueueChange::Inserted {
        priority,
        key: key(text),
        value: priority,
        before: None,
    };
    let evicted = |priority: u64, text: &str| QueueChange::Evicted {
        priority,
        key: key(text),
        value: priority,
    };
    let first = done(writer.insert(9, key("d"), 9)).await;
    let second = done(writer.insert(1, key("e"), 1)).await;
    let third = done(writer.extend(entries([(7, "f"), (8, "g")]))).await;
    let expected = [
        (first, inserted(9, "d")),
        (first, evicted(3, "b")),
        (second, inserted(1, "e")),
        (second, evicted(1, "e")),
        (third, inserted(7, "f")),
        (third, inserted(8, "g")),
        (third, evicted(4, "c")),
        (third, evicted(5, "a")),
    ];
    for (version, change) in expected {
        let reported = within(secs(5), "a change", changes.next()).await.unwrap().unwrap();
        assert_eq!((reported.version, reported.change), (version, change));
    }
}

#[mosaik::network_test(sim, seed = 1)]
async fn concurrent_inserts_converge_on_all_members(nodes: [Network; 4]) {
    type Ten = PriorityQueue<u64, String, u64, 10>;
    let (one, two, reader, late) = four!(nodes, Ten, "many");
    let writes = (0..100_u64).map(|number| {
        let writer = if number % 2 == 0 { &one } else { &two };
        // Many are equal: which of them stay depends on the log alone.
        writer.insert(number * 37 % 4, number.to_string(), number)
    });
    let written = within(secs(30), "the writes", join_all(writes)).await;
    let version = written.into_iter().map(Result::unwrap).max().unwrap();
    let late = late().await;
    reach(one.when(), version).await;
    let order: Vec<_> = one.iter().collect();
    assert_eq!((order.len(), order[0].0), (10, 3));
    everywhere!(version, [two, reader, late], |queue: &dyn Reads| {
        assert_eq!(queue.keys(), one.keys());
    });
    assert!(late.iter_desc().eq(one.iter_desc()));
}

#[mosaik::network_test(sim, seed = 1)]
async fn different_bounds_are_different_collections(nodes: [Network; 1]) {
    let three = Best::new_with_config(&nodes[0], "bounds", config());
    let four = PriorityQueue::<u64, String, u64, 4>::new_with_config(&nodes[0], "bounds", config());
    let any = PriorityQueue::<u64, String, u64>::new_with_config(&nodes[0], "bounds", config());
    assert_ne!(three.group_id(), four.group_id());
    assert_ne!(three.group_id(), any.group_id());
    assert_eq!((three.capacity(), four.capacity(), any.capacity()), (3, 4, u64::MAX));
    online(four.when()).await;
    done(four.extend(entries([(1, "a"), (2, "b"), (3, "c"), (4, "d"), (5, "e")]))).await;
    assert_eq!((four.keys(), three.len(), any.len()), (key("bcde"), 0, 0));
}
