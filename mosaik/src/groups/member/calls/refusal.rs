//! The reasons why a member does not serve a request of another node.

use serde::{Deserialize, Serialize};

use crate::groups::{member::founding::FOUNDED_ANEW, types::skip::CommandRefusal};

/// The reason why a member refuses a request, however often it is sent.
// Peers receive it, so new variants are appended.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
#[non_exhaustive]
pub enum RequestRefusal {
    /// The member cannot decode the request.
    #[error("it is malformed, or of a later release; run one release of mosaik on both nodes")]
    Malformed,
    /// The request exceeds the member's limits for one call or one log entry.
    #[error("it has too many calls or commands, or too large a call; split it")]
    TooLarge,
    /// The request names a caller or a client session that is not the sender's.
    #[error("it is made in the name of another node")]
    ForeignCaller,
    /// The member's types cannot read the arguments of a read, or convert its result.
    #[error(
        "its arguments or its result do not fit the member's types; run the same types on both nodes"
    )]
    Unreadable,
    /// The method has `#[require_ticket]`, and the caller has no valid one.
    #[error("{}", CommandRefusal::NotAllowed.message())]
    NotAllowed,
    /// The group has had a [final backup](crate::guide::operating#moving-a-group).
    #[error("{}", CommandRefusal::Frozen.message())]
    Frozen,
    /// The [client](crate::groups::Client) has seen the group on disk, and reaches only a
    /// [new founding](crate::guide::storage#an-empty-state-does-not-pass-for-a-stored-one). It has sent nothing.
    #[error("the group {FOUNDED_ANEW}")]
    FoundedAnew,
}
