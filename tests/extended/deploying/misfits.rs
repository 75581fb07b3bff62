//! A node whose types or settings differ from those of its group.

use mosaik::{
    Network,
    collections::{CollectionConfig, Map},
    futures::{FutureExt, future::join_all},
    groups::{GroupKey, Quorum, Storage},
    tickets::{Expiration, SharedKey},
};
use mosaik_tests::{eventually, node_log::NodeLog, private_dir, secs, within};
use tokio::time::sleep;

use super::{fill, ready, reasons, simulated, start, stock, stock_with};

macro_rules! shop {
    ($module:ident, [$($field:ident)?], $amount:ty, $($options:tt)*) => {
        #[allow(dead_code, reason = "each test uses some of the types")]
        mod $module {
            #[mosaik::data]
            #[derive(Clone, Debug, Default)]
            pub struct Item {
                pub price: u64,
                $(pub $field: String,)?
            }

            #[mosaik::replicated("shop.shelf")]
            pub struct Shelf {
                pub items: Map<u8, Item>,
            }

            #[mosaik::group_state("shop.till", $($options)*)]
            #[derive(Clone, Default)]
            pub struct Till {
                pub total: u64,
            }

            #[mosaik::group_state]
            impl Till {
                pub fn add(&mut self, amount: $amount) -> u64 {
                    self.total += u64::from(amount);
                    self.total
                }
            }
        }
    };
}

shop!(old, [], u8, quorum = elastic, version = 1);
shop!(changed, [note], bool, quorum = elastic, version = 1);
shop!(
    migrated,
    [],
    u32,
    quorum = elastic,
    version = 2,
    migrate = |old: super::old::Till| Till { total: old.total }
);

fn is_online(when: &mosaik::groups::When) -> bool {
    when.online().now_or_never().is_some()
}

fn key() -> GroupKey {
    GroupKey::from_secret("shop")
}

#[test]
fn refused_node_founds_nothing_is_unready_and_names_the_difference() {
    simulated(async |simulation| {
        let nodes = simulation.nodes(1).await;
        let node = &nodes[0];
        let items = Map::<u8, old::Item>::new(node, "shop.items");
        let (_shelf, till) = (old::Shelf::writer(node), old::Till::join(node, key()));
        ready(node).await;
        let (new, log) = (start(simulation.builder(), &nodes).await, NodeLog::listen());
        let twin = Map::<u8, changed::Item>::new(&new, "shop.items");
        let _others = (changed::Shelf::writer(&new), changed::Till::join(&new, key()));
        sleep(secs(120)).await;
        twin.insert(1, changed::Item::default()).await.expect_err("there is no twin");
        let reasons = reasons(&new);
        for (group, difference) in [
            ("map shop.items", "in the value, `Item.note` is a string here and no field there"),
            ("shop.shelf", "in the value of the map `items`, `Item.note` is a string here"),
            (
                "group shop.till",
                "in the command, `TillCommand.Add.amount` is bool here and u8 there",
            ),
        ] {
            let names = |line: &&str| line.contains(group) && line.contains(difference);
            assert_eq!(reasons.lines().filter(names).count(), 1, "{reasons}");
            assert_eq!(log.lines().lines().filter(names).count(), 1, "{}", log.lines());
        }
        assert_eq!(
            log.count("`Item.note` is a string there and no field here"),
            2,
            "the old node names it too"
        );
        assert!(node.readiness().is_ready());
        items.insert(1, old::Item::default()).await.unwrap();
        assert_eq!(till.add(1).await.unwrap(), 1);

        // The operator gives up the old data.
        drop(items);
        within(secs(10), "the new map", twin.when().online()).await;
    });
}

#[mosaik::network_test(sim)]
async fn duplicate_group_founded_before_the_refusal_goes_offline(nodes: [Network; 2]) {
    let items = Map::<u8, old::Item>::new(&nodes[0], "shop.items");
    ready(&nodes[0]).await;
    nodes.partition(&[&[0], &[1]]);
    let twin = Map::<u8, changed::Item>::new(&nodes[1], "shop.items");
    within(secs(5), "the twin", twin.when().online()).await;
    ready(&nodes[1]).await;
    sleep(secs(15)).await;
    nodes.heal();
    within(secs(60), "the refusal", twin.when().offline()).await;
    sleep(secs(60)).await;
    assert!(reasons(&nodes[1]).contains("is refused by"), "{}", reasons(&nodes[1]));
    assert!(twin.when().online().now_or_never().is_none());
    items.insert(1, old::Item::default()).await.unwrap();
}

#[mosaik::network_test(sim)]
async fn larger_side_founds_when_nodes_that_differ_start_together(nodes: [Network; 3]) {
    let odd = stock_with(&nodes[0], CollectionConfig::default().with_quorum(Quorum::Strict(1)));
    let maps = [1, 2].map(|at| stock(&nodes[at]));
    fill(&maps[0], 1).await;
    sleep(secs(30)).await;
    assert!(odd.when().online().now_or_never().is_none());
    assert!(reasons(&nodes[0]).contains("its quorum is strict 1 here"), "{}", reasons(&nodes[0]));
}

#[mosaik::network_test(sim)]
async fn refused_reader_blocks_no_writer(nodes: [Network; 2]) {
    let _reader = Map::<u8, String>::reader(&nodes[0], "shop.stock");
    fill(&stock(&nodes[1]), 1).await;
}

#[mosaik::network_test(sim)]
async fn node_without_a_ticket_is_unready_and_blocks_no_other(nodes: [Network; 2]) {
    let key = SharedKey::new("9f86d081884c7d659a2feaa0c55ad015");
    let give = |node: &Network| {
        node.discovery().add_ticket(key.issue(&node.local().id(), Expiration::Never)).unwrap();
    };
    give(&nodes[0]);
    let open = |node| stock_with(node, CollectionConfig::default().require_ticket(key.clone()));
    let (map, outside) = (open(&nodes[0]), open(&nodes[1]));
    ready(&nodes[0]).await;
    fill(&map, 1).await;
    sleep(secs(30)).await;
    assert!(reasons(&nodes[1]).ends_with("lacks the other's tickets"), "{}", reasons(&nodes[1]));
    give(&nodes[1]);
    ready(&nodes[1]).await;
    eventually(secs(10), "the entry", || outside.len() == 1).await;
}

#[mosaik::network_test(sim)]
async fn node_that_requires_a_ticket_which_the_members_lack_is_unready(nodes: [Network; 2]) {
    let (key, _map) = (SharedKey::new("9f86d081884c7d659a2feaa0c55ad015"), stock(&nodes[0]));
    nodes[1].discovery().add_ticket(key.issue(&nodes[1].local().id(), Expiration::Never)).unwrap();
    let _new = stock_with(&nodes[1], CollectionConfig::default().require_ticket(key));
    sleep(secs(30)).await;
    assert!(reasons(&nodes[1]).ends_with("lacks the other's tickets"), "{}", reasons(&nodes[1]));
}

#[mosaik::network_test(sim)]
async fn reader_stays_ready_beside_a_writer_of_other_types(nodes: [Network; 3]) {
    let (writer, reader) = (stock(&nodes[0]), Map::<u64, u64>::reader(&nodes[1], "shop.stock"));
    ready(&nodes[1]).await;
    drop(writer);
    within(secs(30), "the end of the map", reader.when().offline()).await;
    let _misfit = Map::<u64, String>::new(&nodes[2], "shop.stock");
    sleep(secs(60)).await;
    assert_eq!(reasons(&nodes[1]), "");
}

/// Each step takes longer than an elastic group waits before it reforms.
#[test]
fn rollout_of_a_migration_reaches_its_majority() {
    simulated(async |simulation| {
        let root = private_dir().unwrap();
        let builder = |at: usize| {
            simulation
                .builder()
                .data_dir(root.path().join(at.to_string()))
                .with_storage(Storage::Disk)
        };
        let mut nodes = Vec::new();
        for at in 0..3 {
            nodes.push(start(builder(at), &nodes).await);
        }
        let old: Vec<_> = nodes.iter().map(|node| old::Till::join(node, key())).collect();
        join_all(nodes.iter().map(ready)).await;
        let mut new: Vec<mosaik::Group<migrated::Till>> = Vec::new();
        for at in 0..3 {
            nodes.remove(0).shutdown().await;
            if at == 1 {
                // The new node votes with the previous code.
                sleep(secs(60)).await;
                assert!(is_online(old[2].when()) && !is_online(new[0].when()));
            }
            let node = start(builder(at), &nodes).await;
            new.push((*migrated::Till::join(&node, key())).clone());
            within(secs(5), "readiness", ready(&node)).await;
            nodes.push(node);
            if at == 0 {
                sleep(secs(60)).await;
                assert!(!is_online(new[0].when()));
                old[1].add(7).await.unwrap();
            }
        }
        within(secs(10), "the migration", new[2].when().online()).await;
        assert_eq!(new[2].read(|till| till.total), 7);
    });
}

#[test]
fn node_without_a_stored_state_joins_with_the_code_that_it_migrates_from() {
    for storage in [Storage::Memory, Storage::Disk] {
        simulated(async |simulation| {
            let root = private_dir().unwrap();
            let builder = |name: &str| {
                simulation.builder().data_dir(root.path().join(name)).with_storage(storage)
            };
            let first = start(builder("old"), []).await;
            let old = old::Till::join(&first, key());
            ready(&first).await;
            old.add(7).await.unwrap();
            let node = start(builder("new"), [&first]).await;
            let new = migrated::Till::join(&node, key());
            ready(&node).await;
            old.leave().await.unwrap();
            within(secs(10), "the migration", new.when().upgraded()).await;
            assert_eq!(new.read(|till| till.total), 7);
        });
    }
}
