//! A set of wakers, one for each waiting future or handle.

use std::{collections::BTreeMap, task::Waker};

/// Wakers by key. A waiter removes its key when it is dropped, which bounds the set.
#[derive(Debug, Default)]
pub(crate) struct Waiters(BTreeMap<u64, Waker>);

impl Waiters {
    pub(crate) fn register(&mut self, key: u64, waker: &Waker) {
        match self.0.get_mut(&key) {
            Some(known) => known.clone_from(waker),
            None => {
                self.0.insert(key, waker.clone());
            }
        }
    }

    pub(crate) fn forget(&mut self, key: u64) {
        self.0.remove(&key);
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Takes all, to be woken once no lock is held.
    pub(crate) fn take(&mut self) -> WakerBatch {
        WakerBatch(std::mem::take(&mut self.0))
    }

    #[cfg(test)]
    pub(crate) fn len(&self) -> usize {
        self.0.len()
    }
}

/// Wakers to wake once all locks are released.
#[derive(Debug, Default)]
#[must_use = "nobody is woken before `wake`"]
pub(crate) struct WakerBatch(BTreeMap<u64, Waker>);

impl WakerBatch {
    pub(crate) fn wake(self) {
        self.0.into_values().for_each(Waker::wake);
    }
}
