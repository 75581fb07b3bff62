//! Remembers across restarts that a stored member was rolled back.
//!
//! That is an empty file and not a change in the log, so that an operator who has put all directories
//! back on purpose can delete it.

use std::path::PathBuf;

use super::{DiskStore, change::StoredMembers, folder::StoreFolder};
use crate::groups::types::{error::storage::StorageError, ids::MemberId};

pub(super) const REFUSED: &str = "refused";

impl DiskStore {
    /// Keeps a stored member from resuming.
    pub(crate) async fn refuse(&self, member: MemberId) -> Result<(), StorageError> {
        let path = self.folder.file(member.session(), REFUSED);
        self.write_file(0, |folder| async move { folder.replace(&path, &[]).await }).await
    }

    pub(crate) async fn is_refused(&self, member: MemberId) -> bool {
        let refused = self.in_folder(|folder| async move { folder.numbers(REFUSED) }).await;
        // In doubt the member must not vote. It keeps its log until a quorum has readmitted it.
        refused.ok().is_none_or(|sessions| sessions.contains(&member.session()))
    }
}

/// Returns the files of members that have been replaced.
pub(super) fn leftovers(
    folder: &StoreFolder,
    members: &StoredMembers,
) -> Result<Vec<PathBuf>, StorageError> {
    folder.unused(REFUSED, &|session| {
        members.0.values().any(|slot| slot.member.id.session() == session)
    })
}
