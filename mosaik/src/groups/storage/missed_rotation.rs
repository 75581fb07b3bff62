//! Stores the record of a missed rotation of keys, followed by its hash. It does not depend on a stored member.

use std::path::PathBuf;

use bytes::Bytes;

use super::{
    DiskStore,
    folder::{is_absent, number_of},
};
use crate::{groups::types::error::storage::StorageError, id::GroupId};

pub(super) const OUTDATED: &str = "outdated";

impl DiskStore {
    pub(crate) fn missed_rotation_file(&self, group: &GroupId) -> PathBuf {
        self.folder.file(number_of(group), OUTDATED)
    }

    /// Returns no bytes if there is no record. It blocks.
    pub(crate) fn missed_rotation_of(&self, group: &GroupId) -> Result<Bytes, StorageError> {
        self.folder.read_hashed(&self.missed_rotation_file(group))
    }

    /// Replaces the record, or deletes it.
    pub(crate) async fn store_missed_rotation(
        &self,
        group: &GroupId,
        record: Option<Bytes>,
    ) -> Result<(), StorageError> {
        let path = self.missed_rotation_file(group);
        self.in_folder(|folder| async move {
            if let Some(record) = record {
                folder
                    .disk
                    .create_dir(&folder.path)
                    .await
                    .map_err(StorageError::io(&folder.path))?;
                return folder.replace_hashed(&path, &record).await;
            }

            match folder.disk.remove(&path) {
                Ok(()) => folder.sync().await,
                Err(error) if is_absent(&error) => Ok(()),
                Err(error) => Err(StorageError::io(&path)(error)),
            }
        })
        .await
    }
}
