//! Nodes that have a collection in common, all in this process.

pub mod expiry;
pub mod idle;
pub mod jobs;
pub mod late;
pub mod reads;
pub mod steady;
pub mod writes;

use std::time::Duration;

use mosaik::{
    Network, UniqueId,
    collections::{CollectionConfig, Map, When},
    groups::Quorum,
};
use tokio::time::timeout;

use crate::cluster::{node, nodes};

/// Longer than anything here takes.
const LIMIT: Duration = Duration::from_secs(120);

pub type Numbers = Map<u64, u64>;

/// Three writers, the leader first.
pub struct Writers {
    pub nodes: Vec<Network>,
    pub id: UniqueId,
    pub maps: Vec<Numbers>,
}

pub async fn writers() -> Writers {
    let nodes = nodes(3).await;
    let id = UniqueId::random();
    let config = || CollectionConfig::default().with_quorum(Quorum::Strict(3));
    let maps: Vec<_> =
        nodes.iter().map(|node| Numbers::writer_with_config(node, id, config())).collect();
    for map in &maps {
        online(map.when()).await;
    }
    Writers { nodes, id, maps }
}

/// A node in the network of another, whom it knows.
pub async fn node_beside(other: &Network) -> Network {
    let node = node(*other.local().network_id()).await;
    node.discovery().dial(other.local().addr()).await;
    node
}

pub async fn online(when: &When) {
    timeout(LIMIT, when.online()).await.expect("online in time");
}

impl Writers {
    /// Returns the leader's handle and a follower's. The fastest writer is taken to be the leader.
    pub async fn roles(&self) -> (Numbers, Numbers) {
        let mut times = Vec::new();
        for map in &self.maps {
            let begun = std::time::Instant::now();
            for key in 0..50 {
                map.insert(key, key).await.expect("written");
            }
            times.push(begun.elapsed());
        }
        let fastest = (0..times.len()).min_by_key(|place| times[*place]).expect("three");
        (self.maps[fastest].clone(), self.maps[(fastest + 1) % 3].clone())
    }
}
