//! Collections and structs whose types change by a migration.

use std::time::Duration;

use mosaik::{
    Network,
    collections::{CollectionConfig, Map, Set},
    groups::Quorum,
    testing::Faults,
};
use tokio::time::sleep;

use super::{let_members_catch_up, within};

mod v0 {
    #[mosaik::replicated("tests.migrations", quorum = 3)]
    pub struct World {
        pub map: Map<u8, u8>,
        pub set: Set<u8>,
        pub list: Vec<u8>,
        pub queue: PriorityQueue<u8, u8, u8>,
        pub jobs: mosaik::collections::WorkQueue<u8>,
        pub once: Once<u8>,
        pub cell: u8,
    }
}

#[mosaik::replicated("tests.migrations", quorum = 3, version = 1, migrate = from_v0)]
struct World {
    total: u64,
    map: Map<String, String>,
    set: Set<String>,
    list: Vec<String>,
    queue: PriorityQueue<i8, String, String>,
    jobs: mosaik::collections::WorkQueue<String>,
    once: Once<String>,
    cell: String,
    keys: Set<u8>,
}

fn from_v0(old: v0::World) -> World {
    World {
        total: old.list.iter().map(|it| u64::from(*it)).sum::<u64>().into(),
        map: old.map.map(|key, value| (key.to_string(), value.to_string())),
        set: old.set.map(u8::to_string),
        list: old.list.map(u8::to_string),
        queue: old.queue.map(|at, key, it| (-at.cast_signed(), key.to_string(), it.to_string())),
        jobs: old.jobs.map(u8::to_string),
        once: old.once.map(u8::to_string),
        cell: old.cell.map(u8::to_string),
        keys: old.map.iter().map(|(key, _)| *key).collect(),
    }
}

async fn migrate_each_kind(nodes: &mut [Network; 3]) {
    let old = nodes.each_ref().map(v0::World::writer);
    within(old[2].when().online()).await;
    for number in 1..=2 {
        old[2].set().insert(number).await.unwrap();
        old[2].list().push_back(number).await.unwrap();
        old[2].queue().insert(number, number, number).await.unwrap();
        old[2].jobs().push(number).await.unwrap();
    }
    old[2].map().insert(1, 10).await.unwrap();
    old[2].map().insert_for(2, 20, Duration::from_secs(300)).await.unwrap();
    old[2].once().write(3).await.unwrap();

    nodes.restart(0).await;
    let first = World::writer(&nodes[0]);
    within(nodes[0].readiness().wait()).await.unwrap();
    within(old[2].cell().write(4)).await.unwrap();
    nodes.restart(1).await;
    let second = World::writer(&nodes[1]);
    within(first.when().upgraded()).await;
    within(second.when().upgraded()).await;

    let text = |text: &str| text.to_owned();
    assert_eq!((first.total().read(), first.keys().len()), (Some(3), 2));
    assert_eq!((first.once().read(), first.cell().read()), (Some(text("3")), Some(text("4"))));
    assert_eq!(Vec::from_iter(first.list().iter()), ["1", "2"]);
    assert_eq!(first.queue().get_min(), Some((-2, text("2"), text("2"))));
    assert!(first.set().contains(&text("2")));
    assert_eq!(*within(second.jobs().take()).await.unwrap(), "1");
    assert_eq!(second.map().get(&text("2")), Some(text("20")));
    sleep(Duration::from_secs(300)).await;
    assert_eq!(Vec::from_iter(second.map().iter()), [(text("1"), text("10"))]);
    assert!(old[2].map().failure().is_some_and(|it| it.to_string().contains("version 1")));
}

#[mosaik::network_test(sim, seed = 1)]
async fn struct_in_memory_migrates_node_by_node(mut nodes: [Network; 3]) {
    migrate_each_kind(&mut nodes).await;
}

#[mosaik::network_test(sim, disk, seed = 1)]
async fn struct_on_disk_migrates_node_by_node(mut nodes: [Network; 3]) {
    migrate_each_kind(&mut nodes).await;
}

#[mosaik::network_test(sim, seed = 1)]
async fn entries_expire_while_a_migration_fails(mut nodes: [Network; 3]) {
    let config = CollectionConfig::default().with_quorum(Quorum::Strict(3));
    let old =
        nodes.each_ref().map(|it| Set::<u8>::new_with_config(it, "tests.set", config.clone()));
    within(old[2].when().online()).await;
    let config = config.with_version(1).with_migration::<Set<u8>, Set<u8>>(0, |_| panic!("broken"));
    let mut new = Vec::new();
    for at in 0..2 {
        nodes.restart(at).await;
        new.push(Set::<u8>::new_with_config(&nodes[at], "tests.set", config.clone()));
        let_members_catch_up().await;
    }
    within(old[2].insert_for(1, Duration::from_secs(1))).await.unwrap();
    sleep(Duration::from_secs(5)).await;
    assert!(old[2].is_empty());
}

mosaik::collection!(
    Twice = Map<String, u64>, "tests.twice", version: 2,
    migrate: Map<u8, u8> => |old| old.map(|key, value| (*key, u64::from(*value) * 10)),
    migrate: Map<u8, u64> => |old| old.map(|key, value| (key.to_string(), value + 1)),
);

#[mosaik::network_test(sim, seed = 1)]
async fn backup_passes_through_all_migrations(nodes: [Network; 1]) {
    let (old, mut backup) = (Map::<u8, u8>::new(&nodes[0], "tests.once"), Vec::new());
    within(old.when().online()).await;
    old.insert(1, 2).await.unwrap();
    within(old.backup(&mut backup)).await.unwrap();
    let new = within(Twice::online_writer(&nodes[0])).await;
    within(new.restore(&backup[..])).await.unwrap();
    assert_eq!(new.get(&"1".into()), Some(21));
}

#[mosaik::network_test(sim, disk, seed = 1)]
async fn keys_that_become_one_fail_the_migration(mut nodes: [Network; 1]) {
    let config = CollectionConfig::default().with_quorum(Quorum::Strict(1));
    let old = Set::<u8>::new_with_config(&nodes[0], "tests.merged", config.clone());
    within(old.when().online()).await;
    old.extend([1, 2]).await.unwrap();
    nodes.restart(0).await;
    let config =
        config.with_version(1).with_migration::<Set<u8>, Set<bool>>(0, |old| old.map(|_| true));
    let new = Set::<bool>::new_with_config(&nodes[0], "tests.merged", config);
    let failure = within(new.when().online().or_ended()).await.unwrap_err().to_string();
    assert!(failure.contains("two keys have become one"), "{failure}");
}

#[mosaik::network_test(sim, seed = 1)]
async fn migration_that_does_not_fit_is_refused_with_advice(nodes: [Network; 1]) {
    let refusal = |config: CollectionConfig| {
        Set::<u16>::new_with_config(&nodes[0], "tests.unfit", config).failure().unwrap().to_string()
    };
    let config = CollectionConfig::default;
    let widened = |version| {
        config()
            .with_version(version)
            .with_migration::<Set<u8>, Set<u16>>(1, |old| old.map(|it| u16::from(*it)))
    };
    assert!(refusal(widened(1)).contains("raise `version`"));
    let unchanged = config().with_version(1).with_migration::<Set<u8>, Set<u8>>(0, |old| old);
    assert!(refusal(unchanged).contains("must return the types of version 1"));
    let keys = config().with_version(1).with_migration::<Map<u16, u8>, Set<u16>>(0, |old| {
        old.iter().map(|(key, _)| *key).collect()
    });
    assert!(refusal(keys).contains("a map cannot migrate to a set"));
}

#[mosaik::network_test(sim, disk, seed = 1)]
async fn group_without_a_version_is_compatible_as_version_0(mut nodes: [mosaik::Network; 1]) {
    macro_rules! open {
        ($($options:tt)*) => {{
            #[mosaik::group_state("tests.unversioned", quorum = 1, $($options)*)]
            #[derive(Clone, Default)]
            struct Till;

            #[mosaik::group_state]
            impl Till {}

            nodes.restart(0).await;
            let till = Till::join(&nodes[0], mosaik::groups::GroupKey::from_secret("till"));
            till.when().upgraded().or_ended().await.map_err(|it| it.to_string())
        }};
    }
    open!().unwrap();
    assert!(
        open!(version = 2, compatible_with = 1)
            .unwrap_err()
            .contains("declare `compatible_with = 0`")
    );
    open!(version = 1, compatible_with = 0).unwrap();
}
