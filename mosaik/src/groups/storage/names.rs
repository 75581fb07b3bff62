//! Remembers the names of stored groups, since a group's id does not show its name once its key changes,
//! and their types, since a fingerprint does not show which field has changed.
//!
//! Each is a file of its own and not a change in the log, so that it outlasts damage to the log.

use std::{collections::BTreeMap, path::PathBuf};

use super::{
    DiskStore,
    change::StoredMembers,
    folder::{StoreFolder, number_of},
    membership::MEMBERSHIP,
};
use crate::{
    groups::{replica::format::description::MachineFormat, types::error::storage::StorageError},
    id::GroupId,
    schema::{self, declaration::TypeReport},
};

pub(super) const NAME: &str = "name";
pub(super) const TYPES: &str = "types";

/// The content of a file of types.
pub(super) type StoredTypes = (MachineFormat, Vec<TypeReport>);

/// Reads the names of the stored groups, by their numbers. One that cannot be read is written again.
pub(super) fn read(folder: &StoreFolder, members: &StoredMembers) -> BTreeMap<u64, String> {
    let mut names = BTreeMap::new();
    for number in members.0.keys().map(number_of) {
        if let Ok(bytes) = folder.disk.read(&folder.file(number, NAME))
            && let Ok(name) = String::from_utf8(bytes)
        {
            names.insert(number, name);
        }
    }
    names
}

pub(super) fn read_types(folder: &StoreFolder, group: &GroupId) -> Option<StoredTypes> {
    schema::decode(&folder.disk.read(&folder.file(number_of(group), TYPES)).ok()?).ok()
}

/// Returns the files of groups that are no longer stored.
pub(super) fn leftovers(
    folder: &StoreFolder,
    members: &StoredMembers,
) -> Result<Vec<PathBuf>, StorageError> {
    let is_stored = |number| members.0.keys().any(|group| number_of(group) == number);
    Ok([
        folder.unused(NAME, &is_stored)?,
        folder.unused(TYPES, &is_stored)?,
        folder.unused(MEMBERSHIP, &is_stored)?,
    ]
    .concat())
}

impl DiskStore {
    /// Returns the name of a stored group, unless only older releases have opened it.
    pub(crate) fn name_of(&self, group: &GroupId) -> Option<String> {
        self.names.lock().get(&number_of(group)).cloned()
    }

    /// Reads the types of a group's stored format. It blocks, and is meant for an error message.
    pub(crate) fn types_of(
        &self,
        group: &GroupId,
        format: MachineFormat,
    ) -> Option<Vec<TypeReport>> {
        let (stored, types) = read_types(&self.folder, group)?;
        (stored == format).then_some(types)
    }

    pub(crate) async fn store_types(
        &self,
        group: &GroupId,
        types: StoredTypes,
    ) -> Result<(), StorageError> {
        self.store_if_changed(group, TYPES, schema::encode(&types).unwrap_or_default().into()).await
    }

    pub(crate) async fn store_name(&self, group: &GroupId, name: &str) -> Result<(), StorageError> {
        self.names.lock().insert(number_of(group), name.to_owned());
        self.store_if_changed(group, NAME, name.into()).await
    }

    async fn store_if_changed(
        &self,
        group: &GroupId,
        extension: &str,
        bytes: Vec<u8>,
    ) -> Result<(), StorageError> {
        let path = self.folder.file(number_of(group), extension);
        self.in_folder(|folder| async move {
            let is_stored = folder.disk.read(&path).is_ok_and(|stored| stored == bytes);
            if is_stored { Ok(()) } else { folder.replace(&path, &bytes).await }
        })
        .await
    }
}
