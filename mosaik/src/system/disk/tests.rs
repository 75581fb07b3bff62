//! The simulated disk's promises, and the atomic write on it.

use std::{collections::BTreeSet, time::Duration};

use tokio::time::timeout;

use super::*;

const FILE: &str = "/data/file";

/// Returns a disk whose file holds a synced sector of ones.
async fn disk_with_file(seed: u64) -> (SimDisk, Disk, DiskFile) {
    let simulated = SimDisk::new(seed);
    let disk = Disk::Simulated(simulated.clone());
    disk.create_dir("/data".as_ref()).await.unwrap();
    disk.replace(FILE.as_ref(), &[1; SECTOR], || Ok(())).await.unwrap();
    let file = disk.create(FILE.as_ref()).unwrap();
    (simulated, disk, file)
}

/// Returns the first byte of each sector.
fn sectors(disk: &Disk) -> Vec<u8> {
    disk.read(FILE.as_ref()).unwrap().into_iter().step_by(SECTOR).collect()
}

#[tokio::test(start_paused = true)]
async fn power_cut_keeps_any_subset_of_unsynced_sectors_and_entries() {
    let (mut contents, mut counts) = (BTreeSet::new(), BTreeSet::new());
    for seed in 0..200 {
        let (simulated, disk, mut file) = disk_with_file(seed).await;
        file.write_at(SECTOR, &[2; 2 * SECTOR]).await.unwrap();
        disk.create("/data/new".as_ref()).unwrap().sync().await.unwrap();
        simulated.cut_power();
        assert!(file.sync().await.is_err());
        contents.insert(sectors(&disk));
        counts.insert(disk.list("/data".as_ref()).unwrap().len());
    }
    let expected: [&[u8]; 5] = [&[1], &[1, 0, 0], &[1, 0, 2], &[1, 2, 0], &[1, 2, 2]];
    assert_eq!(Vec::from_iter(contents), expected);
    assert_eq!(counts, [1, 2].into());
}

#[tokio::test(start_paused = true)]
async fn bytes_of_a_failed_sync_stay_readable_and_are_stored_only_if_written_again() {
    let mut outcomes = BTreeSet::new();
    for (seed, is_rewritten) in (0..20).flat_map(|seed| [(seed, false), (seed, true)]) {
        let (simulated, disk, mut file) = disk_with_file(seed).await;
        file.write_at(0, &[2; SECTOR]).await.unwrap();
        simulated.set_condition(DiskCondition::FailingSyncs);
        file.sync().await.unwrap_err();
        simulated.set_condition(DiskCondition::Sound);
        assert_eq!(sectors(&disk), [2]);
        if is_rewritten {
            file.write_at(0, &[2; SECTOR]).await.unwrap();
        }
        file.sync().await.unwrap();
        simulated.cut_power();
        outcomes.insert((is_rewritten, sectors(&disk)[0]));
    }
    assert_eq!(outcomes, [(false, 1), (false, 2), (true, 2)].into());
}

#[tokio::test(start_paused = true)]
async fn full_disk_takes_overwrites_only_and_a_hung_one_nothing() {
    let (simulated, disk, mut file) = disk_with_file(1).await;
    simulated.set_condition(DiskCondition::Full);
    let refusal = file.write_at(0, &[2; 2 * SECTOR]).await.unwrap_err();
    assert_eq!((refusal.kind(), sectors(&disk)), (io::ErrorKind::StorageFull, vec![2]));
    disk.create("/data/new".as_ref()).unwrap_err();
    simulated.set_condition(DiskCondition::Hung);
    timeout(Duration::from_secs(3600), file.sync()).await.unwrap_err();
}

#[tokio::test(start_paused = true)]
async fn replaced_file_is_old_or_new_after_a_power_cut_at_any_time() {
    let mut contents = BTreeSet::new();
    for seed in 0..100 {
        let (simulated, disk, _) = disk_with_file(seed).await;
        let replace = disk.replace(FILE.as_ref(), &[2; 2 * SECTOR], || Ok(()));
        let is_done = timeout(Duration::from_millis(seed % 8), replace).await.is_ok();
        simulated.cut_power();
        contents.insert((is_done, sectors(&disk)));
    }
    assert_eq!(contents, [(false, vec![1]), (false, vec![2, 2]), (true, vec![2, 2])].into());
}

#[tokio::test(start_paused = true)]
async fn large_file_is_synced_in_smaller_steps_on_a_faster_disk() {
    const PART_BYTES: usize = 1 << 20;
    let bytes = vec![2; 6 * PART_BYTES + 1];
    // The first sync is always fast.
    for (extra_ms, syncs) in [(0, 7), (1000, 3)] {
        let (simulated, disk, _) = disk_with_file(1).await;
        let mut write = Box::pin(async {
            let mut writer = FileWriter::create(&disk, FILE.as_ref())?;
            for part in bytes.chunks(PART_BYTES) {
                writer.append(part, part.len() < PART_BYTES).await?;
            }
            io::Result::Ok(())
        });
        let mut waits = 0;
        let counted = std::future::poll_fn(|cx| {
            let poll = write.poll_unpin(cx);
            waits += usize::from(poll.is_pending());
            simulated.set_condition(DiskCondition::Slow(Duration::from_millis(extra_ms)));
            poll
        });
        counted.await.unwrap();
        assert_eq!(waits, syncs);
        simulated.cut_power();
        assert!(disk.read(FILE.as_ref()).unwrap() == bytes);
    }
}
