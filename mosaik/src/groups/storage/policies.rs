//! Stores the document that a node has adopted for a policy. It is signed and public, and so stays plain.

use bytes::Bytes;

use super::{
    DiskStore,
    folder::{is_absent, number_of},
};
use crate::{groups::types::error::storage::StorageError, id::UniqueId};

const POLICY: &str = "policy";

impl DiskStore {
    /// Returns the stored token, if there is one. It blocks.
    pub(crate) fn policy_of(&self, class: &UniqueId) -> Result<Option<Vec<u8>>, StorageError> {
        let path = self.folder.file(number_of(class), POLICY);
        match self.folder.disk.read(&path) {
            Err(error) if is_absent(&error) => Ok(None),
            token => token.map(Some).map_err(StorageError::io(&path)),
        }
    }

    pub(crate) async fn store_policy(
        &self,
        class: &UniqueId,
        token: Bytes,
    ) -> Result<(), StorageError> {
        let path = self.folder.file(number_of(class), POLICY);
        self.in_folder(|folder| async move {
            if folder.disk.read(&path).is_ok_and(|stored| stored == token) {
                return Ok(());
            }
            folder.disk.create_dir(&folder.path).await.map_err(StorageError::io(&folder.path))?;
            folder.replace(&path, &token).await
        })
        .await
    }
}
