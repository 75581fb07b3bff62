//! An empty state does not pass for a stored one.

use mosaik::{
    Network,
    collections::Map,
    groups::{GroupFailure, GroupKey, Storage},
    testing::{Faults, reconfigure},
};
use mosaik_tests::{eventually, secs, within};

use super::key;

#[mosaik::group_state("storage.till", quorum = 1)]
#[derive(Clone, Default)]
struct Till(u64);

#[mosaik::group_state]
impl Till {
    pub fn add(&mut self) -> u64 {
        self.0 += 1;
        self.0
    }
}

async fn add(till: TillHandle) -> u64 {
    within(secs(60), "the till", till.when().online().or_ended()).await.unwrap();
    till.add().await.unwrap()
}

async fn failure(online: impl Future<Output = Result<(), GroupFailure>>) -> String {
    within(secs(60), "the failure", online).await.unwrap_err().to_string()
}

async fn unready_for(node: &Network, words: &str) {
    eventually(secs(60), words, || node.readiness().reasons().concat().contains(words)).await;
}

#[mosaik::network_test(sim, disk)]
async fn stored_group_is_not_founded_in_memory(mut nodes: [Network; 1]) {
    assert_eq!(add(nodes[0].join::<Till>()).await, 1);

    reconfigure(&mut nodes, 0, |node| node.with_storage(Storage::Memory)).await;
    let till = nodes[0].join::<Till>();
    unready_for(&nodes[0], "without --storage memory").await;
    assert!(failure(till.when().online().or_ended()).await.contains("`mosaik storage forget`"));

    reconfigure(&mut nodes, 0, |node| node.with_storage(Storage::Disk)).await;
    assert_eq!(add(nodes[0].join::<Till>()).await, 2);
}

#[mosaik::network_test(sim, disk)]
async fn node_with_a_stored_log_joins_the_group_in_memory(mut nodes: [Network; 2]) {
    assert_eq!(add(nodes[0].join::<Till>()).await, 1);
    for node in 0..2 {
        reconfigure(&mut nodes, node, |node| node.with_storage(Storage::Memory)).await;
    }

    let tills = nodes.each_ref().map(Network::join::<Till>);
    assert_eq!([add(tills[0].clone()).await, add(tills[1].clone()).await], [1, 2]);
}

#[mosaik::network_test(sim, disk)]
async fn changed_key_of_the_node_founds_no_namesake(mut nodes: [Network; 1]) {
    let original = nodes[0].group_key();
    assert_eq!(add(nodes[0].join::<Till>()).await, 1);

    reconfigure(&mut nodes, 0, |node| node.with_group_key(GroupKey::from_secret("later"))).await;
    let till = nodes[0].join::<Till>();
    assert!(failure(till.when().online().or_ended()).await.contains("--group-key-file"));

    // A key that the program passes is meant.
    let passed = Till::join(&nodes[0], key());
    assert_eq!(add(passed.clone()).await, 1);
    passed.leave().await.unwrap();

    reconfigure(&mut nodes, 0, |node| node.with_group_key(original)).await;
    assert_eq!(add(nodes[0].join::<Till>()).await, 2);
}

#[mosaik::network_test(sim, disk)]
async fn namesake_that_the_program_opens_too_bars_no_founding(mut nodes: [Network; 1]) {
    assert_eq!(add(Till::join(&nodes[0], key())).await, 1);
    nodes.crash(0);
    nodes.restart(0).await;

    let till = nodes[0].join::<Till>();
    unready_for(&nodes[0], "under another key").await;
    let _stored = Till::join(&nodes[0], key());
    assert_eq!(add(till).await, 1);
}

#[mosaik::group_state(quorum = 1)]
#[derive(Clone, Default)]
struct Unnamed(u64);

#[mosaik::group_state]
impl Unnamed {
    pub fn add(&mut self) -> u64 {
        self.0 += 1;
        self.0
    }
}

#[mosaik::group_state("mosaik-extended-tests::Unnamed", quorum = 1)]
#[derive(Clone, Default)]
struct Pasted(u64);

#[mosaik::group_state]
impl Pasted {
    pub fn add(&mut self) -> u64 {
        self.0 += 1;
        self.0
    }
}

#[mosaik::replicated]
struct UnnamedScores {
    scores: Map<u8, u8>,
}

#[mosaik::network_test(sim, disk)]
async fn default_name_founds_nothing_on_disk_but_joins_and_resumes(mut nodes: [Network; 2]) {
    let (group, scores) = (nodes[0].join::<Unnamed>(), UnnamedScores::writer(&nodes[0]));
    let of_group = failure(group.when().online().or_ended()).await;
    assert!(of_group.contains("write \"mosaik-extended-tests::Unnamed\""), "{of_group}");
    let of_struct = failure(scores.when().online().or_ended()).await;
    assert!(of_struct.contains("write \"mosaik-extended-tests::UnnamedScores\""), "{of_struct}");

    let (founder, joiner) = (nodes[1].join::<Pasted>(), nodes[0].join::<Unnamed>());
    within(secs(30), "the joiner", joiner.when().online().or_ended()).await.unwrap();
    assert_eq!(joiner.add().await.unwrap(), 1);
    eventually(secs(60), "its vote", || joiner.members().voters.len() == 2).await;
    founder.leave().await.unwrap();

    nodes.crash(0);
    nodes.restart(0).await;
    let resumed = nodes[0].join::<Unnamed>();
    within(secs(60), "the stored member", resumed.when().online().or_ended()).await.unwrap();
    assert_eq!(resumed.add().await.unwrap(), 2);
}
