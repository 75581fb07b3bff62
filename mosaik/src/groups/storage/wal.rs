//! The write-ahead log: checksummed batches in segment files. All its methods block.
//!
//! A position counts the bytes that were ever written. A segment is named by the position of its
//! first byte, so a missing or shortened one leaves a gap.

use std::{
    collections::VecDeque,
    fs::{self, File},
    io::{self, BufReader, Read, Seek, SeekFrom, Write},
    path::{Path, PathBuf},
};

use super::{
    StorageError, disk_step,
    head::{CHECKSUM_BYTES, WalHead, checksum},
    parallel,
};
use crate::{id::PeerId, system::files};

/// The size from which a segment takes no further batch.
pub(super) const SEGMENT_BYTES: u64 = if cfg!(test) { 4 << 10 } else { 8 << 20 };
/// The size of a batch's header: the length of its body, and the checksum.
const HEADER_BYTES: u64 = 8 + CHECKSUM_BYTES as u64;
/// A segment of at least this size is extended by as many zeros ahead of small batches. An fsync is
/// faster if the file has not grown.
const PADDING_BYTES: u64 = if cfg!(test) { 1 << 10 } else { 512 << 10 };
const HEAD_FILE: &str = "head";
const SEGMENT: &str = "log";

#[derive(Debug)]
pub(super) struct Wal {
    folder: PathBuf,
    head: WalHead,
    /// The positions of the segments, in ascending order.
    segments: VecDeque<u64>,
    /// The head and the last segment, from the first write until one fails.
    files: Option<(File, File)>,
    /// The length to which the open segment was padded.
    padded: u64,
}

impl Wal {
    /// Reads the log, and returns it with its batches and their positions. `decode` returns `None` for
    /// a malformed batch. Writes nothing.
    pub(super) fn open<B: Send>(
        folder: &Path,
        owner: PeerId,
        decode: fn(&[u8]) -> Option<B>,
    ) -> Result<(Self, Vec<(u64, B)>), StorageError> {
        let mut segments = numbered_files(folder, SEGMENT)?;
        let path = folder.join(HEAD_FILE);
        let head = match fs::read(&path) {
            Ok(bytes) => WalHead::decode(&path, &bytes)?,
            Err(error) if !is_absent(&error) => return Err(StorageError::io(&path)(error)),
            Err(_)
                if segments.is_empty()
                    && numbered_files(folder, super::snapshots::SNAPSHOT)?.is_empty() =>
            {
                WalHead { owner, first: 0, end: 0 }
            }
            Err(_) => return Err(StorageError::damaged(&path, "it is missing")),
        };
        if head.owner != owner {
            return Err(StorageError::OtherNode { path: folder.to_owned(), owner: head.owner });
        }
        segments.retain(|start| *start >= head.first);
        let mut wal = Self {
            folder: folder.to_owned(),
            head,
            segments: segments.into(),
            files: None,
            padded: 0,
        };
        let batches = wal.read(decode)?;
        Ok((wal, batches))
    }

    /// Reads all segments, and moves the end of the log behind the last valid batch.
    fn read<B: Send>(
        &mut self,
        decode: fn(&[u8]) -> Option<B>,
    ) -> Result<Vec<(u64, B)>, StorageError> {
        let synced = self.head.end.max(self.segments.back().copied().unwrap_or(0));
        let read =
            parallel::map(self.segments.iter(), |start| self.read_segment(*start, synced, decode));
        let (mut end, mut batches) = (self.head.first, Vec::new());
        for (start, read) in self.segments.iter().zip(read) {
            if *start != end {
                break;
            }
            let (next, more) = read?;
            end = next;
            batches.extend(more);
        }
        if end < synced {
            return Err(StorageError::damaged(&self.segment(end), "it is missing"));
        }
        self.head.end = end;
        Ok(batches)
    }

    /// Returns the position after the segment's last valid batch, and its batches.
    fn read_segment<B>(
        &self,
        start: u64,
        synced: u64,
        decode: fn(&[u8]) -> Option<B>,
    ) -> Result<(u64, Vec<(u64, B)>), StorageError> {
        let (path, mut position) = (self.segment(start), start);
        let mut reader = BufReader::new(File::open(&path).map_err(StorageError::io(&path))?);
        let (mut body, mut batches) = (Vec::new(), Vec::new());
        while position - start < SEGMENT_BYTES {
            let is_whole =
                read_batch(&mut reader, position, &mut body).map_err(StorageError::io(&path))?;
            if !is_whole && position >= synced {
                break;
            }
            let Some(batch) = is_whole.then(|| decode(&body)).flatten() else {
                let reason = format!("the data at byte {} is cut off or changed", position - start);
                return Err(StorageError::damaged(&path, reason));
            };
            batches.push((position, batch));
            position += HEADER_BYTES + body.len() as u64;
        }
        Ok((position, batches))
    }

    /// Appends a batch and syncs it. Returns its position. After an error the log is unchanged.
    pub(super) fn append(&mut self, body: &[u8]) -> Result<u64, StorageError> {
        let position = self.head.end;
        let start = self.segments.back().copied().filter(|start| position - start < SEGMENT_BYTES);
        let start = start.unwrap_or(position);
        self.write(start, body).map_err(|error| StorageError::io(&self.segment(start))(error))?;
        Ok(position)
    }

    fn write(&mut self, start: u64, body: &[u8]) -> io::Result<()> {
        let (mut head_file, mut segment) = match self.files.take() {
            Some(files) if self.segments.back() == Some(&start) => files,
            _ => self.open_files(start)?,
        };
        let (folder, position) = (&self.folder, self.head.end);
        disk_step("before-append", folder)?;
        segment.write_all(
            &[&(body.len() as u64).to_le_bytes()[..], &checksum(position, body)].concat(),
        )?;
        disk_step("within-append", folder)?;
        segment.write_all(body)?;
        let used = position - start + HEADER_BYTES + body.len() as u64;
        if (self.padded.max(PADDING_BYTES)..SEGMENT_BYTES).contains(&used)
            && (body.len() as u64) < PADDING_BYTES / 16
        {
            self.padded = SEGMENT_BYTES.min(used + PADDING_BYTES);
            // The batch needs no padding, for which there may be no room.
            let _ = segment.write_all(&vec![0; (self.padded - used) as usize]);
            segment.seek(SeekFrom::Start(used))?;
        }
        disk_step("before-fsync", folder)?;
        segment.sync_data()?;
        disk_step("after-fsync", folder)?;
        // The head is not synced: after a power failure it may lag, which hides no batch.
        let head = WalHead { end: start + used, ..self.head };
        head_file.rewind()?;
        head_file.write_all(&head.encode())?;
        (self.head, self.files) = (head, Some((head_file, segment)));
        Ok(())
    }

    /// Opens the head and the segment at `start` for writing, and creates what is missing.
    fn open_files(&mut self, start: u64) -> io::Result<(File, File)> {
        let open = |path: PathBuf| files::options().create(true).write(true).open(path);
        match self.segments.back() {
            // A process that was killed may have left a whole batch that is not synced.
            Some(last) => open(self.segment(*last))?.sync_data()?,
            None => {
                files::create_dir(&self.folder)?;
                self.folder.parent().map_or(Ok(()), files::sync_dir)?;
                files::write(&self.folder.join(HEAD_FILE), &self.head.encode(), || Ok(()))?;
            }
        }
        let mut segment = open(self.segment(start))?;
        // Drops the remains of a write that failed or was interrupted.
        segment.set_len(self.head.end - start)?;
        self.padded = segment.seek(SeekFrom::End(0))?;
        files::sync_dir(&self.folder)?;
        if self.segments.back() != Some(&start) {
            self.segments.push_back(start);
        }
        Ok((open(self.folder.join(HEAD_FILE))?, segment))
    }

    /// Returns the size of all segments, in bytes.
    pub(super) fn size(&self) -> u64 {
        self.head.end - self.head.first
    }

    /// Returns the position after the oldest segment, unless that is the only one.
    pub(super) fn oldest_end(&self) -> Option<u64> {
        self.segments.get(1).copied()
    }

    /// Gives up the segments that end at or before `position`, and returns their files.
    pub(super) fn purge(&mut self, position: u64) -> io::Result<Vec<PathBuf>> {
        let count = self.segments.partition_point(|start| *start <= position).saturating_sub(1);
        let Some((head_file, _)) = self.files.as_mut().filter(|_| count > 0) else {
            return Ok(Vec::new());
        };
        disk_step("before-purge", &self.folder)?;
        let head = WalHead { first: self.segments[count], ..self.head };
        head_file.rewind()?;
        head_file.write_all(&head.encode())?;
        head_file.sync_data()?;
        self.head = head;
        disk_step("after-purge", &self.folder)?;
        Ok(self
            .segments
            .drain(..count)
            .map(|start| numbered_file(&self.folder, start, SEGMENT))
            .collect())
    }

    /// Returns the purged segments that a crash has left behind.
    pub(super) fn leftovers(&self) -> Result<Vec<PathBuf>, StorageError> {
        let mut starts = numbered_files(&self.folder, SEGMENT)?;
        starts.retain(|start| *start < self.head.first);
        if !starts.is_empty() {
            // The crash may have come before the head that gives them up was synced.
            let head = self.folder.join(HEAD_FILE);
            let synced = files::options().write(true).open(&head).and_then(|file| file.sync_data());
            synced.map_err(StorageError::io(&head))?;
        }
        Ok(starts.into_iter().map(|start| self.segment(start)).collect())
    }

    fn segment(&self, start: u64) -> PathBuf {
        numbered_file(&self.folder, start, SEGMENT)
    }
}

/// Reads the next batch into `body`. Returns false if there is no valid one.
fn read_batch(reader: &mut impl Read, position: u64, body: &mut Vec<u8>) -> io::Result<bool> {
    let (mut length, mut sum) = ([0; 8], [0; CHECKSUM_BYTES]);
    match reader.read_exact(&mut length).and_then(|()| reader.read_exact(&mut sum)) {
        Err(error) if error.kind() == io::ErrorKind::UnexpectedEof => return Ok(false),
        read => read?,
    }
    let length = u64::from_le_bytes(length);
    body.clear();
    reader.take(length).read_to_end(body)?;
    Ok(body.len() as u64 == length && checksum(position, body) == sum)
}

pub(super) fn numbered_file(folder: &Path, number: u64, extension: &str) -> PathBuf {
    folder.join(format!("{number:016x}.{extension}"))
}

/// Returns the numbers of the files with this extension, in ascending order.
pub(super) fn numbered_files(folder: &Path, extension: &str) -> Result<Vec<u64>, StorageError> {
    let entries = match fs::read_dir(folder) {
        Err(error) if is_absent(&error) => return Ok(Vec::new()),
        entries => entries.map_err(StorageError::io(folder))?,
    };
    let mut numbers = Vec::new();
    for entry in entries {
        let path = entry.map_err(StorageError::io(folder))?.path();
        let number = path.file_stem().and_then(|stem| u64::from_str_radix(stem.to_str()?, 16).ok());
        numbers.extend(number.filter(|number| path == numbered_file(folder, *number, extension)));
    }
    numbers.sort_unstable();
    Ok(numbers)
}

pub(super) fn is_absent(error: &io::Error) -> bool {
    matches!(error.kind(), io::ErrorKind::NotFound | io::ErrorKind::NotADirectory)
}
