//! Disks that are full, and files that are damaged.

use std::{collections::BTreeSet, fs, io::ErrorKind, path::PathBuf, sync::Mutex};

use mosaik::groups::{CommandError, GroupEvent, OperateError, StorageError};
use mosaik_tests::{
    eventually, execute_with_retry,
    groups::{all_equal, event, is_online},
    secs, within,
};
use tokio::time::sleep;

use super::{DiskNodes, count, files, on_disks, roles, total};

/// The stores that fail, each with the step at which it does.
static FULL: Mutex<BTreeSet<(PathBuf, String)>> = Mutex::new(BTreeSet::new());

impl DiskNodes {
    fn fill(&self, at: usize, step: &str) {
        FULL.lock().unwrap().insert((self.store(at), step.into()));
        mosaik::private::set_disk_hook(|step, store| {
            let is_full = FULL.lock().unwrap().contains(&(store.into(), step.into()));
            if is_full { Err(ErrorKind::StorageFull.into()) } else { Ok(()) }
        });
    }

    fn free(&self, at: usize) {
        FULL.lock().unwrap().retain(|(store, _)| *store != self.store(at));
    }

    /// Flips a bit in the middle of a stored file, and returns the file.
    fn damage(&self, at: usize, extension: &str) -> PathBuf {
        let file = files(&self.store(at))
            .find(|it| it.extension().is_some_and(|it| it == extension))
            .unwrap();
        let mut bytes = fs::read(&file).unwrap();
        let middle = bytes.len() / 2;
        bytes[middle] ^= 1;
        fs::write(&file, bytes).unwrap();
        file
    }
}

#[test]
fn full_disk_takes_the_group_offline_and_the_waiting_command_is_applied_once() {
    on_disks(1, async |disks| {
        let group = disks.online().await.remove(0);
        for step in ["before-append", "within-append", "before-fsync"] {
            let (before, mut events) = (count(&group, 1).await, group.events());
            disks.fill(0, step);
            let Err(CommandError::Timeout(pending)) = group.execute(1).await else {
                panic!("acknowledged")
            };
            let error = group.storage_error().unwrap();
            assert!(error.to_string().contains("free some space"), "{error}");
            event(&mut events, |it| {
                (*it == GroupEvent::StorageFailed(error.clone())).then_some(())
            })
            .await;
            std::assert_matches!(group.execute(100).await, Err(CommandError::Offline(..)));
            assert_eq!(
                (total(&group), group.leave().await),
                (before, Err(OperateError::StorageFailed))
            );
            disks.free(0);
            within(secs(3), "the group", group.when().online()).await;
            assert_eq!(
                (pending.retry().await.unwrap()[0], group.storage_error()),
                (before + 1, None)
            );
        }
        disks.crash(0).await;
        assert_eq!(count(&disks.rejoin(0).await, 1).await, 7);
    });
}

#[test]
fn group_continues_while_the_leader_disk_is_full() {
    on_disks(3, async |disks| {
        let groups = disks.online().await;
        let [leader, follower, _] = roles(&groups);
        disks.fill(leader, "within-append");
        assert_eq!(count(&groups[follower], 30).await, 30);
        assert!(!is_online(&groups[leader]));
        disks.free(leader);
        assert_eq!(count(&groups[leader], 1).await, 31);
        assert_eq!(all_equal(&groups).await.len(), 31);
    });
}

#[test]
fn disk_that_is_full_at_the_founding_or_for_snapshots_loses_nothing() {
    on_disks(3, async |disks| {
        (0..3).for_each(|at| disks.fill(at, "before-append"));
        let groups = [0, 1, 2].map(|at| disks.member(at).join());
        sleep(secs(5)).await;
        (0..3).for_each(|at| disks.free(at));
        disks.fill(0, "before-rename");
        count(&groups[0], 30).await;
        disks.crash(0).await;
        count(&groups[1], 50).await;
        // The others now have no log from before their snapshots.
        disks.restart_all().await;
        let groups = [0, 1, 2].map(|at| disks.member(at).join());
        eventually(secs(20), "the refused snapshot", || {
            matches!(
                groups[0].storage_error(),
                Some(StorageError::Io { kind: ErrorKind::StorageFull, .. })
            )
        })
        .await;
        disks.free(0);
        assert_eq!(count(&groups[0], 1).await, 81);
    });
}

#[test]
fn node_with_a_damaged_log_keeps_the_files_and_rejoins() {
    on_disks(3, async |disks| {
        let groups = disks.online().await;
        count(&groups[0], 5).await;
        disks.crash(0).await;
        let file = disks.damage(0, "log");
        let damaged = fs::read(&file).unwrap();
        assert_eq!(count(&disks.rejoin(0).await, 1).await, 6);
        let aside = disks.store(0).join("0000000000000001.damaged");
        assert_eq!(fs::read(aside.join(file.file_name().unwrap())).unwrap(), damaged);
        sleep(secs(1)).await;
        assert!(files(&disks.store(0)).all(|file| file.extension().is_none_or(|it| it != "lost")));
    });
}

#[test]
fn member_with_a_damaged_snapshot_gets_the_state_from_the_other_voters() {
    on_disks(3, async |disks| {
        let groups = disks.online().await;
        count(&groups[0], 25).await;
        sleep(secs(1)).await;
        disks.crash(0).await;
        disks.damage(0, "snapshot");
        let group = disks.rejoin(0).await;
        assert_eq!((count(&group, 1).await, group.storage_error()), (26, None));
    });
}

#[test]
fn damaged_snapshot_of_a_sole_voter_ends_its_group_and_resets_nothing() {
    on_disks(1, async |disks| {
        let group = disks.member(0).join();
        count(&group, 25).await;
        sleep(secs(1)).await;
        disks.crash(0).await;
        let file = disks.damage(0, "snapshot");
        let group = disks.rejoin(0).await;
        std::assert_matches!(
            execute_with_retry(&group, 1).await,
            Err(CommandError::GroupTerminated)
        );
        std::assert_matches!(group.storage_error(), Some(StorageError::Damaged { path, .. }) if path == file);
        disks.damage(0, "snapshot");
        assert_eq!(count(&disks.member(0).join(), 1).await, 26);
    });
}

#[test]
fn member_that_leaves_on_a_full_disk_does_not_come_back() {
    on_disks(1, async |disks| {
        let group = disks.member(0).join();
        count(&group, 3).await;
        disks.fill(0, "before-append");
        assert_eq!(group.leave().await, Err(OperateError::GroupTerminated));
        disks.free(0);
        sleep(secs(10)).await;
        assert!(!is_online(&group));
        assert_eq!(count(&disks.member(0).join(), 1).await, 1);
    });
}
