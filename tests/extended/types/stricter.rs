//! Types that accept fewer values than their group has.

use std::collections::{BTreeMap, BTreeSet};

use chrono::NaiveDate;
use mosaik::{
    Network,
    collections::{CellCommand, CollectionConfig, Error, Locks, Map, Topic, WorkQueue},
    groups::{CommandError, Connect, Quorum},
    testing::{Deployments, Faults},
};
use mosaik_tests::{eventually, node_log::NodeLog, secs};
use tokio::time::sleep;

use super::{assert_has, key, soon};

const DATE: &str = "2026-03-04";

fn config(members: usize, snapshot_every: u64) -> CollectionConfig {
    CollectionConfig::default().with_quorum(Quorum::Strict(members)).snapshot_every(snapshot_every)
}

async fn refusal(node: &Network) -> String {
    soon(node.readiness().wait()).await.unwrap_err().to_string()
}

async fn roll_out_and_back(nodes: &mut [Network], snapshot_every: u64) {
    let config = config(nodes.len(), snapshot_every);
    let open = |node: &Network| Map::<u8, String>::new_with_config(node, "orders", config.clone());
    let maps = Vec::from_iter(nodes.iter().map(open));
    soon(maps[0].when().online()).await;
    for (id, due) in [(1, DATE), (2, "soon"), (3, DATE)] {
        maps[0].insert(id, due.into()).await.unwrap();
        sleep(secs(1)).await;
    }
    nodes.restart(0).await;
    let _stricter = Map::<u8, NaiveDate>::new_with_config(&nodes[0], "orders", config.clone());
    assert_has(refusal(&nodes[0]).await, &["the value of entry 2", "migrate"]);

    nodes.restart(0).await;
    let map = open(&nodes[0]);
    soon(nodes[0].readiness().wait()).await.unwrap();
    assert_eq!((map.len(), map.get(&2)), (3, Some("soon".into())));
}

#[mosaik::network_test(sim, disk, seed = 1)]
async fn lone_member_is_refused_by_its_log(mut nodes: [Network; 1]) {
    roll_out_and_back(&mut nodes, 1000).await;
}

#[mosaik::network_test(sim, disk, seed = 1)]
async fn member_is_refused_by_its_snapshot(mut nodes: [Network; 3]) {
    roll_out_and_back(&mut nodes, 1).await;
}

#[mosaik::network_test(sim, seed = 1)]
async fn member_in_memory_is_refused_by_its_leader(mut nodes: [Network; 3]) {
    roll_out_and_back(&mut nodes, 1000).await;
}

macro_rules! versions {
    ($($module:ident: $due:ty),*) => {$(
        mod $module {
            use super::*;

            #[mosaik::group_state("tests.types.planner", quorum = 1)]
            #[derive(Clone, Default)]
            pub struct Planner {
                pub orders: BTreeMap<u8, $due>,
            }

            #[mosaik::group_state]
            impl Planner {
                pub fn plan(&mut self, id: u8, due: $due) {
                    self.orders.insert(id, due);
                }
            }

            #[mosaik::replicated("tests.types.kinds", quorum = 1)]
            pub struct Kinds {
                pub set: Set<$due>,
                pub cell: Cell<$due>,
                pub queue: PriorityQueue<$due, u8, u8>,
                pub jobs: WorkQueue<$due>,
                pub topic: Topic<$due>,
                pub locks: Locks<$due>,
            }
        }
    )*};
}

versions!(lax: String, strict: NaiveDate);

#[test]
fn each_kind_names_its_entry_in_a_log_and_in_a_backup() {
    for field in ["set", "cell", "queue", "jobs", "topic", "locks"] {
        mosaik::testing::simulate(1, async |simulation| {
            let mut nodes = simulation.nodes_with_disks(1).await;
            let (kinds, bad) = (lax::Kinds::writer(&nodes[0]), || "soon".to_owned());
            soon(kinds.when().online()).await;
            let mut _guard = None;
            match field {
                "set" => _ = kinds.set().insert(bad()).await.unwrap(),
                "cell" => {
                    _ = kinds
                        .execute_many(vec![lax::KindsCommand::Cell(CellCommand::Write(bad()))])
                        .await
                        .unwrap()
                }
                "queue" => _ = kinds.queue().insert(bad(), 1, 1).await.unwrap(),
                "jobs" => _ = kinds.jobs().push(bad()).await.unwrap(),
                "topic" => _ = kinds.topic().push(bad()).await.unwrap(),
                _ => _guard = Some(kinds.locks().lock(bad()).await.unwrap()),
            }
            let (mut backup, name) = (Vec::new(), format!("of `{field}`"));
            kinds.set().backup(&mut backup).await.unwrap();
            nodes.restart(0).await;
            let _stricter = strict::Kinds::writer(&nodes[0]);
            assert_has(refusal(&nodes[0]).await, &[&name]);

            let other = simulation.nodes(1).await;
            let empty = strict::Kinds::writer(&other[0]);
            soon(empty.when().online()).await;
            assert_has(empty.set().restore(&backup[..]).await.unwrap_err(), &[&name]);
        });
    }
}

#[mosaik::network_test(sim, disk, seed = 1)]
async fn group_names_the_command_after_a_crash_and_the_entry_after_a_stop(mut nodes: [Network; 1]) {
    for (stops, path) in [(false, "in command 1, `Plan.due`"), (true, "`orders.7`")] {
        let planner = lax::Planner::join(&nodes[0], key());
        soon(planner.when().online()).await;
        assert_eq!(planner.read(|it| it.orders.len()), usize::from(stops));
        planner.plan(7, "soon".into()).await.unwrap();
        if !stops {
            nodes.crash(0);
        }
        nodes.deploy(0, "strict").await;
        let _stricter = strict::Planner::join(&nodes[0], key());
        assert_has(refusal(&nodes[0]).await, &[path]);
        nodes.deploy(0, "lax").await;
    }
}

#[mosaik::network_test(sim, disk, seed = 1)]
async fn write_that_the_leader_cannot_read_is_rejected_for_good(mut nodes: [Network; 2]) {
    let (log, planner) = (NodeLog::listen(), strict::Planner::join(&nodes[0], key()));
    let _map = Map::<u8, NaiveDate>::new_with_config(&nodes[0], "orders", config(1, 1000));
    let (client, orders) =
        (lax::Planner::client(&nodes[1], key()), Map::<u8, String>::client(&nodes[1], "orders"));
    soon(client.online()).await;
    soon(orders.online()).await;
    let (bad, good) = tokio::join!(client.plan(1, "soon".into()), client.plan(2, DATE.into()));
    std::assert_matches!((bad, good), (Err(CommandError::Rejected { .. }), Ok(())));
    std::assert_matches!(orders.insert(1, "soon".into()).await, Err(Error::Refused(_)));
    assert_eq!((planner.failure(), log.count("rejects a write")), (None, 2));

    nodes.restart(0).await;
    let laxer = lax::Planner::join(&nodes[0], key());
    soon(laxer.when().online()).await;
    assert_eq!(laxer.read(|it| Vec::from_iter(it.orders.keys().copied())), [2]);
}

#[mosaik::network_test(sim, disk, seed = 1)]
async fn list_does_not_become_a_set(mut nodes: [Network; 2]) {
    let lists = Map::<u8, Vec<u32>>::new(&nodes[0], "lists");
    soon(lists.when().online()).await;
    lists.insert(1, vec![3, 1, 3]).await.unwrap();
    let sets = Map::<u8, BTreeSet<u32>>::new(&nodes[1], "lists");
    let is_refused =
        || nodes[1].readiness().reasons().concat().contains("loses order and duplicates");
    eventually(secs(30), "the refusal", is_refused).await;
    assert_eq!(sets.get(&1), None);

    nodes.restart(0).await;
    let stored = Map::<u8, BTreeSet<u32>>::new(&nodes[0], "lists");
    assert_has(stored.failure().unwrap(), &["a set here and a sequence on disk"]);
}
