//! Groups whose members run different versions of their types.

use mosaik::{
    Group, Network,
    collections::Cell,
    groups::{
        CommandError, Config, GroupEvent, GroupKey, HoldReason, OnRivals, OperateError, Quorum,
        StateMachine, Upgrade,
    },
    testing::{Faults, simulate},
};

use super::{let_members_catch_up, within};

/// Declares a version of one machine. `add` has the further parameters, and runs the further code.
macro_rules! till {
    ($module:ident [$($options:tt)*] {$($fields:tt)*} ($($parameters:tt)*) |$till:ident, $ctx:ident| $more:block) => {
        mod $module {
            #[mosaik::group_state("tests.upgrades", quorum = 3, $($options)*)]
            #[derive(Clone, Default)]
            pub struct Till {
                pub total: u64,
                $($fields)*
            }

            #[mosaik::group_state]
            impl Till {
                pub fn add(&mut self, amount: u64, $($parameters)* ctx: &mosaik::groups::ApplyContext) -> u64 {
                    let ($till, $ctx) = (self, ctx);
                    $till.total += amount;
                    $more
                    $till.total
                }
            }
        }
    };
}

till!(old [] {} () |till, _ctx| {});
till!(noted [] { pub note: Option<String> } (note: Option<String>,) |till, _ctx| {
    till.note = note.or(till.note.take());
});
till!(held [upgrade = "by-hand", on_upgrade = |till| till.calls = 100] { #[serde(default)] pub calls: u64 } () |till, ctx| {
    till.calls += u64::from(ctx.upgraded());
});
till!(hasty [] { #[serde(default)] pub calls: u64 } () |till, _ctx| { till.calls += 1; });
till!(required [] { pub owner: String } () |till, _ctx| {});
till!(doubling [version = 1, compatible_with = 0] {} () |till, ctx| {
    till.total *= 1 + u64::from(ctx.version());
});
till!(migrated [version = 1, migrate = |old: super::old::Till| Till { total: old.total * 100, unit: 'c' }] { pub unit: char } () |till, _ctx| {});
till!(broken [version = 1, migrate = |_: super::old::Till| panic!("no unit")] { pub unit: char } () |till, _ctx| {});
till!(faulty [on_upgrade = |_| panic!("no calls")] { #[serde(default)] pub calls: u64 } () |till, _ctx| {});

fn key() -> GroupKey {
    GroupKey::from_secret("upgrades")
}

/// Starts three members of the first version, with a total of 1.
async fn found(nodes: &[Network]) -> Vec<old::TillHandle> {
    let tills: Vec<_> = nodes[..3].iter().map(|node| old::Till::join(node, key())).collect();
    for till in &tills {
        within(till.when().online()).await;
    }
    within(tills[0].add(1)).await.unwrap();
    tills
}

/// Restarts a node with another version, and waits until it is ready.
macro_rules! replace {
    ($nodes:ident[$at:expr], $version:ident) => {{
        $nodes.restart($at).await;
        let till = $version::Till::join(&$nodes[$at], key());
        let_members_catch_up().await;
        assert_eq!($nodes[$at].readiness().reasons(), [""; 0]);
        till
    }};
}

#[mosaik::network_test(sim, seed = 1)]
async fn new_field_is_refused_until_the_last_member_has_it(mut nodes: [Network; 3]) {
    let tills = found(&nodes).await;
    let first = replace!(nodes[0], noted);
    assert_eq!(within(first.add(1, None)).await.unwrap(), 2);
    assert_eq!(within(tills[1].add(1)).await.unwrap(), 3);
    let Err(CommandError::NotYet(_, refusal)) = within(first.add(1, Some("a".into()))).await else {
        panic!("the note was not refused");
    };
    assert!(refusal.needs.contains("Add.note") && refusal.holds.len() == 2, "{refusal}");
    let _second = replace!(nodes[1], noted);
    let third = replace!(nodes[2], noted);
    within(first.when().upgraded()).await;
    assert_eq!(within(third.add(1, Some("b".into()))).await.unwrap(), 4);
    assert_eq!(third.read(|till| till.note.clone()).as_deref(), Some("b"));

    nodes.restart(0).await;
    let _late = old::Till::join(&nodes[0], key());
    let_members_catch_up().await;
    let reasons = nodes[0].readiness().reasons().concat();
    assert!(reasons.contains("note") && reasons.contains("missing here"), "{reasons}");
}

#[mosaik::network_test(sim, disk, seed = 1)]
async fn switch_by_hand_allows_a_rollback_and_survives_a_power_cut(mut nodes: [Network; 3]) {
    let _tills = found(&nodes).await;
    let tills = [replace!(nodes[0], held), replace!(nodes[1], held), replace!(nodes[2], held)];
    assert_eq!(within(tills[0].add(1)).await.unwrap(), 2);
    let holds = tills[0].upgrade_status().unwrap().holds;
    assert!(holds.len() == 3 && holds.iter().all(|it| it.reason == HoldReason::ByHand));
    let back = replace!(nodes[2], old);
    assert_eq!(within(back.add(1)).await.unwrap(), 3);
    std::assert_matches!(within(tills[0].upgrade()).await, Err(OperateError::Unsuitable(..)));
    let last = replace!(nodes[2], held);
    within(last.upgrade()).await.unwrap();
    within(last.add(1)).await.unwrap();

    (0..3).for_each(|node| nodes.cut_power(node));
    for node in 0..3 {
        nodes.restart(node).await;
    }
    for till in nodes.each_ref().map(|node| held::Till::join(node, key())) {
        within(till.when().upgraded()).await;
        assert_eq!(till.read(|till| (till.total, till.calls)), (4, 101));
        std::mem::forget(till);
    }
}

#[mosaik::network_test(sim, disk, seed = 1)]
async fn stopped_group_and_its_backup_open_with_newer_types(mut nodes: [Network; 3]) {
    let mut backup = Vec::new();
    let tills = found(&nodes).await;
    within(tills[0].backup(&mut backup)).await.unwrap();
    for node in 0..3 {
        nodes.restart(node).await;
    }
    let refused = required::Till::join(&nodes[0], key()).failure().unwrap().to_string();
    assert!(refused.contains("`Till.owner` is a string here and no field on disk"), "{refused}");
    let stored = nodes.each_ref().map(|node| noted::Till::join(node, key()));
    let other = GroupKey::from_secret("restored");
    let restored = nodes.each_ref().map(|node| noted::Till::join(node, other));
    within(restored[0].when().online()).await;
    within(restored[0].restore(&backup[..])).await.unwrap();
    for till in [&stored[0], &restored[0]] {
        within(till.when().upgraded()).await;
        assert_eq!(within(till.add(1, Some("a".into()))).await.unwrap(), 2);
    }
}

#[mosaik::network_test(sim, seed = 1)]
async fn use_of_a_new_field_before_the_switch_is_a_divergence(mut nodes: [Network; 3]) {
    let tills = found(&nodes).await;
    let hasty = replace!(nodes[0], hasty);
    let mut events = hasty.events();
    within(tills[1].add(1)).await.unwrap();
    within(async { while !matches!(events.recv().await, Ok(GroupEvent::Diverged { .. })) {} })
        .await;
}

#[mosaik::network_test(sim, seed = 1)]
async fn compatible_version_keeps_the_old_effect_until_the_switch(mut nodes: [Network; 3]) {
    let _tills = found(&nodes).await;
    let tills = [replace!(nodes[0], doubling), replace!(nodes[1], doubling)];
    assert_eq!(within(tills[0].add(1)).await.unwrap(), 2);
    let last = replace!(nodes[2], doubling);
    within(last.when().upgraded()).await;
    assert_eq!(within(last.add(1)).await.unwrap(), 6);
}

#[mosaik::network_test(sim, seed = 1)]
async fn group_in_memory_migrates_once_a_majority_is_new(mut nodes: [Network; 3]) {
    let tills = found(&nodes).await;
    let first = replace!(nodes[0], migrated);
    assert_eq!(within(tills[2].add(1)).await.unwrap(), 2);
    let _second = replace!(nodes[1], migrated);
    within(first.when().upgraded()).await;
    assert_eq!(within(first.add(1)).await.unwrap(), 201);
    assert!(tills[2].failure().is_some_and(|it| it.to_string().contains("version 1")));
    assert_eq!(within(replace!(nodes[2], migrated).add(1)).await.unwrap(), 202);
}

#[mosaik::network_test(sim, seed = 1)]
async fn failed_migration_keeps_a_state_in_memory(mut nodes: [Network; 3]) {
    let tills = found(&nodes).await;
    let broken = [replace!(nodes[0], broken), replace!(nodes[1], broken)];
    assert_eq!(within(tills[2].add(1)).await.unwrap(), 2);
    let mut holds = broken.iter().flat_map(|till| till.upgrade_status().unwrap().holds);
    assert!(holds.any(|hold| hold.reason == HoldReason::MigrationFails));
    // The member that is still broken holds the switch, however long the next step takes.
    let first = replace!(nodes[0], migrated);
    tokio::time::sleep(std::time::Duration::from_secs(90)).await;
    assert_eq!(within(tills[2].add(0)).await.unwrap(), 2);
    let corrected = [first, replace!(nodes[1], migrated)];
    assert_eq!(within(corrected[0].add(1)).await.unwrap(), 201);
}

#[mosaik::network_test(sim, seed = 1)]
async fn failed_hook_keeps_a_state_in_memory(mut nodes: [Network; 3]) {
    let _tills = found(&nodes).await;
    let tills =
        [replace!(nodes[0], faulty), replace!(nodes[1], faulty), replace!(nodes[2], faulty)];
    assert_eq!(within(tills[0].add(1)).await.unwrap(), 2);
    let status = tills[0].upgrade_status().unwrap();
    assert_ne!(status.agreed_types, status.own_types);
}

#[mosaik::network_test(sim, seed = 1)]
async fn older_backup_passes_through_the_hook(nodes: [Network; 3]) {
    let (tills, mut backup) = (found(&nodes).await, Vec::new());
    within(tills[0].backup(&mut backup)).await.unwrap();
    let restored =
        nodes.each_ref().map(|node| held::Till::join(node, GroupKey::from_secret("new")));
    within(restored[0].when().online()).await;
    within(restored[0].restore(&backup[..])).await.unwrap();
    assert_eq!(restored[0].read(|till| (till.total, till.calls)), (1, 100));
}

fn elastic<M: StateMachine + Default>(node: &Network) -> Group<M> {
    let group = node.groups().with_key(key()).with_state_machine(M::default());
    group.with_quorum(Quorum::Elastic).on_rivals(OnRivals::Replay).join()
}

/// Starts three elastic members of the first version, and cuts the first off until it has reformed.
async fn reform_first(nodes: &[Network]) -> Vec<Group<old::Till>> {
    let tills = Vec::from_iter(nodes.iter().map(elastic));
    let_members_catch_up().await;
    let mut events = tills[0].events();
    nodes.partition(&[&[0], &[1, 2]]);
    within(async { while !matches!(events.recv().await, Ok(GroupEvent::Reformed { .. })) {} })
        .await;
    within(tills[0].execute(old::TillCommand::Add { amount: 1 })).await.unwrap();
    tills
}

fn hold_reasons<M: StateMachine>(group: &Group<M>) -> Vec<HoldReason> {
    group.upgrade_status().unwrap().holds.iter().map(|it| it.reason).collect()
}

#[mosaik::network_test(sim, disk, seed = 1)]
async fn reformed_half_waits_for_the_lost_members_after_a_restart(mut nodes: [Network; 3]) {
    let tills = reform_first(&nodes).await;
    nodes.restart(0).await;
    let alone = elastic::<noted::Till>(&nodes[0]);
    let_members_catch_up().await;
    assert_eq!(hold_reasons(&alone), [HoldReason::LostMembers]);
    nodes.heal();
    let_members_catch_up().await;
    let total = within(tills[1].execute(old::TillCommand::Add { amount: 1 })).await.unwrap();
    std::assert_matches!(*total, old::TillReply::Add(2));
}

#[mosaik::network_test(sim, disk, seed = 1)]
async fn reformed_half_migrates_only_on_request(mut nodes: [Network; 3]) {
    let _tills = reform_first(&nodes).await;
    nodes.restart(0).await;
    let alone = elastic::<migrated::Till>(&nodes[0]);
    let_members_catch_up().await;
    assert_eq!(hold_reasons(&alone), [HoldReason::LostMembers]);
    within(alone.upgrade()).await.unwrap();
    assert_eq!(alone.read(|till| till.total), 100);
}

#[mosaik::network_test(sim, seed = 1, seeds = 4)]
async fn group_outlasts_a_shorter_one_that_was_founded_in_other_types(nodes: [Network; 2]) {
    nodes.partition(&[&[0], &[1]]);
    let (first, twin) = (elastic::<old::Till>(&nodes[0]), elastic::<migrated::Till>(&nodes[1]));
    within(async { tokio::join!(first.when().online(), twin.when().online()) }).await;
    within(first.execute_many(vec![old::TillCommand::Add { amount: 1 }; 5])).await.unwrap();
    within(twin.execute(migrated::TillCommand::Add { amount: 1 })).await.unwrap();
    nodes.heal();
    let_members_catch_up().await;
    let_members_catch_up().await;
    let versions =
        [first.upgrade_status(), twin.upgrade_status()].map(|it| it.map(|it| it.agreed_version));
    assert_eq!((versions, first.failure()), ([Some(0); 2], None));
}

#[mosaik::network_test(sim, seed = 1)]
async fn renamed_command_and_parameter_are_applied_by_both_versions(mut nodes: [Network; 3]) {
    #[mosaik::group_state("tests.upgrades", quorum = 3)]
    #[derive(Clone, Default)]
    pub struct Till {
        total: u64,
    }

    #[mosaik::group_state]
    impl Till {
        #[serde(alias = "add")]
        pub fn deposit(&mut self, #[serde(alias = "amount")] cents: u64) -> u64 {
            self.total += cents;
            self.total
        }
    }

    let tills = found(&nodes).await;
    nodes.restart(0).await;
    let renamed = Till::join(&nodes[0], key());
    let_members_catch_up().await;
    assert_eq!(within(renamed.deposit(2)).await.unwrap(), 3);
    assert_eq!(within(tills[1].add(4)).await.unwrap(), 7);
}

#[test]
fn option_of_the_node_holds_the_switch_of_groups_and_collections() {
    #[mosaik::data]
    #[derive(Clone)]
    struct Old(u8);
    #[mosaik::data]
    #[derive(Clone)]
    struct New(u16);

    simulate(1, |sim| async move {
        let by_hand = Config::builder().with_upgrade(Upgrade::ByHand);
        let (old, new) = (sim.builder(), sim.builder().with_groups(by_hand));
        let (old, new) = (old.build().await.unwrap(), new.build().await.unwrap());
        new.discovery().dial(old.local().addr()).await;
        let earlier = (elastic::<old::Till>(&old), Cell::<Old>::new(&old, "cell"));
        within(earlier.1.when().online()).await;
        let_members_catch_up().await;
        let (till, cell) = (elastic::<noted::Till>(&new), Cell::<New>::new(&new, "cell"));
        let_members_catch_up().await;
        drop(earlier);
        let_members_catch_up().await;
        for status in [till.upgrade_status(), cell.upgrade_status()] {
            let reasons = Vec::from_iter(status.unwrap().holds.into_iter().map(|it| it.reason));
            assert_eq!(reasons, [HoldReason::ByHand]);
        }
        assert!(within(cell.write(New(256))).await.is_err());
        within(cell.upgrade()).await.unwrap();
        assert!(within(cell.write(New(256))).await.is_ok());
    });
}
