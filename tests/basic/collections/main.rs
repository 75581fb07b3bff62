//! Tests of replicated collections against runtime-api.md, on real nodes.

#![allow(clippy::unwrap_used, reason = "helpers of tests fail as tests do")]

use std::future::Future;

use mosaik::{
    collections::{CollectionConfig, Version, When},
    groups::ConsensusConfig,
};
use mosaik_tests::{secs, trace, within};

mod bounded;
mod catch_up;
mod cell;
mod commands;
mod common;
mod contention;
mod declared;
mod founders;
mod late;
mod losses;
mod map;
mod newcomers;
mod once;
mod openings;
mod panics;
mod queue;
mod renewals;
mod replicated;
mod set;
mod timeouts;
mod vec;
mod work;
mod workers;

/// Returns a configuration with the short timeouts used in tests.
fn config() -> CollectionConfig {
    trace();
    CollectionConfig::default().with_consensus_config(ConsensusConfig::fast())
}

async fn online(when: &When) {
    within(secs(20), "a collection's start", when.online()).await;
}

/// The outcome of a write, which must succeed.
async fn done<T, E: std::fmt::Debug>(write: impl Future<Output = Result<T, E>>) -> T {
    within(secs(10), "a write", write).await.unwrap()
}

async fn reach(when: &When, version: Version) {
    within(secs(10), "a version", when.reaches(version)).await;
}

/// Four handles of one collection, each on a node of its own: two writers, a reader that is there
/// from the beginning, and one that comes when it is asked for.
macro_rules! four {
    ($nodes:expr, $collection:ty, $id:expr) => {{
        let nodes = &$nodes;
        let one = <$collection>::writer_with_config(&nodes[0], $id, config());
        let two = <$collection>::writer_with_config(&nodes[1], $id, config());
        let reader = <$collection>::reader_with_config(&nodes[2], $id, config());
        online(one.when()).await;
        online(two.when()).await;
        online(reader.when()).await;
        let late = || {
            let late = <$collection>::reader_with_config(&nodes[3], $id, config());
            async move {
                online(late.when()).await;
                late
            }
        };
        (one, two, reader, late)
    }};
}

/// Waits until each of these handles shows a version, and checks it there.
macro_rules! everywhere {
    ($version:expr, [$($handle:expr),* $(,)?], $check:expr) => {{
        let version = $version;
        $(
            reach($handle.when(), version).await;
            #[allow(clippy::redundant_closure_call, reason = "it is checked on several types")]
            ($check)(&$handle);
        )*
    }};
}

use {everywhere, four};
