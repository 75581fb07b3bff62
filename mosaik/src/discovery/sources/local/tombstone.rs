//! Tombstones: lock files that mark a node as dead.
//!
//! A node writes the machine's boot id to its lock file. A peer that finds the lock free appends
//! the start of the dead run. The file stays for a while, so that other nodes on the machine also
//! learn of the death.

use std::{
    fs::{self, File},
    os::unix::fs::FileExt,
    time::Duration,
};

/// The time after which a tombstone is removed: longer than peers keep a silent node.
pub(super) const KEPT: Duration = Duration::from_secs(600);
/// The size of the read buffer, larger than any valid lock file.
const MAX_BYTES: usize = 128;

/// Writes the boot id to a lock file at the start of a run. The caller holds the lock.
pub(super) fn prepare(lock: &File) {
    let machine = machine().unwrap_or_default();
    let written = lock.set_len(0).and_then(|()| lock.write_all_at(machine.as_bytes(), 0));
    if let Err(error) = written {
        tracing::debug!(%error, "others on this machine will not see whether this node has died");
    }
}

/// Marks the run that began at `start` as dead. The caller holds the lock. Returns false if the
/// death is uncertain: the run may be on another machine, whose locks are not visible here.
pub(super) fn close(lock: &File, start: u64) -> bool {
    let Some(machine) = machine().filter(|machine| read(lock).as_ref() == Some(machine)) else {
        return false;
    };
    lock.write_all_at(format!("{start}\n").as_bytes(), machine.len() as u64).is_ok()
}

/// Returns the start of the dead run, if the file is a tombstone.
pub(super) fn start(lock: &File) -> Option<u64> {
    let text = read(lock)?;
    text.strip_prefix(&machine()?)?.strip_suffix('\n')?.parse().ok()
}

fn read(lock: &File) -> Option<String> {
    let mut bytes = [0; MAX_BYTES];
    let len = lock.read_at(&mut bytes, 0).ok()?;
    String::from_utf8(bytes[..len].to_vec()).ok()
}

/// Returns the boot id as a line, or `None` if the system has none.
fn machine() -> Option<String> {
    fs::read_to_string("/proc/sys/kernel/random/boot_id").ok().filter(|id| id.ends_with('\n'))
}
