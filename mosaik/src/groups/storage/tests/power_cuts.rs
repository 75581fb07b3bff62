//! The write-ahead log on a simulated disk that fails and loses power.

use std::time::Duration;

use tokio::time::timeout;

use super::*;
use crate::system::disk::{DiskCondition, SimDisk};

/// One member's log, which a seed extends, snapshots and interrupts.
struct LogRun {
    disk: SimDisk,
    folder: StoreFolder,
    random: Random,
    /// The number of entries that were acknowledged, or read at a start that was.
    durable: u64,
}

impl LogRun {
    /// The log of an odd seed is encrypted.
    fn new(seed: u64) -> Self {
        let disk = SimDisk::new(seed);
        let encryption = if seed % 2 == 1 { encrypted::with_key(1) } else { Encryption::default() };
        let path = "/a/data/groups".as_ref();
        let folder = StoreFolder::new(Disk::Simulated(disk.clone()), path, encryption);
        Self { disk, folder, random: Random::from_seed(seed), durable: 0 }
    }

    /// Runs a process until a write fails. It panics if anything durable is lost.
    async fn run_process(&mut self) -> Result<(), StorageError> {
        let mut writer = DiskWriter::open(self.folder.clone(), owner()).await?;
        let stored = writer.members.lock().0.get(&GroupId::zero()).map(|slot| slot.member.clone());
        let mut count =
            stored.as_ref().and_then(StoredMember::last_index).map_or(0, |last| last + 1);
        assert!(count >= self.durable, "{count} of {} entries are left", self.durable);
        if let Some(snapshot) = stored.as_ref().and_then(|member| member.snapshot.as_ref()) {
            read_whole(snapshot, &self.folder).unwrap();
        }
        let mut change = match stored {
            Some(_) => StoredChange::Start { nonce: 0 },
            None => StoredChange::Member(Box::new(new_member())),
        };
        loop {
            let committed = writer.commit(&mut vec![(GroupId::zero(), change)]).await;
            if committed.is_ok() {
                self.durable = count;
                writer.compact(&DiskMonitor::default()).await;
            }
            writer.take_garbage().iter().for_each(|file| drop(self.folder.disk.remove(file)));
            committed?;
            change = if count > 0 && self.random.below(5) == 0 {
                let (file, hash) =
                    (u64::from_le_bytes(self.random.bytes()), blake3::hash(b"state"));
                let snapshot = StoredSnapshot {
                    usage: Default::default(),
                    file,
                    index: count - 1,
                    hash: hash.into(),
                    meta: Bytes::new(),
                };
                write_whole(&snapshot, &self.folder, b"state").await?;
                StoredChange::Snapshot(snapshot)
            } else {
                count += 1;
                append(count - 1, [10, 1500][self.random.below(2)])
            };
        }
    }

    /// Runs a process whose disk fails and that is killed, each at a random time.
    async fn run_and_kill(&mut self) {
        use DiskCondition::{FailingSyncs, FailingWrites, Full, Sound};
        let (disk, condition) =
            (self.disk.clone(), [Sound, FailingSyncs, FailingWrites, Full][self.random.below(4)]);
        let [fails, killed] =
            [60, 10].map(|ms| Duration::from_millis(self.random.below(ms) as u64));
        disk.power_on();
        disk.set_condition(Sound);
        let mut process = std::pin::pin!(self.run_process());
        if timeout(fails, &mut process).await.is_err() {
            disk.set_condition(condition);
            let _ = timeout(killed, process).await;
        }
    }
}

#[tokio::test(start_paused = true)]
#[ignore = "long"]
async fn failures_kills_and_power_cuts_lose_nothing_and_damage_nothing() {
    for seed in 0..120 {
        let mut run = LogRun::new(seed);
        for _ in 0..30 {
            run.run_and_kill().await;
            if run.random.below(2) == 0 {
                run.disk.cut_power();
            }
            assert_eq!(WalContent::read(&run.folder).unwrap().damage, [], "seed {seed}");
        }
        assert!(run.durable > 10, "seed {seed}");
    }
}

#[tokio::test(start_paused = true)]
async fn log_that_is_set_aside_across_power_cuts_is_kept_whole_and_never_resumed() {
    for seed in 0..60 {
        let mut run = LogRun::new(seed);
        timeout(Duration::from_millis(100), run.run_process()).await.unwrap_err();
        run.disk.cut_power();
        run.disk.power_on();
        let (disk, segments) = (&run.folder.disk, run.folder.numbers("log").unwrap());
        for segment in &segments {
            disk.replace(&run.folder.file(*segment, "log"), &[7; 100], || Ok(())).await.unwrap();
        }
        // The names outlast the log.
        disk.replace(&run.folder.file(0, "name"), b"name", || Ok(())).await.unwrap();
        let writer = loop {
            let killed = Duration::from_millis(run.random.below(40) as u64);
            let opened = timeout(killed, DiskWriter::open(run.folder.clone(), owner())).await;
            run.disk.cut_power();
            run.disk.power_on();
            if let Ok(writer) = opened {
                break writer.unwrap();
            }
        };
        assert!(writer.members.lock().0.is_empty());
        assert_eq!(damage::read_losses(&run.folder).unwrap().len(), 1);
        let aside =
            StoreFolder::new(disk.clone(), &run.folder.file(1, "damaged"), Encryption::default());
        assert_eq!(aside.numbers("log").unwrap(), segments, "seed {seed}");
    }
}
