//! Sets the files of a damaged store aside, and remembers which groups have lost their logs.
//!
//! All groups share the log, so a batch that is lost may have held a vote or an entry of any. Nothing
//! is deleted: the files may be the last copy.

use std::collections::{BTreeMap, BTreeSet};

use super::{
    StoredChange,
    folder::{StoreFolder, number_of},
    names::{NAME, TYPES},
    refusal::REFUSED,
    reserve::reserve_of,
    results::PROVENANCE,
    snapshots::SNAPSHOT,
    wal::{SEGMENT, WalContent, head::HEAD_FILES},
};
use crate::groups::types::error::storage::StorageError;

/// The extension of a folder with the files of a damaged store.
pub(super) const DAMAGED: &str = "damaged";
/// The extension of the file that exists while files are moved to the folder of the same number.
const MOVING: &str = "moving";
/// The extension of the file that keeps a group from being founded on this node. It holds the damaged
/// file's path in the store's folder and its defect, on a line each.
pub(super) const LOST: &str = "lost";

/// Marks each group of a damaged store as lost, and moves the store's files to a new folder.
pub(super) async fn set_aside(folder: &StoreFolder, log: WalContent) -> Result<(), StorageError> {
    let Some((_, error @ StorageError::Damaged { path, reason })) = log.damage.first() else {
        return Ok(());
    };

    let number = folder.numbers(DAMAGED)?.last().map_or(1, |last| last.saturating_add(1));
    let aside = folder.file(number, DAMAGED);
    tracing::warn!(%error, folder = %aside.display(), "the stored groups are set aside; delete that folder once all have rejoined with their data, and check the disk. If the other voters are no majority, rescue the data from it with `mosaik storage check --backup`");

    let moved = aside.join(path.file_name().unwrap_or_default());
    let text =
        format!("{}\n{reason}", moved.strip_prefix(&folder.path).unwrap_or(&moved).display());
    for group in groups_in(&log).into_iter().chain(folder.numbers(NAME)?) {
        folder.replace(&folder.file(group, LOST), text.as_bytes()).await?;
    }

    // Without some of its files, the rest of the log could look whole.
    folder.replace(&folder.file(number, MOVING), &[]).await?;
    finish_setting_aside(folder).await
}

/// Returns the numbers of the groups that the readable batches leave a member of.
fn groups_in(log: &WalContent) -> BTreeSet<u64> {
    let mut groups = BTreeSet::new();
    for (group, change) in log.batches.iter().flat_map(|(_, changes)| changes) {
        match change {
            StoredChange::Remove => groups.remove(group),
            _ => groups.insert(*group),
        };
    }

    let reserves: Vec<_> = groups.iter().copied().map(reserve_of).collect();
    groups.iter().filter(|group| !reserves.contains(group)).map(number_of).collect()
}

/// Moves the store's files, if that was begun.
pub(super) async fn finish_setting_aside(folder: &StoreFolder) -> Result<(), StorageError> {
    let disk = &folder.disk;
    for number in folder.numbers(MOVING)? {
        let aside = folder.file(number, DAMAGED);
        let moving = folder.file(number, MOVING);
        // A process that was killed may not have synced that the move has begun.
        folder.sync().await?;
        disk.create_dir(&aside).await.map_err(StorageError::io(&aside))?;

        let mut files = Vec::from(HEAD_FILES.map(|name| folder.path.join(name)));
        files.retain(|file| disk.open(file).is_ok());
        for extension in [SEGMENT, SNAPSHOT, PROVENANCE, NAME, TYPES, REFUSED] {
            files.extend(folder.unused(extension, &|_| false)?);
        }
        for file in files {
            let moved = disk.rename(&file, &aside.join(file.file_name().unwrap_or_default()));
            moved.map_err(StorageError::io(&file))?;
        }

        disk.sync_dir(&aside).await.map_err(StorageError::io(&aside))?;
        folder.sync().await?;
        // The new log syncs this before it writes its head.
        disk.remove(&moving).map_err(StorageError::io(&moving))?;
    }
    Ok(())
}

/// Returns the defect by which each group has lost its log, by the numbers of the groups.
pub(super) fn read_losses(
    folder: &StoreFolder,
) -> Result<BTreeMap<u64, StorageError>, StorageError> {
    let mut losses = BTreeMap::new();
    for number in folder.numbers(LOST)? {
        let bytes = folder.disk.read(&folder.file(number, LOST)).unwrap_or_default();
        let text = String::from_utf8_lossy(&bytes);
        let (file, reason) = text.split_once('\n').unwrap_or(("", "its files were set aside"));
        losses.insert(number, StorageError::damaged(&folder.path.join(file), reason));
    }
    Ok(losses)
}
