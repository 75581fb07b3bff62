//! The messages between a tailing reader and its source. Later versions append fields and variants.

use std::time::Duration;

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use tokio::time::Instant;

use crate::{
    groups::{
        compat::FeatureLevel,
        consensus::{
            bonds::Agreement,
            raft::{LogMark, LogPage},
        },
        types::{ids::IncarnationId, index::Term},
    },
    id::PeerId,
};

/// The name of the function, which takes and returns these messages as bytes.
pub(super) const TAIL: &str = "tail";

/// The Raft index of an entry, in the log of one incarnation.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub(crate) struct EntryPosition {
    pub(crate) incarnation: IncarnationId,
    pub(crate) index: u64,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) enum TailRequest {
    /// Asks for a snapshot that covers all entries before `covering`.
    Start { agreement: Agreement, covering: Option<EntryPosition> },
    /// Asks for the next part of a snapshot.
    Snapshot { hash: [u8; 32], offset: u64 },
    /// Asks for the entries from a position on. For a reader that `is_current` the source waits for a
    /// new one, and otherwise only until it is online.
    Entries { from: EntryPosition, is_current: bool },
}

/// A request as it is sent.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct TailEnvelope {
    pub(crate) request: TailRequest,
    /// Always true.
    pub(crate) reads_hashed_keys: bool,
    /// The reader's replica, with a request for entries.
    pub(crate) mark: Option<LogMark>,
    pub(crate) level: Option<FeatureLevel>,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) enum TailResponse {
    /// The reader lacks a member's tickets.
    Refused,
    /// The reader has other settings.
    Mismatch,
    /// The source does not have what was asked for, so the reader needs a new start.
    Missing,
    Start(TailStart),
    Snapshot(Bytes),
    Entries {
        page: LogPage,
        leader: PeerId,
        term: Term,
        /// Never `None`.
        timing: Option<PageTiming>,
    },
    /// The reader has applied entries that the group has lost.
    Diverged,
}

/// Lets a reader date a page by its own clock, however long the page has taken to arrive.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub(crate) struct PageTiming {
    /// The time for which the source has held the request.
    pub(crate) held: Duration,
    /// The source's own staleness after that.
    pub(crate) staleness: Duration,
}

impl PageTiming {
    /// Returns the latest time at which the source's state is known to have been current.
    pub(super) fn current_at(self, requested_at: Instant) -> Option<Instant> {
        (requested_at + self.held.min(requested_at.elapsed())).checked_sub(self.staleness)
    }
}

/// Describes a snapshot, and the log after it.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct TailStart {
    /// The first entry after the snapshot.
    pub(crate) next: EntryPosition,
    pub(crate) hash: [u8; 32],
    /// Its size in bytes; 0 if the log is whole.
    pub(crate) len: u64,
    /// The encoded formats in which the log began and in which it is now.
    pub(crate) formats: [Bytes; 2],
    pub(crate) generation: u8,
}
