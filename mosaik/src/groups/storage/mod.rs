//! Keeps the members of a node's groups on disk. `mosaik/FORMATS.md` describes the files.
//!
//! All groups share one write-ahead log, so one fsync serves them all. Memory holds a
//! description of each entry. Long contents and the snapshots are read from their files when they are needed.

mod change;
mod commit;
mod content;
mod damage;
mod family;
mod folder;
#[cfg(feature = "cli")]
mod forget;
mod formats;
#[cfg(any(test, feature = "fuzzing"))]
pub(super) mod fuzzing;
mod history;
mod member;
mod membership;
mod missed_rotation;
mod monitor;
mod names;
mod parallel;
#[cfg(feature = "tee")]
mod policies;
mod refusal;
mod region;
mod reserve;
mod results;
#[cfg(feature = "cli")]
mod salvage;
mod scrub;
mod shared_file;
mod snapshots;
mod spool;
mod store;
#[cfg(test)]
pub(crate) mod tests;
mod wal;
mod writer;

pub(crate) use self::{
    change::{StoredChange, StoredEntry, StoredMember},
    content::{ContentReader, EntryContent, EvictableContent},
    history::{DiskMark, StartHistory, Testimony},
    member::{MemberDisk, StoredLog},
    snapshots::is_damaged,
    spool::{Spool, SpoolPurpose},
    store::{DirectoryLock, DiskStore},
    wal::check_storage_key,
};
#[cfg(feature = "cli")]
pub(crate) use self::{
    folder::{FOLDER, StoreFolder},
    forget::forget,
    formats::read_format,
    salvage::{SalvagedMember, SalvagedStore},
};
#[cfg(any(test, feature = "faults"))]
use crate::test_hooks::faults::disk_step;

/// Names a point at which tests crash the process or fail the disk.
#[cfg(not(any(test, feature = "faults")))]
fn disk_step(_: &'static str, _: &std::path::Path) -> std::io::Result<()> {
    Ok(())
}
