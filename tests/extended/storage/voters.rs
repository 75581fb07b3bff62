//! Groups on disk with too few voters to lose one.

use std::fs;

use mosaik::{
    Network,
    collections::Set,
    groups::{GroupEvent, OperateError, Quorum},
    testing::Faults,
};
use mosaik_tests::{groups::is_online, node_log::NodeLog, secs, within};
use tokio::time::{Instant, sleep};

use super::{DiskNodes, count, on_disks, roles};

async fn online(node: &Network, name: &str) -> Set<u8> {
    let set = Set::writer(node, name);
    within(secs(30), "the set", set.when().online()).await;
    set
}

/// Returns two voters of a set that holds 7.
async fn pair(disks: &DiskNodes) -> [Set<u8>; 2] {
    let sets = [online(&disks.nodes[0], "pair").await, online(&disks.nodes[1], "pair").await];
    sets[0].insert(7).await.unwrap();
    sleep(secs(10)).await;
    sets
}

#[test]
fn last_copy_does_not_yield_to_an_empty_rival_and_can_be_backed_up() {
    on_disks(2, async |disks| {
        let _old = pair(disks).await;
        disks.crash(1).await;
        fs::remove_dir_all(disks.store(1)).unwrap();
        // With this file the node would wait for its former member, and found no rival yet.
        fs::remove_file(disks.data_dir(1).join("peers")).unwrap();
        disks.restart_all().await;
        let _empty = online(&disks.nodes[1], "pair").await;
        let (last, mut backup) = (Set::<u8>::writer(&disks.nodes[0], "pair"), Vec::new());
        sleep(secs(60)).await;
        last.backup_local(&mut backup).await.unwrap();
        let new = online(&disks.nodes[1], "new").await;
        new.restore(&backup[..]).await.unwrap();
        assert!(new.contains(&7));
    });
}

#[test]
fn writer_is_retired_only_by_an_acknowledged_leave() {
    on_disks(2, async |disks| {
        let [leaver, _other] = pair(disks).await;
        disks.crash(1).await;
        assert_eq!(leaver.leave().await, Err(OperateError::Timeout));
        disks.nodes.restart(1).await;
        let (leaver, other) =
            tokio::join!(online(&disks.nodes[0], "pair"), online(&disks.nodes[1], "pair"));
        leaver.leave().await.unwrap();
        sleep(secs(1)).await;
        disks.restart_all().await;
        drop(other);
        assert!(online(&disks.nodes[1], "pair").await.contains(&7));
    });
}

#[test]
fn leading_writer_evicts_one_that_is_gone() {
    on_disks(3, async |disks| {
        let (sets, _third) = (pair(disks).await, online(&disks.nodes[2], "pair").await);
        sleep(secs(10)).await;
        disks.crash(2).await;
        let gone = disks.nodes[2].local().id();
        assert_eq!(
            [sets[1].evict(gone).await, sets[0].evict(gone).await],
            [Err(OperateError::NotLeader), Ok(())]
        );
    });
}

#[test]
fn raised_quorum_waits_for_its_voters() {
    on_disks(3, async |disks| {
        count(&disks.member(0).with_quorum(Quorum::Elastic).join(), 2).await;
        let alone = disks.member(0).join();
        sleep(secs(30)).await;
        assert!(!is_online(&alone));
        let groups = disks.online().await;
        disks.nodes.crash(0);
        assert_eq!(count(&groups[1], 1).await, 3);
    });
}

#[test]
fn voter_cannot_leave_while_the_quorum_needs_it() {
    on_disks(3, async |disks| {
        let groups = disks.online().await;
        disks.crash(2).await;
        sleep(secs(20)).await;
        std::assert_matches!(groups[0].leave().await, Err(OperateError::Unsuitable(..)));
        assert_eq!(count(&groups[0], 1).await, 1);
    });
}

#[test]
fn last_writer_leaves_although_a_reader_stays() {
    on_disks(2, async |disks| {
        let (writer, reader) =
            (online(&disks.nodes[0], "set").await, Set::<u8>::reader(&disks.nodes[1], "set"));
        within(secs(20), "the reader", reader.when().reaches(writer.insert(7).await.unwrap()))
            .await;
        writer.leave().await.unwrap();

        // The reader has seen the set on disk, and does not make way for an empty one.
        let (log, next) = (NodeLog::listen(), Set::<u8>::writer(&disks.nodes[0], "set"));
        sleep(secs(60)).await;
        assert!(reader.contains(&7) && log.count("restart the nodes that only read it") > 0);
        disks.crash(1).await;
        disks.nodes.restart(1).await;
        let reader = Set::<u8>::reader(&disks.nodes[1], "set");
        within(secs(60), "the reader", reader.when().online()).await;
        assert!(next.is_empty() && reader.is_empty());
    });
}

#[test]
fn reader_that_stops_is_not_promoted() {
    on_disks(2, async |disks| {
        let writer = online(&disks.nodes[0], "sole").await;
        let reader = Set::<u8>::reader(&disks.nodes[1], "sole");
        let version = writer.insert(1).await.unwrap();
        within(secs(30), "the reader", reader.when().reaches(version)).await;
        sleep(secs(5)).await;
        drop(reader);
        sleep(secs(5)).await;
        writer.insert(2).await.unwrap();
    });
}

#[test]
#[ignore = "long"]
fn dead_voter_is_reported_and_a_spare_replaces_it_after_five_minutes() {
    on_disks(4, async |disks| {
        let (groups, log) = (disks.online().await, NodeLog::listen());
        let ([leader, dead, second], spare) = (roles(&groups), disks.member(3).join());
        count(&spare, 1).await;
        let (mut events, start) = (groups[leader].events(), Instant::now());
        let dead_id = disks.nodes[dead].local().id();
        disks.crash(dead).await;
        let replaced =
            async { while !matches!(events.recv().await, Ok(GroupEvent::VoterAdded(..))) {} };
        within(secs(310), "the replacement", replaced).await;
        assert!(start.elapsed() > secs(290));
        let warning = format!(
            "tolerates no further failure: 1 of its 3 voters cannot be reached ({})",
            dead_id.fmt_short()
        );
        assert_eq!(log.count(&warning), 3, "{}", log.lines());
        disks.crash(second).await;
        assert_eq!(count(&spare, 1).await, 2);
    });
}
