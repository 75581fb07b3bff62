//! The node's key, and the directory that keeps it.

use std::{
    fs::{File, TryLockError},
    io,
    path::{Path, PathBuf},
    time::Duration,
};

use bytes::Bytes;
use iroh::SecretKey;
use tokio::time::{Instant, sleep};

use super::{error::Error, rotations::ROTATIONS_FILE};
use crate::{
    groups::{Encryption, check_storage_key},
    system::{
        disk::{self, Disk},
        encryption::Cipher,
        files, text,
    },
    util::hex::{array_from_hex, from_hex, hex},
};

const KEY_FILE: &str = "node.key";
/// Begins an encrypted key. The digits of the storage key's fingerprint and of the encryption follow.
const ENCRYPTED: &str = "encrypted ";
const START_FILE: &str = "node.start";
const LOCK_FILE: &str = "node.lock";
/// The time that a starting node waits for its previous process to unlock the data directory. After
/// it, the start fails with `Error::DataDirInUse`.
const FORMER_RUN: Duration = Duration::from_secs(3);
/// The pause between two attempts to lock the directory.
const LOCK_PAUSE: Duration = Duration::from_millis(20);
/// The entries of a data directory that would be made anew if they seemed to be missing.
const ENTRIES: [&str; 5] = [KEY_FILE, ROTATIONS_FILE, START_FILE, LOCK_FILE, "groups"];

/// A data directory that belongs to this node as long as it runs.
#[derive(Debug)]
pub(super) struct DataDir {
    path: PathBuf,
    /// Holds the lock until it is closed.
    _lock: File,
}

impl DataDir {
    pub(super) fn path(&self) -> &Path {
        &self.path
    }

    /// Creates the directory if it is missing (mode 0700), and locks it.
    pub(super) fn open(path: &Path) -> Result<Self, Error> {
        let above = path.ancestors().map(Path::to_owned);
        let groups = std::fs::read_dir(path.join("groups")).into_iter().flatten().flatten();
        let entries =
            ENTRIES.map(|name| path.join(name)).into_iter().chain(groups.map(|group| group.path()));
        for path in above.chain(entries) {
            files::refuse_dangling_link(&path).map_err(|reason| Error::DataDir { path, reason })?;
        }

        let created = disk::block_on_real(Disk::Real.create_dir(path));
        created.map_err(|reason| Error::DataDir { path: path.to_owned(), reason })?;

        let failed = |reason| Error::DataDir { path: path.join(LOCK_FILE), reason };
        let lock = files::options().create(true).write(true).open(path.join(LOCK_FILE));
        let lock = lock.map_err(failed)?;
        match lock.try_lock() {
            Ok(()) => Ok(Self { path: path.to_owned(), _lock: lock }),
            Err(TryLockError::WouldBlock) => Err(Error::DataDirInUse { path: path.to_owned() }),
            Err(TryLockError::Error(error)) => Err(failed(error)),
        }
    }

    /// Like [`DataDir::open`], but waits for the lock: after a quick restart, the previous process
    /// may still hold it.
    pub(super) async fn open_when_free(path: &Path) -> Result<Self, Error> {
        let deadline = Instant::now() + FORMER_RUN;
        loop {
            match Self::open(path) {
                Err(Error::DataDirInUse { .. }) if Instant::now() < deadline => {
                    sleep(LOCK_PAUSE).await;
                }
                opened => return opened,
            }
        }
    }

    /// The key in the directory; made and written at the first start.
    pub(super) fn key(
        &self,
        encryption: &Encryption,
        generate: impl FnOnce() -> SecretKey,
    ) -> Result<SecretKey, Error> {
        let path = self.path.join(KEY_FILE);
        match read_key(&path, encryption) {
            Err(Error::DataDir { reason, .. }) if reason.kind() == io::ErrorKind::NotFound => {
                // A key that is written with the wrong storage key would refuse the right one.
                check_storage_key(&self.path, encryption)?;

                let key = generate();
                let failed = |reason| Error::DataDir { path: path.clone(), reason };
                disk::write_line(&path, &format_key(&key, encryption.cipher())).map_err(failed)?;
                Ok(key)
            }
            read => read,
        }
    }

    /// Persists and returns this run's start time, in microseconds since 1970. It is later than
    /// that of every earlier run, even if the clock was set back.
    pub(super) fn start(&self, now: u64) -> Result<u64, Error> {
        let path = self.path.join(START_FILE);
        let failed = |reason| Error::DataDir { path: path.clone(), reason };
        let start = match text::read_file(&path) {
            Ok(text) => {
                let last = parse_start(&text).ok_or_else(|| {
                    failed(io::Error::new(
                        io::ErrorKind::InvalidData,
                        "it does not hold a date; delete it",
                    ))
                })?;
                now.max(last.saturating_add(1))
            }
            Err(error) if error.kind() == io::ErrorKind::NotFound => now,
            Err(error) => return Err(failed(error)),
        };

        self.keep_start(start)?;
        Ok(start)
    }

    /// Persists the start time, so that the next run can choose a later one.
    pub(super) fn keep_start(&self, start: u64) -> Result<(), Error> {
        let path = self.path.join(START_FILE);
        let written = disk::write_line(&path, &start.to_string());
        written.map_err(|reason| Error::DataDir { path, reason })
    }
}

/// Reads the key in a file that a user has named.
#[cfg(feature = "main")]
pub(crate) fn read_key_file(path: &Path) -> Result<SecretKey, Error> {
    read_key(&text::path(path), &Encryption::default())
}

/// Reads a key of 64 hex digits from a file that is not world-accessible. Group access is allowed,
/// because service managers pass secrets that way, and Kubernetes adds it to a volume's files.
fn read_key(path: &Path, encryption: &Encryption) -> Result<SecretKey, Error> {
    let failed = |reason| Error::DataDir { path: path.to_owned(), reason };
    let file = File::open(path).map_err(failed)?;
    if !files::is_without(&file, 0o007).map_err(failed)? {
        let reason = "others can read it: chmod 600 it, and make a new key if they have";
        return Err(Error::Key { path: path.to_owned(), reason });
    }
    decode_key(path, &text::read(file, text::KEY_FILE_MIB).map_err(failed)?, encryption)
}

/// Returns the defect of a stopped node's key, if its directory has one that can be checked.
#[cfg(feature = "cli")]
pub(crate) fn defect_of_key(data_dir: &Path, encryption: &Encryption) -> Option<Error> {
    let path = data_dir.join(KEY_FILE);
    match text::read_file(&path) {
        Ok(text) if encryption.key.is_none() && text::clean(&text).starts_with(ENCRYPTED) => None,
        Ok(text) => decode_key(&path, &text, encryption).err(),
        Err(reason) if reason.kind() == io::ErrorKind::NotFound => None,
        Err(reason) => Some(Error::DataDir { path, reason }),
    }
}

fn decode_key(path: &Path, text: &str, encryption: &Encryption) -> Result<SecretKey, Error> {
    let wrong = |reason| Error::Key { path: path.to_owned(), reason };
    let Some(digits) = text::clean(text).strip_prefix(ENCRYPTED) else {
        let key = parse_key(text).ok_or_else(|| wrong("it does not hold 64 hex digits"))?;
        encryption.check_key(path, None)?;
        return Ok(key);
    };

    let damaged = || wrong("it is damaged; put a copy back, or start with an empty data directory");
    let bytes = from_hex(digits).ok_or_else(damaged)?;
    let (fingerprint, encrypted) = bytes.split_first_chunk().ok_or_else(damaged)?;
    encryption.check_key(path, Some(*fingerprint))?;
    let plain =
        encryption.cipher().and_then(|cipher| cipher.decrypt(KEY_FILE.as_bytes(), encrypted));
    Ok(SecretKey::from_bytes(&plain.and_then(|plain| plain.try_into().ok()).ok_or_else(damaged)?))
}

fn format_key(key: &SecretKey, cipher: Option<&Cipher>) -> String {
    let Some(cipher) = cipher else { return hex(&key.to_bytes()) };
    let plain = Bytes::copy_from_slice(&key.to_bytes());
    let encrypted = cipher.encrypt(KEY_FILE.as_bytes(), &plain.into());
    format!("{ENCRYPTED}{}{}", hex(&cipher.fingerprint), hex(&encrypted))
}

/// Fails if a data directory holds anything but files and folders. By a link, the host of a confidential
/// node could have it read or replace a file of the image.
pub(crate) fn refuse_links(data_dir: &Path) -> Result<(), Error> {
    let mut folders = vec![data_dir.to_owned()];
    while let Some(folder) = folders.pop() {
        // A folder that cannot be listed is missing, or fails the start when it is opened.
        for entry in std::fs::read_dir(folder).into_iter().flatten().flatten() {
            match entry.file_type() {
                Ok(kind) if kind.is_dir() => folders.push(entry.path()),
                Ok(kind) if kind.is_file() => {}
                _ => {
                    let reason = "a confidential node opens no link or device; remove it";
                    return Err(Error::DataDir {
                        path: entry.path(),
                        reason: io::Error::other(reason),
                    });
                }
            }
        }
    }
    Ok(())
}

/// Parses the contents of the start time file.
pub(crate) fn parse_start(text: &str) -> Option<u64> {
    text::clean(text).parse().ok()
}

/// The key in the text of a key file.
pub(crate) fn parse_key(text: &str) -> Option<SecretKey> {
    Some(SecretKey::from_bytes(&array_from_hex(text::clean(text).as_bytes())?))
}

#[cfg(test)]
mod tests {
    use std::fs;
    #[cfg(unix)]
    use std::{
        fs::Permissions,
        os::unix::fs::{MetadataExt, PermissionsExt, symlink},
    };

    use super::*;

    #[cfg(unix)]
    fn key(seed: u8) -> SecretKey {
        SecretKey::from_bytes(&[seed; 32])
    }

    #[test]
    #[cfg_attr(not(unix), ignore = "needs Unix")]
    fn the_key_is_made_once_and_only_its_owner_can_read_it() {
        #[cfg(unix)]
        {
            let dir = tempfile::tempdir().unwrap();
            let path = dir.path().join("a/b");
            let first =
                DataDir::open(&path).unwrap().key(&Encryption::default(), || key(1)).unwrap();
            let second =
                DataDir::open(&path).unwrap().key(&Encryption::default(), || key(2)).unwrap();
            assert_eq!(first.to_bytes(), second.to_bytes());
            let mode = fs::metadata(path.join(KEY_FILE)).unwrap().mode();
            assert_eq!(mode & 0o777, 0o600);
        }
    }

    #[test]
    fn no_run_starts_before_an_earlier_one_whatever_the_clock_says() {
        let dir = tempfile::tempdir().unwrap();
        let data = DataDir::open(dir.path()).unwrap();
        assert_eq!(data.start(1000).unwrap(), 1000);
        assert_eq!(data.start(500).unwrap(), 1001, "the clock was set back");
        assert_eq!(data.start(2000).unwrap(), 2000);
        data.keep_start(3000).unwrap();
        assert_eq!(data.start(2500).unwrap(), 3001);
        fs::write(dir.path().join(START_FILE), "yesterday").unwrap();
        std::assert_matches!(data.start(4000), Err(Error::DataDir { .. }));
    }

    #[test]
    fn two_nodes_cannot_share_a_directory() {
        let dir = tempfile::tempdir().unwrap();
        let held = DataDir::open(dir.path()).unwrap();
        std::assert_matches!(DataDir::open(dir.path()), Err(Error::DataDirInUse { .. }));
        drop(held);
        DataDir::open(dir.path()).unwrap();
    }

    #[test]
    #[cfg_attr(not(unix), ignore = "needs Unix")]
    fn key_that_a_volume_has_opened_to_its_group_is_kept() {
        #[cfg(unix)]
        {
            let dir = tempfile::tempdir().unwrap();
            let data = DataDir::open(dir.path()).unwrap();
            data.key(&Encryption::default(), || key(1)).unwrap();
            fs::set_permissions(dir.path().join(KEY_FILE), Permissions::from_mode(0o660)).unwrap();
            assert_eq!(data.key(&Encryption::default(), || key(2)).unwrap().to_bytes(), [1; 32]);
        }
    }

    #[test]
    #[cfg_attr(not(unix), ignore = "needs Unix")]
    fn dangling_link_is_named_and_not_replaced() {
        #[cfg(unix)]
        {
            for (link, data) in [("link", "link/data"), (KEY_FILE, ""), ("groups", "")] {
                let dir = tempfile::tempdir().unwrap();
                symlink("unmounted", dir.path().join(link)).unwrap();
                let error = DataDir::open(&dir.path().join(data)).unwrap_err().to_string();
                assert!(error.contains(&format!("{link}: it is a link to unmounted")), "{error}");
            }
        }
    }

    #[test]
    #[cfg_attr(not(unix), ignore = "needs Unix")]
    fn leftover_temporary_file_is_not_written_through() {
        #[cfg(unix)]
        {
            let dir = tempfile::tempdir().unwrap();
            symlink("missing/file", dir.path().join("node.tmp")).unwrap();
            assert_eq!(DataDir::open(dir.path()).unwrap().start(1000).unwrap(), 1000);
        }
    }

    #[test]
    #[cfg_attr(not(unix), ignore = "needs Unix")]
    fn readable_or_invalid_key_file_is_refused() {
        #[cfg(unix)]
        {
            let dir = tempfile::tempdir().unwrap();
            let data = DataDir::open(dir.path()).unwrap();
            let path = dir.path().join(KEY_FILE);
            data.key(&Encryption::default(), || key(1)).unwrap();
            fs::set_permissions(&path, Permissions::from_mode(0o644)).unwrap();
            std::assert_matches!(
                data.key(&Encryption::default(), || key(2)),
                Err(Error::Key { .. })
            );
            fs::set_permissions(&path, Permissions::from_mode(0o600)).unwrap();
            fs::write(&path, "not a key").unwrap();
            std::assert_matches!(
                data.key(&Encryption::default(), || key(2)),
                Err(Error::Key { .. })
            );
        }
    }
}
