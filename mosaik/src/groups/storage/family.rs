//! Stores the note from which the ids of a family of groups follow. It outlasts damage to the log.

use bytes::Bytes;

use super::{DiskStore, folder::number_of};
use crate::{groups::types::error::storage::StorageError, id::GroupId};

pub(super) const FAMILY: &str = "family";

impl DiskStore {
    /// Returns no bytes if there is no note. It blocks.
    pub(crate) fn family_note(&self, family: &GroupId) -> Result<Bytes, StorageError> {
        self.folder.read_hashed(&self.folder.file(number_of(family), FAMILY))
    }

    pub(crate) async fn store_family_note(
        &self,
        family: &GroupId,
        note: Bytes,
    ) -> Result<(), StorageError> {
        let path = self.folder.file(number_of(family), FAMILY);
        self.in_folder(|folder| async move {
            folder.disk.create_dir(&folder.path).await.map_err(StorageError::io(&folder.path))?;
            folder.replace_hashed(&path, &note).await
        })
        .await
    }
}
