//! The folder of a store, whose files are named by a number and an extension.

use std::{
    io,
    path::{Path, PathBuf},
    sync::{Arc, atomic::AtomicBool},
};

use bytes::Bytes;
use tokio::sync::watch;

use super::shared_file::SharedFiles;
use crate::{
    groups::types::{encryption::Encryption, error::storage::StorageError},
    id::GroupId,
    system::disk::{Disk, TEMPORARY},
};

/// The name of the store's folder in the data directory.
pub(crate) const FOLDER: &str = "groups";

#[derive(Clone, Debug)]
pub(crate) struct StoreFolder {
    pub(super) disk: Disk,
    pub(super) path: Arc<Path>,
    pub(crate) encryption: Arc<Encryption>,
    pub(super) shared: SharedFiles,
    /// Signals each read that has found damage while the node runs.
    pub(super) damage: watch::Sender<()>,
    /// Set when such damage is first found in a batch of the log, until the writer has taken note.
    pub(super) has_log_damage: Arc<AtomicBool>,
}

impl StoreFolder {
    pub(crate) fn new(disk: Disk, path: &Path, encryption: Encryption) -> Self {
        Self {
            disk,
            path: path.into(),
            encryption: Arc::new(encryption),
            shared: SharedFiles::default(),
            damage: watch::Sender::default(),
            has_log_damage: Arc::default(),
        }
    }

    pub(super) fn file(&self, number: u64, extension: &str) -> PathBuf {
        self.path.join(format!("{number:016x}.{extension}"))
    }

    /// Returns the numbers of the files with this extension, in ascending order.
    pub(super) fn numbers(&self, extension: &str) -> Result<Vec<u64>, StorageError> {
        let paths = match self.disk.list(&self.path) {
            Err(error) if is_absent(&error) => Vec::new(),
            paths => paths.map_err(StorageError::io(&self.path))?,
        };

        let mut numbers: Vec<u64> =
            paths.iter().filter_map(|path| self.number_in(path, extension)).collect();
        numbers.sort_unstable();
        Ok(numbers)
    }

    /// The inverse of [`Self::file`].
    fn number_in(&self, path: &Path, extension: &str) -> Option<u64> {
        let number = u64::from_str_radix(path.file_stem()?.to_str()?, 16).ok()?;
        (path == self.file(number, extension).as_path()).then_some(number)
    }

    /// Returns the files with this extension whose numbers are not in use.
    pub(super) fn unused(
        &self,
        extension: &str,
        is_used: &dyn Fn(u64) -> bool,
    ) -> Result<Vec<PathBuf>, StorageError> {
        let unused = self.numbers(extension)?.into_iter().filter(|number| !is_used(*number));
        Ok(unused.map(|number| self.file(number, extension)).collect())
    }

    /// Writes a file atomically.
    pub(super) async fn replace(&self, path: &Path, bytes: &[u8]) -> Result<(), StorageError> {
        // The files of one group are written at the same time, so each has a temporary file of its own.
        let aside = self.file(number_of(&GroupId::hash(name_of(path))), TEMPORARY);
        let replaced = self.disk.replace_through(path, &aside, bytes, || Ok(())).await;
        replaced.map_err(StorageError::io(path))
    }

    /// Like [`Self::replace`], with a hash after the bytes. With a key, they are encrypted instead.
    pub(super) async fn replace_hashed(
        &self,
        path: &Path,
        body: &[u8],
    ) -> Result<(), StorageError> {
        let file = match self.encryption.cipher() {
            Some(cipher) => cipher.encrypt(name_of(path), &Bytes::copy_from_slice(body).into()),
            None => [body, blake3::hash(body).as_bytes()].concat(),
        };
        self.replace(path, &file).await
    }

    /// Reads what [`Self::replace_hashed`] has written; no bytes if there is no file. It blocks.
    pub(super) fn read_hashed(&self, path: &Path) -> Result<Bytes, StorageError> {
        let file = match self.disk.read(path) {
            Err(error) if is_absent(&error) => return Ok(Bytes::new()),
            file => file.map_err(StorageError::io(path))?,
        };

        let body = match self.encryption.cipher() {
            Some(cipher) => cipher.decrypt(name_of(path), &file),
            None => {
                let hashed = file.split_last_chunk::<32>();
                hashed
                    .filter(|(body, hash)| blake3::hash(body) == **hash)
                    .map(|(body, _)| body.to_vec())
            }
        };
        body.map(Bytes::from).ok_or_else(|| StorageError::damaged(path, "its checksum is wrong"))
    }

    pub(super) async fn sync(&self) -> Result<(), StorageError> {
        self.disk.sync_dir(&self.path).await.map_err(StorageError::io(&self.path))
    }
}

/// Returns a file's name, to which its encryption is bound.
pub(super) fn name_of(path: &Path) -> &[u8] {
    path.file_name().unwrap_or_default().as_encoded_bytes()
}

/// Returns the number in the names of a group's files: the first bytes of its id.
pub(super) fn number_of(group: &GroupId) -> u64 {
    group.as_bytes().first_chunk().map_or(0, |bytes| u64::from_be_bytes(*bytes))
}

pub(super) fn is_absent(error: &io::Error) -> bool {
    matches!(error.kind(), io::ErrorKind::NotFound | io::ErrorKind::NotADirectory)
}
