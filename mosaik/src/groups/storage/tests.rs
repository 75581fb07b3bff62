//! The write-ahead log on real files, and the detection of rollbacks.

use std::{
    collections::BTreeMap,
    fs,
    path::{Path, PathBuf},
    sync::Arc,
};

use bytes::Bytes;
use tempfile::{TempDir, tempdir};

use super::{
    DiskStore, StoredChange, StoredLog, StoredMember, Testimony,
    change::{StoredMembers, StoredSnapshot},
    damage,
    folder::StoreFolder,
    fuzzing::{append, new_member, owner},
    monitor::DiskMonitor,
    wal::{
        WalContent,
        batch::{CHECKSUM_BYTES, checksum},
        segment_bytes,
    },
    writer::DiskWriter,
};
use crate::{
    groups::types::{encryption::Encryption, error::storage::StorageError},
    id::GroupId,
    system::{
        disk::{Disk, SECTOR, block_on_real},
        random::Random,
        tasks::Tasks,
    },
    util::blob::{Blob, BlobSlice},
};

mod encrypted;
mod power_cuts;
mod reading;

fn real(folder: &Path) -> StoreFolder {
    StoreFolder::new(Disk::Real, folder, Encryption::default())
}

fn open(folder: &Path) -> DiskWriter {
    block_on_real(DiskWriter::open(real(folder), owner())).unwrap()
}

async fn open_store(data_dir: &Path) -> DiskStore {
    open_on(Disk::Real, data_dir, Encryption::default()).await
}

async fn open_on(disk: Disk, data_dir: &Path, encryption: Encryption) -> DiskStore {
    let store = DiskStore::open(
        disk,
        data_dir,
        Arc::new(()),
        owner(),
        encryption,
        Random::from_seed(1),
        Tasks::new(),
    );
    store.await.unwrap()
}

/// Returns an empty log in a data directory.
pub(crate) async fn new_log(data_dir: &Path) -> StoredLog {
    open_store(data_dir).await.start(GroupId::zero(), Some(new_member())).await.unwrap()
}

/// Like [`new_log`], in the folder `/groups` of any disk.
pub(crate) async fn new_log_on(disk: Disk, has_key: bool) -> StoredLog {
    let encryption = if has_key { encrypted::with_key(1) } else { Encryption::default() };
    let store = open_on(disk, Path::new("/"), encryption).await;
    store.start(GroupId::zero(), Some(new_member())).await.unwrap()
}

/// Writes a snapshot's file in one piece, as `mosaik/FORMATS.md` describes it.
async fn write_whole(
    snapshot: &StoredSnapshot,
    folder: &StoreFolder,
    bytes: &[u8],
) -> Result<(), StorageError> {
    let path = snapshot.path(folder);
    let context = [super::folder::name_of(&path), &snapshot.hash].concat();
    match folder.encryption.cipher() {
        Some(cipher) => {
            let plain = Bytes::copy_from_slice(bytes).into();
            folder.replace(&path, &cipher.encrypt(&context, &plain)).await
        }
        None => folder.replace(&path, bytes).await,
    }
}

fn read_whole(snapshot: &StoredSnapshot, folder: &StoreFolder) -> Result<Vec<u8>, StorageError> {
    let blob = snapshot.open(folder, &Tasks::new())?;
    Ok(BlobSlice::from(&blob).to_cow().unwrap().into_owned())
}

/// Reads the member of [`new_log`] from the files.
pub(crate) fn read_member(data_dir: &Path) -> StoredMember {
    open(&data_dir.join("groups")).members.lock().0[&GroupId::zero()].member.clone()
}

fn commit(writer: &mut DiskWriter, group: GroupId, change: StoredChange) {
    block_on_real(writer.commit(&mut vec![(group, change)])).unwrap();
    while block_on_real(writer.compact(&DiskMonitor::default())) {}
    writer.take_garbage().iter().for_each(|file| drop(fs::remove_file(file)));
}

fn members(members: &StoredMembers) -> BTreeMap<GroupId, StoredMember> {
    members.0.iter().map(|(group, slot)| (*group, slot.member.clone())).collect()
}

fn last_index(writer: &DiskWriter) -> Option<u64> {
    writer.members.lock().0[&GroupId::zero()].member.last_index()
}

/// Returns the segments in their order, then the head and its copy.
fn files(folder: &Path) -> Vec<PathBuf> {
    let mut files: Vec<_> =
        fs::read_dir(folder).unwrap().map(|entry| entry.unwrap().path()).collect();
    files.sort();
    files
}

/// Returns a store with the entries 0 to 9 in three segments.
fn filled() -> (TempDir, DiskWriter) {
    let folder = tempdir().unwrap();
    let mut writer = open(folder.path());
    commit(&mut writer, GroupId::zero(), StoredChange::Member(Box::new(new_member())));
    (0..10).for_each(|index| commit(&mut writer, GroupId::zero(), append(index, 1000)));
    assert_eq!(files(folder.path()).len(), 5);
    (folder, writer)
}

#[test]
fn random_changes_are_read_back_and_an_idle_member_does_not_pin_the_log() {
    let (random, (folder, mut writer)) = (Random::from_seed(1), filled());
    let idle = [StoredChange::Member(Box::new(new_member()))].into_iter();
    let idle = idle.chain((0..10).map(|index| append(index, 1000)));
    let mut model =
        StoredMembers::replay(vec![(0, idle.map(|change| (GroupId::zero(), change)).collect())]);
    for step in 0..1500 {
        let group = GroupId::from_bytes([1 + random.below(3) as u8; 32]);
        let last = model.0.get(&group).map(|slot| slot.member.last_index());
        let change = match (last, random.below(40)) {
            (None, _) => StoredChange::Member(Box::new(new_member())),
            (_, 0) => StoredChange::Remove,
            (_, 1) => StoredChange::Start { nonce: step },
            (_, 2) => StoredChange::Vote { term: step, candidate: Default::default() },
            (Some(Some(last)), 3) => StoredChange::TruncateAfter(last.checked_sub(2)),
            (Some(Some(index)), 4..10) => StoredChange::Snapshot(StoredSnapshot {
                usage: Default::default(),
                file: step,
                index,
                hash: [0; 32],
                meta: Bytes::new(),
            }),
            (Some(last), _) => append(last.map_or(0, |last| last + 1), 500),
        };
        // A clone would share the contents, which the store evicts.
        model.apply(
            0,
            group,
            crate::schema::decode(&crate::schema::encode(&change).unwrap()).unwrap(),
        );
        commit(&mut writer, group, change);
        if step % 13 == 0 {
            writer = open(folder.path());
            assert_eq!(members(&writer.members.lock()), members(&model), "step {step}");
            let bytes: u64 =
                files(folder.path()).iter().map(|file| file.metadata().unwrap().len()).sum();
            assert!(bytes < 30 * segment_bytes(&Disk::Real) as u64, "{bytes} bytes at step {step}");
        }
    }
    assert_eq!(last_index(&writer), Some(9));
}

#[test]
fn changed_shortened_or_missing_file_is_named_and_loses_nothing_if_it_is_a_head() {
    let (folder, _) = filled();
    for file in files(folder.path()) {
        let (whole, is_log) = (fs::read(&file).unwrap(), file.extension() == Some("log".as_ref()));
        let assert_named = || {
            let log = WalContent::read(&real(folder.path())).unwrap();
            assert_eq!(log.damage.is_empty() && log.batches.len() == 11, !is_log);
            match log.damage.into_iter().map(|(_, error)| error).chain(log.head_defect).next() {
                Some(StorageError::Damaged { path, .. }) => assert_eq!(path, file),
                other => panic!("{}: {other:?}", file.display()),
            }
        };
        for at in (0..70).chain((70..whole.len()).rev().step_by(41)) {
            let mut changed = whole.clone();
            changed[at] ^= 0x40;
            for damaged in [&changed[..], &whole[..at]] {
                fs::write(&file, damaged).unwrap();
                assert_named();
            }
        }
        fs::remove_file(&file).unwrap();
        // The formats 1 to 3 have no copy.
        if !file.ends_with("head.copy") {
            assert_named();
        }
        fs::write(&file, whole).unwrap();
    }
    assert_eq!(last_index(&open(folder.path())), Some(9));
}

#[test]
fn damaged_head_is_mended_by_the_next_write() {
    let (folder, _) = filled();
    for (index, name) in [(10, "head"), (11, "head.copy")] {
        fs::write(folder.path().join(name), [7; 1000]).unwrap();
        commit(&mut open(folder.path()), GroupId::zero(), append(index, 40));
        assert_eq!(WalContent::read(&real(folder.path())).unwrap().head_defect, None);
    }
    assert_eq!(last_index(&open(folder.path())), Some(11));
}

#[test]
fn damaged_log_is_set_aside_unchanged_and_its_groups_are_marked() {
    let (folder, _) = filled();
    let segment = files(folder.path()).remove(1);
    fs::write(&segment, "damaged").unwrap();
    let contents = |folder| files(folder).into_iter().map(|file| fs::read(file).unwrap()).collect();
    let before: Vec<_> = contents(folder.path());
    assert!(open(folder.path()).members.lock().0.is_empty());
    let aside = folder.path().join("0000000000000001.damaged");
    assert_eq!(contents(&aside), before);
    let losses = Vec::from_iter(damage::read_losses(&real(folder.path())).unwrap());
    let [(0, StorageError::Damaged { path, .. })] = &losses[..] else { panic!("{losses:?}") };
    assert_eq!(*path, aside.join(segment.file_name().unwrap()));
}

#[test]
fn interrupted_batch_is_dropped_and_overwritten() {
    let (folder, mut writer) = filled();
    let [.., segment, head, _] = &files(folder.path())[..] else { unreachable!() };
    let (synced, old_head) = (fs::read(segment).unwrap().len(), fs::read(head).unwrap());
    commit(&mut writer, GroupId::zero(), append(10, 600));
    let whole = fs::read(segment).unwrap();
    for (cut, zeros) in (synced..whole.len()).flat_map(|cut| [(cut, 0), (cut, SECTOR)]) {
        if zeros > 0 && cut != synced && cut % SECTOR != 0 {
            continue;
        }
        fs::write(head, &old_head).unwrap();
        fs::write(segment, [&whole[..cut], &vec![0; zeros]].concat()).unwrap();
        let mut writer = open(folder.path());
        assert_eq!(last_index(&writer), Some(9));
        if cut % 32 == 0 {
            commit(&mut writer, GroupId::zero(), append(10, 600));
            assert_eq!(fs::read(segment).unwrap(), whole);
        }
    }
}

#[test]
fn damage_beyond_a_head_that_lags_is_no_interrupted_write() {
    let (folder, mut writer) = filled();
    let [.., segment, head, _] = &files(folder.path())[..] else { unreachable!() };
    let (synced, old_head) = (fs::read(segment).unwrap().len(), fs::read(head).unwrap());
    (10..12).for_each(|index| commit(&mut writer, GroupId::zero(), append(index, 600)));
    fs::write(head, old_head).unwrap();
    let whole = fs::read(segment).unwrap();
    let (mut flipped, mut zeroed) = (whole.clone(), whole);
    *flipped.last_mut().unwrap() ^= 1;
    zeroed[synced..synced.next_multiple_of(SECTOR)].fill(0);
    for damaged in [flipped, zeroed] {
        fs::write(segment, damaged).unwrap();
        assert_eq!(WalContent::read(&real(folder.path())).unwrap().damage.len(), 1);
    }
}

#[test]
fn batches_beyond_a_head_that_lags_are_read() {
    let (folder, mut writer) = filled();
    let head = folder.path().join("head");
    let old = fs::read(&head).unwrap();
    (10..20).for_each(|index| commit(&mut writer, GroupId::zero(), append(index, 1000)));
    fs::write(head, old).unwrap();
    assert_eq!(last_index(&open(folder.path())), Some(19));
}

#[test]
fn a_later_format_is_refused_with_both_versions() {
    let (folder, _) = filled();
    let path = folder.path().join("head");
    let mut head = fs::read(&path).unwrap();
    head.truncate(head.len() - CHECKSUM_BYTES);
    head[8] = 7;
    head.extend(checksum(0, &head));
    fs::write(&path, head).unwrap();
    let refusal = block_on_real(DiskWriter::open(real(folder.path()), owner())).unwrap_err();
    assert_eq!(refusal, StorageError::FormatVersion { path, stored: 7, supported: 6 });
}

#[test]
fn a_commit_counts_only_for_an_entry_that_is_stored() {
    let (_folder, mut writer) = filled();
    for (term, index, committed) in [(2, 5, None), (1, 10, None), (1, 5, Some(5)), (1, 3, Some(5))]
    {
        commit(&mut writer, GroupId::zero(), StoredChange::Commit { term, index });
        assert_eq!(writer.members.lock().0[&GroupId::zero()].member.committed, committed);
    }
}

#[test]
fn mark_refutes_an_older_copy_after_any_number_of_starts() {
    let mut member = new_member();
    member.history.start(1);
    let stopped = member.clone();
    member.history.start(2);
    let running = member.clone();
    member.history.count_write();
    let marks = vec![(member.id, member.history.mark().unwrap())];
    let testimony = Testimony { marks, ..Testimony::default() };
    for (mut copy, is_old) in [(stopped, true), (running, true), (member, false)] {
        for nonce in 3..10 {
            assert_eq!(testimony.refutes(&copy), is_old);
            copy.history.start(nonce);
            copy.history.count_write();
        }
    }
}

#[test]
fn a_leader_refutes_a_member_that_lacks_what_it_acknowledged_in_that_term() {
    let mut member = filled().1.members.lock().0[&GroupId::zero()].member.clone();
    member.vote = Some((2, member.id));
    for (term, index, is_refuted) in [(2, 9, false), (2, 10, true), (3, 1, true), (1, 50, false)] {
        let testimony =
            Testimony { marks: Vec::new(), acknowledged: vec![(member.id, term, index)] };
        assert_eq!(testimony.refutes(&member), is_refuted);
    }
}

#[test]
fn a_snapshot_is_read_whole_and_is_a_leftover_until_the_log_names_it() {
    let ((folder, mut writer), bytes) = (filled(), Random::from_seed(1).bytes::<1000>());
    let snapshot = StoredSnapshot {
        usage: Default::default(),
        file: 7,
        index: 5,
        hash: blake3::hash(&bytes).into(),
        meta: Bytes::new(),
    };
    let store = real(folder.path());
    block_on_real(write_whole(&snapshot, &store, &bytes)).unwrap();
    assert_eq!(read_whole(&snapshot, &store).unwrap(), bytes[..]);
    assert_eq!(open(folder.path()).leftovers, [snapshot.path(&store)]);
    commit(&mut writer, GroupId::zero(), StoredChange::Snapshot(snapshot));
    assert!(open(folder.path()).leftovers.is_empty());
}

#[tokio::test]
async fn scrub_deletes_only_the_snapshots_that_no_change_can_name() {
    let group = GroupId::from("scrubbed");
    let dir = tempdir().unwrap();
    let store = open_store(dir.path()).await;
    store.start(group, Some(new_member())).await.unwrap();
    let write = async || {
        let empty = Blob::default();
        store.write_snapshot(1, Bytes::new(), empty.hash(), empty, Bytes::new()).await.unwrap().0
    };
    let snapshots = [write().await, write().await, write().await];
    let paths = snapshots.each_ref().map(|snapshot| snapshot.path(&store.folder));
    let [named, _pending, abandoned] = snapshots;
    drop(abandoned);
    store.write(group, vec![StoredChange::Snapshot(named)]).await.unwrap();
    for time_us in [1, 2] {
        store.scrub(group, time_us).await.unwrap();
    }
    assert_eq!(paths.map(|path| path.exists()), [true, true, false]);

    // For another member the same scrub deletes snapshots again, and keeps a later backup.
    let backup = store.keep_backup(Default::default(), vec![7].into()).await.unwrap();
    let snapshot = write().await.path(&store.folder);
    let rewritten = store.folder.file(super::folder::number_of(&group), "rewritten");
    std::fs::write(rewritten, u64::MAX.to_le_bytes()).unwrap();
    store.scrub(group, 2).await.unwrap();
    assert_eq!((snapshot.exists(), backup.exists()), (false, true));
}

#[tokio::test]
async fn files_of_one_group_are_written_at_the_same_time() {
    let directory = tempdir().unwrap();
    let store = open_store(directory.path()).await;
    let group = GroupId::zero();
    let _log = store.start(group, Some(new_member())).await.unwrap();

    for round in 0..20 {
        let (name, notes) = (format!("name {round}"), Bytes::from(format!("notes {round}")));
        let (named, noted) = tokio::join!(
            store.store_name(&group, &name),
            store.store_membership(&group, notes.clone())
        );
        named.and(noted).unwrap();
        assert_eq!(store.membership_of(&group).unwrap(), notes);
    }
}
