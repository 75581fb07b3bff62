//! The messages of introspection.
//!
//! A request has a stream of its own, and gets one response. Further responses of a tap, a watch or
//! a transfer follow on the bulk lane. An upload goes over that lane too, and the responses to it
//! stay on the request's stream.
//!
//! New requests are appended. A node of an earlier release refuses them as unknown, and a new
//! response is sent only to a new request.

use std::time::Duration;

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use super::{
    CursorChange, CursorReport, DeclaredTypes, InspectRefusal, NodeReport, report::ReportExtension,
};
use crate::{
    groups::{
        EncodedChange, EncodedField, GroupChange, GroupKey, KeptResponses, KeyProof, Offset,
        RowFilter, ScrubReport, handles::untyped::CallTypes, services::outbox::OutboxBatch,
    },
    id::{GroupId, PeerId, StreamId, UniqueId},
    schema::{self, Schema, declaration::SchemaChoice},
    transport::{self, CloseReason, decode_opening},
};

/// The protocol version.
const VERSION: u16 = 4;
const _: () = assert!(VERSION as u32 <= transport::VERSION);
/// The first version of the wire protocol that has introspection.
pub(super) const SINCE: u32 = 4;
/// The largest request, in bytes. A larger one is refused.
pub(super) const REQUEST_BYTES: usize = 64 * 1024;
/// The largest response, in bytes. A larger one fails the request.
pub(super) const RESPONSE_BYTES: usize = 8 * 1024 * 1024;
/// The same for a report without schemas, which the console requests of every peer.
const STATUS_BYTES: usize = 2 * 1024 * 1024;
/// The most items in one response of a sample, and the pause after it.
pub(super) const SAMPLE_ITEMS: usize = 10;
pub(super) const SAMPLE_PAUSE: Duration = Duration::from_millis(500);
/// The most bytes of entries in one response. Further entries are left out.
pub(super) const MAX_ENTRY_BYTES: usize = 4 * 1024 * 1024;
/// The most items in one response of a tap. Further ones are counted as missed.
pub(super) const MAX_TAP_ITEMS: usize = 4096;
/// The time for a request and its response, and for each later response to be taken.
pub(super) const TIMEOUT: Duration = Duration::from_secs(15);
/// The longest transfer that measures a link. A longer one is cut to this.
pub(super) const LONGEST_TRANSFER: Duration = Duration::from_secs(10);
/// The most bytes of a backup or an upload in one message.
pub(super) const CHUNK_BYTES: usize = 64 * 1024;
/// The time between two [`InspectResponse::Working`].
pub(super) const WORKING_PAUSE: Duration = Duration::from_millis(250);
/// The message that fills a transfer.
pub(super) static FILLER: [u8; 64 * 1024] = [0; 64 * 1024];

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum InspectRequest {
    Ping,
    /// Not sent. It holds the place of those after it.
    Retired,
    Tap {
        stream: StreamId,
        is_sample: bool,
    },
    Read {
        group: GroupId,
        proof: KeyProof,
        filter: RowFilter,
        follows: bool,
    },
    Change {
        group: GroupId,
        proof: KeyProof,
        change: GroupChange,
    },
    /// Requests filler for this long.
    Download(Duration),
    /// Announces filler, which follows on the bulk lane.
    Upload,
    /// Requests the node's report, with the [`ReportExtension`].
    DescribeExtended(SchemaChoice),
    Operate {
        group: GroupId,
        proof: KeyProof,
        operation: GroupOperation,
    },
    /// Requests the types of one stream or function, with their layouts.
    Types(UniqueId),
    /// Requests the types by which a state machine is called.
    CallTypes {
        group: GroupId,
        proof: KeyProof,
    },
    /// Gets `Tapped`, and then the items after an offset, or else from now.
    TapOutbox {
        group: GroupId,
        proof: KeyProof,
        outbox: String,
        after: Option<Offset>,
    },
    /// Lists the cursors of an outbox, after a change to that of one name.
    Cursors {
        group: GroupId,
        proof: KeyProof,
        outbox: String,
        change: Option<(String, CursorChange)>,
    },
    /// Is served like `Operate`, and ends with `State`.
    ReadState {
        group: GroupId,
        proof: KeyProof,
        path: String,
    },
}

/// A request that may take long. Its first response confirms only that it is admitted.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum GroupOperation {
    /// Ends with `Done`.
    Recover,
    /// Gets `Backup`, and then the chunks.
    Backup { is_local: bool },
    /// Uploads a backup, and ends with `Done`.
    Restore,
    /// Uploads a [`RowWrite`](crate::groups::member::content::RowWrite), and ends with `Written`.
    Write,
    /// Ends with `Done` when the group has switched to the member's types.
    Upgrade,
    /// Ends with `Done` when the closed group has opened.
    AcceptResults,
    /// Ends with `Done`.
    ResetTime,
    /// Ends with `Scrubbed`.
    Scrub(KeptResponses),
    /// Ends with `Done`.
    SetFrozen(bool),
    /// Ends with `Done`.
    RaiseTokens { above: u64 },
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum InspectResponse {
    /// Ends a request, also after earlier responses.
    Refused(InspectRefusal),
    Done,
    /// The date, in milliseconds since 1970.
    Pong(i64),
    /// Not sent. It holds the place of those after it.
    Retired,
    /// Begins a tap; without a schema the items are opaque.
    Tapped(Option<Box<Schema>>),
    Datums {
        datums: Vec<Bytes>,
        missed: u64,
    },
    /// Also replaces all earlier responses of a watch that has lost changes.
    Entries {
        version: u64,
        fields: Vec<EncodedField>,
    },
    Changes(Vec<EncodedChange>),
    Filler(Bytes),
    ExtendedReport(Box<NodeReport>, Box<ReportExtension>),
    /// The operation goes on. For a restore: the bytes that the group has committed, and their total.
    Working(Option<(u64, u64)>),
    Backup {
        index: u64,
        bytes: u64,
    },
    Chunk(Bytes),
    Written {
        version: u64,
    },
    Types(DeclaredTypes),
    CallTypes(Box<CallTypes>),
    /// It comes every few seconds, also without items.
    OutboxItems(OutboxBatch<Bytes>),
    /// The cursors, and then the skipped items of each.
    Cursors(Vec<CursorReport>, Vec<Vec<Offset>>),
    Scrubbed(ScrubReport),
    /// A part of a state, as JSON.
    State(String),
}

impl InspectRequest {
    /// Returns the size of the largest response to it, in bytes.
    pub(super) fn response_limit(&self) -> usize {
        match self {
            Self::DescribeExtended(SchemaChoice::None) => STATUS_BYTES,
            Self::DescribeExtended(_)
            | Self::Types(_)
            | Self::CallTypes { .. }
            | Self::Tap { .. }
            | Self::TapOutbox { .. }
            | Self::Cursors { .. }
            | Self::ReadState { .. }
            | Self::Read { .. } => RESPONSE_BYTES,
            Self::Operate { .. } => 2 * CHUNK_BYTES,
            Self::Ping | Self::Retired | Self::Change { .. } | Self::Download(_) | Self::Upload => {
                2 * FILLER.len()
            }
        }
    }

    /// Returns true if the operator sends chunks after the first response.
    pub(super) fn has_upload(&self) -> bool {
        use GroupOperation::{Restore, Write};
        matches!(self, Self::Operate { operation: Restore | Write, .. })
    }

    pub(super) fn to_bytes(&self) -> Bytes {
        // It is plain data, and all of it can be encoded.
        schema::encode(&(VERSION, self)).unwrap_or_default()
    }

    /// The error is the reason to reset the stream with.
    pub(super) fn from_bytes(bytes: &[u8]) -> Result<Self, CloseReason> {
        decode_opening(bytes, "inspection", VERSION).map(|(_, request): (u16, Self)| request)
    }
}

impl InspectResponse {
    /// Encodes the response, or a refusal if it is too large.
    pub(super) fn to_bytes(&self) -> Bytes {
        let bytes = schema::encode(self).ok().filter(|bytes| bytes.len() <= RESPONSE_BYTES);
        bytes.unwrap_or_else(|| {
            let refusal = InspectRefusal::failed("the response is larger than 8 MiB");
            schema::encode(&Self::Refused(refusal)).unwrap_or_default()
        })
    }
}

/// Returns the proof that an operator knows a group's key.
pub(super) fn operator_proof(key: &GroupKey, operator: &PeerId, member: &PeerId) -> KeyProof {
    KeyProof::new("mosaik 2026-12 operator", key, operator, member)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{inspect::FailureKind, transport::decode_message};

    #[test]
    fn kind_of_a_failure_follows_the_bytes_of_the_last_release() {
        let failed = |kind| InspectResponse::Refused(InspectRefusal::Failed("no".into(), kind));
        let released = schema::encode(&(0_u8, 7_u8, "no")).unwrap();

        let bytes = failed(FailureKind::NotNew).to_bytes();
        assert_eq!(decode_message(&bytes).ok(), Some((0_u8, 7_u8, "no".to_owned())));
        assert_eq!(decode_message(&bytes).ok(), Some(failed(FailureKind::NotNew)));
        assert_eq!(decode_message(&released).ok(), Some(failed(FailureKind::Other)));
    }
}
