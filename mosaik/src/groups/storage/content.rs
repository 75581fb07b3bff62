//! The contents of log entries. A long one stays in memory until it is synced and has left the node's cache.
//! From then on it is read from the write-ahead log.

use std::{
    collections::VecDeque,
    io,
    ops::Range,
    sync::{Arc, Weak},
};

use bytes::Bytes;
use serde::{Serialize, Serializer, ser::Error};

use super::region::FileRegion;
use crate::{
    groups::{replica::state::LogPayload, types::error::storage::StorageError},
    util::{blob::PartSource, sync::Mutex},
};

/// Shorter contents stay in memory, since their place on disk would take about as much of it.
const EVICTED_BYTES: usize = 256;

/// A copy is cheap.
#[derive(Clone, Debug)]
pub(crate) enum EntryContent {
    Kept(Bytes),
    Evictable(Arc<EvictableContent>),
}

/// A long payload, and the numbers in it that the Raft log needs at all times.
#[derive(derive_more::Debug)]
#[debug("{len} bytes")]
pub(crate) struct EvictableContent {
    pub(crate) len: usize,
    /// See [`LogPayload::indices`].
    pub(crate) indices: u64,
    /// See [`LogPayload::time_us`].
    pub(crate) time_us: u64,
    /// It has at least one of the two.
    copies: Mutex<ContentCopies>,
}

struct ContentCopies {
    cached: Option<Bytes>,
    /// The latest batch that holds the content, and the offset in it.
    stored: Option<(Arc<FileRegion>, usize)>,
}

impl EntryContent {
    /// The entries of results are kept, since a member looks through them when it starts.
    pub(crate) fn of_payload(payload: LogPayload) -> Self {
        if payload.0.len() < EVICTED_BYTES || payload.results_body().is_some() {
            return Self::Kept(payload.0);
        }

        Self::Evictable(Arc::new(EvictableContent {
            len: payload.0.len(),
            indices: payload.indices(),
            time_us: payload.time_us(),
            copies: Mutex::new(ContentCopies { cached: Some(payload.0), stored: None }),
        }))
    }

    /// Returns true if its only copy is known to be damaged.
    pub(super) fn is_lost(&self) -> bool {
        matches!(self, Self::Evictable(content) if content.is_damaged() && content.cached().is_none())
    }

    pub(crate) fn len(&self) -> usize {
        match self {
            Self::Kept(bytes) => bytes.len(),
            Self::Evictable(content) => content.len,
        }
    }
}

/// A content that is evicted is read first, which blocks.
impl Serialize for EntryContent {
    fn serialize<S: Serializer>(&self, out: S) -> Result<S::Ok, S::Error> {
        ContentReader::default().read(self).map_err(S::Error::custom)?.serialize(out)
    }
}

#[cfg(test)]
impl PartialEq for EntryContent {
    fn eq(&self, other: &Self) -> bool {
        let mut reader = ContentReader::default();
        reader.read(self).unwrap() == reader.read(other).unwrap()
    }
}

impl EvictableContent {
    pub(crate) fn cached(&self) -> Option<Bytes> {
        self.copies.lock().cached.clone()
    }

    /// Returns true once a read has found damage in its batch.
    pub(crate) fn is_damaged(&self) -> bool {
        self.copies.lock().stored.as_ref().is_some_and(|(batch, _)| batch.is_damaged())
    }

    fn evict(&self) {
        self.copies.lock().cached = None;
    }
}

impl PartSource for EvictableContent {
    fn read_part(&self, range: Range<usize>) -> io::Result<Bytes> {
        let content = ContentReader::default().read_evictable(self).map_err(io::Error::other)?;
        Ok(content.slice(range.start..))
    }

    fn is_stored(&self) -> bool {
        true
    }
}

/// The evictable contents in the changes of one batch, each with its offset.
#[derive(Debug, Default)]
pub(super) struct BatchContents(pub(super) Vec<(Arc<EvictableContent>, usize)>);

impl BatchContents {
    /// Records that the batch is stored. Its changes have `changes_len` bytes, and end the region.
    pub(super) fn set_stored(&self, batch: FileRegion, changes_len: usize) {
        let start = batch.len - changes_len;
        let batch = Arc::new(batch);
        for (content, offset) in &self.0 {
            content.copies.lock().stored = Some((batch.clone(), start + offset));
        }
    }

    /// Must follow [`Self::set_stored`].
    pub(super) fn evict(&self) {
        self.0.iter().for_each(|(content, _)| content.evict());
    }
}

/// The contents that were stored last, of all groups of a node.
#[derive(Debug)]
pub(super) struct ContentCache {
    /// Oldest first, each with its length.
    contents: VecDeque<(Weak<EvictableContent>, usize)>,
    bytes: usize,
    limit: usize,
}

impl ContentCache {
    pub(super) fn new(limit: usize) -> Self {
        Self { contents: VecDeque::new(), bytes: 0, limit }
    }

    /// Adds new contents that are stored, and evicts the oldest beyond the limit.
    pub(super) fn add(&mut self, added: impl Iterator<Item = Arc<EvictableContent>>) {
        for content in added {
            self.bytes += content.len;
            self.contents.push_back((Arc::downgrade(&content), content.len));
        }

        while self.bytes > self.limit
            && let Some((content, len)) = self.contents.pop_front()
        {
            self.bytes -= len;
            content.upgrade().inspect(|content| content.evict());
        }
    }
}

/// Reads contents. It keeps the last part of a batch, which often has the next content too.
#[derive(Default)]
pub(crate) struct ContentReader {
    last_part: Option<(Arc<FileRegion>, usize, Bytes)>,
}

impl ContentReader {
    /// It blocks.
    pub(crate) fn read(&mut self, content: &EntryContent) -> Result<Bytes, StorageError> {
        match content {
            EntryContent::Kept(bytes) => Ok(bytes.clone()),
            EntryContent::Evictable(content) => self.read_evictable(content),
        }
    }

    pub(super) fn read_evictable(
        &mut self,
        content: &EvictableContent,
    ) -> Result<Bytes, StorageError> {
        let (batch, start) = match &*content.copies.lock() {
            ContentCopies { cached: Some(bytes), .. } => return Ok(bytes.clone()),
            ContentCopies { stored, .. } => {
                stored.clone().expect("it is evicted once it is stored")
            }
        };

        let mut bytes = Vec::with_capacity(content.len);
        while bytes.len() < content.len {
            let offset = start + bytes.len();
            let part = self.part(&batch, offset / batch.part_bytes())?;
            let part = &part[offset % batch.part_bytes()..];
            bytes.extend_from_slice(&part[..part.len().min(content.len - bytes.len())]);
        }
        Ok(bytes.into())
    }

    fn part(&mut self, batch: &Arc<FileRegion>, index: usize) -> Result<&[u8], StorageError> {
        let known =
            self.last_part.take().filter(|(last, at, _)| Arc::ptr_eq(last, batch) && *at == index);
        let part = match known {
            Some(part) => part,
            None => (batch.clone(), index, batch.part(index)?),
        };
        Ok(&self.last_part.insert(part).2)
    }
}
