//! A data directory holds the data.

use std::path::Path;

use mosaik::{
    Network,
    collections::Map,
    futures::FutureExt,
    groups::Storage,
    network::NetworkBuilder,
    testing::{Simulation, simulate},
};
use mosaik_tests::{eventually, private_dir, secs, within};
use tokio::time::sleep;

use super::seed;

type Stock = Map<u8, u8>;

async fn start(builder: NetworkBuilder, peer: Option<&Network>) -> Network {
    let node = builder.build().await.unwrap();
    if let Some(peer) = peer {
        node.discovery().dial(peer.local().addr()).await;
    }
    node
}

/// Returns a node that has a data directory in `root`, or none.
fn builder(simulation: &Simulation, root: &Path, name: &str, storage: Storage) -> NetworkBuilder {
    match storage {
        Storage::Disk => simulation.builder().data_dir(root.join(name)),
        _ => simulation.builder(),
    }
}

async fn writer(node: &Network) -> Stock {
    let stock = Stock::new(node, "stock");
    within(secs(30), "the writer", stock.when().online()).await;
    stock
}

#[test]
fn data_directory_keeps_groups_unless_the_node_opts_out() {
    for (storage, kept) in [(None, Some(1)), (Some(Storage::Memory), None)] {
        simulate(seed(), async |simulation| {
            let directory = private_dir().unwrap();
            let mut builder = simulation.builder().data_dir(directory.path());
            if let Some(storage) = storage {
                builder = builder.with_storage(storage);
            }

            let node = start(builder.clone(), None).await;
            writer(&node).await.insert(1, 1).await.unwrap();
            node.shutdown().await;
            assert_eq!(writer(&start(builder, None).await).await.get(&1), kept);
        });
    }
}

#[test]
fn reader_takes_the_storage_of_its_group() {
    for storage in [Storage::Memory, Storage::Disk] {
        simulate(seed(), async |simulation| {
            let root = private_dir().unwrap();
            let first = start(builder(&simulation, root.path(), "writer", storage), None).await;
            let stock = writer(&first).await;
            let version = stock.insert(1, 1).await.unwrap();

            for own in [Storage::Memory, Storage::Disk] {
                let node =
                    start(builder(&simulation, root.path(), "reader", own), Some(&first)).await;
                let reader = Stock::reader(&node, "stock");
                within(secs(30), "the reader", reader.when().reaches(version)).await;
                node.shutdown().await;
            }
            assert_eq!(root.path().join("reader/groups").exists(), storage == Storage::Disk);
        });
    }
}

#[test]
fn writer_with_another_storage_is_refused_even_if_it_has_read_first() {
    for (storage, other) in [(Storage::Memory, Storage::Disk), (Storage::Disk, Storage::Memory)] {
        for reads_first in [false, true] {
            simulate(seed(), async |simulation| {
                let root = private_dir().unwrap();
                let first = start(builder(&simulation, root.path(), "first", storage), None).await;
                let stock = writer(&first).await;
                let node =
                    start(builder(&simulation, root.path(), "other", other), Some(&first)).await;
                let reader = reads_first.then(|| Stock::reader(&node, "stock"));
                if let Some(reader) = &reader {
                    within(secs(30), "the reader", reader.when().online()).await;
                }

                let refused = Stock::new(&node, "stock");
                let names_flags = || {
                    let cause = refused.when().refusal().unwrap_or_default();
                    cause.contains("--data-dir") && cause.contains("--storage memory")
                };
                eventually(secs(30), "the refusal", names_flags).await;
                sleep(secs(60)).await;
                assert!(refused.when().online().now_or_never().is_none());
                stock.insert(1, 1).await.unwrap();
            });
        }
    }
}
