//! Errors of subscriptions.

use thiserror::Error;

use super::protocol::SubscribeRefusal;
use crate::{
    schema::{Difference, Fingerprint, Schema},
    transport::{CloseReason, DialError},
};

/// The reason why a consumer is not subscribed to a known producer. The consumer retries by itself;
/// each variant says when.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
#[non_exhaustive]
pub enum SubscribeError {
    /// The producer could not be reached. Tried again with growing pauses of up to 30 s.
    #[error("the producer cannot be reached: {0}")]
    Unreachable(#[from] DialError),
    /// The connection broke, or no response came in time. Tried again with growing pauses of up to
    /// 30 s.
    #[error("the producer was lost: {0}")]
    Lost(CloseReason),
    /// The peer does not produce the stream (any more). Tried again when its record changes, or
    /// after 30 s.
    #[error("the stream is not produced there")]
    StreamNotFound,
    /// The producer's conditions do not admit this node. Tried again when it says so, when its
    /// record changes, or after 30 s.
    #[error("the producer does not admit this node")]
    NotAllowed,
    /// The producer requires tickets, and those of this node have not all reached it yet: it
    /// fetches them. Tried again when it says so, when its record changes, or after 30 s.
    #[error("the producer has not got this node's tickets yet")]
    TicketsPending,
    /// The producer has reached its limit of consumers, or has 64 of this node. Tried again when it
    /// reports free capacity, and every second.
    #[error("the producer has no free place")]
    NoCapacity,
    /// This node has 4,096 channels at the producer's node. Tried again with growing pauses of
    /// up to 30 s.
    #[error("this node has too many subscriptions at the producer's node")]
    TooManySubscriptions,
    /// This version of the type cannot read the producer's; the consumer's log says what would
    /// work. A producer without layouts refuses any other version. Tried again when
    /// the producer's record changes, or after 30 s.
    #[error("the types differ: {}", difference_text(.producer, .consumer, .difference.as_ref()))]
    SchemaMismatch {
        /// The fingerprint of the producer's type.
        producer: Fingerprint,
        /// The fingerprint of the consumer's type.
        consumer: Fingerprint,
        /// The incompatible part, or the first difference if the versions could not be compared;
        /// `None` if the producer's schema is too large to send (over 64 KiB).
        difference: Option<Difference>,
    },
    /// The producer did not wait for this consumer any longer. Tried again with growing pauses of
    /// up to 30 s; it goes on with what is sent then, and what was missed is an
    /// [`Event::Gap`](crate::streams::consumer::Event::Gap).
    #[error("the producer did not wait any longer")]
    TooSlow,
    /// The producer's data are not a series of items, or none of the first 16 could be decoded:
    /// it sends another type. Tried again when its record changes, or after 30 s. A single item
    /// that cannot be decoded is an
    /// [`Event::Undecodable`](crate::streams::consumer::Event::Undecodable).
    #[error("an item could not be decoded: {0}")]
    Undecodable(String),
    /// The consumer follows another producer, which it
    /// [prefers](crate::streams::consumer::Builder::prefer).
    #[error("the consumer prefers another producer")]
    OtherPreferred,
    /// Any other reason that the producer gave. Tried again with growing pauses of up to 30 s.
    #[error("the producer refused: {0}")]
    Refused(CloseReason),
}

impl SubscribeError {
    pub(super) fn from_reason(reason: CloseReason) -> Self {
        match reason {
            CloseReason::StreamNotFound => Self::StreamNotFound,
            CloseReason::NotAllowed => Self::NotAllowed,
            CloseReason::NoCapacity => Self::NoCapacity,
            CloseReason::TicketsPending => Self::TicketsPending,
            CloseReason::TooSlow => Self::TooSlow,
            other => Self::Refused(other),
        }
    }
}

impl SubscribeError {
    /// `incompatible` is the part of the producer's type that the consumer has found it cannot read.
    pub(super) fn from_refusal(
        refusal: &SubscribeRefusal,
        ours: Option<&Schema>,
        incompatible: Option<Difference>,
    ) -> Self {
        let Some(mismatch) = &refusal.mismatch else { return Self::from_reason(refusal.reason()) };
        let difference = incompatible.or_else(|| ours?.difference_of(mismatch.schema.as_ref()?));
        Self::SchemaMismatch {
            producer: mismatch.producer,
            consumer: mismatch.consumer,
            difference,
        }
    }
}

fn difference_text(
    producer: &Fingerprint,
    consumer: &Fingerprint,
    difference: Option<&Difference>,
) -> String {
    match difference {
        Some(Difference { path, left, right }) => {
            format!("{path} is {left} at the producer and {right} here")
        }
        None => format!("fingerprint {producer} at the producer, {consumer} here"),
    }
}
