//! A node that sees nobody after a restart does not take itself for the first.

use mosaik::{
    Network,
    collections::CollectionConfig,
    discovery::Config,
    futures::future::join_all,
    groups::{Quorum, Storage},
    iroh::SecretKey,
    network::NetworkBuilder,
    testing::{Faults, Simulation},
};
use mosaik_tests::{eventually, private_dir, secs, within};
use tokio::time::{Instant, sleep};

use super::{fill, ready, reasons, simulated, start, stock, stock_with};

fn bootstrap_key() -> SecretKey {
    SecretKey::from_bytes(&[1; 32])
}

fn bootstrap_node(simulation: &Simulation) -> NetworkBuilder {
    simulation.builder().with_secret_key(bootstrap_key())
}

fn joining_node(simulation: &Simulation) -> NetworkBuilder {
    simulation.builder().with_discovery(Config::builder().with_bootstrap(bootstrap_key().public()))
}

#[track_caller]
fn assert_waits_for(node: &Network, expected: &str) {
    let reason = format!("map shop.stock waits up to 45 s for {expected}");
    assert!(reasons(node).contains(&reason), "{}", reasons(node));
}

#[test]
fn only_bootstrap_node_is_never_online_with_an_empty_map() {
    simulated(async |simulation| {
        let mut first = start(bootstrap_node(&simulation), []).await;
        let second = start(joining_node(&simulation), []).await;
        let map = stock(&second);
        fill(&map, 100).await;

        for pause in [0, 1, 7, 20, 60] {
            first.shutdown().await;
            sleep(secs(pause)).await;
            first = start(bootstrap_node(&simulation), []).await;
            let copy = stock(&first);
            within(secs(10), "the map", copy.when().online()).await;
            assert_eq!(copy.len(), 100, "after {pause} s");
        }
    });
}

#[test]
fn node_waits_45_s_for_a_silent_bootstrap_node_and_says_so() {
    simulated(async |simulation| {
        let node = start(joining_node(&simulation), []).await;
        let _map = stock(&node);
        sleep(secs(44)).await;
        assert_waits_for(&node, "the bootstrap node");

        within(secs(15), "the founding", ready(&node)).await;
    });
}

#[test]
fn first_start_does_not_wait_for_its_own_address_or_an_empty_directory() {
    simulated(async |simulation| {
        let directory = private_dir().unwrap();
        let builder = joining_node(&simulation).with_secret_key(bootstrap_key());
        let node = start(builder.data_dir(directory.path()), []).await;

        let begun = Instant::now();
        fill(&stock(&node), 1).await;
        assert!(begun.elapsed() < secs(2), "{:?}", begun.elapsed());
    });
}

#[test]
fn data_directory_remembers_the_peers_and_waits_for_the_members() {
    for storage in [Storage::Memory, Storage::Disk] {
        simulated(async |simulation| {
            let directories = [(); 3].map(|()| private_dir().unwrap());
            let builder = |at: usize| {
                simulation.builder().data_dir(directories[at].path()).with_storage(storage)
            };
            let mut nodes = Vec::new();
            for at in 0..3 {
                nodes.push(start(builder(at), &nodes).await);
            }
            let maps = Vec::from_iter(nodes.iter().map(stock));
            fill(&maps[0], 10).await;
            join_all(nodes.iter().map(ready)).await;

            // After an orderly stop, no peer dials the node.
            nodes.remove(2).shutdown().await;
            fill(&maps[0], 100).await;
            nodes.push(start(builder(2), []).await);
            nodes.partition(&[&[0, 1], &[2]]);
            let copy = stock(&nodes[2]);
            sleep(secs(35)).await;
            assert_waits_for(&nodes[2], "the members of its previous run");

            nodes.heal();
            ready(&nodes[2]).await;
            assert_eq!(copy.len(), 100, "{storage:?}");
        });
    }
}

#[test]
fn holder_of_the_last_copy_dials_its_bootstrap_node_before_it_leaves() {
    simulated(async |simulation| {
        let holder = start(joining_node(&simulation), []).await;
        let map = stock(&holder);
        sleep(secs(200)).await;
        fill(&map, 100).await;

        let successor = start(bootstrap_node(&simulation), []).await;
        let copy = stock(&successor);
        fill(&copy, 1).await;
        holder.shutdown().await;
        eventually(secs(5), "the last copy", || copy.len() == 100).await;
    });
}

#[test]
fn dead_members_in_the_catalog_do_not_delay_a_restore() {
    for awaits_restore in [true, false] {
        simulated(async |simulation| {
            let strict = CollectionConfig::default().with_quorum(Quorum::Strict(3));
            let open = |node: &Network| stock_with(node, strict.clone());
            let old = simulation.nodes_with_disks(4).await;
            let maps = Vec::from_iter(old[..3].iter().map(open));
            fill(&maps[0], 10).await;
            (0..3).for_each(|at| old.crash(at));

            let mut builder = simulation.builder_with_disk();
            if awaits_restore {
                builder = builder.await_restore("shop.stock");
            }
            let new = join_all([(); 3].map(|()| start(builder.clone(), [&old[3]]))).await;
            let maps = Vec::from_iter(new.iter().map(open));
            sleep(secs(20)).await;

            let reasons = reasons(&new[0]);
            if awaits_restore {
                assert_eq!(reasons, "map shop.stock is empty, and waits for `mosaik restore`");
            } else {
                assert!(reasons.contains("3 of them are not connected"), "{reasons}");
            }
            drop(maps);
        });
    }
}

#[test]
fn default_of_a_node_that_founded_alone_does_not_replace_the_real_value() {
    simulated(async |simulation| {
        let nodes = simulation.nodes(3).await;
        nodes.partition(&[&[0, 1], &[2]]);
        let real = [stock(&nodes[0]), stock(&nodes[1])];
        fill(&real[0], 10).await;

        let empty = stock(&nodes[2]);
        ready(&nodes[2]).await;
        assert!(empty.try_exchange(7, None, Some(0)).await.unwrap().1);

        nodes.heal();
        eventually(secs(60), "the merge", || empty.len() == 10).await;
        assert_eq!([&real[0], &empty].map(|map| map.get(&7)), [Some(7); 2]);
    });
}

#[test]
fn member_whose_fellow_was_just_killed_hands_its_copy_to_a_successor() {
    for killed in 0..2 {
        simulated(async |simulation| {
            let mut nodes = simulation.nodes(3).await;
            let maps = [stock(&nodes[0]), stock(&nodes[1])];
            fill(&maps[0], 100).await;
            join_all(nodes[..2].iter().map(ready)).await;
            sleep(secs(5)).await;

            nodes.crash(killed);
            let copy = stock(&nodes[2]);
            sleep(secs(1)).await;
            nodes.remove(1 - killed).shutdown().await;
            within(secs(60), "the map", copy.when().online()).await;
            assert_eq!(copy.len(), 100);
        });
    }
}
