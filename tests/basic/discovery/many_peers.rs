//! Consumers, callers and readers with more peers than one node of the catalog's trees holds.

use std::collections::BTreeSet;

use mosaik::{
    Network,
    collections::Map,
    futures::future::join_all,
    imbl::OrdMap,
    tag,
    testing::{Simulation, simulate},
};
use mosaik_tests::{eventually, secs, within};

const PEERS: usize = 70;

/// Starts one node and its tagged peers.
async fn start(simulation: &Simulation) -> (Network, Vec<Network>) {
    let mut peers = simulation.nodes(PEERS + 1).await;
    let node = peers.pop().unwrap();
    peers.iter().for_each(|peer| peer.discovery().add_tags("good"));
    (node, peers)
}

#[test]
#[ignore = "long"]
fn consumer_and_caller_notice_each_peer_that_loses_its_tag() {
    simulate(0, async |simulation| {
        let (node, peers) = start(&simulation).await;
        let _served = Vec::from_iter(peers.iter().map(|peer| {
            let handler = peer.functions().handler::<(), (), ()>().with_function_id("many");
            (peer.streams().produce::<u64>(), handler.serve(async |(), _| Ok(())).unwrap())
        }));

        let consumer = node.streams().consumer::<u64>();
        let consumer = consumer.require(|peer| peer.tags().contains(&tag!("good"))).build();
        let caller = node.functions().caller::<(), (), ()>().with_function_id("many");
        let caller = caller.require(|peer| peer.tags().contains(&tag!("good"))).build();

        for tagged in (0..=PEERS).rev() {
            let counts = || [consumer.producers().count(), caller.candidates().len()];
            eventually(secs(30), "the tagged peers", || counts() == [tagged; 2]).await;
            if let Some(last) = tagged.checked_sub(1) {
                peers[last].discovery().remove_tags("good");
            }
        }
    });
}

#[test]
#[ignore = "long"]
fn readers_of_a_group_follow_it_while_others_leave() {
    simulate(0, async |simulation| {
        let (node, peers) = start(&simulation).await;
        let writer = Map::<usize, ()>::writer(&node, "many");
        let mut readers =
            Vec::from_iter(peers.iter().map(|peer| Map::<usize, ()>::reader(peer, "many")));
        within(secs(30), "the map", writer.when().online()).await;

        let mut written = BTreeSet::new();
        while !readers.is_empty() {
            written.insert(readers.len());
            let version = writer.insert(readers.len(), ()).await.unwrap();
            let reached = join_all(readers.iter().map(|reader| reader.when().reaches(version)));
            within(secs(60), "all readers", reached).await;

            assert!(readers.iter().all(|reader| BTreeSet::from_iter(reader.keys()) == written));
            readers.truncate(readers.len() - 7);
        }
    });
}

#[test]
fn changed_copy_of_a_large_map_differs_from_it() {
    let map = OrdMap::<u32, u32>::from_iter((0..1000_u32).map(|key| (key, 0_u32)));
    for key in 0..1000 {
        let changed = map.update(key, 1);
        assert!(changed != map && map.diff(&changed).count() == 1, "{key}");
    }
}
