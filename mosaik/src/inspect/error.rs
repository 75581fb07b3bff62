//! The errors of an operator's requests.

use std::fmt::Display;

use serde::{Deserialize, Serialize};

use crate::{
    groups::{BackupError, OperateError},
    schema::{DynamicValue, ShapeError},
    transport::{CloseReason, DialError, OpenError, RequestError},
};

/// An operator's request has failed. Only after [`Timeout`](Self::Timeout),
/// [`Interrupted`](Self::Interrupted), the errors of a call and a failure whose text says so may it
/// have had an effect.
#[derive(Clone, Debug, PartialEq, thiserror::Error)]
#[non_exhaustive]
pub enum InspectError {
    /// No connection to the peer could be made.
    #[error("the peer cannot be reached: {0}")]
    Unreachable(String),
    /// The peer did not admit this node.
    #[error("{}", admission(*.0))]
    NotAdmitted(CloseReason),
    /// The peer's release of mosaik has no introspection, or another version of it.
    #[error("the peer runs another release of mosaik, which does not know this request")]
    Unsupported,
    /// The peer has refused the request.
    #[error(transparent)]
    Refused(#[from] InspectRefusal),
    /// The peer did not respond in time.
    #[error("the peer did not respond in time")]
    Timeout,
    /// The connection broke, or the response was malformed.
    #[error("the request was interrupted: {0}")]
    Interrupted(String),
    /// The struct has no field of this name; or a key was given without one of several fields.
    #[error("name one of the fields {}", .0.join(", "))]
    Field(Vec<String>),
    /// A write needs a value for each of these columns, and no others.
    #[error("{}", columns(.0))]
    Columns(Vec<String>),
    /// The reader or the writer of a backup has failed.
    #[error("cannot write or read the backup: {0}")]
    Io(String),
    /// The peer has reported no schema for a type that is needed to encode a value.
    #[error("the peer has no schema for this type, or one that is too large to send")]
    NoSchema,
    /// A key or an argument does not fit its type.
    #[error(transparent)]
    Shape(#[from] ShapeError),
    /// The function was called and has returned this error of its own.
    #[error("the function has returned an error: {0}")]
    Application(DynamicValue),
    /// The call has failed, with the text of its [`CallError`](crate::functions::CallError).
    #[error("{0}")]
    Call(String),
}

/// The reason why a node refuses an operator's request.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
#[non_exhaustive]
pub enum InspectRefusal {
    /// The node was built [without inspection](crate::network::NetworkBuilder::with_inspection).
    #[error("refused: the peer has inspection turned off")]
    Disabled,
    /// The node does not have the stream, function or collection, or no longer has it.
    #[error("the peer does not have it, or no longer")]
    NotFound,
    /// The stream, function or group requires a ticket, or sets a condition, that this node fails.
    #[error(
        "refused: this node lacks a valid ticket for it, or fails one of its conditions; give the `mosaik` command one with --ticket"
    )]
    NotAllowed,
    /// The node has not received this node's record or tickets yet.
    #[error("refused: the peer lacks this node's record or tickets; check that the clocks agree")]
    Pending,
    /// The group has another key, or the collection another id.
    #[error(
        "refused: the key is not that of the group; after a rotation, use the new key, and give the members --rotated-keys"
    )]
    WrongKey,
    /// Values are not shown outside the programs of their trust zone.
    #[error("refused: it is in a trust zone, whose values are not shown")]
    InTrustZone,
    /// The node has reached its limit of operators' requests.
    #[error("refused: the peer serves too many operators; try again")]
    Busy,
    /// The request has failed: the reason in words, and its kind.
    #[error("{0}")]
    Failed(String, #[serde(deserialize_with = "crate::schema::or_default")] FailureKind),
}

/// The kind of an [`InspectRefusal::Failed`], by which a program decides whether to repeat its request.
// Responses end with it, so new variants are appended.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub enum FailureKind {
    /// Only the text says more. A node of the previous release names no other kind.
    #[default]
    Other,
    /// The member has no leader that serves it, or it stops.
    Offline,
    /// The member does not lead the group.
    NotLeader,
    /// The group has not confirmed the request in time. It may still take effect.
    Interrupted,
    /// The group has a state already, and so takes no restore.
    NotNew,
}

impl InspectRefusal {
    /// Returns a failure of no particular kind.
    pub(super) fn failed(reason: impl Display) -> Self {
        Self::Failed(reason.to_string(), FailureKind::Other)
    }
}

impl From<OperateError> for InspectRefusal {
    fn from(error: OperateError) -> Self {
        let kind = match error {
            OperateError::GroupTerminated | OperateError::StorageFailed => FailureKind::Offline,
            OperateError::NotLeader => FailureKind::NotLeader,
            OperateError::Timeout => FailureKind::Interrupted,
            OperateError::Unsuitable(..) | OperateError::Split(_) => FailureKind::Other,
        };
        Self::Failed(error.to_string(), kind)
    }
}

impl From<BackupError> for InspectRefusal {
    fn from(error: BackupError) -> Self {
        let kind = match error {
            BackupError::Offline(_) | BackupError::GroupTerminated => FailureKind::Offline,
            BackupError::Interrupted => FailureKind::Interrupted,
            BackupError::NotNew => FailureKind::NotNew,
            _ => FailureKind::Other,
        };
        Self::Failed(error.to_string(), kind)
    }
}

fn columns(names: &[String]) -> String {
    match names {
        [] => "it takes no key".into(),
        names => format!("it takes {}", names.join(" ").to_uppercase()),
    }
}

fn admission(reason: CloseReason) -> String {
    match reason {
        CloseReason::DifferentNetwork => {
            "the peer is in another network: its name or its secret differs".into()
        }
        CloseReason::NoTicket | CloseReason::TicketsPending => {
            "refused: the network requires a ticket, and this node shows none that is valid".into()
        }
        other => format!("the peer refused the connection: {other}"),
    }
}

impl From<DialError> for InspectError {
    fn from(error: DialError) -> Self {
        match error {
            DialError::Refused(reason) => Self::NotAdmitted(reason),
            other => Self::Unreachable(other.to_string()),
        }
    }
}

impl InspectError {
    /// Returns true if the same request would fail again, because this node is not let in or the
    /// peer cannot serve it.
    #[must_use]
    pub fn is_lasting(&self) -> bool {
        use InspectRefusal::{Disabled, InTrustZone, NotAllowed, WrongKey};
        let is_refused =
            matches!(self, Self::Refused(Disabled | InTrustZone | NotAllowed | WrongKey));
        is_refused || matches!(self, Self::Unsupported | Self::NotAdmitted(CloseReason::NoTicket))
    }

    /// Returns true if the peer has sent no response, not even a refusal: it may be dead.
    #[must_use]
    pub fn is_silence(&self) -> bool {
        matches!(self, Self::Unreachable(_) | Self::Timeout | Self::Interrupted(_))
    }

    pub(super) fn of_io(error: std::io::Error) -> Self {
        Self::Io(error.to_string())
    }

    /// Not a `From`, which would make a private type part of the API.
    pub(super) fn of_request(error: RequestError) -> Self {
        use CloseReason::{NoCapacity, NoTicket, ProtocolViolation, UnsupportedVersion};
        match error {
            RequestError::TimedOut => Self::Timeout,
            // A peer refuses a kind of stream that it does not know as a violation.
            RequestError::Refused(ProtocolViolation | UnsupportedVersion) => Self::Unsupported,
            RequestError::Refused(NoCapacity) | RequestError::Open(OpenError::NoCapacity) => {
                InspectRefusal::Busy.into()
            }
            RequestError::Lost(NoTicket) => Self::NotAdmitted(NoTicket),
            other => Self::Interrupted(other.to_string()),
        }
    }

    pub(super) fn malformed() -> Self {
        Self::Interrupted("the peer's response is malformed".into())
    }
}
