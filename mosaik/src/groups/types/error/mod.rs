//! The errors of keys, operator requests and storage.

pub(crate) mod storage;

use thiserror::Error;

/// The reason why a command with a [key](crate::groups::OnceKey) was refused.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Error)]
#[non_exhaustive]
pub enum OnceError {
    /// The group keeps the key for another command, or for other arguments.
    #[error(
        "the key was used with another command or other arguments; give each request its own key"
    )]
    KeyReused,
    /// This node has used its share of [`once_limit`](crate::groups::ConsensusConfig::once_limit).
    #[error(
        "the group has no capacity for another key; try again later, keep keys for a shorter time, or raise `once_limit`"
    )]
    Full,
    /// Each side of a split would apply the command.
    #[error("`once` needs a strict group; declare a quorum, such as `quorum = 3`")]
    Elastic,
    /// The key is to be kept for longer than [`once_max_keep`](crate::groups::ConsensusConfig::once_max_keep).
    #[error("the group keeps no key for so long; lower `keep_for`, or raise `once_max_keep`")]
    KeptTooLong,
}

/// An error from an operator's request to a group.
#[derive(Clone, derive_more::Debug, PartialEq, Eq, Error)]
#[non_exhaustive]
pub enum OperateError {
    /// The group has ended on this node, or was never joined.
    #[error("the group has ended on this node; if it has failed, `failure()` and the log say why")]
    GroupTerminated,
    /// This node is not the leader. Make the request on the leader.
    #[error("this node does not lead the group")]
    NotLeader,
    /// The peer is not a member of the group, or the request cannot apply to it at the moment.
    #[error("{peer} cannot do that: {reason}", peer = .0.fmt_short(), reason = .1)]
    Unsuitable(#[debug("{}", _0.fmt_short())] crate::id::PeerId, &'static str),
    /// The change did not complete in time. It may still take effect.
    #[error("the group did not agree in time")]
    Timeout,
    /// The member waits for its disk, and did nothing. See
    /// [`Group::storage_error`](crate::groups::Group::storage_error).
    #[error("the member is offline until it can store its log again")]
    StorageFailed,
    /// An elastic group has gone on without this member, and a scrub would erase the commands that their
    /// merge replays. Nothing was erased.
    #[error("the group may be split; wait for {0}, or evict that id if it is gone for good")]
    Split(crate::id::PeerId),
}
