//! Deletes every file that may hold what a group's stored snapshot has replaced.

use std::io;

use tokio::sync::oneshot;

use super::{
    DiskStore,
    damage::{DAMAGED, LOST},
    folder::{StoreFolder, number_of},
    results::BACKUP,
    wal::SEGMENT,
};
use crate::{groups::types::error::storage::StorageError, id::GroupId};

/// The extension of the file with the time of a group's last scrub, and a further byte until it is complete.
const SCRUBBED: &str = "scrubbed";

/// The extension of the file that names the member for which the log was last rewritten.
const REWRITTEN: &str = "rewritten";

impl DiskStore {
    /// Does nothing if this scrub was completed for the stored member.
    pub(crate) async fn scrub(&self, group: GroupId, scrubbed_us: u64) -> Result<(), StorageError> {
        let [path, rewritten] =
            [SCRUBBED, REWRITTEN].map(|end| self.folder.file(number_of(&group), end));
        let files = [path.clone(), rewritten.clone()];
        let stored = self.in_folder(|folder| async move {
            let is_empty =
                folder.numbers(SEGMENT)?.is_empty() && folder.numbers(DAMAGED)?.is_empty();
            Ok((!is_empty).then(|| files.map(|file| folder.disk.read(&file).unwrap_or_default())))
        });
        let Some([stored_mark, stored_member]) = stored.await? else { return Ok(()) };

        // Under a new member id this node may have got a snapshot from before the scrub.
        let mark = scrubbed_us.to_le_bytes();
        let member = self.read(&group, |stored| stored.id.session()).unwrap_or(0).to_le_bytes();
        if !stored_mark.starts_with(&mark) || stored_member[..] != member {
            self.rewrite_log().await?;
            self.delete_unused_snapshots().await?;
            self.in_folder(|folder| async move { folder.replace(&rewritten, &member).await })
                .await?;
        }

        // Backups and damaged logs from after a complete scrub must stay.
        if stored_mark[..] == mark {
            return Ok(());
        }

        let others = Vec::from_iter(
            self.groups()
                .into_iter()
                .filter(|other| *other != group)
                .filter_map(|other| self.read(&other, |stored| stored.id.session())),
        );
        let garbage = self.garbage.clone();
        self.in_folder(|folder| async move {
            garbage.add(folder.unused(BACKUP, &|session| others.contains(&session))?);
            garbage.delete(&folder)?;
            folder.sync().await?;

            let deleted = delete_damaged(&folder).await;
            let content = Vec::from_iter(mark.into_iter().chain(deleted.is_err().then_some(0)));
            folder.replace(&path, &content).await.and(deleted)
        })
        .await
    }

    async fn delete_unused_snapshots(&self) -> Result<(), StorageError> {
        let unused = self.garbage.unused_snapshots();
        // A writer that has ended has dropped its changes, though they may be on disk.
        self.write(GroupId::zero(), Vec::new()).await.ok_or_else(|| self.interrupted())?;
        self.garbage.add(unused);

        let garbage = self.garbage.clone();
        self.in_folder(|folder| async move {
            garbage.delete(&folder)?;
            folder.sync().await
        })
        .await
    }

    /// Gives up all present segments. Other writes go on between the steps.
    async fn rewrite_log(&self) -> Result<(), StorageError> {
        let mut position = None;
        loop {
            let (done, outcome) = oneshot::channel();
            self.rewrites.send((position, done)).await.map_err(|_| self.interrupted())?;
            position = outcome.await.map_err(|_| self.interrupted())??;
            if position.is_none() {
                return Ok(());
            }
        }
    }
}

/// Empties the folders that were set aside, unless one may be the last copy of a group.
async fn delete_damaged(folder: &StoreFolder) -> Result<(), StorageError> {
    let has_loss = !folder.numbers(LOST)?.is_empty();
    for aside in folder.unused(DAMAGED, &|_| false)? {
        let emptied = async {
            for file in folder.disk.list(&aside)? {
                if has_loss {
                    return Err(io::Error::other(
                        "a group has not rejoined; wait, or delete this folder",
                    ));
                }
                folder.disk.remove(&file)?;
            }
            folder.disk.sync_dir(&aside).await
        };
        emptied.await.map_err(StorageError::io(&aside))?;
    }
    Ok(())
}
