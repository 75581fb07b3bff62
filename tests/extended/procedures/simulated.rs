//! The edge cases of the procedures, on simulated nodes.

use mosaik::{
    Group, Network,
    collections::Map,
    groups::{CommandError, Connect, GroupKey, KeptResponses, OnceError, RequestRefusal},
    network::RotatedKeys,
    testing::reconfigure,
    tickets::DryRun,
};
use mosaik_extended_tests::ledger::{
    KEY, Ledger, LedgerCommand, LedgerSettings, TicketStage, employ, staff,
};
use mosaik_tests::{secs, within};
use tokio::time::{sleep, timeout};

fn key() -> GroupKey {
    GroupKey::from_secret(KEY)
}

pub(super) async fn join(nodes: &[Network]) -> Vec<Group<Ledger>> {
    let members = Vec::from_iter(nodes.iter().map(|it| LedgerSettings::FIRST.builder(it).join()));
    for member in &members {
        within(secs(60), "the ledger", member.when().online()).await;
    }
    members
}

fn refusal<T>(outcome: Result<T, CommandError<Ledger>>) -> Option<RequestRefusal> {
    match outcome {
        Err(CommandError::Refused(_, refusal)) => Some(refusal),
        _ => None,
    }
}

#[mosaik::network_test(sim, seed = 1)]
async fn method_refuses_each_caller_without_its_ticket(nodes: [Network; 4]) {
    let members = join(&nodes[..3]).await;
    let client = Ledger::client(&nodes[3], key());
    client.pay(1).await.unwrap();
    assert_eq!(refusal(client.once(7).refund().await), Some(RequestRefusal::NotAllowed));
    employ(&nodes[3]);
    sleep(secs(2)).await;
    assert_eq!(client.once(7).refund().await.unwrap(), Some(1));
    for member in &members {
        assert_eq!(refusal(member.once(7).refund().await), Some(RequestRefusal::NotAllowed));
        let batch = member.execute_many([LedgerCommand::Pay { id: 2 }, LedgerCommand::Refund {}]);
        assert_eq!(refusal(batch.await), Some(RequestRefusal::NotAllowed));
    }
    assert_eq!(client.pay(3).await.unwrap(), 0);
}

#[mosaik::network_test(sim, seed = 1)]
async fn dry_run_admits_no_client_without_the_key(nodes: [Network; 2]) {
    let settings = LedgerSettings { quorum: 1, tickets: TicketStage::Required };
    let member = settings.builder(&nodes[0]).admit_clients(DryRun(staff())).join();
    member.when().online().await;

    let client = settings.builder(&nodes[1]).client_by_ticket(*member.id());
    assert!(client.execute(LedgerCommand::Pay { id: 1 }).await.is_err());
}

#[mosaik::network_test(sim, disk, seed = 1)]
async fn keys_and_other_groups_survive_a_scrub_and_a_power_cut(mut nodes: [Network; 3]) {
    let members = join(&nodes).await;
    let rates = Map::<u8, Vec<u8>>::new(&nodes[0], "bank.rates");
    rates.when().online().await;
    for id in 0..20 {
        members[0].once(id).pay(id.into()).await.unwrap();
        rates.insert(id, vec![id; 500]).await.unwrap();
    }
    for member in &members {
        assert_eq!(member.scrub(KeptResponses::Keep).await.unwrap().scrubbed.len(), 3);
    }
    (0..3).for_each(|node| nodes.cut_power(node));
    for node in 0..3 {
        nodes.restart(node).await;
    }
    let members = join(&nodes).await;
    assert_eq!(members[1].once(7_u8).pay(7).await.unwrap(), 7);
    std::assert_matches!(
        members[1].once(7_u8).pay(8).await,
        Err(CommandError::Once(_, OnceError::KeyReused))
    );
    let rates = Map::<u8, Vec<u8>>::new(&nodes[0], "bank.rates");
    rates.when().online().await;
    assert_eq!(rates.len(), 20);
}

#[tokio::test]
async fn scrub_erases_the_journal_of_an_elastic_map() {
    let dir = tempfile::tempdir().unwrap();
    let node = mosaik_tests::lone(&mosaik_tests::unique_name())
        .data_dir(dir.path())
        .with_storage(mosaik::groups::Storage::Disk)
        .build()
        .await
        .unwrap();
    let addresses = Map::<u8, String>::new(&node, "bank.addresses");
    within(secs(30), "the map", addresses.when().online()).await;
    addresses.insert(1, "Oak Lane".into()).await.unwrap();
    addresses.insert(1, "Elm Row".into()).await.unwrap();
    let is_stored = |text| {
        let files = dir
            .path()
            .join("groups")
            .read_dir()
            .unwrap()
            .flat_map(|it| std::fs::read(it.unwrap().path()));
        String::from_utf8_lossy(&Vec::from_iter(files).concat()).contains(text)
    };
    assert!(is_stored("Oak Lane"));
    assert!(addresses.scrub(KeptResponses::Keep).await.unwrap().pending.is_empty());
    assert!(!is_stored("Oak Lane") && is_stored("Elm Row"));
}

#[mosaik::network_test(sim, disk, seed = 1)]
async fn freeze_lasts_through_restarts_until_it_is_ended(mut nodes: [Network; 3]) {
    let members = join(&nodes).await;
    members[0].once(1).pay(1).await.unwrap();
    let set_frozen = async |node: &Network, is_frozen| {
        node.inspector()
            .set_frozen(node.local().id(), *members[0].id(), &key(), is_frozen)
            .await
            .unwrap()
    };
    set_frozen(&nodes[0], true).await;
    sleep(secs(1)).await;
    for node in 0..3 {
        nodes.restart(node).await;
    }
    let members = join(&nodes).await;
    assert_eq!(members[1].once(1).pay(1).await.unwrap(), 0);
    assert_eq!(refusal(members[1].once(2).pay(2).await), Some(RequestRefusal::Frozen));
    set_frozen(&nodes[2], false).await;
    assert_eq!(members[1].once(2).pay(2).await.unwrap(), 1);
}

#[mosaik::network_test(sim, seed = 1)]
async fn awaited_group_is_unready_and_holds_commands_until_its_restore(mut nodes: [Network; 4]) {
    let old = join(&nodes[..3]).await;
    old[0].once(1).pay(1).await.unwrap();
    let mut backup = Vec::new();
    old[0].backup(&mut backup).await.unwrap();
    for node in 0..3 {
        reconfigure(&mut nodes, node, |it| it.await_restore("bank.ledger")).await;
    }
    let members = join(&nodes[..3]).await;
    let client = Ledger::client(&nodes[3], key());
    assert!(client.payments().await.is_err() && client.once(2).pay(2).await.is_err());
    let reason = members[0].when().refusal().unwrap();
    assert_eq!(reason, "group bank.ledger is empty, and waits for `mosaik restore`");
    assert!(nodes[0].readiness().reasons().contains(&reason));
    let refusal = members[0].backup(Vec::new()).await.unwrap_err();
    assert!(refusal.to_string().ends_with(&reason), "{refusal}");
    members[0].restore(&backup[..]).await.unwrap();
    nodes[0].readiness().wait().await.unwrap();
    assert_eq!(client.once(2).pay(2).await.unwrap(), 1);
}

#[mosaik::network_test(sim, seed = 1)]
async fn rotated_key_closes_a_collection(mut nodes: [Network; 4]) {
    let open = |node: &Network| Map::<u8, u8>::new(node, "bank.rates");
    let mut maps = Vec::from_iter(nodes[..3].iter().map(open));
    maps[0].when().online().await;
    maps[0].insert(1, 1).await.unwrap();
    let reader = Map::<u8, u8>::reader(&nodes[3], "bank.rates");
    for keys in [RotatedKeys::new("new").with_previous("bank.rates"), RotatedKeys::new("new")] {
        sleep(secs(10)).await;
        reader.when().online().await;
        for (node, map) in maps.iter_mut().enumerate() {
            reconfigure(&mut nodes, node, |it| it.with_rotated_keys("bank.rates", keys)).await;
            *map = open(&nodes[node]);
            nodes[node].readiness().wait().await.unwrap();
        }
    }
    maps[0].insert(2, 2).await.unwrap();
    sleep(secs(10)).await;
    assert_eq!((maps[1].len(), reader.get(&2)), (2, None));
    let report = nodes[0].inspector().status(nodes[0].local().id()).await.unwrap();
    assert_eq!(
        Vec::from_iter(report.rotations[0].outdated.iter().map(|it| it.peer)),
        [nodes[3].local().id()]
    );
}

#[mosaik::network_test(sim, disk, seed = 1)]
async fn higher_quorum_without_members_stops_the_rollout_and_not_the_group(
    mut nodes: [Network; 5],
) {
    let _members = join(&nodes[..3]).await;
    let higher =
        |node: &Network| LedgerSettings { quorum: 5, ..LedgerSettings::FIRST }.builder(node).join();
    reconfigure(&mut nodes, 0, |it| it).await;
    let first = higher(&nodes[0]);
    assert!(timeout(secs(20), nodes[0].readiness().wait()).await.is_err());
    assert!(nodes[0].readiness().reasons().concat().contains("start more members first"));
    first.once(1).pay(1).await.unwrap();
    let _added = [higher(&nodes[3]), higher(&nodes[4])];
    nodes[0].readiness().wait().await.unwrap();
}

#[mosaik::network_test(sim, disk, seed = 1)]
async fn feed_behind_a_freeze_is_not_acknowledged(nodes: [Network; 3]) {
    let members = join(&nodes).await;
    let feed = async |member: &Group<Ledger>| {
        let mut count = 0;
        while member.feed(LedgerCommand::Pay { id: 0 }).await.is_ok() {
            count += 1;
            sleep(secs(1) / 200).await;
        }
        count
    };
    (0..3)
        .for_each(|node| nodes.set_disk(node, mosaik::testing::DiskCondition::Slow(secs(1) / 20)));
    let freeze = async {
        sleep(secs(1) / 2).await;
        nodes[0]
            .inspector()
            .set_frozen(nodes[0].local().id(), *members[0].id(), &key(), true)
            .await
            .unwrap();
    };
    let (counts, ()) = tokio::join!(futures::future::join_all(members.iter().map(feed)), freeze);
    sleep(secs(1)).await;
    assert_eq!(members[0].read(|it| it.payments.len()), counts.iter().sum::<usize>());
}

#[mosaik::network_test(sim, disk, seed = 1)]
async fn old_members_that_return_do_not_undo_a_restore(mut nodes: [Network; 6]) {
    let old = join(&nodes[..3]).await;
    old[0].once(1).pay(1).await.unwrap();
    let mut backup = Vec::new();
    old[0].backup(&mut backup).await.unwrap();
    for id in 10..30 {
        old[0].once(id).pay(id).await.unwrap();
    }
    for node in &nodes[..3] {
        node.clone().shutdown().await;
    }
    let restored = join(&nodes[3..]).await;
    restored[0].restore(&backup[..]).await.unwrap();
    restored[0].once(2).pay(2).await.unwrap();
    for node in 0..3 {
        nodes.restart(node).await;
    }
    let old = join(&nodes[..3]).await;
    sleep(secs(60)).await;
    assert_eq!(old[0].read(|it| it.payments.len()), 21);
    for node in &nodes[..3] {
        node.clone().shutdown().await;
    }
    for member in &restored {
        assert_eq!(member.read(|it| it.payments.clone()), [1, 2]);
    }
    assert_eq!(restored[1].once(3).pay(3).await.unwrap(), 2);
}
