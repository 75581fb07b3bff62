//! The files that a running store reads again: snapshots, and the long contents of entries.

use std::{convert::Infallible, sync::atomic::Ordering::Relaxed, time::Duration};

use super::*;
use crate::{
    groups::{
        storage::{ContentReader, EntryContent, Spool, SpoolPurpose, StoredEntry, is_damaged},
        tests::logged::LogLines,
    },
    system::{disk::SimDisk, encryption::PART_BYTES},
};

fn encryptions() -> [Encryption; 2] {
    [Encryption::default(), encrypted::with_key(1)]
}

fn pattern(size: usize) -> Vec<u8> {
    (0..size).map(|at| (at % 251) as u8).collect()
}

/// Returns a store that has its folder.
async fn started(data_dir: &Path, encryption: Encryption) -> DiskStore {
    let store = open_on(Disk::Real, data_dir, encryption).await;
    store.start(GroupId::zero(), Some(new_member())).await.unwrap();
    store
}

async fn spooled(store: &DiskStore, purpose: SpoolPurpose, bytes: &[u8]) -> Blob {
    let bytes = bytes.to_vec();
    let tasks = Tasks::new();
    let filled = Spool::new(Some(store.clone()), purpose).fill(&tasks, move |out| {
        out.put_divisible(&bytes);
        Ok::<_, Infallible>(())
    });
    filled.await.unwrap().unwrap().unwrap()
}

/// Deletes the garbage without waiting for its task, and returns the temporary files that are left.
fn temporary_files(store: &DiskStore) -> usize {
    store.garbage.delete(&store.folder).unwrap();
    store.folder.numbers("tmp").unwrap().len()
}

#[tokio::test]
async fn spooled_snapshot_has_the_format_of_a_whole_one_and_leaves_no_other_file() {
    for encryption in encryptions() {
        let directory = tempdir().unwrap();
        let store = started(directory.path(), encryption).await;
        for size in [0, 1, PART_BYTES, PART_BYTES + 1, 2 * PART_BYTES, 5 * PART_BYTES + 1] {
            let bytes = pattern(size);
            let hash = blake3::hash(&bytes).into();
            for known in [None, Some(hash)] {
                let blob = spooled(&store, SpoolPurpose::Snapshot(known), &bytes).await;
                assert_eq!(
                    (blob.hash(), matches!(blob, Blob::Stored(_))),
                    (hash, size > PART_BYTES)
                );
                let written = store.write_snapshot(1, Bytes::new(), hash, blob, Bytes::new());
                let (snapshot, blob) = written.await.unwrap();

                let path = snapshot.path(&store.folder);
                let file = fs::read(&path).unwrap();
                let context = [super::super::folder::name_of(&path), &hash].concat();
                let cipher = store.folder.encryption.cipher();
                let plain =
                    cipher.map_or(Some(file.clone()), |cipher| cipher.decrypt(&context, &file));
                assert_eq!(plain.unwrap(), bytes);
                assert_eq!(read_whole(&snapshot, &store.folder).unwrap(), bytes);
                assert_eq!(blob.stream(0).concat().await, bytes);
                assert_eq!(temporary_files(&store), 0);
            }
        }
    }
}

#[tokio::test]
async fn abandoned_spool_is_deleted_and_a_scratch_one_is_read_without_a_name() {
    let directory = tempdir().unwrap();
    let store = started(directory.path(), Encryption::default()).await;
    let bytes = pattern(3 * PART_BYTES);

    let mut spool = Spool::new(Some(store.clone()), SpoolPurpose::Snapshot(None));
    spool.write(&bytes).await.unwrap();
    assert_eq!(temporary_files(&store), 1);
    drop(spool);

    let scratch = spooled(&store, SpoolPurpose::Scratch, &bytes).await;
    assert_eq!(temporary_files(&store), 0);
    assert_eq!(scratch.stream(0).concat().await, bytes);
}

#[tokio::test]
async fn snapshot_that_changes_after_its_check_is_not_read() {
    for encryption in encryptions() {
        let directory = tempdir().unwrap();
        let store = started(directory.path(), encryption).await;
        let bytes = Blob::from(Bytes::from(pattern(3 * PART_BYTES)));
        let written = store.write_snapshot(1, Bytes::new(), bytes.hash(), bytes, Bytes::new());
        let (snapshot, blob) = written.await.unwrap();

        let path = snapshot.path(&store.folder);
        let mut file = fs::read(&path).unwrap();
        file[2 * PART_BYTES - 100] ^= 1;
        fs::write(&path, file).unwrap();

        let reported = store.folder.damage.subscribe();
        assert!(blob.fetch(0).await.is_ok() && !is_damaged(&blob));
        assert!(blob.fetch(PART_BYTES).await.is_err() && is_damaged(&blob));
        assert!(reported.has_changed().unwrap());
    }
}

fn entries(writer: &DiskWriter) -> Vec<StoredEntry> {
    writer.members.lock().0.values().next().unwrap().member.entries.clone().into()
}

fn cached_bytes(entries: &[StoredEntry]) -> usize {
    let cached = entries.iter().filter_map(|entry| match &entry.content {
        EntryContent::Kept(bytes) => Some(bytes.clone()),
        EntryContent::Evictable(content) => content.cached(),
    });
    cached.map(|bytes| bytes.len()).sum()
}

#[test]
fn long_entries_leave_memory_and_are_read_back_after_a_rewrite_and_a_restart() {
    // A rewrite removes the group with the id zero.
    let group = GroupId::from("rewritten");
    for encryption in encryptions() {
        let directory = tempdir().unwrap();
        let folder = StoreFolder::new(Disk::Real, directory.path(), encryption);
        let mut writer = block_on_real(DiskWriter::open(folder.clone(), owner())).unwrap();
        commit(&mut writer, group, StoredChange::Member(Box::new(new_member())));

        let change = |index: u64| append(index, [3000, 10, 300][index as usize % 3]);
        for first in (0..60).step_by(4) {
            let mut batch = Vec::from_iter((first..first + 4).map(|index| (group, change(index))));
            block_on_real(writer.commit(&mut batch)).unwrap();
        }
        let expected = Vec::from_iter((0..60).flat_map(|index| match change(index) {
            StoredChange::Append(entries) => entries,
            _ => unreachable!(),
        }));

        let held = entries(&writer);
        assert!((3000..=2 * segment_bytes(&Disk::Real) + 200).contains(&cached_bytes(&held)));
        assert_eq!(held, expected);

        // The entries move, and the files in which they were are gone.
        let mut position = None;
        while let Some(next) =
            block_on_real(writer.rewrite(position, &DiskMonitor::default())).unwrap()
        {
            position = Some(next);
        }
        let garbage = writer.take_garbage();
        assert!(garbage.len() > 5 && garbage.iter().all(|file| fs::remove_file(file).is_ok()));
        assert_eq!(held, expected);

        let restarted = entries(&block_on_real(DiskWriter::open(folder, owner())).unwrap());
        assert_eq!((cached_bytes(&restarted), &restarted), (200, &expected));
    }
}

#[test]
fn entry_that_changes_after_its_write_is_not_read() {
    let (directory, writer) = filled();
    let segment = files(directory.path()).remove(0);
    let mut bytes = fs::read(&segment).unwrap();
    bytes[700] ^= 1;
    fs::write(&segment, bytes).unwrap();

    let entries = entries(&writer);
    let read = |index: usize| ContentReader::default().read(&entries[index].content);
    assert_eq!(read(0), Err(StorageError::damaged(&segment, "its checksum is wrong")));
    assert!(read(1).is_ok());
}

const OTHER: GroupId = GroupId::from_bytes([1; 32]);

/// Returns the store of [`filled`] with a second member, after a restart and damage to the first segment.
fn damaged_store() -> (TempDir, DiskWriter) {
    let (folder, mut writer) = filled();
    commit(&mut writer, OTHER, StoredChange::Member(Box::new(new_member())));
    (0..10).for_each(|index| commit(&mut writer, OTHER, append(index, 1000)));
    let writer = open(folder.path());

    let first = files(folder.path()).remove(0);
    let mut bytes = fs::read(&first).unwrap();
    bytes[1500..2500].iter_mut().for_each(|byte| *byte = !*byte);
    fs::write(first, bytes).unwrap();
    (folder, writer)
}

fn snapshot_at(index: u64) -> StoredChange {
    let (usage, meta) = (Default::default(), Bytes::new());
    StoredChange::Snapshot(StoredSnapshot { usage, file: index, index, hash: [0; 32], meta })
}

#[test]
fn damaged_segment_is_gone_once_its_entries_are_replaced() {
    let (folder, mut writer) = damaged_store();
    let entries = writer.members.lock().0[&GroupId::zero()].member.entries.clone();
    assert!(entries.iter().any(|entry| ContentReader::default().read(&entry.content).is_err()));

    commit(&mut writer, GroupId::zero(), snapshot_at(9));
    let reopened = members(&open(folder.path()).members.lock());
    assert_eq!(Vec::from_iter(reopened.values().map(|member| member.entries.len())), [0, 10]);
}

#[tokio::test]
async fn idle_store_rewrites_all_members_after_damage() {
    let directory = tempdir().unwrap();
    let store = open_store(directory.path()).await;
    // Each is a step of its own.
    for group in (1..=4).map(|number| GroupId::from_bytes([number; 32])) {
        store.start(group, Some(new_member())).await.unwrap();
        store.write(group, Vec::from_iter((0..5).map(|index| append(index, 1000)))).await.unwrap();
    }
    let old = files(&store.folder.path);

    store.folder.has_log_damage.store(true, Relaxed);
    store.write(OTHER, vec![append(5, 10)]).await.unwrap();
    let is_left = |file: &PathBuf| file.extension() == Some("log".as_ref()) && file.exists();
    until(|| !old.iter().any(is_left)).await;
}

#[tokio::test]
async fn failed_deletion_is_logged_once_and_tried_again() {
    let (lines, _keeping) = LogLines::keep();
    let directory = tempdir().unwrap();
    let store = started(directory.path(), Encryption::default()).await;
    let [stuck, next] = [1, 2].map(|number| store.folder.file(number, "tmp"));

    fs::create_dir(&stuck).unwrap();
    store.garbage.add(vec![stuck.clone()]);
    for warnings in [1, 0] {
        assert!(store.garbage.delete(&store.folder).is_err());
        assert_eq!(lines.count("cannot be deleted"), warnings);
    }

    fs::remove_dir(&stuck).unwrap();
    fs::write(&stuck, "").unwrap();
    store.garbage.delete_later(&store.folder, &store.disk_tasks, vec![next]);
    until(|| !stuck.exists()).await;
}

#[tokio::test(start_paused = true)]
async fn scratch_file_leaves_room_for_the_log_and_a_snapshot_takes_it() {
    let disk = SimDisk::new(1);
    let store = open_on(Disk::Simulated(disk.clone()), Path::new("/"), Encryption::default()).await;
    let write = async |purpose| {
        let mut spool = Spool::new(Some(store.clone()), purpose);
        spool.write(&pattern(2000)).await?;
        spool.finish().await
    };

    disk.set_free_bytes((16 << 20) + 2000);
    assert!(write(SpoolPurpose::Scratch).await.is_ok());
    disk.set_free_bytes(16 << 20);
    assert!(
        write(SpoolPurpose::Scratch)
            .await
            .is_err_and(|error| error.to_string().contains("no room"))
    );
    assert!(write(SpoolPurpose::Snapshot(None)).await.is_ok());
}

async fn until(is_done: impl Fn() -> bool) {
    let done = async {
        while !is_done() {
            tokio::task::yield_now().await;
        }
    };
    tokio::time::timeout(Duration::from_secs(60), done).await.unwrap();
}

#[test]
fn damaged_member_that_holds_the_log_back_is_named_and_kept() {
    let (lines, _keeping) = LogLines::keep();
    let (folder, mut writer) = damaged_store();
    for index in 10..60 {
        commit(&mut writer, OTHER, append(index, 1000));
        commit(&mut writer, OTHER, snapshot_at(index));
    }
    assert!(lines.count("entries of this group are damaged") > 0);
    assert_eq!(last_index(&writer), Some(9));

    let damaged = files(folder.path()).remove(0);
    commit(&mut writer, GroupId::zero(), snapshot_at(9));
    assert!(!damaged.exists());

    // What is only obsolete goes in steps, one with each commit.
    commit(&mut writer, OTHER, append(60, 1000));
    assert!(files(folder.path()).len() < 6);
    assert_eq!(open(folder.path()).members.lock().0.len(), 2);
}

#[cfg(unix)]
#[test]
fn file_that_cannot_be_opened_for_its_readers_is_not_deleted() {
    let directory = tempdir().unwrap();
    let folder = StoreFolder::new(Disk::RealWithoutLinks, directory.path(), Encryption::default());
    let path = folder.file(1, "tmp");
    std::os::unix::fs::symlink(directory.path(), &path).unwrap();

    let reader = folder.share(&path);
    assert!(folder.remove(&path).is_err() && path.exists());
    drop(reader);
    assert!(folder.remove(&path).is_ok() && !path.exists());
}
