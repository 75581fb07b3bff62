//! The errors of backups.

use std::io;

use crate::groups::{Access, GroupCaller, OfflineCause, StorageError};

/// An error from making or restoring a backup. Except after [`Interrupted`](Self::Interrupted), the
/// group's state is unchanged.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum BackupError {
    /// No leader confirmed this member within `query_timeout`. Wait until the group is online.
    #[error("{0}")]
    Offline(OfflineCause),
    /// The group has ended on this node, or was never joined.
    #[error("the group has ended on this node; if it has failed, `failure()` and the log say why")]
    GroupTerminated,
    /// The group is in a trust zone, and the node is not
    /// [confidential](crate::network::NetworkBuilder::confidential) or has no data directory.
    #[error(
        "a group in a trust zone has no backups, except on a confidential node with a data directory"
    )]
    InTrustZone,
    /// The backup is encrypted, and the node lacks its key.
    #[error(
        "the backup is encrypted with a key that this node lacks: add that as an older storage key"
    )]
    OtherKey,
    /// The backup or the group is in a trust zone, and the backup is not of this group.
    #[error(
        "the backup is not of this group: that of a trust zone is encrypted, and restores only in the \
        same zone and under the same group key"
    )]
    OtherGroup,
    /// The backup was made under a later policy document than this node has.
    #[error(
        "the backup was made under epoch {epoch} of the policy {policy}: publish that document or a \
        later one first"
    )]
    #[non_exhaustive]
    LaterPolicy {
        /// The policy's name.
        policy: String,
        /// The epoch in the backup.
        epoch: u64,
    },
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

impl BackupError {
    /// Asks for the cause of a call, since a member that awaits the restore serves no read.
    pub(crate) fn offline(core: &GroupCaller) -> Self {
        Self::Offline(core.cause(Access::Call))
    }
}
