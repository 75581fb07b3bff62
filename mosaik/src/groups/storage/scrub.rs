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

/// The extension of the file with the time of the last scrub that a group has completed here.
const SCRUBBED: &str = "scrubbed";

impl DiskStore {
    /// Does nothing if this scrub was completed before.
    pub(crate) async fn scrub(&self, group: GroupId, scrubbed_us: u64) -> Result<(), StorageError> {
        let path = self.folder.file(number_of(&group), SCRUBBED);
        let mark = scrubbed_us.to_le_bytes();
        let read = path.clone();
        let is_done = self.in_folder(|folder| async move {
            let is_empty =
                folder.numbers(SEGMENT)?.is_empty() && folder.numbers(DAMAGED)?.is_empty();
            Ok(is_empty || folder.disk.read(&read).is_ok_and(|it| it == mark))
        });
        if is_done.await? {
            return Ok(());
        }
        self.rewrite_log().await?;
        let others = Vec::from_iter(
            self.groups()
                .into_iter()
                .filter(|it| *it != group)
                .filter_map(|it| self.read(&it, |it| it.id.session())),
        );
        let garbage = self.garbage.clone();
        self.in_folder(|folder| async move {
            garbage.add(folder.unused(BACKUP, &|session| others.contains(&session))?);
            garbage.delete(&folder.disk)?;
            delete_damaged(&folder).await?;
            folder.sync().await?;
            folder.replace(&path, &mark).await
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
