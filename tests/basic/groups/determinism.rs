//! The random numbers of commands, and the comparison after each command.

use std::{
    collections::{HashMap, HashSet},
    sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed},
    time::UNIX_EPOCH,
};

use mosaik::{
    Network, UniqueId,
    groups::{ApplyContext, GroupKey},
    testing::compare_each_command,
};
use mosaik_tests::{eventually, secs};

#[mosaik::group_state("tests.desk", quorum = elastic)]
#[derive(Clone, Default)]
pub struct Desk {
    ids: HashSet<UniqueId>,
    stamps: HashMap<String, u128>,
    queue: Vec<UniqueId>,
}

#[mosaik::group_state]
impl Desk {
    pub fn issue(&mut self, ctx: &ApplyContext) -> HashSet<UniqueId> {
        let ids: HashSet<_> = (0..20).map(|_| ctx.unique_id()).collect();
        self.ids.extend(&ids);
        ids
    }

    pub fn stamp(&mut self, name: String) {
        self.stamps.insert(name, UNIX_EPOCH.elapsed().unwrap_or_default().as_nanos());
    }

    pub fn enqueue(&mut self) {
        self.queue.extend(&self.ids);
    }

    pub fn number(&mut self) -> u64 {
        static NEXT: AtomicU64 = AtomicU64::new(0);
        NEXT.fetch_add(1, Relaxed)
    }

    pub fn fail(&mut self, ctx: &ApplyContext) {
        self.ids.insert(ctx.unique_id());
        panic!("on all members");
    }

    pub fn fail_once(&mut self) {
        static HAS_FAILED: AtomicBool = AtomicBool::new(false);
        assert!(HAS_FAILED.swap(true, Relaxed));
    }
}

fn key() -> GroupKey {
    GroupKey::from_secret("tests")
}

/// Compares one `issue`, and then a batch of these commands.
async fn compare<const N: usize>(nodes: &[Network; 3], commands: [DeskCommand; N]) {
    let comparison = compare_each_command(nodes);
    let desks = nodes.each_ref().map(|node| Desk::join(node, key()));
    for desk in &desks {
        desk.when().online().await;
    }
    desks[0].issue().await.unwrap();
    let _ = desks[0].execute_many(commands).await;
    comparison.finish().await;
}

#[mosaik::network_test(sim)]
#[should_panic(expected = "`state.stamps.ada` is ")]
async fn clock_is_found_by_its_field(nodes: [Network; 3]) {
    compare(&nodes, [DeskCommand::Stamp { name: "ada".into() }]).await;
}

#[mosaik::network_test(sim)]
#[should_panic(expected = "`state.queue[")]
async fn hash_order_in_a_list_is_found(nodes: [Network; 3]) {
    compare(&nodes, [DeskCommand::Enqueue {}]).await;
}

#[mosaik::network_test(sim)]
#[should_panic(expected = "the batch of commands 2 to 3 (`enqueue`, `issue`) differs")]
async fn difference_in_the_state_names_the_batch(nodes: [Network; 3]) {
    compare(&nodes, [DeskCommand::Issue {}, DeskCommand::Enqueue {}]).await;
}

#[mosaik::network_test(sim)]
#[should_panic(expected = "group tests.desk: command 3 (`number`) differs")]
async fn difference_in_a_response_names_its_command(nodes: [Network; 3]) {
    compare(&nodes, [DeskCommand::Issue {}, DeskCommand::Number {}]).await;
}

#[mosaik::network_test(sim)]
#[should_panic(expected = "it panics on only one")]
async fn panic_on_one_member_is_found(nodes: [Network; 3]) {
    compare(&nodes, [DeskCommand::FailOnce {}]).await;
}

#[mosaik::network_test(sim)]
async fn panic_on_all_members_and_the_rebuild_pass(nodes: [Network; 3]) {
    compare(&nodes, [DeskCommand::Fail {}]).await;
}

#[mosaik::network_test(sim)]
#[should_panic(expected = "`response.Number` is ")]
async fn restarted_nodes_are_compared(mut nodes: [Network; 2]) {
    let comparison = compare_each_command(&nodes);
    nodes.restart(1).await;
    let desks = nodes.each_ref().map(|node| Desk::join(node, key()));
    desks[0].issue().await.unwrap();
    eventually(secs(60), "one group", || desks[1].read(|desk| !desk.ids.is_empty())).await;
    desks[0].number().await.unwrap();
    comparison.finish().await;
}

#[mosaik::network_test(sim, seeds = 3)]
async fn ids_differ_between_halves_and_survive_the_replay(nodes: [Network; 2]) {
    let comparison = compare_each_command(&nodes);
    nodes.partition(&[&[0], &[1]]);
    let desks = nodes.each_ref().map(|node| Desk::join(node, key()));
    let ids = &desks[0].issue().await.unwrap() | &desks[1].issue().await.unwrap();
    assert_eq!(ids.len(), 40);
    nodes.heal();
    let is_merged = || desks.iter().all(|desk| desk.read(|desk| desk.ids == ids));
    eventually(secs(60), "the replay", is_merged).await;
    desks[0].issue().await.unwrap();
    comparison.finish().await;
}

#[mosaik::network_test(sim)]
#[should_panic(expected = "no command was compared")]
async fn comparison_without_commands_fails(nodes: [Network; 1]) {
    compare_each_command(&nodes).finish().await;
}

#[mosaik::network_test(sim)]
#[should_panic(expected = "before the nodes join a group")]
async fn late_comparison_is_refused(nodes: [Network; 1]) {
    let _desk = Desk::join(&nodes[0], key());
    let _comparison = compare_each_command(&nodes);
}
