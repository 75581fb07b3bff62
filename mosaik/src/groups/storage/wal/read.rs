//! Reads the write-ahead log, as far as its files are sound. It blocks, and writes nothing.

use std::{io, path::Path};

use super::{
    SEGMENT,
    batch::{BatchRead, SegmentBytes},
    batch_region,
    chain::{self, BatchLink},
    head::{HEAD_FILES, WalHead},
    segment_bytes,
};
use crate::{
    groups::{
        storage::{
            change::{GroupChange, decode_batch},
            folder::{FOLDER, StoreFolder, is_absent},
            parallel,
            snapshots::SNAPSHOT,
        },
        types::{encryption::Encryption, error::storage::StorageError},
    },
    system::{
        disk::{Disk, SECTOR, is_unreadable},
        encryption::Cipher,
    },
    tickets::EpochsByName,
};

#[cfg(any(test, feature = "faults"))]
use crate::test_hooks::faults::{Fault, is_present};

/// The content of a write-ahead log.
#[derive(Debug, Default)]
pub(in crate::groups::storage) struct WalContent {
    /// `None` if the log is new, or both files are damaged.
    pub(in crate::groups::storage) head: Option<WalHead>,
    /// The defect of one of the head's two files. It loses nothing, and the next write mends it.
    pub(in crate::groups::storage) head_defect: Option<StorageError>,
    /// The positions of the segments, in ascending order.
    pub(super) segments: Vec<u64>,
    /// The valid batches, each at its position.
    pub(in crate::groups::storage) batches: Vec<(u64, Vec<GroupChange>)>,
    /// The positions at which batches are lost, each with the defect.
    pub(in crate::groups::storage) damage: Vec<(u64, StorageError)>,
    /// The position after the last valid batch.
    pub(super) end: u64,
    /// The bytes before `end` that may be only in the kernel's cache.
    pub(super) unsynced: Vec<u8>,
    /// In an encrypted log: the place of each valid batch, and the epochs in the last.
    pub(super) links: Vec<BatchLink>,
    pub(in crate::groups::storage) epochs: EpochsByName,
}

impl WalContent {
    /// Fails if the folder has a key, and the log has another or none. Without the key of an encrypted
    /// log, it verifies only the checksums, and finds no changes.
    pub(in crate::groups::storage) fn read(folder: &StoreFolder) -> Result<Self, StorageError> {
        let mut content = Self { segments: folder.numbers(SEGMENT)?, ..Self::default() };
        let [head, copy] = HEAD_FILES.map(|name| read_head(folder, name));
        let missing = || StorageError::damaged(&folder.path.join(HEAD_FILES[0]), "it is missing");

        match (head?, copy?) {
            (Ok(Some(head)), copy) => {
                content.head = Some(head);
                content.head_defect = copy.err();
            }
            (head, Ok(Some(copy))) => {
                content.head = Some(copy);
                content.head_defect = Some(head.err().unwrap_or_else(missing));
            }
            (Ok(None), Ok(None))
                if content.segments.is_empty() && folder.numbers(SNAPSHOT)?.is_empty() => {}
            (head, _) => content.damage.push((0, head.err().unwrap_or_else(missing))),
        }

        let key = folder.encryption.cipher().zip(content.head);
        if let Some((_, head)) = key {
            folder.encryption.check_key(&folder.path, head.fingerprint())?;
        }

        content.read_segments(folder)?;
        if let Some((cipher, head)) = key
            && content.damage.is_empty()
        {
            content.damage.extend(content.find_broken_link(folder, cipher, &head));
        }
        Ok(content)
    }

    /// Returns the first place at which sound batches and the head are not of one history.
    fn find_broken_link(
        &self,
        folder: &StoreFolder,
        cipher: &Cipher,
        head: &WalHead,
    ) -> Option<(u64, StorageError)> {
        let defect = "it is of another copy of the log, or was changed";

        // After a purge only the head vouches for the beginning.
        let mut last = match self.links.first() {
            Some(first) if first.position > 0 => first.previous,
            _ => chain::first_tag(&head.owner),
        };
        let mut before_head = last;
        for link in &self.links {
            if link.previous != last {
                let segment = self.segments.iter().rfind(|start| **start <= link.position);
                let path = folder.file(segment.copied().unwrap_or(0), SEGMENT);
                // What is missing is the batch before this one.
                return Some((
                    link.position.saturating_sub(1),
                    StorageError::damaged(&path, defect),
                ));
            }
            last = link.tag;
            if link.position < head.end {
                before_head = last;
            }
        }

        let is_of_log = head.key.is_some_and(|(_, mac)| mac == head.mac(cipher, &before_head));
        (!is_of_log).then(|| (0, StorageError::damaged(&folder.path.join(HEAD_FILES[0]), defect)))
    }

    /// Adds a batch whose checksum is right, and evicts its long contents. Its body begins at `offset` of the
    /// segment at `start`. Returns `None` if it is damaged nonetheless.
    fn add_batch(
        &mut self,
        folder: &StoreFolder,
        head: Option<&WalHead>,
        position: u64,
        (start, offset): (u64, usize),
        body: &mut [u8],
    ) -> Option<()> {
        let (link, encoded) = match folder.encryption.cipher() {
            Some(cipher) => {
                let (link, epochs, changes) = chain::decrypt(cipher, position, body)?;
                (Some((link, epochs)), changes)
            }
            None if head.is_some_and(|head| head.key.is_some()) => (None, &[][..]),
            None => (None, &*body),
        };

        let (changes, contents) = decode_batch(encoded)?;
        if !contents.0.is_empty() {
            let changes_len = encoded.len();
            contents.set_stored(batch_region(folder, start, position, offset, body)?, changes_len);
            contents.evict();
        }

        if let Some((link, epochs)) = link {
            self.links.push(link);
            self.epochs = epochs;
        }
        self.batches.push((position, changes));
        Some(())
    }

    fn read_segments(&mut self, folder: &StoreFolder) -> Result<(), StorageError> {
        let first = self.head.map(|head| head.first).or(self.segments.first().copied());
        self.end = first.unwrap_or(0);
        self.segments.retain(|start| *start >= self.end);

        // A segment is created only once the one before is synced.
        let synced = self.head.map(|head| head.end).max(self.segments.last().copied()).unwrap_or(0);
        let read = |start: &u64| read_segment(folder, *start, synced, self.head.as_ref());
        let segments = parallel::map(self.segments.iter(), read);

        for (start, segment) in self.segments.clone().into_iter().zip(segments) {
            let segment = segment?;
            self.check_reaches(folder, start);
            self.batches.extend(segment.batches);
            self.damage.extend(segment.damage);
            self.links.extend(segment.links);
            self.epochs.extend(segment.epochs);
            self.end = segment.end;
            self.unsynced = segment.unsynced;
        }
        self.check_reaches(folder, synced);
        Ok(())
    }

    /// Records a missing segment if the log so far ends before `position` without a known cause.
    fn check_reaches(&mut self, folder: &StoreFolder, position: u64) {
        if self.end < position && self.damage.last().is_none_or(|(at, _)| *at != self.end) {
            let missing = StorageError::damaged(&folder.file(self.end, SEGMENT), "it is missing");
            self.damage.push((self.end, missing));
        }
    }
}

/// Fails if the log in a data directory is of another storage key. It changes nothing.
pub(crate) fn check_storage_key(
    data_dir: &Path,
    encryption: &Encryption,
) -> Result<(), StorageError> {
    let folder = StoreFolder::new(Disk::Real, &data_dir.join(FOLDER), encryption.clone());
    let head = HEAD_FILES.into_iter().find_map(|name| read_head(&folder, name).ok()?.ok()?);
    head.map_or(Ok(()), |head| encryption.check_key(&folder.path, head.fingerprint()))
}

/// Reads one of the head's files. The inner error is damage; the outer one keeps the log closed.
fn read_head(
    folder: &StoreFolder,
    name: &str,
) -> Result<Result<Option<WalHead>, StorageError>, StorageError> {
    let path = folder.path.join(name);
    match folder.disk.read(&path).map(|bytes| WalHead::decode(&path, &bytes)) {
        Ok(Err(error @ StorageError::FormatVersion { .. })) => Err(error),
        Ok(decoded) => Ok(decoded.map(Some)),
        Err(error) if is_absent(&error) => Ok(Ok(None)),
        Err(error) if is_unreadable(&error) => {
            Ok(Err(StorageError::damaged(&path, error.to_string())))
        }
        Err(error) => Err(StorageError::io(&path)(error)),
    }
}

/// Reads a file of this size. Unreadable sectors are filled with ones, and so count as damage.
fn read_around_bad_sectors(
    size: usize,
    mut read_at: impl FnMut(usize, &mut [u8]) -> io::Result<()>,
) -> io::Result<Vec<u8>> {
    let mut bytes = vec![0; size];
    if read_at(0, &mut bytes).is_err() {
        for (at, sector) in bytes.chunks_mut(SECTOR).enumerate() {
            match read_at(at * SECTOR, sector) {
                Err(error) if is_unreadable(&error) => sector.fill(1),
                read => read?,
            }
        }
    }
    Ok(bytes)
}

/// Reads one segment. Without a head, `plain_end` is unknown, and both kinds of batches are tried.
fn read_segment(
    folder: &StoreFolder,
    start: u64,
    synced: u64,
    head: Option<&WalHead>,
) -> Result<WalContent, StorageError> {
    let plain_end = head.map(|head| head.plain_end);
    let path = folder.file(start, SEGMENT);
    let bytes = folder.disk.open(&path).and_then(|mut file| {
        read_around_bad_sectors(file.size()?, |offset, bytes| file.read_at(offset, bytes))
    });
    let mut bytes = bytes.map_err(StorageError::io(&path))?;

    // The copy comes first, since batches are decrypted in place.
    let unsynced = usize::try_from(synced - start).ok().and_then(|from| bytes.get(from..));
    let unsynced = unsynced.unwrap_or_default().to_vec();
    let mut content = WalContent { unsynced, ..WalContent::default() };
    let mut offset = 0;
    while offset < segment_bytes(&folder.disk) {
        let position = start + offset as u64;
        let segment = SegmentBytes { start, bytes: &bytes };
        let read = match plain_end.is_none_or(|end| position < end) {
            true => segment.plain_batch(offset),
            false => segment.batch(offset),
        };
        let read = match read {
            BatchRead::Unwritten if plain_end.is_none() => segment.batch(offset),
            read => read,
        };

        if let BatchRead::Whole { body, end } = &read
            && content
                .add_batch(folder, head, position, (start, body.start), &mut bytes[body.clone()])
                .is_some()
        {
            offset = *end;
            continue;
        }

        #[cfg(any(test, feature = "faults"))]
        let read = if is_present(Fault::DropsDamagedBatch) { BatchRead::Unwritten } else { read };
        // A batch is written only once the one before is synced.
        let next = SegmentBytes { start, bytes: &bytes }.next_header(offset);
        if read != BatchRead::Unwritten || position < synced || next.is_some() {
            let reason = format!("the data at byte {offset} is cut off or changed");
            content.damage.push((position, StorageError::damaged(&path, reason)));
        }
        let Some(next) = next else { break };
        offset = next;
    }

    content.end = start + offset as u64;
    content.unsynced.truncate(content.end.saturating_sub(synced) as usize);
    Ok(content)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    #[cfg_attr(not(unix), ignore = "needs Unix")]
    fn bad_sector_is_filled_and_any_other_error_returned() {
        let read = |errno| {
            read_around_bad_sectors(3 * SECTOR, |offset, bytes| {
                bytes.fill(7);
                let is_bad = (offset..offset + bytes.len()).contains(&SECTOR);
                if is_bad { Err(io::Error::from_raw_os_error(errno)) } else { Ok(()) }
            })
        };
        assert_eq!(read(5).unwrap(), [[7; SECTOR], [1; SECTOR], [7; SECTOR]].concat());
        assert_eq!(read(13).unwrap_err().kind(), io::ErrorKind::PermissionDenied);
    }
}
