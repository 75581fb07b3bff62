//! The retention of log entries that a snapshot covers.
//!
//! A leader keeps them for members that lag. A member whose link is faster than the writes misses
//! fewer bytes during the transfer of a snapshot than the snapshot has, so keeping that many more
//! lets it catch up. Beyond that, a new snapshot is the shorter way.
//!
//! On disk, the store deletes the files with those entries, and they stay open for as long as the entries are
//! kept. A slow group would so hold files that other groups have filled. It therefore keeps entries that are
//! in files only for a short time, unless a member that responds needs them.

use std::{sync::atomic::Ordering, time::Duration};

use tokio::time::Instant;

use super::{RaftLog, RaftLogState, content_len};
use crate::groups::{
    consensus::raft::{limits::RaftLimits, snapshot::LatestSnapshot, type_config::evicted_content},
    storage::EvictableContent,
};

/// The most memory for those further entries, in snapshots: small ones are mostly overhead.
const MAX_EXTRA_SNAPSHOTS: usize = 4;

/// Replicating and applying an entry takes about as long as loading this many bytes of a snapshot.
pub(in crate::groups::consensus::raft) const ENTRY_COST: usize = 1024;
/// The cost of making and sending any snapshot, in the same unit.
const SNAPSHOT_OVERHEAD: usize = 1024 * 1024;

/// The time after a snapshot for which entries in files are kept. It covers the restart of a member.
const FILES_KEPT: Duration = Duration::from_secs(60);

/// The purge that a snapshot allows. Each field is the index of the first entry to keep.
#[derive(Clone, Copy, Debug)]
pub(in crate::groups::consensus::raft) struct PurgePlan {
    /// Applies if no member needs earlier entries.
    pub(in crate::groups::consensus::raft) target: u64,
    /// The limit for a member that does not respond.
    pub(in crate::groups::consensus::raft) for_silent: u64,
    /// The limit for a member that responds.
    pub(in crate::groups::consensus::raft) for_responsive: u64,
    /// The time from which the entries in files are not kept any more, and the index after the last of them.
    pub(in crate::groups::consensus::raft) expiry: Option<(Instant, u64)>,
}

impl PurgePlan {
    /// Applies the expiry if it is due.
    pub(in crate::groups::consensus::raft) fn at(mut self, now: Instant) -> Self {
        if let Some((_, end)) = self.expiry.take_if(|(due, _)| *due <= now) {
            self.target = self.target.max(end);
            self.for_silent = self.for_silent.max(end);
        }
        self
    }
}

impl RaftLog {
    /// Returns the limits of this log after a snapshot of `length` bytes. One on disk leaves its entries in files.
    pub(in crate::groups::consensus::raft) fn limits(
        &self,
        limits: RaftLimits,
        length: usize,
    ) -> RaftLimits {
        if self.is_on_disk() { limits } else { limits.in_memory(length) }
    }

    /// Returns the last index to purge so that the remaining entries up to and including `end` take
    /// at most `keep_bytes`, or `None` if they already do.
    pub(in crate::groups::consensus::raft) fn surplus(
        &self,
        end: u64,
        keep_bytes: usize,
    ) -> Option<u64> {
        let inner = self.inner.lock();
        let kept = inner.offset(end)?;
        let mut sum = 0;
        let first_kept = inner.entries.iter().take(kept + 1).rposition(|slot| {
            sum += slot.size();
            sum > keep_bytes
        })?;
        Some(inner.entries.get(first_kept)?.entry.log_id.index)
    }

    /// Plans the purge after a snapshot of `length` bytes that ends at index `last`. The lag limits
    /// count back from the previous plan's target, since a member may get a snapshot just before
    /// the next one is made. If the state `is_replaced`, no entry is kept for new members, which may
    /// not hold the format of those. For a newcomer, at least the first entry goes: openraft sends the
    /// snapshot only then. No entry is kept that is known to be damaged.
    pub(in crate::groups::consensus::raft) fn plan_purge(
        &self,
        last: u64,
        length: usize,
        limits: &RaftLimits,
        is_replaced: bool,
        is_for_newcomer: bool,
    ) -> Option<PurgePlan> {
        let at_rest = self.limits(*limits, length);
        let upto =
            self.surplus(last, at_rest.keep_bytes).max(last.checked_sub(limits.keep_entries));
        let upto = upto.or(is_for_newcomer.then_some(0));
        let mut inner = self.inner.lock();
        let files_end = inner.last_in_file(last, |_| true).map(|index| index + 1);
        let damage_end =
            inner.last_in_file(last, EvictableContent::is_damaged).map_or(0, |index| index + 1);
        let target = match upto {
            _ if is_replaced => last + 1,
            Some(upto) => upto + 1,
            None => files_end.and(Some(0))?,
        };

        let previous = std::mem::replace(&mut inner.purge_target, target);
        let for_responsive = inner.first_within(previous, length, limits);
        let for_silent =
            if is_replaced { target } else { inner.first_within(previous, 0, &at_rest) };

        let [target, for_silent, for_responsive] =
            [target, for_silent, for_responsive].map(|first| first.max(damage_end));
        let expiry = files_end.map(|end| (Instant::now() + FILES_KEPT, end));
        Some(PurgePlan { target, for_silent, for_responsive, expiry })
    }

    /// Returns true if a read has found damage in an entry that is still kept.
    pub(in crate::groups::consensus::raft) fn has_damage(&self) -> bool {
        let last = self.inner.lock().last_in_file(u64::MAX, EvictableContent::is_damaged);
        last.is_some_and(|index| index >= self.first_kept())
    }

    /// Returns true if the entries after `previous` are given up because one of them is damaged. They come as
    /// empty appends, and openraft sends the snapshot only after one of those has failed.
    pub(in crate::groups::consensus::raft) fn is_lost_after(&self, previous: Option<u64>) -> bool {
        self.has_given_up(previous)
            && self.inner.lock().last_in_file(u64::MAX, EvictableContent::is_damaged) > previous
    }

    /// Returns true if a newcomer would take longer for its part of the log than for a new snapshot. That
    /// part begins after the latest snapshot, unless the log is whole.
    pub(in crate::groups::consensus::raft) fn is_costlier_than(
        &self,
        latest: &LatestSnapshot,
    ) -> bool {
        let covered = latest.get().and_then(|snapshot| snapshot.meta.last_log_id);
        let snapshot_cost = SNAPSHOT_OVERHEAD + latest.len();

        let inner = self.inner.lock();
        let first = inner.purged.and(covered).map_or(0, |id| id.index + 1);
        let mut log_cost = 0;
        inner.entries.range(inner.clamped(first)..).any(|slot| {
            log_cost += ENTRY_COST + content_len(&slot.entry);
            log_cost > snapshot_cost
        })
    }

    /// Returns the index of the first entry that is still kept for lagging members.
    pub(in crate::groups::consensus::raft) fn first_kept(&self) -> u64 {
        self.given_up.load(Ordering::Relaxed)
    }

    /// Gives up the entries before `first`. Returns true if some of them were kept until now.
    pub(in crate::groups::consensus::raft) fn give_up_before(&self, first: u64) -> bool {
        self.given_up.fetch_max(first, Ordering::Relaxed) < first
    }

    /// Returns true if the entries after `matched` are no longer kept for a lagging member.
    pub(in crate::groups::consensus::raft) fn has_given_up(&self, matched: Option<u64>) -> bool {
        matched.map_or(0, |index| index.saturating_add(1)) < self.first_kept()
    }
}

impl RaftLogState {
    /// Returns the index of the last entry up to `last` whose content is in a file, and is selected.
    fn last_in_file(&self, last: u64, is_selected: fn(&EvictableContent) -> bool) -> Option<u64> {
        let mut slots = self.entries.range(..self.clamped(last.saturating_add(1)));
        let found = slots
            .rfind(|slot| evicted_content(&slot.entry).is_some_and(|content| is_selected(content)));
        found.map(|slot| slot.entry.log_id.index)
    }

    /// Returns the first index from which the entries before `end` are within the lag limits, apart
    /// from `extra` bytes of content.
    fn first_within(&self, end: u64, mut extra: usize, limits: &RaftLimits) -> u64 {
        let mut entries = 0;
        let mut bytes = 0;
        let beyond = self.entries.range(..self.clamped(end)).rfind(|slot| {
            if extra > 0 {
                let cost = content_len(&slot.entry).max(slot.size() / MAX_EXTRA_SNAPSHOTS);
                extra = extra.saturating_sub(cost);
                return false;
            }
            entries += 1;
            bytes += slot.size();
            entries > limits.lag_entries || bytes > limits.lag_bytes
        });
        beyond.map_or(0, |slot| slot.entry.log_id.index + 1)
    }
}
