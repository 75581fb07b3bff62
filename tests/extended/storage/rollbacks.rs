//! Data directories that were rolled back or copied.

use mosaik::{
    collections::{CollectionConfig, CollectionEvent, Map, Topic},
    futures::{StreamExt, future::try_join_all},
    groups::{GroupEvent, LeaveReason, MembershipReason, Quorum, Storage, StorageError},
    network::Error as NetworkError,
    testing::Faults,
};
use mosaik_tests::{
    groups::{await_event, is_online},
    secs, within,
};
use tokio::time::sleep;

use super::{DiskNodes, copy, count, files, on_disks, roles};

pub(super) const REFUSED: GroupEvent = GroupEvent::Left { reason: LeaveReason::RolledBack };

/// Only the leader and the rolled back member had the last commands. With the third member, it would
/// form a quorum that lacks them.
#[test]
fn rolled_back_member_forms_no_quorum_with_a_follower_that_has_restarted_too() {
    on_disks(3, async |disks| {
        let mut groups = disks.online().await;
        let ([leader, rolled, witness], old) = (roles(&groups), disks.root.path().join("old"));
        disks.crash(rolled).await;
        copy(&disks.store(rolled), &old);
        groups[rolled] = disks.rejoin(rolled).await;
        sleep(secs(3)).await;
        disks.crash(witness).await;
        count(&groups[leader], 5).await;
        disks.crash(leader).await;
        disks.crash(rolled).await;
        copy(&old, &disks.store(rolled));
        groups[witness] = disks.rejoin(witness).await;
        groups[rolled] = disks.rejoin(rolled).await;
        await_event(&mut groups[rolled].events(), REFUSED).await;
        sleep(secs(30)).await;
        assert!(!groups.iter().any(is_online));
        disks.crash(rolled).await;
        groups[rolled] = disks.rejoin(rolled).await;
        groups[leader] = disks.rejoin(leader).await;
        assert_eq!(count(&groups[rolled], 1).await, 6);
    });
}

#[test]
fn copy_from_the_same_start_is_refused_and_replaced() {
    on_disks(3, async |disks| {
        let groups = disks.online().await;
        let ([leader, rolled, _], old) = (roles(&groups), disks.root.path().join("old"));
        sleep(secs(3)).await;
        copy(&disks.store(rolled), &old);
        count(&groups[rolled], 3).await;
        disks.crash(rolled).await;
        copy(&old, &disks.store(rolled));
        let (mut changes, member) = (groups[leader].events(), disks.rejoin(rolled).await);
        await_event(&mut member.events(), REFUSED).await;
        let id = disks.nodes[rolled].local().id();
        await_event(&mut changes, GroupEvent::MemberRemoved(id, MembershipReason::Restarted)).await;
        disks.nodes.crash(leader);
        assert_eq!(count(&member, 1).await, 4);
    });
}

#[test]
fn copy_under_another_key_does_not_start() {
    on_disks(1, async |disks| {
        count(&disks.member(0).join(), 1).await;
        disks.crash(0).await;
        copy(&disks.store(0), &disks.store(1));
        let refusal =
            disks.simulation.builder().data_dir(disks.data_dir(1)).build().await.unwrap_err();
        let NetworkError::Storage(StorageError::OtherNode { path, owner, .. }) = refusal else {
            panic!("{refusal}")
        };
        assert_eq!((path, owner), (disks.store(1), disks.nodes[0].local().id()));
    });
}

#[test]
fn voters_refuted_by_a_later_member_keep_their_logs_and_do_not_refound() {
    on_disks(4, async |disks| {
        let old = [0, 1, 2].map(|at| disks.root.path().join(format!("old-{at}")));
        count(&disks.online().await[0], 5).await;
        disks.restart_all().await;
        (0..3).for_each(|at| copy(&disks.store(at), &old[at]));
        let (_voters, later) = (disks.online().await, disks.member(3).join());
        count(&later, 1).await;
        sleep(secs(3)).await;
        for (at, old) in old.iter().enumerate() {
            disks.crash(at).await;
            copy(old, &disks.store(at));
        }
        let mut groups = Vec::new();
        for at in 0..3 {
            groups.push(disks.rejoin(at).await);
            await_event(&mut groups[at].events(), REFUSED).await;
        }
        disks.crash(3).await;
        sleep(secs(60)).await;
        assert!(!groups.iter().any(is_online));
        for (at, group) in groups.iter_mut().enumerate() {
            disks.crash(at).await;
            *group = disks.rejoin(at).await;
        }
        sleep(secs(60)).await;
        assert!(!groups.iter().any(is_online));
        disks.restart_all().await;
        for file in (0..3).flat_map(|at| files(&disks.store(at))) {
            if file.extension().is_some_and(|it| it == "refused") {
                std::fs::remove_file(file).unwrap();
            }
        }
        assert_eq!(count(&disks.online().await[0], 1).await, 6);
    });
}

#[test]
fn running_client_writes_after_all_directories_are_restored() {
    on_disks(4, async |disks| {
        let _members = disks.online().await;
        let client = disks.member(3).client();
        let copies =
            [0, 1, 2].map(|at| (disks.store(at), disks.root.path().join(format!("old{at}"))));
        client.execute(1).await.unwrap();
        let mut members = Vec::new();
        for (is_restored, amount) in [(false, 10), (true, 100)] {
            for (at, (store, old)) in copies.iter().enumerate() {
                disks.crash(at).await;
                if is_restored { copy(old, store) } else { copy(store, old) }
            }
            for at in 0..3 {
                members.insert(0, disks.rejoin(at).await);
            }
            sleep(secs(20)).await;
            client.execute(amount).await.unwrap();
            assert_eq!(count(&members[0], 1).await, amount + 2);
        }
    });
}

/// The writer keeps its incarnation, and its new log is shorter or longer than the one that is lost, or
/// compacted beyond it. A lost burst has many commands in few entries.
#[test]
#[ignore = "long"]
fn tailing_reader_follows_a_writer_whose_directory_was_put_back() {
    const TAILING: usize = 16;

    for (burst, writes, snapshot_every) in
        [(0, 1, 10_000), (0, 200, 10_000), (0, 3000, 100), (4000, 3000, 100)]
    {
        on_disks(TAILING + 1, async |disks| {
            let writer = Map::<u8, u16>::new(&disks.nodes[0], "rolled");
            let open = |node| Map::<u8, u16>::reader(node, "rolled");
            let _observers = Vec::from_iter(disks.nodes[1..TAILING].iter().map(open));
            sleep(secs(10)).await;
            let reader = open(&disks.nodes[TAILING]);

            let old = disks.root.path().join("old");
            copy(&disks.store(0), &old);
            try_join_all((0..burst).map(|value| writer.insert(1, value))).await.unwrap();
            for value in 0..100 {
                writer.insert(1, value).await.unwrap();
            }
            sleep(secs(3)).await;
            assert_eq!(reader.get(&1), Some(99));
            assert!(disks.nodes[TAILING].discovery().me().groups().is_empty());
            let mut events = reader.events();

            // Leaves only the writer to tail.
            (1..TAILING).for_each(|at| disks.nodes.crash(at));
            disks.crash(0).await;
            copy(&old, &disks.store(0));
            disks.nodes.restart(0).await;
            disks.nodes.partition(&[&Vec::from_iter(0..TAILING), &[TAILING]]);
            let config = CollectionConfig::default().snapshot_every(snapshot_every);
            let writer = Map::<u8, u16>::new_with_config(&disks.nodes[0], "rolled", config);
            sleep(secs(10)).await;
            for value in 0..writes {
                writer.insert(2, value).await.unwrap();
            }

            disks.nodes.heal();
            sleep(secs(30)).await;
            assert_eq!(Vec::from_iter(reader.iter()), [(2, writes - 1)]);
            let mut events = std::iter::from_fn(|| events.try_recv().ok());
            assert!(events.any(|event| event == CollectionEvent::Replaced));
        });
    }
}

/// The copy is of a stopped writer, so the lost log and the new one have the same terms.
#[test]
fn observers_follow_a_writer_whose_directory_was_put_back() {
    for writes in [1, 40] {
        on_disks(3, async |disks| {
            let old = disks.root.path().join("old");
            let open = |node: &_| {
                let config = CollectionConfig::default().with_storage(Storage::Disk);
                Map::<u8, u8>::reader_with_config(node, "rolled", config)
            };
            let diskless = disks.simulation.builder().build().await.unwrap();
            diskless.discovery().dial(disks.nodes[0].local().addr()).await;
            let _writer = Map::<u8, u8>::new(&disks.nodes[0], "rolled");
            let mut readers = [&diskless, &disks.nodes[1], &disks.nodes[2]].map(open);
            sleep(secs(5)).await;
            let mut events = readers[0].events();
            let mut replacements = || {
                let events = std::iter::from_fn(|| events.try_recv().ok());
                events.filter(|event| *event == CollectionEvent::Replaced).count()
            };

            disks.crash(0).await;
            copy(&disks.store(0), &old);
            let _writer = restart_and_write(disks, 1, 20).await;
            assert!(readers.iter().all(|reader| reader.get(&1) == Some(20)));
            assert_eq!(replacements(), 0, "a restart is no rollback");

            disks.crash(2).await;
            disks.crash(0).await;
            copy(&old, &disks.store(0));
            disks.nodes.restart(2).await;
            readers[2] = open(&disks.nodes[2]);
            let _writer = restart_and_write(disks, 2, writes).await;
            for reader in &readers {
                assert_eq!(Vec::from_iter(reader.iter()), [(2, writes)]);
            }
            assert_eq!(replacements(), 1);
        });
    }
}

#[test]
fn subscribers_go_on_after_the_directory_was_put_back() {
    on_disks(3, async |disks| {
        let config = || CollectionConfig::default().with_quorum(Quorum::Strict(1));
        let mut writer = Topic::<u8>::new_with_config(&disks.nodes[0], "news", config());
        let reader = Topic::<u8>::reader_with_config(&disks.nodes[1], "news", config());
        let client = Topic::<u8>::client_with_config(&disks.nodes[2], "news", config());
        let mut subscriptions = [reader.subscribe("reader"), client.subscribe_or_wait("client")];
        let old = disks.root.path().join("old");

        for round in 0..3 {
            sleep(secs(20)).await;
            for item in (round * 10..).take(5) {
                writer.push(item).await.unwrap();
                for subscription in &mut subscriptions {
                    let next = within(secs(30), "an item", subscription.next()).await;
                    assert_eq!(next.unwrap().unwrap().done().await, Ok(item));
                    subscription.flush().await.unwrap();
                }
            }

            disks.crash(0).await;
            if round == 0 {
                copy(&disks.store(0), &old)
            } else {
                copy(&old, &disks.store(0))
            }
            disks.nodes.restart(0).await;
            writer = Topic::new_with_config(&disks.nodes[0], "news", config());
        }
    });
}

async fn restart_and_write(disks: &mut DiskNodes, key: u8, writes: u8) -> Map<u8, u8> {
    disks.nodes.restart(0).await;
    let writer = Map::new(&disks.nodes[0], "rolled");
    within(secs(20), "the writer", writer.when().online()).await;

    for value in 1..=writes {
        writer.insert(key, value).await.unwrap();
    }
    sleep(secs(15)).await;
    writer
}
