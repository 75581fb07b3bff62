//! Backups of running groups, and their restoration.

use mosaik::{Bytes, Network, collections::Map, futures::future::join_all, groups::BackupError};
use mosaik_tests::{
    eventually,
    groups::{all_equal, founded},
    secs, within,
};

use super::{count, on_disks, roles};

#[test]
fn backup_from_a_follower_is_restored_through_a_follower_and_survives_a_crash() {
    on_disks(3, async |disks| {
        let (old, mut backup) = (founded(&disks.nodes).await, Vec::new());
        let [leader, follower, _] = roles(&old);
        count(&old[leader], 10).await;
        let (index, _) = tokio::join!(old[follower].backup(&mut backup), count(&old[leader], 10));
        let index = index.unwrap();
        assert!(index >= 10);
        std::assert_matches!(old[leader].restore(&backup[..]).await, Err(BackupError::NotNew));
        assert_eq!(all_equal(&old).await.len(), 20);

        let new = disks.online().await;
        let [_, follower, _] = roles(&new);
        let cut = new[follower].restore(&backup[..backup.len() - 1]).await;
        std::assert_matches!(cut, Err(BackupError::Damaged(_)));
        new[follower].restore(&backup[..]).await.unwrap();
        disks.restart_all().await;
        let new = disks.online().await;
        std::assert_matches!(new[0].restore(&backup[..]).await, Err(BackupError::NotNew));
        let next = new[0].execute(1).await.unwrap();
        assert!(next.index() > index && *next == index.0 + 1);
        assert_eq!(new[0].log_position(), next.index());
    });
}

#[mosaik::network_test(sim, seed = 1)]
async fn all_members_may_restore_a_large_collection_at_once(nodes: [Network; 3]) {
    let (old, mut backup) = (Map::<u8, Bytes>::writer(&nodes[0], "old"), Vec::new());
    for key in 0..5 {
        old.insert(key, Bytes::from(vec![key; 700_000])).await.unwrap();
    }
    let version = old.backup(&mut backup).await.unwrap();
    let other = Map::<u8, u8>::writer(&nodes[0], "other").restore(&backup[..]).await;
    std::assert_matches!(other, Err(BackupError::Mismatch(_)));

    let new = nodes.each_ref().map(|node| Map::<u8, Bytes>::writer(node, "new"));
    within(secs(20), "the map", join_all(new.iter().map(|map| map.when().online()))).await;
    let results = join_all(new.iter().map(|map| map.restore(&backup[..]))).await;
    assert!(results.iter().any(Result::is_ok), "{results:?}");
    assert!(
        results.iter().all(|it| matches!(it, Ok(()) | Err(BackupError::NotNew))),
        "{results:?}"
    );
    eventually(secs(5), "the entries", || new.iter().all(|map| map.len() == 5)).await;
    assert!(new.iter().all(|map| map.get(&4) == old.get(&4) && map.version() > version));
}

#[mosaik::network_test(sim, seed = 1)]
async fn member_that_is_cut_off_writes_no_backup(nodes: [Network; 3]) {
    let (groups, mut backup) = (founded(&nodes).await, Vec::new());
    nodes.partition(&[&[0], &[1, 2]]);
    std::assert_matches!(groups[0].backup(&mut backup).await, Err(BackupError::Offline(_)));
    assert!(backup.is_empty());
}
