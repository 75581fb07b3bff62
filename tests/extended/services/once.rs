//! Commands with a key.

use std::{collections::HashMap, time::Duration};

use mosaik::{
    Bytes, Network,
    collections::{CollectionConfig, Error, Map},
    groups::{CommandError, Connect, ConsensusConfig, GroupKey, OnceError, OnceKey, Quorum},
    testing::assert_no_divergence,
};
use mosaik_tests::Counter;

use super::{Journal, found, journals, key, open, pass, within};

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
    std::assert_matches!(reused, Err(CommandError::Once(_, OnceError::KeyReused)));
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

#[mosaik::network_test(sim, disk, seed = 1)]
async fn keys_of_large_commands_are_small_and_survive_a_restart_and_a_restore(
    mut nodes: [Network; 3],
) {
    let strict = || {
        CollectionConfig::default()
            .with_quorum(Quorum::Strict(3))
            .with_storage(mosaik::groups::Storage::Disk)
    };
    let map = |name| move |node: &Network| Map::<u8, Bytes>::new_with_config(node, name, strict());
    let maps = open(&nodes, map("documents"), Map::when).await;
    let text = |number: u8| Bytes::from(vec![number; 128 * 1024]);
    for number in 0..30 {
        maps[1].once(number).insert(0, text(number)).await.unwrap();
    }
    let mut backup = Vec::new();
    maps[0].backup(&mut backup).await.unwrap();
    assert!(backup.len() < 12 * text(0).len(), "{}", backup.len());
    for node in 0..3 {
        nodes.restart(node).await;
    }
    let reopened = open(&nodes, map("documents"), Map::when).await;
    let restored = open(&nodes, map("restored"), Map::when).await;
    within(restored[0].restore(&backup[..])).await.unwrap();
    for map in [&reopened[2], &restored[2]] {
        for number in [0_u8, 28] {
            map.once(number).insert(0, text(number)).await.unwrap();
            let reused = map.once(number).insert(0, text(99)).await;
            std::assert_matches!(reused, Err(Error::Once(_, OnceError::KeyReused)));
        }
        assert!(map.get(&0) == Some(text(29)));
    }
    assert_no_divergence(&nodes).await;
}

#[mosaik::network_test(sim, seed = 1)]
async fn caller_has_a_share_and_a_longest_time_which_a_rollout_raises(mut nodes: [Network; 4]) {
    let hour = Duration::from_secs(3600);
    let map = |bytes| {
        move |node: &Network| {
            let limits = ConsensusConfig::builder().with_once_limit(bytes).with_once_max_keep(hour);
            let config = CollectionConfig::default()
                .with_quorum(Quorum::Strict(3))
                .with_consensus_config(limits.build().unwrap());
            Map::<u8, u8>::new_with_config(node, "map", config)
        }
    };
    let mut maps = open(&nodes, map(2000), Map::when).await;
    let client = Map::<u8, u8>::client_with_config(
        &nodes[3],
        "map",
        CollectionConfig::default().with_quorum(Quorum::Strict(3)),
    );
    let long = client.once(OnceKey::from(0).keep_for(2 * hour)).insert(0, 0).await;
    assert_eq!(long, Err(Error::Once((0, 0), OnceError::KeptTooLong)));
    for number in 0..10 {
        client.once(number).insert(0, 0).await.unwrap();
    }
    assert_eq!(client.once(10).insert(0, 0).await, Err(Error::Once((0, 0), OnceError::Full)));
    client.once(9).insert(0, 0).await.unwrap();
    maps[1].once(11).insert(0, 0).await.unwrap();
    for node in 0..3 {
        nodes.restart(node).await;
        maps[node] = map(4000)(&nodes[node]);
        pass(15).await;
    }
    client.once(10).insert(0, 0).await.unwrap();
    assert_no_divergence(&nodes).await;
}

#[mosaik::network_test(sim, seed = 1)]
async fn keys_that_are_kept_long_have_one_share_together(nodes: [Network; 3]) {
    let limits = ConsensusConfig::builder().with_once_limit(200).build().unwrap();
    let config =
        CollectionConfig::default().with_quorum(Quorum::Strict(3)).with_consensus_config(limits);
    let maps =
        open(&nodes, |node| Map::<u8, u8>::new_with_config(node, "map", config.clone()), Map::when)
            .await;
    let for_ever = |node: usize| maps[node].once(OnceKey::from(node).keep_for(Duration::MAX));
    for_ever(0).clear().await.unwrap();
    assert_eq!(for_ever(1).clear().await, Err(Error::Once((), OnceError::Full)));
    maps[0].once("short").clear().await.unwrap();
}

/// A limit of its own makes a group hash its keys from the start.
fn hashing() -> ConsensusConfig {
    ConsensusConfig::builder().with_once_limit(1 << 20).build().unwrap()
}

mod old {
    #[mosaik::group_state("tests.hashed", quorum = 1, storage = "disk", snapshot_every = 1, consensus = super::hashing())]
    #[derive(Clone, Default)]
    pub struct Tally(u32);

    #[mosaik::data]
    #[derive(Clone)]
    pub struct Receipt {
        pub total: u32,
    }

    #[mosaik::group_state]
    impl Tally {
        pub fn add(&mut self, amounts: super::HashMap<u32, u32>) -> Receipt {
            self.0 += amounts.values().sum::<u32>();
            Receipt { total: self.0 }
        }
    }
}

mod new {
    #[mosaik::group_state("tests.hashed", quorum = 1, storage = "disk", consensus = super::hashing())]
    #[derive(Clone, Default)]
    pub struct Tally(u32);

    #[mosaik::data]
    #[derive(Clone)]
    pub struct Receipt {
        pub note: Option<String>,
        pub total: u32,
    }

    #[mosaik::group_state]
    impl Tally {
        pub fn add(&mut self, note: Option<String>, amounts: super::HashMap<u32, u32>) -> Receipt {
            self.0 += amounts.values().sum::<u32>();
            Receipt { note, total: self.0 }
        }
    }
}

#[mosaik::network_test(sim, disk, seed = 1)]
async fn hashed_key_is_compared_and_answered_after_a_switch(mut nodes: [Network; 1]) {
    let amounts = |count| (0..count).map(|it| (it, 1)).collect();
    let tally = old::Tally::join(&nodes[0], key());
    within(tally.when().online()).await;
    assert_eq!(tally.once("a").add(amounts(50)).await.unwrap().total, 50);
    pass(5).await;
    let report = nodes[0].inspector().status(nodes[0].local().id()).await.unwrap();
    assert!(!format!("{report:?}").contains("cannot be read back"));
    nodes.restart(0).await;
    let tally = new::Tally::join(&nodes[0], key());
    within(tally.when().upgraded()).await;
    assert_eq!(tally.once("a").add(None, amounts(50)).await.unwrap().total, 50);
    for (note, count) in [(Some("other".into()), 50), (None, 49)] {
        let reused = tally.once("a").add(note, amounts(count)).await;
        assert!(matches!(reused, Err(CommandError::Once(_, OnceError::KeyReused))));
    }
}

#[mosaik::network_test(sim, seed = 1)]
async fn elastic_group_refuses_keys(nodes: [Network; 1]) {
    let counter = nodes[0].groups().with_key(key()).with_state_machine(Counter::default());
    let counter = counter.with_quorum(Quorum::Elastic).join();
    let refused = within(counter.execute_once("a", 1)).await;
    std::assert_matches!(refused, Err(CommandError::Once(_, OnceError::Elastic)));
}
