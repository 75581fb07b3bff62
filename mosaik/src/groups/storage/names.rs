//! Remembers the names of stored groups, since a group's id does not show its name once its key changes,
//! and their types, since a fingerprint does not show which field has changed.
//!
//! Each is a file of its own and not a change in the log, so that earlier releases ignore it.

use std::{
    collections::BTreeMap,
    fs,
    path::{Path, PathBuf},
    sync::Arc,
};

use super::{
    DiskStore, MachineFormat, StorageError,
    change::StoredMembers,
    wal::{numbered_file, numbered_files},
};
use crate::{
    id::GroupId,
    schema::{self, declaration::TypeReport},
    system::files,
    util::sync::Mutex,
};

const NAME: &str = "name";
const TYPES: &str = "types";

/// The content of a file of types.
pub(super) type StoredTypes = (MachineFormat, Vec<TypeReport>);

/// The stored names, by the numbers of their files. Clones share them.
#[derive(Clone, Debug, Default)]
pub(super) struct StoredNames(Arc<Mutex<BTreeMap<u64, String>>>);

fn number(group: &GroupId) -> u64 {
    group.as_bytes().first_chunk().map_or(0, |bytes| u64::from_be_bytes(*bytes))
}

impl StoredNames {
    /// Reads the names of the stored groups, and returns them with the files of all others.
    pub(super) fn read(
        folder: &Path,
        members: &StoredMembers,
    ) -> Result<(Self, Vec<PathBuf>), StorageError> {
        let mut files: BTreeMap<u64, PathBuf> = numbered_files(folder, NAME)?
            .into_iter()
            .map(|number| (number, numbered_file(folder, number, NAME)))
            .collect();
        // A name that cannot be read is written again.
        let read = |number| Some((number, fs::read_to_string(files.remove(&number)?).ok()?));
        let names = members.0.keys().map(number).filter_map(read).collect();
        let unused = numbered_files(folder, TYPES)?.into_iter();
        let unused = unused.filter(|file| members.0.keys().all(|group| number(group) != *file));
        let unused = files.into_values().chain(unused.map(|it| numbered_file(folder, it, TYPES)));
        Ok((Self(Arc::new(Mutex::new(names))), unused.collect()))
    }
}

impl DiskStore {
    /// Returns the name of a stored group, unless only earlier releases have opened it.
    pub(crate) fn name_of(&self, group: &GroupId) -> Option<String> {
        self.names.0.lock().get(&number(group)).cloned()
    }

    /// Reads the types of a group's stored format. It blocks, and is meant for an error message.
    pub(crate) fn types_of(
        &self,
        group: &GroupId,
        format: MachineFormat,
    ) -> Option<Vec<TypeReport>> {
        let bytes = fs::read(numbered_file(&self.folder, number(group), TYPES)).ok()?;
        let (stored, types) = schema::decode::<StoredTypes>(&bytes).ok()?;
        (stored == format).then_some(types)
    }

    pub(crate) async fn store_types(
        &self,
        group: &GroupId,
        types: StoredTypes,
    ) -> Result<(), StorageError> {
        let (number, bytes) = (number(group), schema::encode(&types).unwrap_or_default());
        self.in_folder(move |folder| {
            let path = numbered_file(folder, number, TYPES);
            if fs::read(&path).is_ok_and(|stored| stored == bytes) {
                return Ok(());
            }
            files::write(&path, &bytes, || Ok(())).map_err(StorageError::io(&path))
        })
        .await
    }

    pub(crate) async fn store_name(&self, group: &GroupId, name: &str) -> Result<(), StorageError> {
        let (number, name) = (number(group), name.to_owned());
        if self.names.0.lock().insert(number, name.clone()).as_ref() == Some(&name) {
            return Ok(());
        }
        self.in_folder(move |folder| {
            let path = numbered_file(folder, number, NAME);
            files::write(&path, name.as_bytes(), || Ok(())).map_err(StorageError::io(&path))
        })
        .await
    }
}
