//! A recent copy of a replica, from which a panic is undone without decoding a snapshot.

use crate::groups::{
    replica::{
        machine::SavedState,
        state::{LogPayload, snapshot::ReplicaStatus},
    },
    types::index::{Index, Term},
};

/// A savepoint is renewed after this many log entries, or bytes of them.
const MAX_ENTRIES: usize = 20_000;
const MAX_BYTES: usize = 64 << 20;

pub(super) struct Savepoint {
    pub(super) status: ReplicaStatus,
    pub(super) state: SavedState,
    pub(super) refused: Index,
    /// The log entries that were applied since.
    pub(super) entries: Vec<(Term, LogPayload)>,
    bytes: usize,
}

impl Savepoint {
    pub(super) fn new(status: ReplicaStatus, state: SavedState, refused: Index) -> Self {
        Self { status, state, refused, entries: Vec::new(), bytes: 0 }
    }

    pub(super) fn push(&mut self, term: Term, payload: &LogPayload) {
        self.bytes += payload.0.len();
        self.entries.push((term, payload.clone()));
    }

    pub(super) fn is_full(&self) -> bool {
        self.entries.len() >= MAX_ENTRIES || self.bytes >= MAX_BYTES
    }
}
