//! The errors of disk storage.

use std::{
    io,
    path::{Path, PathBuf},
};

use crate::id::PeerId;

/// The reason why groups cannot use the disk. No stored data was changed or deleted because of it.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum StorageError {
    /// The node has no data directory.
    #[error(
        "storage on disk needs a data directory: pass --data-dir, or call `data_dir` on the \
        network's builder"
    )]
    NoDataDir,
    /// The group is in a trust zone, and the node is not
    /// [confidential](crate::network::NetworkBuilder::confidential).
    #[error(
        "a group in a trust zone cannot be stored on disk, unless the node is confidential: \
        give #[mosaik::main] a `storage_key`, or keep the group in memory by --storage memory or \
        `storage = \"memory\"`"
    )]
    InTrustZone,
    /// The operating system refused an operation, or a write hangs ([`io::ErrorKind::TimedOut`]). A
    /// running member continues once writes succeed.
    #[error("{}: {reason}; {}", path.display(), remedy(*kind))]
    #[non_exhaustive]
    Io {
        /// The file or folder.
        path: PathBuf,
        /// The kind of the error, such as [`io::ErrorKind::StorageFull`].
        kind: io::ErrorKind,
        /// The operating system's message.
        reason: String,
    },
    /// A file is missing, or does not hold what was written to it.
    #[error("{} is damaged: {reason}. The node gets the state from the other voters, if they \
        are a majority. If not, restore a backup into a new group; `mosaik storage check --backup` \
        saves what is left on this disk, and `backup_local` the state of another member", path.display())]
    #[non_exhaustive]
    Damaged {
        /// The file.
        path: PathBuf,
        /// The defect.
        reason: String,
    },
    /// A later release of mosaik has written the files.
    #[error("{} has format version {stored}, and this release of mosaik reads version {supported}: \
        run the release that wrote it", path.display())]
    #[non_exhaustive]
    FormatVersion {
        /// The file.
        path: PathBuf,
        /// The format version of the file.
        stored: u32,
        /// The latest format version that this release reads.
        supported: u32,
    },
    /// A node with another key has written the files.
    #[error("{} belongs to node {}: start with that node's key or, if the folder is a copy, move it \
        out of the data directory", path.display(), owner.fmt_short())]
    #[non_exhaustive]
    OtherNode {
        /// The folder.
        path: PathBuf,
        /// The node that wrote it.
        owner: PeerId,
    },
    /// The files are encrypted, and the node has no storage key.
    #[error("{} is encrypted: give the node its storage key (--storage-key-file)", path.display())]
    #[non_exhaustive]
    KeyMissing {
        /// The file or folder.
        path: PathBuf,
    },
    /// The files are encrypted with another storage key than the node's.
    #[error("{} is encrypted with another storage key: start with that one. To change the key, \
        replace the members one by one with empty data directories", path.display())]
    #[non_exhaustive]
    OtherKey {
        /// The file or folder.
        path: PathBuf,
    },
    /// The node has a storage key, and the files are not encrypted.
    #[error("{} is not encrypted, and this node has a storage key: replace the members one by one \
        with empty data directories, or restore a backup into a new group", path.display())]
    #[non_exhaustive]
    NotEncrypted {
        /// The file or folder.
        path: PathBuf,
    },
    /// The stored state is of a `version` from which the state machine has no migration.
    #[error("the stored state has version {stored}, and this program has version {current}: run \
        version {stored}{}", upgrade(*stored, *current, *is_collection))]
    #[non_exhaustive]
    MachineVersion {
        /// The version of the stored state.
        stored: u32,
        /// The version of the state machine.
        current: u32,
        /// True for a collection or a replicated struct.
        is_collection: bool,
    },
    /// The types of the state or of its commands have changed in a way that needs a migration.
    #[error("{}", other_types(*version, *is_collection, difference.as_deref()))]
    #[non_exhaustive]
    MachineSchema {
        /// The version of the stored state.
        version: u32,
        /// True for a collection or a replicated struct.
        is_collection: bool,
        /// The first field or command that differs, and what would work. Older releases do not
        /// store their types.
        difference: Option<String>,
    },
    /// The state machine refused its stored state or its log, for the given reason.
    #[error(
        "the member cannot go on from its stored state: {0}; correct its types, its \
        code or its migration, and start again"
    )]
    Machine(String),
}

impl StorageError {
    pub(crate) fn io(path: &Path) -> impl Fn(io::Error) -> Self {
        |error| Self::Io { path: path.to_owned(), kind: error.kind(), reason: error.to_string() }
    }

    /// Returns the error for work that ends because the node or the member stops.
    pub(crate) fn interrupted(path: &Path) -> Self {
        Self::io(path)(io::ErrorKind::Interrupted.into())
    }

    pub(crate) fn damaged(path: &Path, reason: impl Into<String>) -> Self {
        Self::Damaged { path: path.to_owned(), reason: reason.into() }
    }
}

/// The advice on a stored state whose types were not stored with it.
pub(in crate::groups) const AS_STORED: &str = "declare the types as they were; change them in the next \
    deployment, or in a higher `version` with `migrate`";

fn upgrade(stored: u32, current: u32, is_collection: bool) -> String {
    match (stored < current, is_collection) {
        (false, _) => String::new(),
        (true, false) => format!(
            ", declare `compatible_with = {stored}` if the types are compatible, or migrate the state \
            (`migrate = path` in #[group_state])"
        ),
        (true, true) => ", or migrate the contents (`migrate`)".into(),
    }
}

fn other_types(version: u32, is_collection: bool, difference: Option<&str>) -> String {
    let detail = difference.unwrap_or(AS_STORED);
    match is_collection {
        true => {
            format!("the stored contents have other fields or types than in this program: {detail}")
        }
        false => format!(
            "the stored state has version {version} with other fields or commands than in this \
            program: {detail}"
        ),
    }
}

fn remedy(kind: io::ErrorKind) -> &'static str {
    match kind {
        io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded => "free some space on that disk",
        io::ErrorKind::PermissionDenied => "give the data directory to this user (chown -R)",
        _ => "check that disk, and this user's access to it",
    }
}
