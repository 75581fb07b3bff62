//! Values whose own code panics: their write alone is refused, alike on every member.

use std::{cmp::Ordering, collections::HashMap, fmt::Debug};

use mosaik::{
    Network,
    collections::{Cell, Error, Map, Once, PriorityQueue, Set, Vec as List},
};
use mosaik_tests::{secs, within};
use serde::{Deserialize, Deserializer, Serialize};

use super::{config, done, everywhere, online, reach};

/// These numbers panic when they are decoded, copied, or compared.
#[derive(Debug, PartialEq, Eq, Serialize)]
struct Moody(u8);

const READ: u8 = 201;
const COPIED: u8 = 202;
const COMPARED: u8 = 203;

impl<'de> Deserialize<'de> for Moody {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let number = u8::deserialize(deserializer)?;
        assert_ne!(number, READ, "on purpose");
        Ok(Self(number))
    }
}

impl Clone for Moody {
    fn clone(&self) -> Self {
        assert_ne!(self.0, COPIED, "on purpose");
        Self(self.0)
    }
}

impl PartialOrd for Moody {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl Ord for Moody {
    fn cmp(&self, other: &Self) -> Ordering {
        assert!(self.0 != COMPARED && other.0 != COMPARED, "on purpose");
        self.0.cmp(&other.0)
    }
}

async fn refused<V: Debug, T>(write: impl Future<Output = Result<V, Error<T>>>) {
    let written = within(secs(10), "a refusal", write).await;
    std::assert_matches!(written, Err(Error::Refused(_)));
}

#[mosaik::network_test(sim, seed = 1)]
async fn map_refuses_a_panicking_write_and_stays_online(nodes: [Network; 3]) {
    let [one, two] =
        [0, 1].map(|node| Map::<Moody, Moody>::new_with_config(&nodes[node], "map", config()));
    let reader = Map::<Moody, Moody>::reader_with_config(&nodes[2], "map", config());
    online(two.when()).await;
    done(one.insert(Moody(1), Moody(1))).await;
    for bad in [READ, COPIED] {
        refused(one.insert(Moody(2), Moody(bad))).await;
        refused(two.insert(Moody(bad), Moody(2))).await;
        refused(two.extend([(Moody(3), Moody(3)), (Moody(2), Moody(bad))])).await;
        refused(one.try_exchange(Moody(1), Some(Moody(1)), Some(Moody(bad)))).await;
    }
    let version = done(two.insert(Moody(4), Moody(4))).await;
    everywhere!(version, [one, two, reader], |map: &Map<Moody, Moody, _>| {
        let entries: Vec<_> = map.iter_sorted().map(|(key, value)| (key.0, value.0)).collect();
        assert_eq!(entries, [(1, 1), (4, 4)]);
    });
}

#[mosaik::network_test(sim, seed = 1)]
async fn other_collections_refuse_a_panicking_write(nodes: [Network; 2]) {
    let [one, two] = &nodes;
    let list = List::<Moody>::new_with_config(one, "vec", config());
    let set = Set::<Moody>::new_with_config(one, "set", config());
    let cell = Cell::<Moody>::new_with_config(one, "cell", config());
    let once = Once::<Moody>::new_with_config(one, "once", config());
    let list_there = List::<Moody>::reader_with_config(two, "vec", config());
    let set_there = Set::<Moody>::reader_with_config(two, "set", config());
    let cell_there = Cell::<Moody>::reader_with_config(two, "cell", config());
    let once_there = Once::<Moody>::reader_with_config(two, "once", config());
    for bad in [READ, COPIED] {
        refused(list.push_back(Moody(bad))).await;
        refused(list.extend([Moody(1), Moody(bad)])).await;
        refused(set.insert(Moody(bad))).await;
        refused(cell.write(Moody(bad))).await;
        refused(once.write(Moody(bad))).await;
    }
    reach(list_there.when(), done(list.push_back(Moody(1))).await).await;
    reach(set_there.when(), done(set.insert(Moody(2))).await).await;
    reach(cell_there.when(), done(cell.write(Moody(3))).await).await;
    reach(once_there.when(), done(once.write(Moody(4))).await).await;
    assert_eq!((list_there.len(), list_there.front()), (1, Some(Moody(1))));
    assert_eq!((set_there.len(), set_there.contains(&Moody(2))), (1, true));
    assert_eq!((cell_there.read(), once_there.read()), (Some(Moody(3)), Some(Moody(4))));
}

type Jobs<const IS_WRITER: bool> = PriorityQueue<Moody, Moody, Moody, { u64::MAX }, IS_WRITER>;

#[mosaik::network_test(sim, seed = 1)]
async fn queue_refuses_priorities_that_cannot_be_compared(nodes: [Network; 2]) {
    let jobs = Jobs::<true>::new_with_config(&nodes[0], "queue", config());
    let there = Jobs::<true>::reader_with_config(&nodes[1], "queue", config());
    // Also the first one, which is compared with nothing.
    for round in 1..=2 {
        for bad in [READ, COPIED, COMPARED] {
            refused(jobs.insert(Moody(bad), Moody(9), Moody(9))).await;
            refused(jobs.update_priority(&Moody(1), Moody(bad))).await;
        }
        for bad in [READ, COPIED] {
            refused(jobs.insert(Moody(9), Moody(bad), Moody(9))).await;
            refused(jobs.insert(Moody(9), Moody(9), Moody(bad))).await;
            refused(jobs.update_value(&Moody(1), Moody(bad))).await;
        }
        done(jobs.insert(Moody(round), Moody(round), Moody(round))).await;
    }
    let version = done(jobs.update_priority(&Moody(1), Moody(3))).await;
    everywhere!(version, [jobs, there], |jobs: &PriorityQueue<Moody, Moody, Moody, _, _>| {
        let order: Vec<_> = jobs.iter().map(|(priority, key, _)| (priority.0, key.0)).collect();
        assert_eq!(order, [(2, 2), (3, 1)]);
    });
}

/// Amounts of different currencies have no order.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct Money(char, u32);

impl PartialOrd for Money {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl Ord for Money {
    fn cmp(&self, other: &Self) -> Ordering {
        assert_eq!(self.0, other.0, "currencies differ");
        self.1.cmp(&other.1)
    }
}

#[mosaik::network_test(sim, seed = 1)]
async fn panicking_write_leaves_no_partial_state(nodes: [Network; 2]) {
    type Bids<const IS_WRITER: bool> = PriorityQueue<Money, u8, u8, 3, IS_WRITER>;
    let bids = Bids::<true>::new_with_config(&nodes[0], "bids", config());
    let there = Bids::<true>::reader_with_config(&nodes[1], "bids", config());
    done(bids.extend([(Money('$', 1), 1, 1), (Money('$', 2), 2, 2)])).await;
    refused(bids.insert(Money('€', 1), 3, 3)).await;
    // The first two of them have found their places.
    refused(bids.extend([(Money('$', 3), 3, 3), (Money('$', 4), 1, 4), (Money('€', 1), 4, 4)]))
        .await;
    refused(bids.update_priority(&1, Money('€', 5))).await;
    refused(bids.remove_range(..Money('€', 5))).await;
    let version = done(bids.insert(Money('$', 0), 3, 3)).await;
    everywhere!(version, [bids, there], |bids: &PriorityQueue<Money, u8, u8, 3, _>| {
        let order: Vec<_> = bids.iter().map(|(bid, key, value)| (bid.1, key, value)).collect();
        assert_eq!(order, [(0, 3, 3), (1, 1, 1), (2, 2, 2)]);
        assert_eq!((bids.len(), bids.get(&4)), (3, None));
    });
    let popped = done(bids.pop_max_and_get()).await.1;
    assert_eq!(popped, Some((Money('$', 2), 2, 2)));
}

/// A value whose copies each iterate over their entries in a different order.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct Labels {
    labels: HashMap<String, u8>,
}

impl Labels {
    fn new(numbers: impl Iterator<Item = u8>) -> Self {
        Self { labels: numbers.map(|number| (number.to_string(), number)).collect() }
    }
}

#[mosaik::network_test(sim, seed = 1)]
async fn types_containing_hash_maps_work_as_keys_and_elements(nodes: [Network; 2]) {
    let (labels, again) = (Labels::new(0..50), || Labels::new((0..50).rev()));
    let map = Map::<Labels, Labels>::new_with_config(&nodes[0], "labels", config());
    let there = Map::<Labels, Labels>::new_with_config(&nodes[1], "labels", config());
    let set = Set::<Labels>::new_with_config(&nodes[0], "labels", config());
    done(map.insert(labels.clone(), labels.clone())).await;
    reach(there.when(), done(map.insert(again(), again())).await).await;
    assert_eq!((there.len(), there.get(&again())), (1, Some(labels.clone())));
    assert!(done(there.try_exchange(again(), Some(again()), None)).await.1);
    done(set.insert(labels)).await;
    assert!(set.contains(&again()) && !done(set.try_insert(again())).await.1);
    done(set.remove(&again())).await;
    assert!(set.is_empty());
}
