//! Stores a group's notes on its membership, followed by their hash.

use bytes::Bytes;

use super::{DiskStore, folder::number_of};
use crate::{groups::types::error::storage::StorageError, id::GroupId};

pub(super) const MEMBERSHIP: &str = "members";

impl DiskStore {
    /// Returns no bytes if there are no notes. It blocks.
    pub(crate) fn membership_of(&self, group: &GroupId) -> Result<Bytes, StorageError> {
        self.folder.read_hashed(&self.folder.file(number_of(group), MEMBERSHIP))
    }

    pub(crate) async fn store_membership(
        &self,
        group: &GroupId,
        notes: Bytes,
    ) -> Result<(), StorageError> {
        let path = self.folder.file(number_of(group), MEMBERSHIP);
        self.write_file(0, |folder| async move { folder.replace_hashed(&path, &notes).await }).await
    }
}
