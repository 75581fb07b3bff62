//! Stores the format in which a member's log begins, so that a program with newer types can read it.

use std::{collections::BTreeSet, path::PathBuf, sync::Arc};

use serde::{Deserialize, Serialize};

use super::{
    DiskStore,
    change::StoredMembers,
    folder::{StoreFolder, number_of},
};
use crate::{
    groups::{
        replica::format::{Format, description::MachineFormat},
        types::{error::storage::StorageError, ids::MemberId},
    },
    id::{Digest, GroupId},
    schema,
    util::blob::Blob,
};

pub(super) const FORMAT: &str = "format";

#[derive(Default, Serialize, Deserialize)]
struct FormatFile {
    /// See [`FormatClaim::awaited_voters`](crate::groups::replica::format::FormatClaim::awaited_voters).
    awaited_voters: u8,
    /// The member's latest formats, oldest first.
    formats: Vec<Format>,
    /// True if the member has refused every program that reads a list of those as a set.
    #[serde(skip)]
    has_checked_sets: bool,
}

/// Precedes the formats in a file that `has_checked_sets`. No member names it, so older releases pass it.
fn checked_marker() -> Format {
    Format::new(MachineFormat::new(0, Digest::zero().derive("checked sets"), None), [])
}

/// Returns the number in the name of a member's file. It does not depend on the group's id, which
/// changes while a log is set aside.
fn number(member: MemberId) -> u64 {
    number_of(&Digest::hash(&schema::encode(&member).unwrap_or_default()))
}

/// A file that is missing or damaged counts as empty.
fn read_all(folder: &StoreFolder, member: MemberId) -> FormatFile {
    let body = folder.read_hashed(&folder.file(number(member), FORMAT)).unwrap_or_default();
    let mut file: FormatFile = schema::decode(&body).unwrap_or_default();

    if file.formats.first() == Some(&checked_marker()) {
        file.formats.remove(0);
        file.has_checked_sets = true;
    }
    file
}

/// Returns the format that a stored member names. It blocks.
pub(crate) fn read_format(
    folder: &StoreFolder,
    member: MemberId,
    machine: MachineFormat,
) -> Option<Arc<Format>> {
    read_all(folder, member)
        .formats
        .into_iter()
        .find(|format| format.machine == machine)
        .map(Arc::new)
}

/// Returns the files that no stored member needs.
pub(super) fn leftovers(
    folder: &StoreFolder,
    members: &StoredMembers,
) -> Result<Vec<PathBuf>, StorageError> {
    let used: BTreeSet<_> = members.0.values().map(|slot| number(slot.member.id)).collect();
    folder.unused(FORMAT, &|number| used.contains(&number))
}

impl DiskStore {
    /// See [`read_format`].
    pub(crate) fn format_of(
        &self,
        member: MemberId,
        machine: MachineFormat,
    ) -> Option<Arc<Format>> {
        read_format(&self.folder, member, machine)
    }

    /// Returns the latest format that a member has switched to, which it may not name yet. It blocks.
    pub(crate) fn latest_format(&self, member: MemberId) -> Option<Arc<Format>> {
        read_all(&self.folder, member).formats.pop().map(Arc::new)
    }

    /// See [`FormatFile::has_checked_sets`]. It blocks.
    pub(crate) fn has_checked_sets(&self, member: MemberId) -> bool {
        read_all(&self.folder, member).has_checked_sets
    }

    /// Returns the number of voters that the member's switch has waited for. It blocks.
    pub(crate) fn awaited_voters(&self, member: MemberId) -> u8 {
        read_all(&self.folder, member).awaited_voters
    }

    /// Returns the snapshot of a group's member, if it has a sound one. It blocks.
    pub(crate) fn snapshot_of(&self, group: &GroupId) -> Option<Blob> {
        let snapshot = self.read(group, |member| member.snapshot.clone()).flatten()?;
        snapshot.open(&self.folder, &self.disk_tasks).ok()
    }

    /// Stores a format before the member names it. The one that it names so far stays.
    pub(crate) async fn store_format(
        &self,
        member: MemberId,
        format: Arc<Format>,
        named: MachineFormat,
        awaited_voters: u8,
    ) -> Result<(), StorageError> {
        self.write_file(0, move |folder| {
            write_format(folder, member, format, named, awaited_voters)
        })
        .await
    }
}

/// See [`DiskStore::store_format`].
async fn write_format(
    folder: StoreFolder,
    member: MemberId,
    format: Arc<Format>,
    named: MachineFormat,
    awaited_voters: u8,
) -> Result<(), StorageError> {
    let FormatFile { awaited_voters: before, mut formats, has_checked_sets } =
        read_all(&folder, member);

    let is_needed = !format.parts.is_empty() || format.machine != named;
    if is_needed && formats.iter().all(|stored| stored.machine != format.machine) {
        formats.retain(|stored| stored.machine == named);
        formats.push(Arc::unwrap_or_clone(format));
    } else if !has_checked_sets
        && let Some(stored) = formats.iter_mut().find(|stored| stored.machine == format.machine)
    {
        *stored = Arc::unwrap_or_clone(format);
    } else if awaited_voters == before {
        return Ok(());
    }

    if !formats.is_empty() {
        formats.insert(0, checked_marker());
    }
    let body = schema::encode(&FormatFile { awaited_voters, formats, has_checked_sets })
        .unwrap_or_default();
    folder.replace_hashed(&folder.file(number(member), FORMAT), &body).await
}
