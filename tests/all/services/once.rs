//! Commands with a key.

use std::{collections::HashMap, time::Duration};

use mosaik::{
    Network,
    groups::{CommandError, Connect, GroupKey, OnceError, OnceKey},
    testing::assert_no_divergence,
};
use mosaik_tests::Counter;

use super::{Journal, found, journals, key, pass, within};

#[mosaik::network_test(sim, seed = 1)]
async fn key_applies_its_command_once_from_any_node(mut nodes: [Network; 5]) {
    let members = journals(&nodes).await;
    assert_eq!(within(Journal::client(&nodes[3], key()).once("a").write(7)).await.unwrap(), 1);
    within(members[0].write(8)).await.unwrap();
    nodes.restart(3).await;
    for node in [3, 4] {
        assert_eq!(
            within(Journal::client(&nodes[node], key()).once("a").write(7)).await.unwrap(),
            1
        );
    }
    assert_eq!(within(members[2].once("a").write(7)).await.unwrap(), 1);
    let reused = within(members[2].once("a").write(9)).await;
    assert!(matches!(reused, Err(CommandError::Once(_, OnceError::KeyReused))), "{reused:?}");
    // A command that panics does not use its key up.
    assert!(within(members[1].once("b").write(u64::MAX)).await.is_err());
    assert_eq!(within(members[1].once("b").write(9)).await.unwrap(), 3);
    assert_eq!(within(members[1].once("a").lines()).await.unwrap(), [7, 8, 9]);
    assert_no_divergence(&nodes).await;
}

#[mosaik::network_test(sim, seed = 1)]
async fn key_expires_by_age(nodes: [Network; 3]) {
    let members = journals(&nodes).await;
    let keyed = members[0].once(OnceKey::from(1).keep_for(Duration::from_secs(10)));
    for (wait, count) in [(0, 1), (9, 1), (2, 2)] {
        pass(wait).await;
        assert_eq!(within(keyed.write(7)).await.unwrap(), count);
    }
}

#[mosaik::network_test(sim, disk, seed = 1)]
async fn keys_survive_snapshots_a_restart_and_a_restore(mut nodes: [Network; 3]) {
    let members = journals(&nodes).await;
    for line in 0..120 {
        within(members[0].once(line).write(line)).await.unwrap();
    }
    for node in 0..3 {
        nodes.restart(node).await;
    }
    let members = journals(&nodes).await;
    assert_eq!(within(members[1].once(4_u64).write(4)).await.unwrap(), 5);

    let mut backup = Vec::new();
    within(members[1].backup(&mut backup)).await.unwrap();
    let restored = found(&nodes, |node| Journal::join(node, GroupKey::from_secret("new"))).await;
    within(restored[0].restore(&backup[..])).await.unwrap();
    assert_eq!(within(restored[2].once(4_u64).write(4)).await.unwrap(), 5);
    assert_eq!(within(restored[2].once(500).write(4)).await.unwrap(), 121);
    assert_no_divergence(&nodes).await;
}

#[mosaik::group_state("tests.sums", quorum = 1)]
#[derive(Clone, Default)]
struct Sums(u32);

#[mosaik::group_state]
impl Sums {
    pub fn add(&mut self, amounts: HashMap<u32, u32>) -> u32 {
        self.0 += amounts.values().sum::<u32>();
        self.0
    }
}

#[mosaik::network_test(sim, seed = 1)]
async fn order_of_a_hash_map_does_not_make_other_arguments(nodes: [Network; 1]) {
    let sums = Sums::join(&nodes[0], key());
    within(sums.when().online()).await;
    for _ in 0..3 {
        assert_eq!(
            within(sums.once("a").add((0..50).map(|it| (it, 1)).collect())).await.unwrap(),
            50
        );
    }
}

#[mosaik::network_test(sim, seed = 1)]
async fn elastic_group_refuses_keys(nodes: [Network; 1]) {
    let counter = nodes[0].groups().with_key(key()).with_state_machine(Counter::default()).join();
    let refused = within(counter.execute_once("a", 1)).await;
    assert!(matches!(refused, Err(CommandError::Once(_, OnceError::Elastic))), "{refused:?}");
}
