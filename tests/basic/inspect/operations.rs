//! Backups, restores and recoveries through a member.

use std::sync::Mutex;

use futures::{FutureExt, future::join};
use mosaik::{
    Bytes, Network, UniqueId,
    collections::Map,
    groups::{Consistency, GroupKey},
    inspect::{BackupProgress, BackupStage, FailureKind, InspectRefusal, Survey},
    testing::LinkQuality,
};
use mosaik_tests::{secs, within};
use tokio::{
    io::{AsyncReadExt, copy, duplex},
    time::{Instant, sleep},
};

use super::{Total, overview, refused};

#[mosaik::network_test(sim, seed = 1)]
async fn backup_and_a_restore_may_outlast_the_timeout_of_a_request(nodes: [Network; 3]) {
    let open = |name| [1, 2].map(|at| Map::<u8, Bytes>::writer(&nodes[at], name));
    let (old, new) = (open("old"), open("new"));
    for map in old.iter().chain(&new) {
        within(secs(30), "the maps", map.when().online()).await;
    }
    for key in 0..3 {
        old[0].insert(key, Bytes::from(vec![key; 500_000])).await.unwrap();
    }
    let groups = overview(&nodes, &mut Survey::default()).await.groups;
    let (new_id, old_id, member) = (groups[0].id, groups[1].id, nodes[1].local().id());
    let [old_key, new_key] = ["old", "new"].map(|it| GroupKey::new(UniqueId::from(it)));
    let slow = LinkQuality::default().with_bandwidth(75_000);
    nodes.set_link(0, 1, slow.clone());
    nodes.set_link(1, 0, slow);

    let (inspector, begun, seen) = (nodes[0].inspector(), Instant::now(), Mutex::new(Vec::new()));
    let (mut backup, record) = (Vec::new(), |it: BackupProgress| seen.lock().unwrap().push(it));
    let index =
        inspector.backup(member, old_id, &old_key, Consistency::Strong, &mut backup, record);
    assert_eq!(index.await.unwrap(), old[0].version().0);
    let mut own = Vec::new();
    old[0].backup(&mut own).await.unwrap();
    assert!(own == backup && begun.elapsed() > secs(15));

    let restore = async |by: usize, bytes: &[u8]| {
        nodes[by].inspector().restore(member, new_id, &new_key, bytes, drop).await
    };
    for (by, bytes, text) in [
        (0, &backup[..1000], "cut off"),
        (1, &backup[1..], "not a backup"),
        (0, &backup[1..], "not a backup"),
    ] {
        let error = refused(restore(by, bytes).await).to_string();
        assert!(error.contains(text), "{error}");
    }
    inspector.restore(member, new_id, &new_key, &backup[..], record).await.unwrap();
    within(secs(10), "the other member", new[1].when().reaches(new[0].version())).await;
    assert_eq!((new[1].len(), new[1].get(&2)), (3, old[0].get(&2)));
    let refusal = refused(restore(0, &backup).await);
    std::assert_matches!(refusal, InspectRefusal::Failed(_, FailureKind::NotNew));
    assert!(refusal.to_string().contains("has a state already"));

    for stage in [BackupStage::Receiving, BackupStage::Sending, BackupStage::Replicating] {
        let seen = seen.lock().unwrap();
        let last = seen.iter().rfind(|it| it.stage == stage).unwrap();
        assert!(last.bytes > 1_500_000 && last.total == Some(last.bytes), "{last:?}");
    }
}

#[mosaik::network_test(sim, seed = 1, timeout = "1h")]
async fn backup_and_a_restore_wait_for_a_pipe_that_pauses(nodes: [Network; 2]) {
    let [old, new] = ["old", "new"].map(|name| Map::<u8, Bytes>::writer(&nodes[1], name));
    within(secs(30), "the maps", join(old.when().online(), new.when().online())).await;
    for key in 0..9 {
        old.insert(key, Bytes::from(vec![key; 1_000_000])).await.unwrap();
    }
    let groups = overview(&nodes, &mut Survey::default()).await.groups;
    let (new_id, old_id, member) = (groups[0].id, groups[1].id, nodes[1].local().id());
    let [old_key, new_key] = ["old", "new"].map(|name| GroupKey::new(UniqueId::from(name)));

    // The pipe pauses at its start, in its middle, and just before its end.
    let (saved, mut from_backup) = duplex(1024);
    let (mut to_restore, loaded) = duplex(1024);
    let pipe = async move {
        for bytes in [4_000_000, 4_990_000, u64::MAX] {
            sleep(secs(600)).await;
            copy(&mut (&mut from_backup).take(bytes), &mut to_restore).await.unwrap();
        }
    };

    let inspector = nodes[0].inspector();
    let backup = inspector.backup(member, old_id, &old_key, Consistency::Strong, saved, drop);
    let restore = inspector.restore(member, new_id, &new_key, loaded, drop);
    tokio::try_join!(backup, restore, pipe.map(Ok)).unwrap();
    assert_eq!((new.len(), new.get(&8)), (9, old.get(&8)));
}

#[mosaik::network_test(sim)]
async fn group_without_its_majority_is_saved_and_recovered(nodes: [Network; 4]) {
    let key = GroupKey::random();
    let totals: Vec<_> = nodes[1..].iter().map(|node| Total::join(node, key)).collect();
    within(secs(30), "the group", totals[0].when().online()).await;
    totals[0].add(5).await.unwrap();
    let (inspector, member, group) = (nodes[0].inspector(), nodes[1].local().id(), *totals[0].id());
    let refusal = refused(inspector.recover(member, group, &key).await);
    assert!(refusal.to_string().contains("has a quorum"), "{refusal}");

    nodes.crash(2);
    nodes.crash(3);
    within(secs(30), "the lost quorum", totals[0].when().offline()).await;
    let backup = async |it| inspector.backup(member, group, &key, it, Vec::new(), drop).await;
    let refusal = refused(backup(Consistency::Strong).await);
    std::assert_matches!(refusal, InspectRefusal::Failed(_, FailureKind::Offline));
    assert_eq!(backup(Consistency::Weak).await.unwrap().0, 1);
    inspector.recover(member, group, &key).await.unwrap();
    totals[0].add(1).await.unwrap();
    assert_eq!(totals[0].read(|total| total.0), 6);
}
