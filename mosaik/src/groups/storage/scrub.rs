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

/// The extension of the file with the number of a group's last scrub, and a further byte until it is complete.
const SCRUBBED: &str = "scrubbed";

impl DiskStore {
    /// Does nothing if the scrub of this number was completed before.
    pub(crate) async fn scrub(&self, group: GroupId, number: u64) -> Result<(), StorageError> {
        let path = self.folder.file(number_of(&group), SCRUBBED);
        let mark = number.to_le_bytes();
        let read = path.clone();
        let stored = self.in_folder(|folder| async move {
            let is_empty =
                folder.numbers(SEGMENT)?.is_empty() && folder.numbers(DAMAGED)?.is_empty();
            Ok(if is_empty { mark.into() } else { folder.disk.read(&read).unwrap_or_default() })
        });
        match stored.await?.strip_prefix(&mark) {
            Some([]) => return Ok(()),
            Some(_) => {}
            None => self.rewrite_log().await?,
        }
        let others = Vec::from_iter(
            self.groups()
                .into_iter()
                .filter(|it| *it != group)
                .filter_map(|it| self.read(&it, |it| it.id.session())),
        );
        let unused = self.garbage.unused_snapshots();
        // A writer that has ended has dropped its changes, though they may be on disk.
        self.write(GroupId::zero(), Vec::new()).await.ok_or_else(|| self.interrupted())?;
        self.garbage.add(unused);
        let garbage = self.garbage.clone();
        self.in_folder(|folder| async move {
            garbage.add(folder.unused(BACKUP, &|session| others.contains(&session))?);
            garbage.delete(&folder.disk)?;
            folder.sync().await?;
            let deleted = delete_damaged(&folder).await;
            let content = Vec::from_iter(mark.into_iter().chain(deleted.is_err().then_some(0)));
            folder.replace(&path, &content).await.and(deleted)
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
