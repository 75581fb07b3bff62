//! Stored states of an earlier `version`.

use mosaik::{
    Group,
    groups::{BackupError, JoinError, StateMachine, StorageError},
};
use mosaik_tests::{eventually, secs, within};
use tokio::time::sleep;

use super::{key, on_disks};

/// Declares a version of one machine, whose command adds `$factor` times its argument.
macro_rules! till {
    ($module:ident, $field:ident, $factor:literal, $($options:tt)*) => {
        mod $module {
            #[mosaik::group_state("tests.till", quorum = 1, snapshot_every = 20, $($options)*)]
            #[derive(Clone, Default)]
            pub struct Till {
                pub $field: u64,
            }

            #[mosaik::group_state]
            impl Till {
                pub fn add(&mut self, amount: u64) -> u64 {
                    self.$field += amount * $factor;
                    self.$field
                }
            }
        }
    };
}

till!(v1, euros, 1, version = 1);
till!(v2, cents, 2, version = 2, migrate = super::to_cents);
till!(v3, mills, 3, version = 3, migrate = |old: super::v2::Till| Till { mills: old.cents * 10 });
till!(v1_changed, dollars, 1, version = 1);
till!(v2_alone, cents, 2, version = 2);
till!(v2_broken, cents, 2, version = 2, migrate = |_: super::v1::Till| panic!("on purpose"));
till!(circular, cents, 2, version = 2, migrate = |same: Till| same);

fn to_cents(old: v1::Till) -> v2::Till {
    v2::Till { cents: old.euros * 100 }
}

async fn online<M: StateMachine>(group: &Group<M>) {
    within(secs(20), "the group", group.when().online()).await;
}

/// One member has no snapshot and lacks commands, and one is new. All must apply the stored commands
/// with the old code.
#[test]
fn members_that_crashed_at_different_indices_migrate_to_one_state() {
    for commands in [5, 50] {
        on_disks(4, async |disks| {
            let founder = v1::Till::join(&disks.nodes[0], key());
            online(&founder).await;
            let old = [0, 1, 2].map(|at| v1::Till::join(&disks.nodes[at], key()));
            sleep(secs(10)).await;
            old[2].add(1).await.unwrap();
            disks.crash(2).await;
            sleep(secs(5)).await;
            for _ in 1..commands {
                old[0].add(1).await.unwrap();
            }
            disks.restart_all().await;
            let new = [0, 1, 2, 3].map(|at| v2::Till::join(&disks.nodes[at], key()));
            for till in &new {
                online(till).await;
                assert_eq!(till.read(|till| till.cents), commands * 100);
            }
            assert_eq!(new[3].add(1).await.unwrap(), commands * 100 + 2);
            sleep(secs(1)).await;
            disks.restart_all().await;
            let later = [0, 1, 2].map(|at| v2_alone::Till::join(&disks.nodes[at], key()));
            online(&later[2]).await;
            assert_eq!(later[2].add(1).await.unwrap(), commands * 100 + 4);
        });
    }
}

#[test]
fn state_that_does_not_fit_is_refused_and_kept() {
    on_disks(1, async |disks| {
        let node = &disks.nodes[0];
        v1::Till::join(node, key()).add(7).await.unwrap();
        let refusal = v2_alone::Till::join(node, key()).storage_error().unwrap().to_string();
        assert!(
            refusal.contains("has version 1") && refusal.contains("has version 2"),
            "{refusal}"
        );
        let refusal = v1_changed::Till::join(node, key()).storage_error();
        std::assert_matches!(refusal, Some(StorageError::MachineSchema { version: 1, .. }));
        let circular = node.groups().with_key(key()).with_state_machine(circular::Till::default());
        assert_eq!(circular.try_join().unwrap_err(), JoinError::Migration);

        let broken = v2_broken::Till::join(node, key());
        eventually(secs(10), "the failure", || broken.storage_error().is_some()).await;
        assert!(broken.storage_error().unwrap().to_string().contains("on purpose"));
        drop(broken);
        let migrated = v3::Till::join(node, key());
        assert_eq!(migrated.add(1).await.unwrap(), 7003);
        // The member stores its version after the snapshot that follows the migration.
        tokio::time::sleep(secs(1)).await;
        drop(migrated);
        let refusal = v2::Till::join(node, key()).storage_error();
        std::assert_matches!(
            refusal,
            Some(StorageError::MachineVersion { stored: 3, current: 2, .. })
        );
    });
}

#[mosaik::network_test(sim)]
async fn backup_of_an_earlier_version_is_migrated(node: mosaik::Network) {
    let (old, mut backup) = (v1::Till::join(&node, key()), Vec::new());
    old.add(7).await.unwrap();
    old.backup(&mut backup).await.unwrap();
    drop(old);
    let refusal = v2_alone::Till::join(&node, key()).restore(&backup[..]).await;
    std::assert_matches!(refusal, Err(BackupError::Mismatch(StorageError::MachineVersion { .. })));
    let new = v3::Till::join(&node, key());
    new.restore(&backup[..]).await.unwrap();
    assert_eq!(new.add(1).await.unwrap(), 7003);
}
