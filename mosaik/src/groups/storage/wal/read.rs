//! Reads the write-ahead log, as far as its files are sound. It blocks, and writes nothing.

use std::io;

use super::{
    SEGMENT,
    batch::{BatchRead, SegmentBytes},
    head::{HEAD_FILES, WalHead},
    segment_bytes,
};
use crate::{
    groups::{
        storage::{
            change::{GroupChange, decode_batch},
            folder::{StoreFolder, is_absent},
            parallel,
            snapshots::SNAPSHOT,
        },
        types::error::storage::StorageError,
    },
    system::disk::{SECTOR, is_unreadable},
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
}

impl WalContent {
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

        content.read_segments(folder)?;
        Ok(content)
    }

    fn read_segments(&mut self, folder: &StoreFolder) -> Result<(), StorageError> {
        let first = self.head.map(|head| head.first).or(self.segments.first().copied());
        self.end = first.unwrap_or(0);
        self.segments.retain(|start| *start >= self.end);

        // A segment is created only once the one before is synced.
        let synced = self.head.map(|head| head.end).max(self.segments.last().copied()).unwrap_or(0);
        let plain_end = self.head.map(|head| head.plain_end);
        let read = |start: &u64| read_segment(folder, *start, synced, plain_end);
        let segments = parallel::map(self.segments.iter(), read);

        for (start, segment) in self.segments.clone().into_iter().zip(segments) {
            let segment = segment?;
            self.check_reaches(folder, start);
            self.batches.extend(segment.batches);
            self.damage.extend(segment.damage);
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
    plain_end: Option<u64>,
) -> Result<WalContent, StorageError> {
    let path = folder.file(start, SEGMENT);
    let bytes = folder.disk.open(&path).and_then(|mut file| {
        read_around_bad_sectors(file.size()?, |offset, bytes| file.read_at(offset, bytes))
    });
    let bytes = bytes.map_err(StorageError::io(&path))?;
    let segment = SegmentBytes { start, bytes: &bytes };

    let mut content = WalContent::default();
    let mut offset = 0;
    while offset < segment_bytes(&folder.disk) {
        let position = start + offset as u64;
        let read = match plain_end.is_none_or(|end| position < end) {
            true => segment.plain_batch(offset),
            false => segment.batch(offset),
        };
        let read = match read {
            BatchRead::Unwritten if plain_end.is_none() => segment.batch(offset),
            read => read,
        };

        if let BatchRead::Whole { body, end } = read
            && let Some(changes) = decode_batch(body)
        {
            content.batches.push((position, changes));
            offset = end;
            continue;
        }

        #[cfg(any(test, feature = "faults"))]
        let read = if is_present(Fault::DropsDamagedBatch) { BatchRead::Unwritten } else { read };
        // A batch is written only once the one before is synced.
        let next = segment.next_header(offset);
        if read != BatchRead::Unwritten || position < synced || next.is_some() {
            let reason = format!("the data at byte {offset} is cut off or changed");
            content.damage.push((position, StorageError::damaged(&path, reason)));
        }
        let Some(next) = next else { break };
        offset = next;
    }

    content.end = start + offset as u64;
    content.unsynced = bytes[offset - content.end.saturating_sub(synced) as usize..offset].to_vec();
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
