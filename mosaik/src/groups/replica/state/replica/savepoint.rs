//! A recent copy of a replica, from which a panic is undone without decoding a snapshot.

use std::sync::{
    Arc,
    atomic::{AtomicBool, Ordering::Relaxed},
};

use crate::{
    groups::{
        replica::{
            machine::{FrozenMachine, SavedState},
            state::{LogPayload, snapshot::ReplicaStatus},
        },
        types::index::{Index, Term},
    },
    id::Digest,
};

/// A savepoint is renewed after this many log entries, or bytes of them.
const MAX_ENTRIES: usize = 20_000;
const MAX_BYTES: usize = 64 << 20;

/// The largest state of which each savepoint is probed, and the largest of which the first one is. An
/// encoding may take far longer than a clone.
const MAX_PROBED_BYTES: usize = 64 << 10;
const MAX_PROBED_ONCE_BYTES: usize = 32 << 20;
/// The debt beyond which a panic is not probed: that of 100 MB.
const MAX_PROBE_DEBT_US: u64 = 100_000_000;

pub(crate) struct Savepoint {
    pub(super) status: ReplicaStatus,
    pub(super) state: SavedState,
    pub(super) refused: Index,
    /// The log entries that were applied since.
    pub(super) entries: Vec<(Term, LogPayload)>,
    bytes: usize,
    probe: Option<SharingProbe>,
}

impl Savepoint {
    pub(super) fn new(
        status: ReplicaStatus,
        state: SavedState,
        refused: Index,
        probe: Option<SharingProbe>,
    ) -> Self {
        Self { status, state, refused, entries: Vec::new(), bytes: 0, probe }
    }

    /// Notifies the detector if commands have changed the saved state.
    pub(crate) fn check_sharing(&mut self) {
        if let Some(probe) = self.probe.take() {
            probe.check();
        }
    }

    pub(super) fn push(&mut self, term: Term, payload: &LogPayload) {
        self.bytes += payload.0.len();
        self.entries.push((term, payload.clone()));
    }

    pub(super) fn is_full(&self) -> bool {
        self.entries.len() >= MAX_ENTRIES || self.bytes >= MAX_BYTES
    }
}

/// Finds out if the clones of a state share what commands change, as through an `Arc<Mutex<_>>`.
#[derive(Default)]
pub(super) struct SharingDetector {
    is_shared: Arc<AtomicBool>,
    /// A lock is not `Clone`, so nearly every state with one shares it.
    has_lock: bool,
    /// True if the state is too large for further probes.
    is_large: bool,
    /// The group's time until which probes at panics are paid for, at a microsecond for each byte.
    paid_until_us: u64,
    has_logged_unprobed: bool,
}

/// A saved state, with the hash of its encoding at that time.
pub(super) struct SharingProbe {
    state: Box<dyn FrozenMachine>,
    hash: Digest,
    /// `None` for a large state.
    unordered_hash: Option<Digest>,
    has_lock: bool,
    is_shared: Arc<AtomicBool>,
}

impl SharingDetector {
    pub(super) fn new(has_lock: bool) -> Self {
        Self { has_lock, ..Self::default() }
    }

    pub(super) fn is_shared(&self) -> bool {
        self.is_shared.load(Relaxed) || self.has_lock && self.is_large
    }

    /// Returns true if later commands may change a state that is frozen now.
    pub(super) fn may_be_shared(&self, savepoint: Option<&Savepoint>) -> bool {
        if !self.is_large
            && let Some(Savepoint { probe: Some(probe), .. }) = savepoint
        {
            probe.check();
        }
        self.has_lock || self.is_shared()
    }

    pub(super) fn on_restored(&mut self, bytes: usize) {
        self.is_large =
            bytes > if self.has_lock { MAX_PROBED_BYTES } else { MAX_PROBED_ONCE_BYTES };
    }

    pub(super) fn probe(&mut self, state: Box<dyn FrozenMachine>) -> Option<SharingProbe> {
        if self.is_large {
            return None;
        }

        let encoded = state.encode().ok();
        self.is_large = encoded.as_ref().is_none_or(|bytes| bytes.len() > MAX_PROBED_BYTES);
        Some(self.new_probe(state, &encoded?))
    }

    /// Probes a large state before the commands after it are applied again. A flood of panics is not probed.
    pub(super) fn probe_at_panic(
        &mut self,
        state: Box<dyn FrozenMachine>,
        bytes: u64,
        now_us: u64,
    ) -> Option<SharingProbe> {
        if !self.is_large {
            return None;
        }

        // Even this probe misses what only the panicking command has changed.
        if !std::mem::replace(&mut self.has_logged_unprobed, true) {
            tracing::warn!(
                "a panic is undone from a clone that is too large to check in full; the state may be wrong if commands change anything behind an `Arc`. \
                If they do, take it out, and restore a backup from before the panic"
            );
        }
        let debt_us = self.paid_until_us.saturating_sub(now_us);
        if bytes > MAX_PROBED_ONCE_BYTES as u64 || debt_us > MAX_PROBE_DEBT_US {
            return None;
        }

        let Ok(encoded) = state.encode() else {
            // The panic may have poisoned a lock in it.
            self.is_shared.store(true, Relaxed);
            return None;
        };
        self.paid_until_us = self.paid_until_us.max(now_us).saturating_add(encoded.len() as u64);
        Some(self.new_probe(state, &encoded))
    }

    fn new_probe(&self, state: Box<dyn FrozenMachine>, encoded: &[u8]) -> SharingProbe {
        SharingProbe {
            state,
            hash: Digest::hash(encoded),
            unordered_hash: unordered_hash(encoded),
            has_lock: self.has_lock,
            is_shared: self.is_shared.clone(),
        }
    }
}

impl SharingProbe {
    /// Notifies the detector if the state has changed.
    pub(super) fn check(&self) {
        if self.has_changed() {
            self.is_shared.store(true, Relaxed);
        }
    }

    fn has_changed(&self) -> bool {
        // It could be encoded before, so a lock in it is poisoned.
        let Ok(encoded) = self.state.encode() else { return true };
        if Digest::hash(&encoded) == self.hash {
            return false;
        }
        if self.has_lock || unordered_hash(&encoded) != self.unordered_hash {
            return true;
        }

        // An encoding through a new hash map varies by itself. With few entries it often repeats.
        let repetitions = if encoded.len() > MAX_PROBED_BYTES { 1 } else { 32 };
        (0..repetitions).all(|_| self.state.encode().is_ok_and(|again| again == encoded))
    }
}

/// Returns a hash of a small encoding that ignores the order of its bytes, and so that of a map's entries.
fn unordered_hash(encoded: &[u8]) -> Option<Digest> {
    if encoded.len() > MAX_PROBED_BYTES {
        return None;
    }

    let mut counts = [0_u32; 256];
    for byte in encoded {
        counts[usize::from(*byte)] += 1;
    }
    Some(Digest::hash(counts.map(u32::to_le_bytes).as_flattened()))
}
