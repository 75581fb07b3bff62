//! Deletes a group from a store whose node does not run. It blocks.

use super::{
    StoredChange, folder::StoreFolder, monitor::DiskMonitor, reserve::reserve_of,
    writer::DiskWriter,
};
use crate::{
    groups::types::error::storage::StorageError,
    id::{GroupId, PeerId},
};

/// Removes the group's member, and the files and the entries of the log that only it needs. The store must
/// have no damage, since that would set all groups aside.
pub(crate) async fn forget(
    folder: &StoreFolder,
    owner: PeerId,
    group: GroupId,
) -> Result<(), StorageError> {
    let mut writer = DiskWriter::open(folder.clone(), owner).await?;
    let mut removals =
        vec![(reserve_of(group), StoredChange::Remove), (group, StoredChange::Remove)];
    writer.commit(&mut removals).await?;

    let monitor = DiskMonitor::default();
    let mut position = writer.rewrite(None, &monitor).await?;
    while position.is_some() {
        position = writer.rewrite(position, &monitor).await?;
    }
    drop(writer);

    // A writer that opens finds all files that no member needs.
    for file in DiskWriter::open(folder.clone(), owner).await?.leftovers {
        folder.remove(&file).map_err(StorageError::io(&file))?;
    }
    folder.sync().await
}
