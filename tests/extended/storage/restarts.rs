//! Members on disk resume where they stopped.

use std::{
    collections::BTreeSet,
    sync::{Arc, Mutex},
    time::Duration,
};

use mosaik::{
    Group, Network,
    collections::{Map, WorkQueue},
    groups::{
        ConsensusConfig, Consistency, GroupEvent, JoinError, MembershipReason, Storage,
        StorageError,
    },
    testing::Faults,
    tickets::{SharedKey, TrustZone},
};
use mosaik_tests::{
    Counter, PANIC, execute_with_retry,
    groups::{all_equal, all_online, await_event, is_online},
    secs, within,
};
use rand::{RngExt, SeedableRng, rngs::StdRng};
use tokio::time::{Instant, sleep};

use super::{count, key, on_disks, roles, seed, total};

#[test]
fn all_members_crash_and_serve_all_commands_again_within_two_seconds() {
    on_disks(4, async |disks| {
        let (mut groups, mut expected) = (disks.online().await, 0);
        // Before the first command, before the first snapshot, and after several.
        for commands in [0, 3, 50, 1] {
            expected += commands;
            assert_eq!(count(&groups[0], commands).await, expected);
            (0..3).for_each(|at| disks.nodes.crash(at));
            let begun = Instant::now();
            for (at, group) in groups.iter_mut().enumerate() {
                *group = disks.rejoin(at).await;
            }
            for group in &groups {
                within(secs(20), "the group", group.when().online()).await;
                assert_eq!(total(group), expected);
            }
            assert!(begun.elapsed() < secs(2), "{:?}", begun.elapsed());
        }
    });
}

#[test]
fn members_that_stop_one_by_one_stay_voters() {
    on_disks(3, async |disks| {
        let groups = disks.online().await;
        let [first, second, last] = roles(&groups);
        let [leader, rest @ ..] = [first, second, last].map(|at| groups[at].clone());
        drop((groups, leader));
        within(secs(1), "the transfer", rest[1].when().leader_changed()).await;
        count(&rest[1], 30).await;
        for member in rest {
            sleep(secs(30)).await;
            drop(member);
        }
        let behind = disks.rejoin(first).await;
        sleep(secs(60)).await;
        assert!(!is_online(&behind));
        let _other = disks.rejoin(second).await;
        assert_eq!(count(&behind, 1).await, 31);
    });
}

#[test]
fn member_of_an_idle_group_resumes_without_a_change_of_leader_or_membership() {
    on_disks(3, async |disks| {
        let groups = disks.online().await;
        let [leader, follower, _] = roles(&groups);
        count(&groups[follower], 3).await;
        let mut events = groups[leader].events();
        for _ in 0..3 {
            disks.nodes.crash(follower);
            let resumed = disks.rejoin(follower).await;
            within(secs(3), "the member", resumed.when().online()).await;
            assert_eq!(total(&resumed), 3);
        }
        while let Ok(event) = events.try_recv() {
            std::assert_matches!(event, GroupEvent::Bonded(_) | GroupEvent::Unbonded(_));
        }
    });
}

#[test]
fn silent_voter_is_replaced_only_after_replace_after() {
    on_disks(4, async |disks| {
        let consensus = ConsensusConfig::builder().with_replace_after(secs(60)).build().unwrap();
        let join = |at| disks.member(at).with_consensus_config(consensus.clone()).join();
        let groups = [0, 1, 2].map(join);
        all_online(&groups).await;
        let ([leader, silent, _], learner) = (roles(&groups), join(3));
        count(&learner, 1).await;
        let (mut events, begun) = (groups[leader].events(), Instant::now());
        disks.nodes.crash(silent);
        sleep(secs(20)).await;
        let id = disks.nodes[silent].local().id();
        await_event(&mut events, GroupEvent::MemberRemoved(id, MembershipReason::Silent)).await;
        assert!(begun.elapsed() > secs(59));
        assert_eq!(count(&disks.rejoin(silent).await, 1).await, 2);
    });
}

#[test]
fn dropped_handle_keeps_the_state_and_leave_deletes_it() {
    on_disks(1, async |disks| {
        assert_eq!(count(&disks.member(0).join(), 2).await, 2);
        assert!(execute_with_retry(&disks.member(0).join(), PANIC).await.is_err());
        let in_memory = disks.member(0).with_storage(Storage::Memory).join();
        within(secs(20), "the refusal", in_memory.when().online().or_ended()).await.unwrap_err();
        let group = disks.member(0).join();
        assert_eq!(count(&group, 1).await, 3);
        group.leave().await.unwrap();
        disks.nodes.crash(0);
        assert_eq!(count(&disks.rejoin(0).await, 1).await, 1);
    });
}

#[mosaik::replicated("tests.stored", storage = "disk")]
struct StoredScores {
    scores: Map<u8, u8>,
}

#[test]
fn reader_needs_no_data_directory_and_a_writer_may_reopen_as_a_reader_first() {
    on_disks(1, async |disks| {
        let plain = disks.simulation.builder().build().await.unwrap();
        plain.discovery().dial(disks.nodes[0].local().addr()).await;
        assert_eq!(
            StoredScores::writer(&plain).scores().storage_error(),
            Some(StorageError::NoDataDir)
        );
        let reader = StoredScores::reader(&plain);
        disks.nodes.push(plain);
        for round in 1..=2 {
            let _first = StoredScores::reader(&disks.nodes[0]);
            let writer = StoredScores::writer(&disks.nodes[0]);
            within(secs(20), "the writer", writer.when().online()).await;
            let version = writer.scores().insert(round, round).await.unwrap();
            within(secs(20), "the reader", reader.when().reaches(version)).await;
            assert_eq!(reader.scores().len(), usize::from(round));
            disks.nodes.crash(0);
            disks.nodes.restart(0).await;
        }
    });
}

#[test]
fn jobs_and_entries_of_the_previous_process_are_released() {
    on_disks(1, async |disks| {
        let open =
            |node: &Network| (WorkQueue::<u8>::new(node, "jobs"), Map::<u8, u8>::new(node, "map"));
        let (jobs, map) = open(&disks.nodes[0]);
        jobs.push(7).await.unwrap();
        let _held = jobs.take().await.unwrap();
        map.insert(1, 1).await.unwrap();
        map.insert_while_member(2, 2).await.unwrap();
        map.insert_for(3, 3, secs(60)).await.unwrap();
        disks.restart_all().await;
        let (jobs, map) = open(&disks.nodes[0]);
        assert_eq!(*within(secs(20), "the job", jobs.take()).await.unwrap(), 7);
        for (after, left) in [(20, [true, false, true]), (60, [true, false, false])] {
            sleep(secs(after)).await;
            assert_eq!([1, 2, 3].map(|key| map.contains_key(&key)), left);
        }
    });
}

#[mosaik::network_test(sim)]
async fn disk_storage_is_refused_without_a_directory(node: Network) {
    let refusal = node.groups().with_key(key()).with_storage(Storage::Disk).try_join().unwrap_err();
    assert_eq!(refusal, JoinError::Storage(StorageError::NoDataDir));
    let refusal = mosaik_tests::lone("no-directory").with_storage(Storage::Disk).build().await;
    assert!(refusal.unwrap_err().to_string().contains("--data-dir"));
}

#[test]
fn group_in_a_trust_zone_reaches_no_file() {
    on_disks(1, async |disks| {
        let zone = || TrustZone::new("stored").require(SharedKey::new("9f86d081884c7d65"));
        let refusal = disks.member(0).zone(zone()).try_join();
        assert_eq!(refusal.unwrap_err(), JoinError::Storage(StorageError::InTrustZone));
        let group = disks.member(0).zone(zone()).with_storage(Storage::Memory).join();
        count(&group, 1).await;
        assert!(!disks.store(0).exists());
        std::assert_matches!(
            group.backup(Vec::new()).await,
            Err(mosaik::groups::BackupError::InTrustZone)
        );
    });
}

/// Adds distinct numbers from `first` on until the node crashes, and records those acknowledged.
async fn write_on(group: Group<Counter>, first: u64, acknowledged: Arc<Mutex<BTreeSet<u64>>>) {
    for number in first..first + 200 {
        if execute_with_retry(&group, number).await.is_err() {
            return;
        }
        acknowledged.lock().unwrap().insert(number);
        sleep(Duration::from_millis(50)).await;
    }
}

#[test]
#[ignore = "long"]
fn random_crashes_and_partitions_from_the_founding_on_lose_and_repeat_nothing() {
    on_disks(3, async |disks| {
        let (mut random, acknowledged) = (StdRng::seed_from_u64(seed()), Arc::default());
        let mut groups: Vec<_> = (0..3).map(|at| disks.member(at).join()).collect();
        let mut events = Vec::new();
        for step in 1..=30 {
            sleep(Duration::from_millis(random.random_range(0..step * 100))).await;
            let at = random.random_range(0..3);
            match random.random_range(0..6) {
                0 => disks.nodes.partition(&[&[at], &[(at + 1) % 3, (at + 2) % 3]]),
                1 | 2 => disks.nodes.heal(),
                _ => {}
            }
            disks.nodes.crash(at);
            groups[at] = disks.rejoin(at).await;
            events.push(groups[at].events());
            tokio::spawn(write_on(groups[at].clone(), step * 1000, Arc::clone(&acknowledged)));
        }
        disks.nodes.heal();
        sleep(secs(60)).await;
        for group in &groups {
            group.query((), Consistency::Strong).await.unwrap();
        }
        let numbers = all_equal(&groups).await;
        let (distinct, acknowledged) =
            (BTreeSet::from_iter(numbers.clone()), acknowledged.lock().unwrap());
        assert_eq!(distinct.len(), numbers.len());
        assert!(acknowledged.len() >= 200 && acknowledged.is_subset(&distinct));
        for event in events.iter_mut().flat_map(|it| std::iter::from_fn(|| it.try_recv().ok())) {
            assert_ne!(event, super::rollbacks::REFUSED);
        }
    });
}
