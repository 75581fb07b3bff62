//! The messages of a bond after its handshake.

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use crate::{schema, transport};

/// The name of this protocol in log lines.
pub(super) const PROTOCOL: &str = "groups";
/// The version of the handshake and of all that follows it.
pub(super) const VERSION: u16 = 4;
const _: () = assert!(VERSION as u32 <= transport::VERSION);
/// The largest message on the stream of a bond; a larger one ends the bond with
/// `ProtocolViolation`.
pub(super) const MESSAGE_LIMIT: usize = 64 * 1024;

/// A message on the stream of a bond. The receiver ignores a variant that it does not know.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum BondMessage {
    /// Completes the handshake.
    Welcome,
    /// The sender is a new member from now on.
    Identity { session: u64, observer: bool, status: Bytes },
    /// The sender's new status.
    Status(Bytes),
    /// A message for the group's worker.
    Notice(Bytes),
}

/// The first message of a request; the receiver checks it before it reads the rest.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct RequestHeader {
    /// The receiver's number for the bond.
    pub(super) bond: u64,
    pub(super) kind: RequestKind,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum RequestKind {
    /// For the Raft node.
    Raft,
    /// For the group's request handler.
    Member,
    /// The metadata of a snapshot, whose bytes follow on the bulk lane.
    Snapshot { length: u64 },
}

/// Encodes a message of this protocol; all of them are plain data, which cannot fail.
pub(super) fn encode(message: &impl Serialize) -> Bytes {
    schema::encode(message).unwrap_or_default()
}
