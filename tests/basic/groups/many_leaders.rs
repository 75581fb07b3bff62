//! Which nodes lead, among many groups and beside a voter that has stopped.

use mosaik::{
    Network,
    groups::{GroupKey, OperateError},
    testing::Deployments,
};
use mosaik_tests::{eventually, secs, within};
use tokio::time::{Instant, sleep};

#[mosaik::group_state("leaders.part", quorum = 3)]
#[derive(Clone, Default)]
struct Part(u64);

#[mosaik::group_state]
impl Part {
    pub fn add(&mut self) {
        self.0 += 1;
    }
}

fn join(node: &Network, groups: usize) -> Vec<PartHandle> {
    let key = |group| GroupKey::from_secret(format!("part {group}").as_str());
    (0..groups).map(|group| Part::join(node, key(group))).collect()
}

fn leaders(parts: &[Vec<PartHandle>]) -> Vec<usize> {
    parts.iter().map(|parts| parts.iter().filter(|part| part.is_leader()).count()).collect()
}

#[mosaik::network_test(sim, disk, seed = 1)]
async fn each_node_leads_its_share_after_the_founding_and_after_a_rollout(mut nodes: [Network; 3]) {
    let mut parts = Vec::from_iter(nodes.iter().map(|node| join(node, 30)));
    sleep(secs(10)).await;
    let founded = leaders(&parts);
    assert!(founded.iter().all(|count| (5..=15).contains(count)), "{founded:?}");

    for (node, parts) in parts.iter_mut().enumerate() {
        nodes.deploy(node, "second").await;
        *parts = join(&nodes[node], 30);
        nodes[node].readiness().wait().await.unwrap();
    }
    sleep(secs(20)).await;
    let rolled_out = leaders(&parts);
    assert!(rolled_out.iter().all(|count| (5..=15).contains(count)), "{rolled_out:?}");
}

#[mosaik::network_test(sim, seed = 1)]
async fn groups_stay_where_an_operator_has_moved_them(nodes: [Network; 3]) {
    let parts = Vec::from_iter(nodes.iter().map(|node| join(node, 6)));
    sleep(secs(10)).await;

    for part in parts[1..].iter().flatten().filter(|part| part.is_leader()) {
        part.transfer_to(nodes[0].local().id()).await.unwrap();
    }
    sleep(secs(30)).await;
    assert_eq!(leaders(&parts), [6, 0, 0]);
}

#[mosaik::network_test(sim, seed = 1)]
async fn transfer_to_a_voter_that_has_just_crashed_holds_no_write(nodes: [Network; 3]) {
    let parts = Vec::from_iter(nodes.iter().map(|node| join(node, 1).remove(0)));
    let is_stable =
        || parts.iter().any(|part| part.is_leader() && part.members().voters.len() == 3);
    eventually(secs(30), "three voters", is_stable).await;
    sleep(secs(2)).await;
    let leader = parts.iter().position(|part| part.is_leader()).unwrap();
    let (leader, crashed) = (&parts[leader], (leader + 1) % 3);

    nodes.crash(crashed);
    let write = async {
        sleep(secs(1) / 10).await;
        let sent_at = Instant::now();
        leader.add().await.unwrap();
        sent_at.elapsed()
    };
    let transfer = within(secs(10), "the refusal", leader.transfer_to(nodes[crashed].local().id()));
    let (transfer, write) = tokio::join!(transfer, write);

    std::assert_matches!(transfer, Err(OperateError::Unsuitable(..)));
    assert!(write < secs(1) / 5, "{write:?}");
}
