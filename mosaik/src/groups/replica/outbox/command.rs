//! The runtime's commands on an outbox. Their encoding is part of the disk format.
//!
//! The commands of a `#[group_state]` are an enum. These have a variant number that no enum has, and are
//! the same in every version of the user's types.

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use super::Offset;
use crate::schema;

/// `u32::MAX` as a varint.
const PREFIX: &[u8] = &[0xff, 0xff, 0xff, 0xff, 0x0f];

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct OutboxCommand {
    /// The name of the field.
    pub(crate) outbox: String,
    pub(crate) operation: OutboxOperation,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum OutboxOperation {
    /// Takes a name from its holder, or adds it.
    Claim {
        name: String,
    },
    Done {
        name: String,
        holder: u64,
        offset: Offset,
    },
    Remove {
        name: String,
    },
    /// Drops the items up to an offset. In a state machine, only the leader's timer may.
    Trim {
        until: Offset,
    },
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum OutboxResponse {
    Done,
    Claimed {
        done: Offset,
        holder: u64,
    },
    /// The name is not taken: it is too long, there are too many, or a later subscription holds it.
    Refused,
    /// The state lacks this holder's claim, since it was replaced or the name was removed.
    Unclaimed,
}

/// The start of the commands on one outbox, which an encoded operation follows.
#[derive(Clone, Debug)]
pub(crate) struct OutboxAddress(pub(crate) Bytes);

// Plain data cannot fail to be encoded.
impl OutboxAddress {
    /// Addresses a field of a state machine.
    pub(crate) fn of_field(name: &str) -> Self {
        Self([PREFIX, &schema::encode(name).unwrap_or_default()].concat().into())
    }

    pub(crate) fn command(&self, operation: &OutboxOperation) -> Bytes {
        [self.0.clone(), schema::encode(operation).unwrap_or_default()].concat().into()
    }
}

impl OutboxCommand {
    /// Returns `None` for any other command, and for a malformed one.
    #[inline]
    pub(crate) fn decode(command: &[u8]) -> Option<Self> {
        schema::decode(command.strip_prefix(PREFIX)?).ok()
    }
}
