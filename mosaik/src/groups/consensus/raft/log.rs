//! The Raft log. A member on disk writes each change to its store, and reads long contents back from there.

mod matching;
mod retention;
mod storage;

use std::{
    collections::{BTreeSet, VecDeque},
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
};

use openraft::EntryPayload;
use tokio::{sync::watch, time::Instant};

use super::type_config::{Entry, EntryData, EntryId, Vote, evicted_content, term_of};
use crate::{
    groups::{
        replica::state::LogPayload,
        storage::{EvictableContent, MemberDisk},
        types::{
            error::storage::StorageError,
            ids::MemberId,
            index::{Cursor, Index, Term},
            log_end::LogEndTracker,
        },
    },
    util::sync::Mutex,
};

/// The memory that an entry takes in addition to its content.
const ENTRY_OVERHEAD: usize = size_of::<Slot>();

/// The most positions kept of received snapshots that await installation; the oldest is dropped.
const MAX_SNAPSHOT_ENDS: usize = 16;

pub(super) use self::{
    matching::LogMatch,
    retention::{ENTRY_COST, PurgePlan},
};

/// The Raft log; clones share it. Each entry is stored with the index of the last command up to it,
/// which maps Raft's indices to the application's.
#[derive(Clone)]
pub(super) struct RaftLog {
    inner: Arc<Mutex<RaftLogState>>,
    /// The number of entries that are known to be committed.
    committed: Arc<AtomicU64>,
    /// Entries below this index are no longer kept for lagging members.
    given_up: Arc<AtomicU64>,
    page_bytes: usize,
    /// Publishes the end of the log.
    watched: watch::Sender<LogEndTracker>,
    disk: Option<Arc<MemberDisk>>,
}

#[derive(Default)]
struct RaftLogState {
    entries: VecDeque<Slot>,
    /// The last purged entry.
    purged: Option<EntryId>,
    /// The index of the last command up to `purged`.
    purged_commands: Index,
    vote: Option<Vote>,
    /// See [`RaftLog::has_just_voted`].
    voted_until: Option<Instant>,
    /// The commit index that openraft has saved. It applies the log up to there when it starts.
    saved_commit: Option<EntryId>,
    bytes: usize,
    /// The log index and command index of each received snapshot, in ascending order. The log may
    /// be purged up to one of them without ever having held the entries.
    snapshot_ends: VecDeque<(u64, Index)>,
    /// The log refuses further entries.
    sealed: bool,
    /// The indices of the last two membership entries, newest first. The older one was committed
    /// before the newer one could be appended.
    memberships: [Option<u64>; 2],
    /// The target of the last [`PurgePlan`].
    purge_target: u64,
    /// The content of all entries that were ever appended, in bytes.
    written: u64,
}

struct Slot {
    entry: Entry,
    /// The index of the last command up to this entry.
    commands: Index,
}

impl Slot {
    fn size(&self) -> usize {
        ENTRY_OVERHEAD + content_len(&self.entry)
    }

    fn to_entry(&self) -> Entry {
        match evicted_content(&self.entry).and_then(|content| content.cached()) {
            Some(content) => {
                let payload = EntryPayload::Normal(EntryData::new(LogPayload(content)));
                Entry { log_id: self.entry.log_id, payload }
            }
            None => self.entry.clone(),
        }
    }
}

pub(super) fn content_len(entry: &Entry) -> usize {
    match &entry.payload {
        EntryPayload::Normal(logged) => logged.len(),
        EntryPayload::Blank => 0,
        EntryPayload::Membership(membership) => {
            let voters: usize = membership.get_joint_config().iter().map(BTreeSet::len).sum();
            (voters + membership.nodes().count()) * size_of::<MemberId>()
        }
    }
}

impl RaftLog {
    /// Creates an empty log.
    pub(super) fn new(page_bytes: usize, watched: watch::Sender<LogEndTracker>) -> Self {
        let inner = Arc::default();
        let committed = Arc::default();
        let given_up = Arc::default();
        let log = Self { inner, committed, given_up, page_bytes, watched, disk: None };
        log.publish(Cursor::zero());
        log
    }

    pub(super) fn is_on_disk(&self) -> bool {
        self.disk.is_some()
    }

    /// Returns true after a vote, for as long again as its sync took. A slow sync outlasts the election
    /// timeout, and the next election must not begin before this one has had its time.
    pub(super) fn has_just_voted(&self) -> bool {
        self.inner.lock().voted_until.is_some_and(|until| Instant::now() < until)
    }

    /// Fills an empty log with a stored one. `purged` is the last entry and the last command of
    /// its snapshot.
    pub(super) fn resume(
        &mut self,
        disk: Option<Arc<MemberDisk>>,
        vote: Option<Vote>,
        purged: Option<(EntryId, Index)>,
        entries: Vec<Entry>,
        committed: Option<u64>,
    ) {
        self.disk = disk;
        let mut inner = self.inner.lock();
        if let Some((last, commands)) = purged {
            inner.purged = Some(last);
            inner.purged_commands = commands;
        }
        entries.into_iter().for_each(|entry| inner.append(entry));
        inner.vote = vote;
        inner.saved_commit = committed.and_then(|index| inner.id_at(index));

        self.commit(inner.saved_commit);
        self.publish(inner.last());
    }

    pub(super) fn disk(&self) -> Option<&Arc<MemberDisk>> {
        self.disk.as_ref()
    }

    /// Publishes the end of the log. Updates are ordered, since only openraft's core writes.
    fn publish(&self, end: Cursor) {
        self.watched.send_if_modified(|watched| watched.set(end));
    }

    pub(super) fn vote(&self) -> Option<Vote> {
        self.inner.lock().vote
    }

    /// Records that the log is committed up to this entry.
    pub(super) fn commit(&self, last: Option<EntryId>) {
        self.committed.fetch_max(last.map_or(0, |id| id.index + 1), Ordering::SeqCst);
    }

    /// Returns the last entry that is known to be committed.
    pub(super) fn committed_id(&self) -> Option<EntryId> {
        self.id_at(self.commit_index()?)
    }

    pub(super) fn commit_index(&self) -> Option<u64> {
        self.committed.load(Ordering::SeqCst).checked_sub(1)
    }

    /// Returns the position of the end of the log.
    pub(super) fn last(&self) -> Cursor {
        self.inner.lock().last()
    }

    /// Returns the last position that is known to be committed.
    pub(super) fn committed(&self) -> Cursor {
        self.commit_index().and_then(|last| self.position(last)).unwrap_or_default()
    }

    /// Returns the index of the last entry, or `None` before the first.
    pub(super) fn last_entry(&self) -> Option<u64> {
        self.inner.lock().last_id().map(|id| id.index)
    }

    /// Returns the index of the last entry that holds a membership.
    pub(super) fn last_membership(&self) -> Option<u64> {
        self.inner.lock().memberships[0]
    }

    /// Returns the position of an entry that is in the log, or was the last to be purged.
    pub(super) fn position(&self, index: u64) -> Option<Cursor> {
        self.inner.lock().position(index)
    }

    /// Seals the log if its last index is `end`: no later entry is stored or acknowledged. Returns
    /// true if the log is sealed.
    pub(super) fn seal(&self, end: Option<u64>) -> bool {
        let mut inner = self.inner.lock();
        inner.sealed |= inner.last_id().map(|id| id.index) == end;
        inner.sealed
    }

    pub(super) fn written(&self) -> u64 {
        self.inner.lock().written
    }

    /// Returns the memory that the entries take.
    #[cfg(test)]
    pub(super) fn bytes(&self) -> usize {
        self.inner.lock().bytes
    }

    #[cfg(test)]
    pub(super) fn len(&self) -> usize {
        self.inner.lock().entries.len()
    }

    /// Records that a received snapshot ends at log index `entry` and command index `commands`.
    pub(super) fn record_snapshot_end(&self, entry: u64, commands: Index) {
        let mut inner = self.inner.lock();
        if inner.snapshot_ends.back().is_some_and(|(last, _)| *last >= entry) {
            inner.snapshot_ends.retain(|(end, _)| *end < entry);
        }
        inner.snapshot_ends.push_back((entry, commands));
        if inner.snapshot_ends.len() > MAX_SNAPSHOT_ENDS {
            inner.snapshot_ends.pop_front();
        }
    }

    /// Returns the stored entries in `start..end`, up to `max_bytes`. The first may exceed that. Those
    /// that have left the cache lack their contents.
    pub(super) fn read(&self, start: u64, end: u64, max_bytes: usize) -> Vec<Entry> {
        let inner = self.inner.lock();
        let start = inner.clamped(start);
        let end = inner.clamped(end).max(start);

        let mut bytes = 0;
        let within = inner.entries.range(start..end).take_while(|slot| {
            let is_first = bytes == 0;
            bytes += slot.size();
            is_first || bytes <= max_bytes
        });
        within.map(Slot::to_entry).collect()
    }

    /// Returns the content of an entry, if that is read from the disk once it has left the cache.
    pub(super) fn evictable_content(&self, index: u64) -> Option<Arc<EvictableContent>> {
        let inner = self.inner.lock();
        evicted_content(&inner.entries.get(inner.offset(index)?)?.entry).cloned()
    }

    /// Adds the contents that entries lack. The disk is read on a thread that may block.
    pub(super) async fn load(&self, mut entries: Vec<Entry>) -> Result<Vec<Entry>, StorageError> {
        let evicted = Vec::from_iter(entries.iter().filter_map(evicted_content).cloned());
        let Some(disk) = self.disk.as_ref().filter(|_| !evicted.is_empty()) else {
            return Ok(entries);
        };

        let contents = Box::pin(disk.read_contents(evicted)).await?;
        let lacking = entries.iter_mut().filter(|entry| evicted_content(entry).is_some());
        for (entry, content) in lacking.zip(contents) {
            entry.payload = EntryPayload::Normal(EntryData::new(LogPayload(content)));
        }
        Ok(entries)
    }
}

impl RaftLogState {
    /// Returns the index of the first entry, or of the next one if the log is empty.
    fn first(&self) -> u64 {
        let next = self.purged.map_or(0, |id| id.index + 1);
        self.entries.front().map_or(next, |slot| slot.entry.log_id.index)
    }

    /// Returns the offset of an entry in `entries`.
    fn offset(&self, index: u64) -> Option<usize> {
        let offset = usize::try_from(index.checked_sub(self.first())?).ok()?;
        (offset < self.entries.len()).then_some(offset)
    }

    /// Returns the offset of a range bound, clamped to `entries`.
    fn clamped(&self, index: u64) -> usize {
        usize::try_from(index.saturating_sub(self.first()))
            .unwrap_or(usize::MAX)
            .min(self.entries.len())
    }

    fn last_id(&self) -> Option<EntryId> {
        self.entries.back().map(|slot| slot.entry.log_id).or(self.purged)
    }

    fn last(&self) -> Cursor {
        let term = self.last_id().map_or(Term(0), |id| term_of(&id));
        Cursor(term, self.commands())
    }

    fn commands(&self) -> Index {
        self.entries.back().map_or(self.purged_commands, |slot| slot.commands)
    }

    fn position(&self, index: u64) -> Option<Cursor> {
        if let Some(purged) = self.purged.filter(|purged| purged.index == index) {
            return Some(Cursor(term_of(&purged), self.purged_commands));
        }
        let slot = self.entries.get(self.offset(index)?)?;
        Some(Cursor(term_of(&slot.entry.log_id), slot.commands))
    }

    fn append(&mut self, mut entry: Entry) {
        let mut commands = self.commands();
        if let EntryPayload::Normal(logged) = &mut entry.payload {
            commands.0 = commands.0.saturating_add(logged.indices());
            if let Some(appended) = logged.appended.take() {
                // The proposer may have stopped waiting.
                let _ = appended.send(Cursor(term_of(&entry.log_id), commands));
            }
        }
        if matches!(entry.payload, EntryPayload::Membership(_)) {
            self.memberships = [Some(entry.log_id.index), self.memberships[0]];
        }

        self.written += content_len(&entry) as u64;
        let slot = Slot { entry, commands };
        self.bytes += slot.size();
        self.entries.push_back(slot);
    }

    fn truncate_after(&mut self, last: Option<u64>) {
        let keep = last.map_or(0, |last| self.clamped(last.saturating_add(1)));
        for slot in self.entries.drain(keep..) {
            self.bytes -= slot.size();
        }
        if self.memberships[0] > last {
            self.memberships[0] = self.memberships[1];
        }
    }

    fn purge(&mut self, upto: EntryId) {
        if self.purged.is_some_and(|purged| purged.index >= upto.index) {
            return;
        }

        let gone = self.clamped(upto.index.saturating_add(1));
        let before = self.commands();
        let snapshot_end = self.snapshot_ends.iter().find(|(end, _)| *end == upto.index);
        let recorded = snapshot_end.map(|(_, commands)| *commands);
        let known = self.position(upto.index).map(|position| position.index());

        for slot in self.entries.drain(..gone) {
            self.bytes -= slot.size();
        }
        self.purged_commands = recorded.or(known).unwrap_or(before);
        self.purged = Some(upto);
        self.snapshot_ends.retain(|(end, _)| *end > upto.index);

        if self.entries.capacity() > 4 * self.entries.len().max(1024) {
            self.entries.shrink_to(2 * self.entries.len());
        }
    }
}
