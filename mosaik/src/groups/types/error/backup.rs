//! The errors of backups.

use std::io;

use crate::groups::StorageError;

/// An error from making or restoring a backup. Except after [`Interrupted`](Self::Interrupted), the
/// group's state is unchanged.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum BackupError {
    /// No leader confirmed this member within `query_timeout`. Wait until the group is online.
    #[error("the group has no leader that answers; wait until it is online")]
    Offline,
    /// The group has ended on this node, or was never joined.
    #[error("the group has ended on this node; if it has failed, `failure()` and the log say why")]
    GroupTerminated,
    /// The group is in a trust zone, whose sealed values must not reach a file.
    #[error("a group in a trust zone has no backups, since they are not encrypted")]
    InTrustZone,
    /// The writer or the reader failed. A backup that was written in part cannot be restored.
    #[error("cannot write or read the backup: {0}")]
    Io(#[from] io::Error),
    /// The bytes are not a whole backup. Use another copy.
    #[error("the backup cannot be used: {0}")]
    Damaged(&'static str),
    /// A later release of mosaik has made the backup.
    #[error(
        "the backup has format version {found}, and this release of mosaik reads version \
        {supported}: run the release that made it"
    )]
    #[non_exhaustive]
    FormatVersion {
        /// The format version of the backup.
        found: u32,
        /// The latest format version that this release reads.
        supported: u32,
    },
    /// The backup is of another state machine, or of a version from which there is no migration.
    #[error("the backup does not fit this state machine: {0}")]
    Mismatch(#[from] StorageError),
    /// The state awaits its restore, could not be encoded or migrated, or is far beyond this member's `state_limit`.
    #[error("{0}")]
    State(String),
    /// The group has applied a command or a backup already.
    #[error(
        "the group has a state already: restore into a new group, before its first command; start all its members with empty data directories and --await-restore"
    )]
    NotNew,
    /// The leader was lost, another backup came between, or the machine refused the state, which is
    /// logged. The backup may still take effect, as a whole; restoring it again is safe.
    #[error("the group has not confirmed the restore; see the log, and try again")]
    Interrupted,
}
