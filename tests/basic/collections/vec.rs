//! Vectors.

mod changes;

use mosaik::{
    Network,
    collections::{self, Error},
    futures::future::join_all,
};
use mosaik_tests::{secs, within};

use super::{config, done, everywhere, four, online, reach};

type List = collections::Vec<u64>;

/// Read access common to writers and readers.
trait Reads {
    fn all(&self) -> Vec<u64>;
}

impl<const W: bool> Reads for collections::Vec<u64, W> {
    /// However it is read, it is the same.
    fn all(&self) -> Vec<u64> {
        let all: Vec<u64> = self.iter().collect();
        assert_eq!((self.len(), self.is_empty()), (all.len(), all.is_empty()));
        assert_eq!((self.front(), self.back()), (all.first().copied(), all.last().copied()));
        for (index, value) in all.iter().enumerate() {
            assert_eq!(self.get(index as u64), Some(*value));
            let first = all.iter().position(|other| other == value).unwrap();
            assert!(self.contains(value) && self.index_of(value) == Some(first as u64));
        }
        assert!(self.iter().rev().eq(all.iter().rev().copied()));
        assert_eq!([self.get(all.len() as u64), self.get(u64::MAX)], [None; 2]);
        let absent = (0..).find(|value| !all.contains(value)).unwrap();
        assert!(!self.contains(&absent) && self.index_of(&absent).is_none());
        all
    }
}

#[mosaik::network_test(sim, seed = 1)]
async fn push_and_read(nodes: [Network; 4]) {
    let (one, two, reader, late) = four!(nodes, List, "vec");
    let first = done(one.push_back(2)).await;
    let second = done(two.push_back(3)).await;
    assert!(second > first);
    let third = done(one.push_front(1)).await;
    assert_eq!(one.all(), [1, 2, 3], "the writer shows it at once");
    let late = late().await;
    everywhere!(third, [one, two, reader, late], |list: &dyn Reads| {
        assert_eq!(list.all(), [1, 2, 3]);
    });
    assert_eq!((late.version(), late.group_id()), (third, one.group_id()));
}

#[mosaik::network_test(sim, seed = 1)]
async fn new_vector_is_empty(nodes: [Network; 4]) {
    let (one, two, reader, late) = four!(nodes, List, "empty");
    let late = late().await;
    for list in [&one as &dyn Reads, &two, &reader, &late] {
        assert!(list.all().is_empty());
    }
    assert_eq!((one.get(0), one.get(u64::MAX), one.version().0.0), (None, None, 0));
    assert_eq!((reader.contains(&1), reader.index_of(&1), reader.iter().len()), (false, None, 0));
}

#[mosaik::network_test(sim, seed = 1)]
async fn first_of_equal_elements_is_found(nodes: [Network; 2]) {
    let writer = List::new_with_config(&nodes[0], "found", config());
    let reader = List::reader_with_config(&nodes[1], "found", config());
    let version = done(writer.extend([5, 7, 5, 7, 9])).await;
    reach(reader.when(), version).await;
    assert_eq!([5, 7, 9, 8].map(|it| reader.index_of(&it)), [Some(0), Some(1), Some(4), None]);
    assert_eq!([5, 8].map(|it| reader.contains(&it)), [true, false]);
    let version = done(writer.pop_front()).await;
    reach(reader.when(), version).await;
    assert_eq!(reader.index_of(&5), Some(1));
}

#[mosaik::network_test(sim, seed = 1)]
async fn extend_is_one_write_in_order(nodes: [Network; 4]) {
    let (one, two, reader, late) = four!(nodes, List, "extend");
    let before = done(two.push_back(0)).await;
    let version = done(one.extend([1, 2, 2, 3])).await;
    assert_eq!(version.0.0, before.0.0 + 1);
    let late = late().await;
    everywhere!(version, [one, two, reader, late], |list: &dyn Reads| {
        assert_eq!(list.all(), [0, 1, 2, 2, 3]);
    });
}

#[mosaik::network_test(sim, seed = 1)]
async fn empty_extend_writes_nothing(nodes: [Network; 1]) {
    let list = List::new_with_config(&nodes[0], "nothing", config());
    // Even before it is online.
    assert_eq!(done(list.extend([])).await.0.0, 0);
    online(list.when()).await;
    let version = done(list.push_back(1)).await;
    assert_eq!(done(list.extend([])).await, version);
    assert_eq!(done(list.push_back(2)).await.0.0, version.0.0 + 1);
}

#[mosaik::network_test(sim, seed = 1)]
async fn insert_shifts_and_appends(nodes: [Network; 4]) {
    let (one, two, reader, late) = four!(nodes, List, "insert");
    done(one.insert(0, 30)).await;
    done(two.insert(0, 10)).await;
    done(one.insert(1, 20)).await;
    let version = done(two.insert(3, 40)).await;
    let late = late().await;
    everywhere!(version, [one, two, reader, late], |list: &dyn Reads| {
        assert_eq!(list.all(), [10, 20, 30, 40]);
    });
}

#[mosaik::network_test(sim, seed = 1)]
async fn insert_out_of_bounds_returns_its_input(nodes: [Network; 4]) {
    let (one, two, reader, late) = four!(nodes, List, "beyond");
    assert_eq!(one.insert(1, 7).await, Err(Error::OutOfRange(7)));
    let before = done(one.push_back(1)).await;
    assert_eq!(two.insert(2, 8).await, Err(Error::OutOfRange(8)));
    assert_eq!(one.insert(u64::MAX, 9).await, Err(Error::OutOfRange(9)));
    // Everybody goes on.
    let version = done(two.insert(1, 2)).await;
    assert!(version > before);
    let late = late().await;
    everywhere!(version, [one, two, reader, late], |list: &dyn Reads| {
        assert_eq!(list.all(), [1, 2]);
    });
}

#[mosaik::network_test(sim, seed = 1)]
async fn remove_shifts_later_elements(nodes: [Network; 4]) {
    let (one, two, reader, late) = four!(nodes, List, "remove");
    done(one.extend(0..6)).await;
    done(two.remove(0)).await;
    done(one.remove(4)).await;
    let before = done(two.remove(1)).await;
    // Removing a missing index succeeds and counts as a write.
    let version = done(one.remove(3)).await;
    assert!(version > before);
    let version = done(two.remove(u64::MAX)).await.max(version);
    let late = late().await;
    everywhere!(version, [one, two, reader, late], |list: &dyn Reads| {
        assert_eq!(list.all(), [1, 3, 4]);
    });
}

#[mosaik::network_test(sim, seed = 1)]
async fn remove_returns_the_element(nodes: [Network; 4]) {
    let (one, two, reader, late) = four!(nodes, List, "answers");
    done(one.extend(10..16)).await;
    assert_eq!(done(one.remove_and_get(2)).await.1, Some(12));
    assert_eq!(done(two.remove_and_get(2)).await.1, Some(13));
    assert_eq!(done(one.remove_and_get(4)).await.1, None);
    assert_eq!(done(two.pop_front_and_get()).await.1, Some(10));
    assert_eq!(done(one.pop_back_and_get()).await.1, Some(15));
    let (version, last) = done(two.pop_back_and_get()).await;
    assert_eq!(last, Some(14));
    let late = late().await;
    everywhere!(version, [one, two, reader, late], |list: &dyn Reads| {
        assert_eq!(list.all(), [11]);
    });
    assert_eq!(done(one.pop_front_and_get()).await.1, Some(11));
    assert_eq!(done(two.pop_front_and_get()).await.1, None);
    assert_eq!(done(one.pop_back_and_get()).await.1, None);
}

#[mosaik::network_test(sim, seed = 1)]
async fn swap_exchanges_elements(nodes: [Network; 4]) {
    let (one, two, reader, late) = four!(nodes, List, "swap");
    done(one.extend(0..4)).await;
    done(two.swap(0, 3)).await;
    let before = done(one.swap(2, 1)).await;
    // These change nothing, and are writes.
    let same = done(two.swap(1, 1)).await;
    let beyond = done(one.swap(0, 4)).await;
    let version = done(two.swap(u64::MAX, 0)).await;
    assert!(before < same && same < beyond && beyond < version);
    let late = late().await;
    everywhere!(version, [one, two, reader, late], |list: &dyn Reads| {
        assert_eq!(list.all(), [3, 2, 1, 0]);
    });
}

#[mosaik::network_test(sim, seed = 1)]
async fn truncate_keeps_the_prefix(nodes: [Network; 4]) {
    let (one, two, reader, late) = four!(nodes, List, "truncate");
    done(one.extend(0..10)).await;
    let version = done(two.truncate(3)).await;
    everywhere!(version, [one, two, reader], |list: &dyn Reads| {
        assert_eq!(list.all(), [0, 1, 2]);
    });
    // These change nothing, and are writes.
    assert!(done(one.truncate(3)).await > version);
    let version = done(one.truncate(usize::MAX)).await;
    let late = late().await;
    everywhere!(version, [one, two, reader, late], |list: &dyn Reads| {
        assert_eq!(list.all(), [0, 1, 2]);
    });
    let version = done(two.truncate(0)).await;
    everywhere!(version, [one, two, reader, late], |list: &dyn Reads| {
        assert!(list.all().is_empty());
    });
}

#[mosaik::network_test(sim, seed = 1)]
async fn pop_takes_from_both_ends(nodes: [Network; 4]) {
    let (one, two, reader, late) = four!(nodes, List, "pop");
    done(one.extend(0..4)).await;
    done(two.pop_back()).await;
    let version = done(one.pop_front()).await;
    let late = late().await;
    everywhere!(version, [one, two, reader, late], |list: &dyn Reads| {
        assert_eq!(list.all(), [1, 2]);
    });
    done(two.pop_front()).await;
    let before = done(two.pop_front()).await;
    // There is nothing left.
    let back = done(one.pop_back()).await;
    let front = done(two.pop_front()).await;
    assert!(before < back && back < front);
    everywhere!(front, [one, two, reader, late], |list: &dyn Reads| {
        assert!(list.all().is_empty());
    });
}

#[mosaik::network_test(sim, seed = 1)]
async fn each_element_is_popped_once(nodes: [Network; 3]) {
    let lists = nodes.map(|node| (List::new_with_config(&node, "queue", config()), node));
    for (list, _) in &lists {
        online(list.when()).await;
    }
    done(lists[0].0.extend(0..60)).await;
    let take = |list: List| async move {
        let mut taken = Vec::new();
        while let (_, Some(value)) = list.pop_front_and_get().await.unwrap() {
            taken.push(value);
        }
        assert!(taken.is_sorted());
        taken
    };
    let taken = join_all(lists.iter().map(|(list, _)| take(list.clone())));
    let mut taken = within(secs(60), "the queue", taken).await.concat();
    taken.sort_unstable();
    assert_eq!(taken, (0..60).collect::<Vec<_>>());
}

#[mosaik::network_test(sim, seed = 1)]
async fn clear_empties(nodes: [Network; 4]) {
    let (one, two, reader, late) = four!(nodes, List, "clear");
    done(one.extend(0..100)).await;
    let version = done(two.clear()).await;
    let late = late().await;
    everywhere!(version, [one, two, reader, late], |list: &dyn Reads| {
        assert!(list.all().is_empty());
    });
    assert!(done(one.clear()).await > version);
    let version = done(one.push_back(1)).await;
    everywhere!(version, [one, two, reader, late], |list: &dyn Reads| {
        assert_eq!(list.all(), [1]);
    });
}

#[mosaik::network_test(sim, seed = 1)]
async fn all_writers_agree_on_the_order(nodes: [Network; 4]) {
    let (one, two, reader, late) = four!(nodes, List, "order");
    let write = |list: List, from: u64| async move {
        for value in from..from + 40 {
            match value % 4 {
                0 => done(list.push_front(value)).await,
                1 => done(list.insert(0, value)).await,
                2 => done(list.swap(0, 1)).await,
                _ => done(list.push_back(value)).await,
            };
        }
        list.version()
    };
    let writes = [write(one.clone(), 0), write(two.clone(), 1000)];
    let version = join_all(writes).await.into_iter().max().unwrap();
    let late = late().await;
    reach(one.when(), version).await;
    let all = one.all();
    assert_eq!((version.0.0, all.len()), (80, 60));
    everywhere!(version, [two, reader, late], |list: &dyn Reads| assert_eq!(list.all(), all));
}
