//! The store of Intel's collateral and AMD's certificates and revocation lists.

#[cfg(feature = "snp")]
mod amd;
#[cfg(feature = "tdx")]
mod intel;
mod refresh;

use std::{
    collections::BTreeSet,
    error::Error,
    fmt, fs, io,
    path::{Path, PathBuf},
    sync::{Arc, PoisonError, RwLock, RwLockReadGuard, RwLockWriteGuard},
};

pub use self::refresh::{EndorsementRequest, EndorsementSource};
use crate::id::UniqueId;

/// The largest endorsement, in bytes.
/// A larger one fails with `EndorsementError::Unknown`.
const MAX_BYTES: u64 = 1024 * 1024;

/// The manufacturers' signed statements about their processors: Intel's collateral, and AMD's certificates
/// and revocation lists.
///
/// A validator verifies evidence offline, from these and from those that a ticket carries. A node's own
/// ticket carries the ones about its processor. Clones share their content.
///
/// ```no_run
/// use mosaik::tee::Endorsements;
///
/// let endorsements = Endorsements::open("/var/cache/my-app/endorsements")?;
/// endorsements.add(&std::fs::read("collateral.json")?)?;
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// ```
#[derive(Clone, Default)]
pub struct Endorsements {
    folder: Option<Arc<Path>>,
    table: Arc<RwLock<EndorsementTable>>,
}

#[derive(Default)]
struct EndorsementTable {
    /// Counts additions; each invalidates cached verifications.
    changes: u64,
    #[cfg(feature = "tdx")]
    intel: intel::IntelEndorsements,
    #[cfg(feature = "snp")]
    amd: amd::AmdEndorsements,
    missing: BTreeSet<EndorsementRequest>,
}

/// The effect of adding an endorsement.
enum Addition {
    /// It is new, and is cached under this file name.
    New(String),
    /// The same or a newer one is there.
    Redundant,
}

/// A failure to read, cache or fetch endorsements.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum EndorsementError {
    /// The bytes are in no known format, or too many. Nothing has changed.
    #[error(
        "expected at most 1 MiB of Intel's collateral as JSON (feature `tdx`), or of AMD's certificates or \
         revocation lists as PEM or DER (feature `snp`)"
    )]
    Unknown,
    /// A file or folder cannot be read or written: check its permissions and the free space.
    #[error("{}: {reason}", path.display())]
    File {
        /// The file or folder.
        path: PathBuf,
        /// The error of the operating system.
        reason: io::Error,
    },
    /// The source failed. The next refresh repeats the request; if more than 128 wait, only once the
    /// endorsement is missed again.
    #[error("{request} was not fetched: {reason}")]
    NotFetched {
        /// The request.
        request: EndorsementRequest,
        /// The error of the source.
        reason: Box<dyn Error + Send + Sync>,
    },
}

impl Endorsements {
    /// Creates an empty store in memory.
    #[must_use]
    pub fn new() -> Self {
        Self::default()
    }

    /// Loads the files of a cache directory, and writes later additions to it. Creates the directory if it is
    /// missing. Skips files of other formats with a warning.
    ///
    /// # Errors
    /// [`EndorsementError::File`] if the directory or one of its files cannot be read: that file could be a
    /// revocation list.
    pub fn open(folder: impl AsRef<Path>) -> Result<Self, EndorsementError> {
        let folder = folder.as_ref();
        fs::create_dir_all(folder).map_err(file_error(folder))?;
        let endorsements = Self { folder: Some(folder.into()), table: Arc::default() };
        for entry in fs::read_dir(folder).map_err(file_error(folder))? {
            let path = entry.map_err(file_error(folder))?.path();
            let metadata = fs::metadata(&path).map_err(file_error(&path))?;
            if !metadata.is_file() {
                continue;
            }
            let is_loaded = metadata.len() <= MAX_BYTES
                && endorsements.insert(&fs::read(&path).map_err(file_error(&path))?).is_some();
            if !is_loaded {
                tracing::warn!("{} is skipped: {}", path.display(), EndorsementError::Unknown);
            }
        }
        Ok(endorsements)
    }

    /// Adds Intel's collateral as JSON, or AMD's certificates or revocation lists as PEM or DER. Of two
    /// versions the newer one counts. Signatures are verified at use.
    ///
    /// # Errors
    /// [`EndorsementError::Unknown`] for any other content; [`EndorsementError::File`] if it cannot be written
    /// to the cache directory, in which case it is used until the program ends.
    pub fn add(&self, content: &[u8]) -> Result<(), EndorsementError> {
        let addition = self.insert(content).ok_or(EndorsementError::Unknown)?;
        let (Addition::New(name), Some(folder)) = (addition, &self.folder) else { return Ok(()) };
        // Other processes may share the directory, and must see the whole file or none.
        let (path, temporary) =
            (folder.join(name), folder.join(format!("{}.tmp", UniqueId::random())));
        let written = fs::write(&temporary, content).and_then(|()| fs::rename(&temporary, &path));
        written.inspect_err(|_| drop(fs::remove_file(&temporary))).map_err(file_error(&path))
    }

    /// Returns a number that grows with each addition.
    pub(crate) fn changes(&self) -> u64 {
        self.read().changes
    }

    fn insert(&self, content: &[u8]) -> Option<Addition> {
        if content.len() as u64 > MAX_BYTES {
            return None;
        }
        let mut table = self.write();
        let addition: Option<Addition> = None;
        #[cfg(feature = "tdx")]
        let addition = addition.or_else(|| table.intel.insert(content));
        #[cfg(feature = "snp")]
        let addition = addition.or_else(|| table.amd.insert(content));
        table.changes += u64::from(matches!(addition, Some(Addition::New(_))));
        addition
    }

    fn read(&self) -> RwLockReadGuard<'_, EndorsementTable> {
        self.table.read().unwrap_or_else(PoisonError::into_inner)
    }

    fn write(&self) -> RwLockWriteGuard<'_, EndorsementTable> {
        self.table.write().unwrap_or_else(PoisonError::into_inner)
    }
}

fn file_error(path: &Path) -> impl FnOnce(io::Error) -> EndorsementError {
    move |reason| EndorsementError::File { path: path.to_owned(), reason }
}

impl fmt::Debug for Endorsements {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Endorsements").field("folder", &self.folder).finish_non_exhaustive()
    }
}
