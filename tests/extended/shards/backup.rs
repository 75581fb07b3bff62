//! Backups of all shards, and their restore.

use std::{
    cell::{Cell, RefCell},
    collections::BTreeMap,
    sync::Once,
};

use mosaik::{
    Digest,
    inspect::ServiceBackup,
    shards::{Error, Manifest},
    testing::simulate,
};
use serde_json::json;
use tokio::io::{AsyncReadExt, duplex};

use super::*;

#[derive(Clone, Debug)]
pub(super) struct Backup {
    pub(super) manifest: Manifest,
    pub(super) files: Vec<Vec<u8>>,
}

impl Backup {
    pub(super) async fn of(operator: &Network, is_final: bool) -> Result<Self, Error> {
        Self::with(operator, is_final, async |_| {}).await
    }

    /// `before` runs before each shard is saved.
    pub(super) async fn with(
        operator: &Network,
        is_final: bool,
        before: impl AsyncFn(u32),
    ) -> Result<Self, Error> {
        let pipes = RefCell::new(BTreeMap::new());
        let create = async |shard| {
            before(shard).await;
            let (writer, reader) = duplex(usize::MAX);
            pipes.borrow_mut().insert(shard, reader);
            Ok(writer)
        };
        let mut request = ServiceBackup::new("bank", key());
        request.is_final = is_final;
        let manifest = operator.inspector().backup_service(&request, create).await?;

        let mut files = Vec::new();
        for mut pipe in pipes.into_inner().into_values() {
            pipe.read_to_end(files.push_mut(Vec::new())).await.unwrap();
        }
        Ok(Self { manifest, files })
    }

    pub(super) async fn restore(&self, cluster: &Cluster) -> Result<(), Error> {
        let open = async |file| Ok(&self.files[file as usize][..]);
        cluster.nodes[0].inspector().restore_service(&self.manifest, key(), 3, secs(30), open).await
    }
}

/// Makes a backup while transfers go on, restores it if it is finished, and counts the coins.
async fn restore_after(
    simulation: Simulation,
    before: impl AsyncFn(&Cluster, u32),
) -> Result<(), Error> {
    let mut cluster = Cluster::founded::<Bank>(simulation, 4).await;
    let bank = cluster.nodes[1].shards().client::<Bank>(key());
    let accounts = fund(&bank).await;

    let backup = async {
        sleep(secs(2)).await;
        Backup::with(&cluster.nodes[0], false, async |shard| before(&cluster, shard).await).await
    };
    let backup = tokio::select! {
        () = transfer_for_ever(&bank, &accounts, 1) => unreachable!(),
        backup = backup => backup,
    };
    timeout(secs(5), assert_funds_are_whole(&bank)).await.expect("the mail is released");

    let backup = backup?;
    cluster.replace_hosts::<Bank>().await;
    backup.restore(&cluster).await.unwrap();
    let bank = cluster.bank();
    bank.online().await;
    timeout(secs(10), assert_funds_are_whole(&bank)).await.expect("the restored mail is released");
    Ok(())
}

#[test]
fn backup_that_outlasts_the_lease_restores_each_mail_once() {
    simulate(1, async |simulation| {
        restore_after(simulation, async |_, shard| sleep(secs(5) * shard).await).await.unwrap();
    });
}

#[test]
fn backup_and_restore_outlast_a_leader() {
    simulate(1, async |simulation| {
        let mut cluster = Cluster::founded::<Bank>(simulation, 3).await;
        fund(&cluster.bank()).await;

        let lost = cluster.report(1).led[0];
        let crash = Once::new();
        let before = async |shard| {
            if shard == lost {
                crash.call_once(|| cluster.nodes.crash(1));
            }
        };
        let backup = Backup::with(&cluster.nodes[0], false, before).await.unwrap();

        // The first reading of each file only checks it. Before the next, a shard's leader is cut off.
        cluster.replace_hosts::<Bank>().await;
        let opened = Cell::new(0);
        let open = async |file| {
            opened.update(|count| count + 1);
            if opened.get() == SHARDS + 1 {
                let leader =
                    (4..=6).find(|node| cluster.report(*node).led.contains(&file)).unwrap();
                let others = Vec::from_iter((4..=6).filter(|node| *node != leader));
                cluster.nodes.partition(&[&[leader], &others]);
            }
            Ok(&backup.files[file as usize][..])
        };
        let inspector = cluster.nodes[0].inspector();
        let restored = inspector.restore_service(&backup.manifest, key(), 3, secs(30), open);
        let healed = async {
            sleep(secs(60)).await;
            cluster.nodes.heal();
        };
        tokio::join!(restored, healed).0.unwrap();
        assert!(opened.get() > 2 * SHARDS, "no attempt has failed");
        assert_funds_are_whole(&cluster.bank()).await;
    });
}

#[test]
fn recovered_shards_pass_mail_and_are_saved_without_their_directory() {
    simulate(1, async |simulation| {
        let mut cluster = Cluster::founded::<Bank>(simulation, 3).await;
        let bank = cluster.bank();
        let accounts = fund(&bank).await;
        let transfer_between_all = async || {
            for (from, to) in accounts.iter().zip(accounts.iter().cycle().skip(1)) {
                assert!(bank.transfer(*from, *to, 1).await.unwrap().unwrap());
            }
            assert_funds_are_whole(&bank).await;
        };
        transfer_between_all().await;

        // The survivor must have all commands, or `recover` would lose some.
        sleep(secs(2)).await;
        cluster.kill(2);
        cluster.kill(3);
        sleep(secs(10)).await;
        let (inspector, survivor) = (cluster.nodes[0].inspector(), cluster.nodes[1].local().id());
        for group in &cluster.report(1).groups[..SHARDS as usize] {
            inspector.recover(survivor, *group, &key()).await.unwrap();
        }
        transfer_between_all().await;

        let backup = Backup::of(&cluster.nodes[0], false).await.unwrap();
        assert_eq!(cluster.report(1).moving, None, "the directory has a leader");
        drop(bank);
        cluster.replace_hosts::<Bank>().await;
        backup.restore(&cluster).await.unwrap();
        assert_funds_are_whole(&cluster.bank()).await;
    });
}

#[test]
fn backup_of_version_1_is_restored() {
    simulate(1, async |simulation| {
        let mut cluster = Cluster::founded::<Bank>(simulation, 3).await;
        fund(&cluster.bank()).await;

        // Its files had no mark.
        let marked = Backup::of(&cluster.nodes[0], false).await.unwrap().files.into_iter();
        let files =
            Vec::from_iter(marked.map(|file| file.strip_prefix(b"mosaikPT").unwrap().to_vec()));
        let hashes = Vec::from_iter(files.iter().map(|file| Digest::hash(file)));
        let manifest = json!({ "version": 1, "name": "bank", "is_final": false, "files": hashes });
        let manifest = serde_json::from_value(manifest).unwrap();

        cluster.replace_hosts::<Bank>().await;
        Backup { manifest, files }.restore(&cluster).await.unwrap();
        assert_funds_are_whole(&cluster.bank()).await;
    });
}

#[test]
fn backup_and_restore_run_in_tasks_and_one_file_is_no_whole_state() {
    simulate(1, async |simulation| {
        let mut cluster = Cluster::founded::<Bank>(simulation, 3).await;
        fund(&cluster.bank()).await;
        let operator = cluster.nodes[0].clone();
        let discarded = tokio::spawn(async move {
            let request = ServiceBackup::new("bank", key());
            operator.inspector().backup_service(&request, async |_| Ok(tokio::io::sink())).await
        });
        assert_eq!(discarded.await.unwrap().unwrap().files.len(), SHARDS as usize);

        let Backup { manifest, files } = Backup::of(&cluster.nodes[0], false).await.unwrap();
        let error = Manifest::of_group("bank", &files[0][..]).await.unwrap_err();
        assert!(error.to_string().contains("it is one part of a larger backup"), "{error}");

        cluster.replace_hosts::<Bank>().await;
        let operator = cluster.nodes[0].clone();
        let restored = tokio::spawn(async move {
            let open = async |file| Ok(&files[file as usize][..]);
            operator.inspector().restore_service(&manifest, key(), 3, secs(30), open).await
        });
        restored.await.unwrap().unwrap();
        assert_funds_are_whole(&cluster.bank()).await;
    });
}

#[test]
fn backup_fails_if_its_hold_has_lapsed() {
    simulate(1, async |simulation| {
        let cut_off = async |cluster: &Cluster, shard| {
            if shard == SHARDS - 1 {
                sleep(secs(2)).await;
                cluster.nodes.partition(&[&[0], &[1, 2, 3, 4]]);
                sleep(secs(30)).await;
                cluster.nodes.heal();
                sleep(secs(10)).await;
            }
        };
        assert_fails(restore_after(simulation, cut_off).await, "has sent mail during the backup");
    });
}

#[test]
#[should_panic = "mail is lost or repeated"]
fn hold_that_lapses_unnoticed_is_found() {
    let _fault = DeliberateFault::MissesLapse.begin();
    backup_fails_if_its_hold_has_lapsed();
}

#[test]
fn mail_goes_on_after_a_backup_that_is_dropped() {
    simulate(1, async |simulation| {
        let cluster = Cluster::founded::<Bank>(simulation, 3).await;
        let bank = cluster.bank();
        let [from, to, ..] = fund(&bank).await[..] else { panic!() };

        let stalled = Backup::with(&cluster.nodes[0], false, async |_| sleep(secs(60)).await);
        timeout(secs(2), stalled).await.unwrap_err();
        bank.transfer(from, to, 5).await.unwrap().unwrap();
        sleep(secs(10)).await;
        assert_eq!(bank.balance(to).await.unwrap(), 1000);
        assert!(cluster.reports().iter().all(|host| host.holds_mail));

        sleep(secs(10)).await;
        assert_eq!(bank.balance(to).await.unwrap(), 1005);
        assert!(cluster.reports().iter().all(|host| !host.holds_mail));
    });
}

#[test]
fn restore_takes_all_shards_or_none() {
    simulate(1, async |simulation| {
        let mut cluster = Cluster::founded::<Bank>(simulation, 3).await;
        let empty = Backup::of(&cluster.nodes[0], false).await.unwrap();
        fund(&cluster.bank()).await;
        let backup = Backup::of(&cluster.nodes[0], false).await.unwrap();
        assert_fails(backup.restore(&cluster).await, "runs already");

        (1..=3).for_each(|node| cluster.kill(node));
        for _ in 0..3 {
            cluster.add_with(|builder| builder.await_restore("bank")).await;
        }
        assert_fails(cluster.found("bank", 3).await, "awaits a restore");
        let mut mixed = backup.clone();
        mixed.files[2].clone_from(&empty.files[2]);
        assert_fails(mixed.restore(&cluster).await, "bank/2 is damaged, or of another backup");

        // The last file is checked, and then vanishes.
        let opened = Cell::new(0);
        let open = async |file| {
            opened.update(|count| count + u32::from(file == SHARDS - 1));
            let bytes = (opened.get() < 2).then(|| &backup.files[file as usize][..]);
            bytes.ok_or(std::io::ErrorKind::NotFound.into())
        };
        let inspector = cluster.nodes[0].inspector();
        let broken_off =
            inspector.restore_service(&backup.manifest, key(), 3, secs(30), open).await;
        assert_fails(broken_off, "is not restored");
        assert!(cluster.bank().with_timeout(secs(3)).deposit(0, 1).await.is_err());
        assert_fails(cluster.found("bank", 3).await, "another founding or restore");
        assert_fails(empty.restore(&cluster).await, "another founding or restore");

        backup.restore(&cluster).await.unwrap();
        assert_funds_are_whole(&cluster.bank()).await;
        for node in 4..=6 {
            within(cluster.nodes[node].readiness().wait()).await.unwrap();
            cluster.restart(node).await;
            within(cluster.nodes[node].readiness().wait()).await.unwrap();
        }
        assert_funds_are_whole(&cluster.bank()).await;
    });
}
