//! The messages on the control stream of a subscription.
//!
//! The consumer opens the stream and sends its request; the stream stays open as long as the
//! subscription lasts. Data flow on a stream of the bulk lane, which the producer opens for the
//! slot that the consumer reserved. The consumer acknowledges them on the control stream. A later
//! version may append fields to each message, and send a new kind to a peer that has said that it
//! reads it; any other change needs a new version number, which is refused.
//!
//! If the types differ, the producer first sends its layout and waits for the consumer's verdict.

use std::sync::atomic::{AtomicU64, Ordering};

use bytes::Bytes;
use serde::{Deserialize, Serialize, de::DeserializeOwned};

use crate::{
    id::{StreamId, UniqueId},
    schema::{self, Fingerprint, Schema, evolution::Layout},
    transport::{self, CloseReason, MessageError, MessageReader, decode_opening},
};

/// The protocol's name in logs.
pub(super) const PROTOCOL: &str = "streams";
/// The protocol version.
pub(super) const VERSION: u16 = 1;
const _: () = assert!(VERSION as u32 <= transport::VERSION);
/// The largest message of a consumer, in bytes. With a larger one the subscription is refused.
pub(super) const MESSAGE_LIMIT: usize = 4096;
/// The largest encoded schema or layout that a producer sends. A larger one is omitted: without the
/// schema the consumer cannot name the differing field, and without the layout it is refused.
const SCHEMA_LIMIT: usize = 64 * 1024;
/// The largest message of a producer, in bytes.
pub(super) const RESPONSE_LIMIT: usize = SCHEMA_LIMIT + 1024;

/// A position in a producer's stream: `next` items of the run `epoch` precede it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct StreamOffset {
    pub(super) epoch: u64,
    pub(super) next: u64,
}

/// The requested start of a subscription.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum From {
    /// The items retained for late consumers.
    Retained,
    /// The item at this position, or the first later one that is still buffered.
    At(StreamOffset),
    /// The next item sent.
    Live,
}

/// The consumer's first message.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Subscribe {
    pub(super) version: u16,
    pub(super) stream: StreamId,
    /// The fingerprint of the consumer's type; `None` for an opaque encoding.
    pub(super) fingerprint: Option<Fingerprint>,
    /// The slot on the bulk lane on which the data are expected.
    pub(super) slot: u64,
    /// Distinguishes this consumer from others on the same node.
    pub(super) consumer: u64,
    pub(super) from: From,
    /// The share group that it is a member of.
    pub(super) group: Option<UniqueId>,
    /// The layout id of the consumer's type, which says that it reads [`ProducerMessage::Layout`].
    pub(super) layout: Option<UniqueId>,
    /// Always true. A producer of the previous release sends [`ProducerMessage::Probe`] and the kinds after it only then.
    pub(super) reads_requests: bool,
}

impl Subscribe {
    /// Returns true if the consumer's type is equal to `ours`.
    pub(super) fn has_type(&self, ours: &Schema) -> bool {
        // An id that is the fingerprint adds no names of variants to compare.
        let names = |id: Option<UniqueId>| id.filter(|id| *id != ours.fingerprint());
        self.fingerprint == Some(ours.fingerprint())
            && names(self.layout).zip(names(Some(ours.layout_id()))).is_none_or(|(a, b)| a == b)
    }
}

/// The consumer's later messages.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum ConsumerMessage {
    /// The application has taken all items before this number. In a share group: the count of
    /// items that this member has taken.
    Taken(u64),
    /// After [`ProducerMessage::Closing`]: the consumer has taken data into memory; all of them if
    /// `complete`. Then the producer's node may stop.
    Held { complete: bool },
    /// The response to [`ProducerMessage::Layout`]: true if the consumer reads that version.
    CanRead(bool),
    /// The response to [`ProducerMessage::Probe`].
    Alive,
    /// After [`ProducerMessage::ReportIdle`]: like `Taken`, and the application has found no
    /// further item.
    Idle(u64),
    /// The response to [`ProducerMessage::Recall`]: the count of items that the application has
    /// taken. The member skips the others, and includes them in later counts. `None` if it keeps
    /// them, because its application is waiting for them to arrive.
    Returned(Option<u64>),
}

/// The producer's messages.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum ProducerMessage {
    /// Data follow on the bulk lane, starting at this position.
    Accepted(StreamOffset),
    /// The subscription is refused. The stream stays open for a while if the cause may soon pass.
    Refused(SubscribeRefusal),
    /// The cause of the refusal has passed: the consumer should retry.
    AskAgain,
    /// The subscription is over; the number of a [`CloseReason`].
    Ended { code: u32 },
    /// Only items already queued for the consumer follow; it should buffer them in memory.
    Closing,
    /// The producer has another version of the type: its encoded layout, unless that is too large.
    /// The response to the request follows [`ConsumerMessage::CanRead`].
    Layout(Option<Bytes>),
    /// Requests a sign of life from the consumer's node, even if its application does not read.
    Probe,
    /// To a member of a share group: the producer reads [`ConsumerMessage::Idle`].
    ReportIdle,
    /// To a member of a share group that was sent this many items: return the unread ones.
    Recall(u64),
}

impl ProducerMessage {
    pub(super) fn layout(layout: &Layout) -> Self {
        Self::Layout(schema::encode(layout).ok().filter(|bytes| bytes.len() <= SCHEMA_LIMIT))
    }
}

/// The reason for refusing a subscription.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct SubscribeRefusal {
    /// The number of a [`CloseReason`].
    pub(super) code: u32,
    /// The details of a schema mismatch, if that is the reason.
    pub(super) mismatch: Option<StreamTypeMismatch>,
}

/// The producer's and the consumer's types have different wire schemas.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct StreamTypeMismatch {
    pub(super) producer: Fingerprint,
    pub(super) consumer: Fingerprint,
    /// The producer's schema, encoded, unless it is too large.
    pub(super) schema: Option<Vec<u8>>,
}

impl SubscribeRefusal {
    pub(super) fn new(reason: CloseReason) -> Self {
        Self { code: reason.code(), mismatch: None }
    }

    pub(super) fn mismatch(producer: &Schema, consumer: Fingerprint) -> Self {
        let schema = producer.to_send().filter(|bytes| bytes.len() <= SCHEMA_LIMIT);
        let mismatch = StreamTypeMismatch {
            producer: producer.fingerprint(),
            consumer,
            schema: schema.map(|bytes| bytes.to_vec()),
        };
        Self { code: CloseReason::SchemaMismatch.code(), mismatch: Some(mismatch) }
    }

    pub(super) fn reason(&self) -> CloseReason {
        CloseReason::from_code(self.code)
    }
}

/// Decodes a subscription request. The error is the reason to refuse it with.
pub(super) fn read_request(bytes: &[u8]) -> Result<Subscribe, CloseReason> {
    decode_opening(bytes, PROTOCOL, VERSION)
}

/// The next message that this version understands; `None` when the stream ended. Others are passed
/// over and counted. Cancel safe.
pub(super) async fn next_known<T: DeserializeOwned>(
    reader: &mut MessageReader,
    unknown: &AtomicU64,
) -> Result<Option<T>, MessageError> {
    while let Some(bytes) = reader.next_bytes().await? {
        match schema::decode_prefix(&bytes) {
            Ok(message) => return Ok(Some(message)),
            Err(error) => {
                unknown.fetch_add(1, Ordering::Relaxed);
                tracing::debug!(%error, "skipped an unknown control message");
            }
        }
    }
    Ok(None)
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::schema::schema_of;

    fn subscribe() -> Subscribe {
        Subscribe {
            version: VERSION,
            stream: StreamId::from("a stream"),
            fingerprint: Some(StreamId::from("a type")),
            slot: u64::MAX,
            consumer: u64::MAX,
            from: From::At(StreamOffset { epoch: u64::MAX, next: u64::MAX }),
            group: Some(UniqueId::from("a group")),
            layout: Some(UniqueId::from("a layout")),
            reads_requests: true,
        }
    }

    #[test]
    fn messages_round_trip_and_are_small() {
        let bytes = schema::encode(&subscribe()).unwrap();
        assert!(bytes.len() < MESSAGE_LIMIT);
        assert_eq!(read_request(&bytes), Ok(subscribe()));
        let id = StreamId::from("another type");
        let refusal =
            ProducerMessage::Refused(SubscribeRefusal::mismatch(&schema_of::<(u8, String)>(), id));
        let bytes = schema::encode(&refusal).unwrap();
        assert!(bytes.len() < RESPONSE_LIMIT);
        assert_eq!(schema::decode::<ProducerMessage>(&bytes), Ok(refusal));
    }

    #[test]
    fn appended_fields_are_ignored() {
        let mut bytes = schema::encode(&subscribe()).unwrap().to_vec();
        bytes.extend([1, 2, 3]);
        assert_eq!(read_request(&bytes), Ok(subscribe()));
    }

    #[test]
    fn other_versions_and_garbage_are_refused() {
        let newer = schema::encode(&(VERSION + 1, "whatever")).unwrap();
        assert_eq!(read_request(&newer), Err(CloseReason::UnsupportedVersion));
        let garbage = schema::encode(&(VERSION, "whatever")).unwrap();
        assert_eq!(read_request(&garbage), Err(CloseReason::ProtocolViolation));
    }

    proptest! {
        #[test]
        fn decoders_never_panic(bytes in prop::collection::vec(any::<u8>(), 0..100)) {
            let _ = read_request(&bytes);
            let _ = schema::decode_prefix::<ConsumerMessage>(&bytes);
            let _ = schema::decode_prefix::<ProducerMessage>(&bytes);
        }
    }
}
