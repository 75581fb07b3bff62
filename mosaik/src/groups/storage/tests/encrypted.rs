//! An encrypted store against a host that changes its files and repairs their checksums.

use super::*;
use crate::{
    groups::storage::wal::batch::{BatchRead, SegmentBytes, header},
    system::encryption::StorageKey,
};

const MARKER: &[u8] = b"a secret value";

pub(super) fn with_key(seed: u8) -> Encryption {
    Encryption { key: Some(StorageKey::new([seed; 32])), ..Encryption::default() }
}

fn try_open(folder: &Path, encryption: Encryption) -> Result<DiskWriter, StorageError> {
    block_on_real(DiskWriter::open(StoreFolder::new(Disk::Real, folder, encryption), owner()))
}

fn entry(index: u64, version: u8, bytes: usize) -> StoredChange {
    let content = [MARKER, &vec![version; bytes]].concat().into();
    StoredChange::Append([(1, index, 1, content).into()].into())
}

/// Writes entries of this version and size after those that the store has.
fn extend(folder: &Path, encryption: Encryption, count: u64, (version, bytes): (u8, usize)) {
    let mut writer = try_open(folder, encryption).unwrap();
    if writer.members.lock().0.is_empty() {
        commit(&mut writer, GroupId::zero(), StoredChange::Member(Box::new(new_member())));
    }

    let first = last_index(&writer).map_or(0, |last| last + 1);
    for index in first..first + count {
        commit(&mut writer, GroupId::zero(), entry(index, version, bytes));
    }
}

fn is_damaged(folder: &Path) -> bool {
    let read = WalContent::read(&StoreFolder::new(Disk::Real, folder, with_key(1)));
    read.map_or(true, |log| !log.damage.is_empty())
}

fn copy_of(folder: &Path) -> TempDir {
    let copy = tempdir().unwrap();
    for file in files(folder) {
        fs::copy(&file, copy.path().join(file.file_name().unwrap())).unwrap();
    }
    copy
}

#[test]
fn wrong_missing_or_added_key_is_refused_and_sets_nothing_aside() {
    let (encrypted, plain) = (tempdir().unwrap(), tempdir().unwrap());
    extend(encrypted.path(), with_key(1), 3, (0, 10));
    extend(plain.path(), Encryption::default(), 3, (0, 10));
    let shows_marker = |folder: &TempDir| {
        let mut contents = files(folder.path()).into_iter().map(|file| fs::read(file).unwrap());
        contents.any(|bytes| bytes.windows(MARKER.len()).any(|window| window == MARKER))
    };
    assert!(shows_marker(&plain) && !shows_marker(&encrypted));

    let refusal = |folder: &TempDir, encryption| try_open(folder.path(), encryption).unwrap_err();
    std::assert_matches!(refusal(&encrypted, with_key(2)), StorageError::OtherKey { .. });
    std::assert_matches!(
        refusal(&encrypted, Encryption::default()),
        StorageError::KeyMissing { .. }
    );
    std::assert_matches!(refusal(&plain, with_key(1)), StorageError::NotEncrypted { .. });
    assert_eq!(last_index(&try_open(encrypted.path(), with_key(1)).unwrap()), Some(2));
    assert_eq!(last_index(&open(plain.path())), Some(2));
}

#[test]
fn changed_byte_of_a_batch_is_damage_though_its_checksum_is_repaired() {
    let folder = tempdir().unwrap();
    extend(folder.path(), with_key(1), 1, (0, 10));
    let path = files(folder.path()).remove(0);
    let whole = fs::read(&path).unwrap();
    let BatchRead::Whole { body, end } = SegmentBytes { start: 0, bytes: &whole }.batch(0) else {
        panic!("the log has no batch");
    };

    let from = body.start;
    for at in body {
        let mut changed = whole.clone();
        changed[at] ^= 1;
        let repaired = header(0, 0, &changed[from..end]);
        changed[..from].copy_from_slice(&repaired);
        fs::write(&path, changed).unwrap();
        assert!(is_damaged(folder.path()), "byte {at}");
    }
}

#[test]
fn files_of_two_histories_are_damage_unless_they_make_up_one() {
    let one = tempdir().unwrap();
    extend(one.path(), with_key(1), 1, (0, 1000));
    let other = copy_of(one.path());
    extend(one.path(), with_key(1), 9, (1, 1000));
    extend(other.path(), with_key(1), 9, (2, 1000));

    // The copy of the head is read only in place of a damaged head.
    let mut names = files(one.path());
    assert_eq!(names.pop().unwrap().file_name().unwrap(), "head.copy");
    for taken in 0..1 << names.len() {
        let mixed = copy_of(one.path());
        for (_, file) in names.iter().enumerate().filter(|(at, _)| taken >> at & 1 == 1) {
            let name = file.file_name().unwrap();
            fs::copy(other.path().join(name), mixed.path().join(name)).unwrap();
        }
        let is_of_one = taken == 0 || taken == (1 << names.len()) - 1;
        assert_eq!(is_damaged(mixed.path()), !is_of_one, "{taken:b}");
    }
}

#[test]
fn head_that_hides_the_first_segment_is_damage() {
    let folder = tempdir().unwrap();
    extend(folder.path(), with_key(1), 10, (0, 1000));
    let second = real(folder.path()).numbers("log").unwrap()[1];

    let path = folder.path().join("head");
    let mut head = fs::read(&path).unwrap();
    head.truncate(head.len() - CHECKSUM_BYTES);
    head[44..52].copy_from_slice(&second.to_le_bytes());
    head.extend(checksum(0, &head));
    fs::write(&path, head).unwrap();
    assert!(is_damaged(folder.path()));
}

#[test]
fn epochs_outlast_purges_and_runs_that_know_no_policy() {
    let folder = tempdir().unwrap();
    let governed = with_key(1);
    governed.epochs.raise("images", 7);
    extend(folder.path(), governed, 1, (0, 10));

    let mut writer = try_open(folder.path(), with_key(1)).unwrap();
    for index in 1..40 {
        commit(&mut writer, GroupId::zero(), entry(index, 0, 1000));
        commit(&mut writer, GroupId::zero(), StoredChange::TruncateAfter(Some(0)));
    }
    assert!(real(folder.path()).numbers("log").unwrap()[0] > 0, "nothing was purged");

    let restarted = with_key(1);
    try_open(folder.path(), restarted.clone()).unwrap();
    assert_eq!(restarted.epochs.all(), [("images".to_owned(), 7)].into());
}

#[test]
fn snapshot_and_small_file_open_only_under_their_own_names() {
    let directory = tempdir().unwrap();
    let folder = StoreFolder::new(Disk::Real, directory.path(), with_key(1));
    for size in [0, 1, 1024, 5000] {
        let bytes = Bytes::from(vec![7; size]);
        let hash = blake3::hash(&bytes).into();
        let [one, other] = [1, 2].map(|file| StoredSnapshot {
            usage: Default::default(),
            file,
            index: 5,
            hash,
            meta: Bytes::new(),
        });
        block_on_real(write_whole(&one, &folder, &bytes)).unwrap();
        block_on_real(one.write_provenance(&folder, MARKER)).unwrap();
        assert_eq!(read_whole(&one, &folder).unwrap(), bytes);
        assert_eq!(one.read_provenance(&folder).unwrap(), MARKER);

        fs::copy(one.path(&folder), other.path(&folder)).unwrap();
        fs::copy(one.provenance_path(&folder), other.provenance_path(&folder)).unwrap();
        assert!(read_whole(&other, &folder).is_err() && other.read_provenance(&folder).is_err());
        assert!(read_whole(&StoredSnapshot { hash: [0; 32], ..one.clone() }, &folder).is_err());

        fs::write(one.path(&folder), &bytes).unwrap();
        std::assert_matches!(read_whole(&one, &folder), Err(StorageError::Damaged { .. }));
    }
}
