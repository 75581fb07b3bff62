//! The store of Intel's collateral and AMD's certificates and revocation lists.

#[cfg(feature = "snp")]
mod amd;
#[cfg(feature = "download")]
mod download;
#[cfg(feature = "tdx")]
mod intel;
mod refresh;

use std::{
    collections::{BTreeMap, BTreeSet},
    error::Error,
    fs::{self, File},
    io::{self, Read, Write},
    path::{Path, PathBuf},
    ptr,
    sync::{Arc, Weak},
};

use jiff::Timestamp;
use tokio::time::Instant;

#[cfg(feature = "download")]
pub use self::download::Downloader;
pub use self::refresh::{EndorsementRequest, EndorsementSource};
use crate::{
    discovery::TicketRefusals,
    id::UniqueId,
    system::{disk::TEMPORARY, files::sync_dir},
    util::hex::array_from_hex,
    util::sync::{Mutex, RwLock},
};

/// The largest endorsement, in bytes.
/// A larger one fails with `EndorsementError::Unknown`.
const MAX_BYTES: u64 = 1024 * 1024;

/// The manufacturers' signed statements about their processors: Intel's collateral, and AMD's certificates
/// and revocation lists.
///
/// A validator verifies evidence offline, from these and from those that a ticket carries. A node's own
/// ticket carries the ones about its processor. Clones share their content.
///
/// A validator caches an acceptance until the endorsements change or expire, and a refusal for a minute.
///
/// ```no_run
/// use mosaik::tee::Endorsements;
///
/// let endorsements = Endorsements::open("/var/cache/my-app/endorsements")?;
/// endorsements.add(&std::fs::read("collateral.json")?)?;
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// ```
///
/// # Damaged endorsements
/// [`add`](Self::add) and [`refresh`](Self::refresh) refuse collateral whose signatures do not match the
/// certificates in it, and keep the earlier one. The next `refresh` downloads it again. A damaged VCEK or
/// revocation list is noticed at its first use, and the next `refresh` replaces it. A wrongly signed revocation
/// list is ignored, with a warning.
#[derive(Clone, derive_more::Debug, Default)]
pub struct Endorsements {
    folder: Option<Arc<Path>>,
    #[debug(skip)]
    table: Arc<RwLock<EndorsementTable>>,
    /// The additions that are not on disk yet, by file name. Its lock orders the writes.
    #[debug(skip)]
    unsaved: Arc<Mutex<BTreeMap<String, Vec<u8>>>>,
}

/// A node's store, which its program may replace at any time, and the number of such replacements.
#[derive(Clone, Debug, Default)]
pub(crate) struct NodeEndorsements(Arc<Mutex<(u64, Endorsements)>>);

impl NodeEndorsements {
    pub(crate) fn get(&self) -> (u64, Endorsements) {
        self.0.lock().clone()
    }

    pub(crate) fn replace(&self, endorsements: Endorsements) {
        let mut current = self.0.lock();
        *current = (current.0 + 1, endorsements);
    }

    /// Returns the date at which the first collateral or revocation list expires, here or in a store that one
    /// of the node's validators uses.
    pub(crate) fn first_expiry(&self, checks: &TicketRefusals) -> Option<Timestamp> {
        let used = Vec::from_iter(checks.endorsements.lock().iter().filter_map(Weak::upgrade));
        let used = used.into_iter().filter_map(|table| table.downcast().ok());
        let tables = used.chain([self.get().1.table]);
        tables.filter_map(|table| table.read().expiries().map(|(_, date)| date).min()).min()
    }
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
    /// The last success of each request, while that is recent.
    fetched_at: BTreeMap<EndorsementRequest, Instant>,
}

/// The effect of adding an endorsement.
enum Addition {
    /// It is new, and is cached under this file name.
    New(String),
    /// The same or a newer one is there.
    Redundant,
    /// A signature is wrong, and nothing was added.
    #[cfg_attr(not(feature = "tdx"), expect(dead_code))]
    Damaged,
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
    /// A signature in Intel's collateral is wrong. Nothing has changed.
    #[error("the collateral has a wrong signature; download it again")]
    Signature,
    /// Intel's collateral was issued after the stored one, and knows fewer flaws: as its standard edition does
    /// after the early one. It is not used, since a server could otherwise bring flawed firmware back in.
    #[error(
        "the collateral has the evaluation number {offered}, and cannot replace that with {stored}, which \
         will expire; download Intel's early edition, or empty the cache directory and restart"
    )]
    OlderEvaluation {
        /// The number of the stored collateral.
        stored: u32,
        /// That of the refused one.
        offered: u32,
    },
    /// A file is damaged, or a file or folder cannot be read or written: check its permissions and the
    /// free space.
    #[error("{}: {reason}", path.display())]
    File {
        /// The file or folder.
        path: PathBuf,
        /// The cause.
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
    /// [`EndorsementError::File`] if the directory or one of its files cannot be read, or if a file has the
    /// name or the format of an endorsement and is damaged: that file could be a revocation list.
    pub fn open(folder: impl AsRef<Path>) -> Result<Self, EndorsementError> {
        let folder = &*crate::system::text::path(folder.as_ref());
        create_folder(folder).map_err(file_error(folder))?;
        let endorsements = Self { folder: Some(folder.into()), ..Self::default() };
        for entry in fs::read_dir(folder).map_err(file_error(folder))? {
            let path = entry.map_err(file_error(folder))?.path();
            endorsements.load(&path).map_err(file_error(&path))?;
        }
        Ok(endorsements)
    }

    fn load(&self, path: &Path) -> io::Result<()> {
        // A temporary file belongs to an `add` that has not returned.
        if path.extension().is_some_and(|extension| extension == TEMPORARY)
            || !fs::metadata(path)?.is_file()
        {
            return Ok(());
        }

        let content = read_file(path)?;
        // A changed bit in a signature leaves a list that is well-formed, and revokes nothing.
        let digest = path.file_name().and_then(|name| name.to_str()?.strip_prefix("snp-"));
        let digest = digest.and_then(|digits| array_from_hex::<32>(digits.as_bytes()));
        let is_intact = digest.is_none_or(|digest| digest == *UniqueId::hash(&content).as_bytes());
        let added = if is_intact { self.insert(&content) } else { None };
        let cause = match added {
            Some(Addition::New(_) | Addition::Redundant) => return Ok(()),
            Some(Addition::Damaged) => EndorsementError::Signature,
            None => EndorsementError::Unknown,
        };

        #[cfg(any(feature = "tdx", feature = "snp"))]
        if super::files::resembles_endorsement(
            &path.file_name().unwrap_or_default().to_string_lossy(),
            &content,
        ) {
            let advice = "it is damaged and may hold a revocation, so replace or remove it";
            return Err(io::Error::new(io::ErrorKind::InvalidData, format!("{advice}; {cause}")));
        }
        tracing::warn!("{} is skipped: {cause}; remove or replace the file", path.display());
        Ok(())
    }

    /// Adds Intel's collateral as JSON, or AMD's certificates or revocation lists as PEM or DER. Of two
    /// versions the newer one counts. Validators verify them up to their roots. With a cache directory, it
    /// blocks until the addition is on disk.
    ///
    /// # Errors
    /// [`EndorsementError::Unknown`] for any other content; [`EndorsementError::Signature`] for damaged
    /// collateral; [`EndorsementError::OlderEvaluation`] for another edition of it;
    /// [`EndorsementError::File`] if it cannot be written to the cache directory, in which case it
    /// is used, and each later call tries to write it again.
    pub fn add(&self, content: &[u8]) -> Result<(), EndorsementError> {
        let mut unsaved = self.unsaved.lock();
        let addition = self.insert(content).ok_or(EndorsementError::Unknown)?;
        if matches!(addition, Addition::Damaged) {
            return Err(EndorsementError::Signature);
        }

        if let Some(folder) = &self.folder {
            if let Addition::New(name) = addition {
                unsaved.insert(name, content.to_vec());
            }
            while let Some(file) = unsaved.first_entry() {
                let path = folder.join(file.key());
                save(&path, file.get())
                    .and_then(|()| sync_dir(folder))
                    .map_err(file_error(&path))?;
                file.remove();
            }
        }

        // Only now, since the revocation lists count in any edition.
        #[cfg(feature = "tdx")]
        self.table.read().intel.check_edition(content)?;
        Ok(())
    }

    /// Includes this store in a node's [first expiry](NodeEndorsements::first_expiry), while it exists.
    pub(crate) fn note_use(&self, checks: &TicketRefusals) {
        let table: Weak<RwLock<EndorsementTable>> = Arc::downgrade(&self.table);
        let mut used = checks.endorsements.lock();
        used.retain(|known| {
            known.strong_count() > 0 && !ptr::addr_eq(known.as_ptr(), table.as_ptr())
        });
        used.push(table);
    }

    /// Returns a number that grows with each addition.
    pub(crate) fn changes(&self) -> u64 {
        self.table.read().changes
    }

    fn insert(&self, content: &[u8]) -> Option<Addition> {
        if content.len() as u64 > MAX_BYTES {
            return None;
        }

        let mut table = self.table.write();
        let addition: Option<Addition> = None;
        #[cfg(feature = "tdx")]
        let addition = addition.or_else(|| table.intel.insert(content));
        #[cfg(feature = "snp")]
        let addition = addition.or_else(|| table.amd.insert(content));
        table.changes += u64::from(matches!(addition, Some(Addition::New(_))));
        addition
    }
}

/// Creates a directory and its missing parents so that they survive a power failure.
fn create_folder(folder: &Path) -> io::Result<()> {
    let folder = std::path::absolute(folder)?;
    let missing = folder.ancestors().take_while(|ancestor| !ancestor.exists()).count();
    fs::create_dir_all(&folder)?;
    folder.ancestors().skip(1).take(missing).try_for_each(sync_dir)
}

/// Reads a file, but only one byte beyond the limit.
fn read_file(path: &Path) -> io::Result<Vec<u8>> {
    let mut content = Vec::new();
    File::open(path)?.take(MAX_BYTES + 1).read_to_end(&mut content)?;
    Ok(content)
}

/// Replaces a file atomically, unless it holds the same or a newer endorsement.
///
/// Processes of other users may share the directory, so `Disk::replace`, with its private mode and fixed
/// temporary name, does not fit.
fn save(path: &Path, content: &[u8]) -> io::Result<()> {
    let stored = Endorsements::new();
    let exists = stored.insert(&read_file(path).unwrap_or_default()).is_some();
    let path = &match stored.insert(content) {
        Some(Addition::Redundant) => return Ok(()),
        // Another process may have stored parts that are newer, which changes the name.
        Some(Addition::New(name)) if exists => path.with_file_name(name),
        _ => path.to_owned(),
    };

    let temporary = path.with_file_name(format!("{}.{TEMPORARY}", UniqueId::random()));
    let written = File::create(&temporary).and_then(|mut file| {
        file.write_all(content)?;
        file.sync_all()?;
        fs::rename(&temporary, path)
    });
    written.inspect_err(|_| drop(fs::remove_file(&temporary)))
}

fn file_error(path: &Path) -> impl FnOnce(io::Error) -> EndorsementError {
    move |reason| EndorsementError::File { path: path.to_owned(), reason }
}
