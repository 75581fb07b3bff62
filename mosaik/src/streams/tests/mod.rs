//! Whole nodes with streams over the simulated network, in virtual time.

mod absent;
pub(in crate::streams) mod dated;
mod eligibility;
mod evolution;
mod fallback;
mod groups;
mod hostile;
mod killed;
mod lag;
mod leaving;
mod lies;
mod lifetimes;
mod losses;
mod pauses;
mod recall;
mod restarts;
mod resume;
mod scenario;
mod select;
mod sending;
mod types;
mod undecodable;

use std::{future::Future, time::Duration};

use bytes::Bytes;
use futures::{FutureExt, SinkExt, StreamExt};
use iroh::SecretKey;
use serde::{Deserialize, Serialize};
use tokio::{
    sync::mpsc::error::TryRecvError,
    time::{sleep, timeout},
};

use super::{
    producer::{BuilderError, SendError},
    *,
};
use crate::{
    discovery,
    id::{StreamId, Tag},
    network::Network,
    system::clock::Clock,
    transport::sim::{LinkQuality, SimConfig, SimNet},
};

/// Nodes that know each other, on a network of their own.
pub(in crate::streams) async fn nodes(count: u8) -> Vec<Network> {
    nodes_with(count, discovery::Config::builder()).await
}

async fn nodes_with(count: u8, config: discovery::ConfigBuilder) -> Vec<Network> {
    let net = SimNet::new(u64::from(count), SimConfig::default());
    let clock = Clock::starting_at("2026-01-01T00:00:00Z".parse().unwrap());
    let mut nodes = Vec::new();
    for seed in 1..=count {
        let key = SecretKey::from_bytes(&[seed; 32]);
        let config = config.clone().with_local(false);
        let builder = Network::builder("streams").with_secret_key(key).with_discovery(config);
        nodes.push(builder.simulated(&net, clock.clone()).build().await.unwrap());
    }
    for node in &nodes[1..] {
        soon(node.discovery().dial(nodes[0].local().addr())).await;
    }
    for node in &nodes {
        let mut catalog = node.discovery().catalog_watch();
        soon(catalog.wait_for(|known| known.peers_count() == usize::from(count) - 1))
            .await
            .unwrap();
    }
    nodes
}

/// Adds a consumer that reads everything, for whose sake a stalled one is cut.
async fn add_reader<D: crate::schema::Datum>(
    n: &[Network],
    producer: &Producer<D>,
) -> tokio::task::AbortHandle {
    let consumer = n[0].streams().consumer::<D>().include_local().build();
    soon(consumer.when().subscribed()).await;
    assert_eq!(consumer.stream_id(), producer.stream_id());
    tokio::spawn(consumer.count()).abort_handle()
}

/// Awaits the future, and panics if it takes too long.
async fn soon<T>(future: impl Future<Output = T>) -> T {
    timeout(Duration::from_secs(10), future).await.expect("it takes too long")
}

/// Waits until a condition holds.
pub(in crate::streams) async fn until(condition: impl Fn() -> bool) {
    soon(async {
        while !condition() {
            sleep(Duration::from_millis(10)).await;
        }
    })
    .await;
}
