//! A position in a collection's log.

use std::{fmt, ops::Deref};

use serde::{Deserialize, Serialize};

use crate::groups::Index;

/// A position in a collection's log; 0 before the first write. Every write gets a version, even if
/// it changes nothing, and later writes get larger ones.
///
/// A version is not a count of writes: a collection also logs its own commands, such as the removal
/// of expired entries.
///
/// Versions compare only within one incarnation of the collection. Keep a
/// [`Bookmark`](crate::collections::Bookmark) where a version may outlive that.
///
/// Entries of a map or set that expire together are freed in batches, each with a version of its own.
///
/// Putting back copies of all data directories repeats versions within an incarnation, which a bookmark
/// does not detect: the writers have lost all record of them. A reader that still has them loads the
/// state again, and emits `Replaced`. Behind a compacted log, it notices the loss by the writes of the
/// last 512 processes.
///
/// ```no_run
/// # async fn example(scores: mosaik::collections::Map<String, u64>, reader: mosaik::collections::Map<String, u64, false>) -> anyhow::Result<()> {
/// let version = scores.insert("alice".into(), 100).await?;
/// let bookmark = scores.bookmark();
///
/// // On another node:
/// reader.when().reaches(version).await;
/// // Or later, when the collection may have been restored:
/// if let Some(bookmark) = bookmark {
///     reader.reach_bookmark(bookmark).await?;
/// }
/// # Ok(()) }
/// ```
#[derive(
    Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize,
)]
pub struct Version(pub Index);

impl Deref for Version {
    type Target = Index;

    fn deref(&self) -> &Index {
        &self.0
    }
}

impl fmt::Display for Version {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}
