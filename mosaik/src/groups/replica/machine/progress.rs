//! Counts the commands that a thread applies, so that a long batch can be told from a command that hangs.

use std::{
    cell::RefCell,
    mem::DropGuard,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering::Relaxed},
    },
};

thread_local! {
    // A thread-local, since a hand-written `apply_batch` shows its progress only to its own context.
    static COUNTERS: RefCell<Vec<Arc<AtomicU64>>> = const { RefCell::new(Vec::new()) };
}

/// Adds each command that `apply` finishes to `counter`. Calls nest.
pub(crate) fn count_commands<T>(counter: &Arc<AtomicU64>, apply: impl FnOnce() -> T) -> T {
    COUNTERS.with_borrow_mut(|counters| counters.push(counter.clone()));
    let _scope = DropGuard::new((), |()| drop(COUNTERS.with_borrow_mut(Vec::pop)));
    apply()
}

pub(super) fn on_command_finished() {
    COUNTERS.with_borrow(|counters| {
        for counter in counters {
            counter.fetch_add(1, Relaxed);
        }
    });
}
