//! The history of a handle's peers, which its conditions evaluate.
//!
//! Each state links to its successor, and a condition holds the last one that it has evaluated, so
//! it misses no edge however late it is polled. Unreferenced states are freed.

use std::{
    fmt,
    sync::{Arc, OnceLock},
    task::Waker,
};

use super::waiters::Waiters;
use crate::{discovery::PeerEntry, util::sync::Mutex};

/// The peers of a roster at one moment.
#[derive(Debug)]
pub(super) struct RosterSnapshot {
    /// One for each channel: a peer that has two counts twice.
    pub(super) peers: Vec<PeerEntry>,
    /// True until the owner ends; nothing is online after that.
    pub(super) open: bool,
    /// The following state.
    pub(super) next: OnceLock<Arc<Self>>,
}

impl RosterSnapshot {
    fn new(peers: Vec<PeerEntry>, open: bool) -> Arc<Self> {
        Arc::new(Self { peers, open, next: OnceLock::new() })
    }
}

/// Drops the chain iteratively: recursion could overflow the stack.
impl Drop for RosterSnapshot {
    fn drop(&mut self) {
        let mut next = self.next.take();
        while let Some(mut last) = next.and_then(Arc::into_inner) {
            next = last.next.take();
        }
    }
}

/// Publishes a worker's current peers to its conditions. Clones share it.
#[derive(Clone)]
pub(crate) struct Roster {
    history: Arc<Mutex<History>>,
    /// The owner's name in logs.
    pub(super) name: Arc<str>,
}

struct History {
    current: Arc<RosterSnapshot>,
    waiting: Waiters,
    next_key: u64,
}

impl Roster {
    pub(crate) fn new(name: Arc<str>) -> Self {
        let history = History {
            current: RosterSnapshot::new(Vec::new(), true),
            waiting: Waiters::default(),
            next_key: 0,
        };
        Self { history: Arc::new(Mutex::new(history)), name }
    }

    pub(super) fn current(&self) -> Arc<RosterSnapshot> {
        self.history.lock().current.clone()
    }

    pub(crate) fn publish(&self, peers: Vec<PeerEntry>) {
        self.push(peers, true);
    }

    /// Removes all peers and goes offline permanently.
    pub(crate) fn close(&self) {
        self.push(Vec::new(), false);
    }

    fn push(&self, peers: Vec<PeerEntry>, open: bool) {
        let mut history = self.history.lock();
        // A closed roster stays closed.
        let next = RosterSnapshot::new(peers, open && history.current.open);
        let last = std::mem::replace(&mut history.current, next.clone());
        // It is set here only, once.
        let _ = last.next.set(next);

        let woken = history.waiting.take();
        drop(history);
        woken.wake();
    }

    /// Registers `waker` for the next change, under `key`, which is assigned at first use. Returns
    /// false, and does nothing, if `last` is not the current state.
    pub(super) fn register(
        &self,
        last: &Arc<RosterSnapshot>,
        key: &mut Option<u64>,
        waker: &Waker,
    ) -> bool {
        let mut history = self.history.lock();
        if !Arc::ptr_eq(&history.current, last) {
            return false;
        }

        let key = *key.get_or_insert_with(|| {
            history.next_key += 1;
            history.next_key
        });
        history.waiting.register(key, waker);
        true
    }

    pub(super) fn unregister(&self, key: u64) {
        self.history.lock().waiting.forget(key);
    }

    #[cfg(test)]
    pub(super) fn waiter_count(&self) -> usize {
        self.history.lock().waiting.len()
    }
}

impl fmt::Debug for Roster {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Roster").field("peers", &self.current().peers.len()).finish_non_exhaustive()
    }
}
