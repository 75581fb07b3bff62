//! The files that keep acknowledged results across builds. Older releases ignore them.

use std::path::PathBuf;

use bytes::Bytes;

use super::{
    DiskStore,
    change::{StoredMembers, StoredSnapshot},
    folder::StoreFolder,
};
use crate::{
    groups::types::{error::storage::StorageError, ids::MemberId},
    id::GroupId,
    util::blob::ByteStream,
};

/// Has the number of its snapshot, and is written before the log names that.
pub(super) const PROVENANCE: &str = "build";
/// Is empty, and exists from an orderly stop of a member until its next start.
const STOPPED: &str = "stopped";
/// The state that a member had before its last load.
pub(super) const BACKUP: &str = "backup";

impl StoredSnapshot {
    pub(super) fn provenance_path(&self, folder: &StoreFolder) -> PathBuf {
        folder.file(self.file, PROVENANCE)
    }

    pub(super) async fn write_provenance(
        &self,
        folder: &StoreFolder,
        body: &[u8],
    ) -> Result<(), StorageError> {
        if body.is_empty() {
            return Ok(());
        }
        folder.replace_hashed(&self.provenance_path(folder), body).await
    }

    /// Returns no bytes if the snapshot has no provenance. It blocks.
    pub(super) fn read_provenance(&self, folder: &StoreFolder) -> Result<Bytes, StorageError> {
        folder.read_hashed(&self.provenance_path(folder))
    }
}

impl DiskStore {
    /// Returns true if a member has the mark of a stop, or the provenance of its snapshot. It blocks.
    pub(crate) fn has_results(&self, group: &GroupId, member: MemberId) -> bool {
        let snapshot = self.read(group, |stored| stored.snapshot.clone()).flatten();
        let provenance = snapshot.map(|snapshot| snapshot.provenance_path(&self.folder));
        let stopped = self.folder.file(member.session(), STOPPED);
        provenance.into_iter().chain([stopped]).any(|path| self.folder.disk.open(&path).is_ok())
    }

    pub(crate) async fn mark_stopped(&self, member: MemberId) -> Result<(), StorageError> {
        let path = self.folder.file(member.session(), STOPPED);
        self.write_file(0, |folder| async move { folder.replace(&path, &[]).await }).await
    }

    /// Removes the mark of an orderly stop, and returns true if there was one.
    pub(super) async fn take_stopped(&self, member: MemberId) -> Result<bool, StorageError> {
        let path = self.folder.file(member.session(), STOPPED);
        self.write_file(0, |folder| async move {
            if folder.disk.open(&path).is_err() {
                return Ok(false);
            }
            folder.disk.remove(&path).map_err(StorageError::io(&path))?;
            folder.sync().await.map(|()| true)
        })
        .await
    }

    /// Replaces the member's previous backup, and returns the path.
    pub(crate) async fn keep_backup(
        &self,
        member: MemberId,
        backup: ByteStream,
    ) -> Result<PathBuf, StorageError> {
        let path = self.folder.file(member.session(), BACKUP);
        let temporary = self.write_temporary(backup).await?;

        self.write_file(0, |folder| async move {
            temporary.file.rename(&path).map_err(StorageError::io(&path))?;
            folder.sync().await.map(|()| path)
        })
        .await
    }
}

/// Returns the files of members that have been replaced.
pub(super) fn leftovers(
    folder: &StoreFolder,
    members: &StoredMembers,
) -> Result<Vec<PathBuf>, StorageError> {
    let is_used = |session| members.0.values().any(|slot| slot.member.id.session() == session);
    Ok([folder.unused(STOPPED, &is_used)?, folder.unused(BACKUP, &is_used)?].concat())
}
