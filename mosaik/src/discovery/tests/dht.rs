//! Nodes that have nothing in common but the network's name and a DHT.

use std::collections::HashMap;

use super::{
    super::sources::{DhtError, DhtSource, PeerSource, StoredValue},
    *,
};
use crate::util::sync::Mutex;

/// The duration of a lookup on the internet.
const LOOKUP: Duration = Duration::from_secs(2);
/// So many nodes of the DHT store each value. One of three does not answer.
const COPIES: usize = 6;

/// A DHT in memory.
#[derive(Clone)]
pub(in crate::discovery) struct Table(Arc<Mutex<Stored>>, Random);

#[derive(Default)]
struct Stored {
    values: HashMap<[u8; 32], [Option<StoredValue>; COPIES]>,
    requests: usize,
    /// The key and time of each packet that a storing node gets.
    packets: Vec<([u8; 32], Instant)>,
    is_silent: bool,
    /// Replaces each value by this one as soon as it was written.
    spoils: Option<StoredValue>,
}

impl Table {
    fn new() -> Self {
        Self(Arc::default(), Random::from_seed(5))
    }

    fn responds(&self) -> bool {
        self.1.below(3) > 0
    }

    /// Lets a node look for others here.
    fn find(&self, node: &Node) {
        let random = Random::from_seed(u64::from(node.id().as_bytes()[1]));
        let source = Box::new(DhtSource::over(self.clone(), random));
        node.tasks.spawn(source.name(), source.run(node.discovery.reach.clone()));
    }

    fn nodes(&self, world: &World, seeds: std::ops::Range<u8>) -> Vec<Node> {
        let node = |seed| {
            let node = world.node(seed, Config::builder());
            self.find(&node);
            node
        };
        seeds.map(node).collect()
    }

    pub(in crate::discovery) async fn read(
        &self,
        seeds: &[[u8; 32]],
    ) -> Result<Vec<Vec<StoredValue>>, DhtError> {
        sleep(LOOKUP).await;
        let mut stored = self.0.lock();
        stored.requests += seeds.len();
        // `mainline` sends a ping with each `get`.
        stored.packets.extend(seeds.iter().flat_map(|seed| [(*seed, Instant::now()); 2]));
        if stored.is_silent {
            return Err(DhtError::Unreachable);
        }
        let read = |seed| {
            let copies = stored.values.get(seed).into_iter().flatten().flatten();
            copies.filter(|_| self.responds()).cloned().collect()
        };
        Ok(seeds.iter().map(read).collect())
    }

    pub(in crate::discovery) async fn write(&self, seed: &[u8; 32], value: StoredValue) -> bool {
        assert!(value.value.len() <= 996);
        sleep(LOOKUP / 10).await;
        let mut stored = self.0.lock();
        stored.requests += 1;
        stored.packets.push((*seed, Instant::now()));
        let spoils = stored.spoils.clone();
        let mut is_written = false;
        for copy in stored.values.entry(*seed).or_default() {
            let is_newer = copy.as_ref().is_none_or(|copy| copy.sequence < value.sequence);
            if is_newer && (spoils.is_some() || self.responds()) {
                *copy = Some(spoils.clone().unwrap_or_else(|| value.clone()));
                is_written = true;
            }
        }
        is_written
    }
}

#[tokio::test(start_paused = true)]
async fn nodes_that_know_the_name_alone_find_each_other() {
    for count in [2, 10, 35] {
        let (world, table) = (World::new(800), Table::new());
        let begun = Instant::now();
        let nodes = table.nodes(&world, 1..count + 1);
        converged(&nodes, 30 * SECOND).await;
        println!("{count} nodes: {:.1?}", begun.elapsed());
    }
}

#[tokio::test(start_paused = true)]
async fn nodes_behind_one_address_stay_below_the_rate_limit() {
    for (count, is_lan) in [(7, false), (20, true)] {
        let (world, table) = (World::new(807), Table::new());
        let nodes = if is_lan {
            let nodes = world.nodes(count);
            converged(&nodes, 30 * SECOND).await;
            nodes.iter().for_each(|node| table.find(node));
            nodes
        } else {
            table.nodes(&world, 1..count + 1)
        };
        sleep(20 * SECOND).await;
        converged(&nodes, SECOND).await;
        let packets = table.0.lock().packets.clone();
        let in_ten_seconds = |(key, start): &([u8; 32], Instant)| {
            let window = *start..*start + 10 * SECOND;
            packets.iter().filter(|(other, at)| other == key && window.contains(at)).count()
        };
        let most = packets.iter().map(in_ten_seconds).max().unwrap();
        assert!(most < 50, "{count} nodes sent {most} packets for one key in 10 s");
    }
}

#[tokio::test(start_paused = true)]
async fn late_node_is_found_at_once_despite_dead_records() {
    let (world, table) = (World::new(801), Table::new());
    let mut dead = table.nodes(&world, 1..13);
    converged(&dead, 30 * SECOND).await;
    dead.extend(table.nodes(&world, 50..51));
    converged(&dead, 5 * SECOND).await;
    for node in dead {
        node.kill().await;
    }
    let living = table.nodes(&world, 101..104);
    converged(&living, 30 * SECOND).await;
}

#[tokio::test(start_paused = true)]
#[ignore = "long"]
async fn node_is_found_after_hours_with_few_requests() {
    let (world, table) = (World::new(802), Table::new());
    let mut nodes = table.nodes(&world, 1..4);
    converged(&nodes, 30 * SECOND).await;
    let before = table.0.lock().requests;
    sleep(2 * 3600 * SECOND).await;
    // Three nodes that look into two slots a minute, and write four times an hour.
    let requests = table.0.lock().requests - before;
    assert!((400..800).contains(&requests), "{requests}");
    nodes.extend(table.nodes(&world, 50..51));
    converged(&nodes, 10 * SECOND).await;
}

#[tokio::test(start_paused = true)]
async fn corrupted_slot_falls_back_to_the_next() {
    let (world, table) = (World::new(803), Table::new());
    // Whoever spoils it knows the key, and so the network's id.
    for sequence in [1, i64::MAX] {
        table.0.lock().spoils = Some(StoredValue { sequence, value: vec![7; 5000] });
        let first = table.nodes(&world, 1..2);
        sleep(4 * SECOND).await;
        assert!(!table.0.lock().values.is_empty());
        table.0.lock().spoils = None;
        let nodes: Vec<_> = first.into_iter().chain(table.nodes(&world, 2..4)).collect();
        converged(&nodes, 60 * SECOND).await;
        table.0.lock().values.clear();
        for node in nodes {
            node.kill().await;
        }
    }
}

#[tokio::test(start_paused = true)]
async fn value_with_highest_sequence_number_does_not_block_discovery() {
    let (world, table) = (World::new(806), Table::new());
    let dead = table.nodes(&world, 1..3);
    converged(&dead, 30 * SECOND).await;
    for node in dead {
        node.kill().await;
    }
    for copies in table.0.lock().values.values_mut() {
        let valid = copies.iter().flatten().next().cloned();
        copies.fill(valid.map(|valid| StoredValue { sequence: i64::MAX, ..valid }));
    }
    converged(&table.nodes(&world, 10..13), 60 * SECOND).await;
}

#[tokio::test(start_paused = true)]
async fn nodes_meet_across_the_end_of_an_hour() {
    // It is ten seconds before one.
    let (world, table) = (World::new(805).set_forward(3590 * SECOND), Table::new());
    let first = table.nodes(&world, 1..2);
    sleep(9 * SECOND).await;
    let nodes: Vec<_> = first.into_iter().chain(table.nodes(&world, 2..3)).collect();
    converged(&nodes, 10 * SECOND).await;
}

#[tokio::test(start_paused = true)]
async fn lookups_back_off_without_a_response() {
    let (world, table) = (World::new(804), Table::new());
    table.0.lock().is_silent = true;
    let nodes = table.nodes(&world, 1..3);
    sleep(3600 * SECOND).await;
    let requests = table.0.lock().requests;
    // Two nodes, each of which looks into two slots twelve times.
    assert!((20..80).contains(&requests), "{requests}");
    table.0.lock().is_silent = false;
    converged(&nodes, 1800 * SECOND).await;
}
