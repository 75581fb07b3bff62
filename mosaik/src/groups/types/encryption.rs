//! A node's settings for the encryption of its files and backups.

use std::path::Path;

use super::error::storage::StorageError;
use crate::{
    system::encryption::{Cipher, KeyFingerprint, StorageKey},
    tickets::PolicyEpochs,
};

/// The default is a node without a key.
#[derive(Clone, Debug, Default)]
pub(crate) struct Encryption {
    pub(crate) key: Option<StorageKey>,
    /// True if the program fetches the key itself, so that the host cannot know it.
    pub(crate) is_confidential: bool,
    pub(crate) epochs: PolicyEpochs,
}

impl Encryption {
    pub(crate) fn cipher(&self) -> Option<&Cipher> {
        self.key.as_ref().map(StorageKey::cipher)
    }

    /// Returns true if a zone's values may reach this node's backups.
    pub(crate) fn protects_zones(&self) -> bool {
        self.is_confidential && self.key.is_some()
    }

    /// Fails unless a file that names this key, or none, is one of this node.
    pub(crate) fn check_key(
        &self,
        path: &Path,
        of_file: Option<KeyFingerprint>,
    ) -> Result<(), StorageError> {
        let path = path.to_owned();
        match (self.cipher().map(|cipher| cipher.fingerprint), of_file) {
            (own, of_file) if own == of_file => Ok(()),
            (None, _) => Err(StorageError::KeyMissing { path }),
            (_, None) => Err(StorageError::NotEncrypted { path }),
            _ => Err(StorageError::OtherKey { path }),
        }
    }
}
