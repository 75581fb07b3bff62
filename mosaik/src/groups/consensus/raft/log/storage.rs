//! Openraft's storage traits for the log.

use std::{
    collections::VecDeque,
    fmt::Debug,
    io,
    ops::{Bound, RangeBounds},
    time::Duration,
};

use openraft::{
    LogState, OptionalSend, RaftLogReader,
    storage::{IOFlushed, RaftLogStorage},
};
use tokio::time::{Instant, sleep};

use super::RaftLog;
use crate::groups::{
    consensus::raft::{
        disk::stored_entry,
        type_config::{Entry, EntryId, Types, Vote, term_of},
    },
    storage::StoredChange,
};

/// The pause after an entry could not be read for a follower. Openraft would try again after 10 ms.
const READ_RETRY: Duration = Duration::from_secs(1);

impl RaftLog {
    /// Waits until a change is synced, if the log is on disk.
    async fn write(&self, change: StoredChange) -> io::Result<()> {
        let Some(disk) = &self.disk else { return Ok(()) };
        Box::pin(disk.write(change)).await.map_err(io::Error::other)
    }
}

impl RaftLogReader<Types> for RaftLog {
    /// The entries may lack their contents. Openraft only looks for ids and memberships in them, or passes
    /// them to the state machine, which loads a page at a time.
    async fn try_get_log_entries<RB: RangeBounds<u64> + Clone + Debug + OptionalSend>(
        &mut self,
        range: RB,
    ) -> Result<Vec<Entry>, io::Error> {
        let start = match range.start_bound() {
            Bound::Included(start) => *start,
            Bound::Excluded(start) => start.saturating_add(1),
            Bound::Unbounded => 0,
        };
        let end = match range.end_bound() {
            Bound::Included(end) => end.saturating_add(1),
            Bound::Excluded(end) => *end,
            Bound::Unbounded => u64::MAX,
        };
        Ok(self.read(start, end, usize::MAX))
    }

    /// Returns the entries for one append, or none if the first is purged or one cannot be read.
    async fn limited_get_log_entries(
        &mut self,
        start: u64,
        end: u64,
    ) -> Result<Vec<Entry>, io::Error> {
        let entries = self.read(start, end, self.page_bytes);
        if entries.first().is_some_and(|first| first.log_id.index != start) {
            return Ok(Vec::new());
        }

        // An error would stop the member, whose state is sound. The store has logged it.
        let Ok(entries) = self.load(entries).await else {
            sleep(READ_RETRY).await;
            return Ok(Vec::new());
        };
        Ok(entries)
    }

    async fn read_vote(&mut self) -> Result<Option<Vote>, io::Error> {
        Ok(self.inner.lock().vote)
    }
}

impl RaftLogStorage<Types> for RaftLog {
    type LogReader = Self;

    async fn get_log_state(&mut self) -> Result<LogState<Types>, io::Error> {
        let inner = self.inner.lock();
        Ok(LogState { last_purged_log_id: inner.purged, last_log_id: inner.last_id() })
    }

    async fn get_log_reader(&mut self) -> Self {
        self.clone()
    }

    async fn save_vote(&mut self, vote: &Vote) -> Result<(), io::Error> {
        // Before the write, so that the previous leader's heartbeats are refused during it.
        let before = self.inner.lock().vote.replace(*vote);
        if before.is_none_or(|before| before.leader_id != vote.leader_id) {
            let term = vote.leader_id.term;
            let candidate = vote.leader_id.voted_for;
            let started = Instant::now();
            self.write(StoredChange::Vote { term, candidate }).await?;
            self.inner.lock().voted_until = Some(Instant::now() + started.elapsed());
        }
        Ok(())
    }

    async fn save_committed(&mut self, committed: Option<EntryId>) -> Result<(), io::Error> {
        self.commit(committed);
        self.inner.lock().saved_commit = committed;
        if let (Some(disk), Some(id)) = (&self.disk, committed) {
            disk.defer_commit(term_of(&id).0, id.index);
        }
        Ok(())
    }

    async fn read_committed(&mut self) -> Result<Option<EntryId>, io::Error> {
        Ok(self.inner.lock().saved_commit)
    }

    async fn append<I>(&mut self, entries: I, callback: IOFlushed<Types>) -> Result<(), io::Error>
    where
        I: IntoIterator<Item = Entry> + OptionalSend,
        I::IntoIter: OptionalSend,
    {
        let mut stored = VecDeque::new();
        let end = {
            let mut inner = self.inner.lock();
            if inner.sealed {
                return Err(io::Error::other("the incarnation is being left"));
            }
            for mut entry in entries {
                if self.disk.is_some() {
                    stored.push_back(stored_entry(&mut entry));
                }
                inner.append(entry);
            }
            inner.last()
        };
        self.publish(end);

        let on_durable = move || callback.io_completed(Ok(()));
        match &self.disk {
            Some(disk) => disk.append(stored, on_durable).await,
            None => on_durable(),
        }
        Ok(())
    }

    async fn truncate_after(&mut self, last_log_id: Option<EntryId>) -> Result<(), io::Error> {
        let last = last_log_id.map(|id| id.index);
        self.inner.lock().truncate_after(last);
        self.publish(self.last());
        self.write(StoredChange::TruncateAfter(last)).await
    }

    /// Purges the memory only: the disk was purged when it took the snapshot.
    async fn purge(&mut self, log_id: EntryId) -> Result<(), io::Error> {
        // After a snapshot is installed, `log_id` may be beyond the end of the log.
        self.inner.lock().purge(log_id);
        self.publish(self.last());
        Ok(())
    }
}
