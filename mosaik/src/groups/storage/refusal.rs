//! Remembers across restarts that a stored member was rolled back.
//!
//! That is an empty file and not a change in the log, so that an operator who has put all directories
//! back on purpose can delete it.

use std::path::{Path, PathBuf};

use super::{
    DiskStore, StorageError,
    change::StoredMembers,
    wal::{numbered_file, numbered_files},
};
use crate::{groups::member::MemberId, system::files};

const REFUSED: &str = "refused";

impl DiskStore {
    /// Keeps a stored member from resuming.
    pub(crate) async fn refuse(&self, member: MemberId) -> Result<(), StorageError> {
        self.in_folder(move |folder| {
            let path = numbered_file(folder, member.session(), REFUSED);
            files::write(&path, &[], || Ok(())).map_err(StorageError::io(&path))
        })
        .await
    }

    pub(crate) async fn is_refused(&self, member: MemberId) -> bool {
        let exists = move |folder: &Path| {
            let path = numbered_file(folder, member.session(), REFUSED);
            path.try_exists().map_err(StorageError::io(&path))
        };
        // In doubt the member must not vote. It keeps its log until a quorum has readmitted it.
        self.in_folder(exists).await.unwrap_or(true)
    }
}

/// Returns the files of members that have been replaced.
pub(super) fn leftovers(
    folder: &Path,
    members: &StoredMembers,
) -> Result<Vec<PathBuf>, StorageError> {
    let mut sessions = numbered_files(folder, REFUSED)?;
    sessions.retain(|session| members.0.values().all(|slot| slot.member.id.session() != *session));
    Ok(sessions.into_iter().map(|session| numbered_file(folder, session, REFUSED)).collect())
}
