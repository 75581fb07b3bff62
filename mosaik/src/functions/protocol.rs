//! The wire format of calls and responses.

use std::{marker::PhantomData, sync::Arc, time::Duration};

use bytes::{BufMut, Bytes, BytesMut};
use serde::{Deserialize, Serialize};

use super::context::ItemAttempt;
use crate::{
    id::UniqueId,
    schema::{
        self, EncodeError, Schema, Sent, checked_schema_of, declaration::TypeReport,
        encode_sent_into, evolution::Layout,
    },
    trace::TraceContext,
};

/// The largest request or response, in bytes. A larger one is refused.
pub(super) const MAX_BYTES: usize = 64 * 1024 * 1024;
/// Most requests and responses fit in this many bytes.
const SMALL_BYTES: usize = 128;
/// The largest header of a call, in bytes. With a larger one the call fails.
pub(super) const HEAD_BYTES: usize = 4 * 1024;
/// The time for each part of a call to arrive. After it the call fails.
pub(super) const ARRIVAL: Duration = Duration::from_secs(30);
/// The largest [`HandlerTypes`], in bytes. A larger one is sent without layouts, and callers with
/// other types are refused.
const MAX_TYPES_BYTES: usize = 192 * 1024;
/// The value of [`CallHeader::types`] that no handler has. It asks for the handler's types.
pub(super) const NO_TYPES: u64 = 0;

/// The first message of a call. The request follows as a separate message, which is read only if
/// the header is accepted. Later versions append fields.
#[derive(Debug, Serialize, Deserialize)]
pub(super) struct CallHeader {
    /// The first bytes of the function's id: enough to tell those apart that a node serves.
    pub(super) function: u64,
    /// The first bytes of the fingerprint of request, response and error together. Or else
    /// those of their layout id, or the [`digest`] of its own types.
    pub(super) types: u64,
    /// The caller's remaining timeout, in milliseconds.
    pub(super) wait_ms: u64,
    /// The length of the request, in bytes.
    pub(super) length: u64,
    pub(super) trace: Option<TraceContext>,
    /// The [`digest`] of types with which the caller cannot make this call. A handler that still has
    /// them refuses it.
    #[serde(
        deserialize_with = "crate::schema::or_default",
        skip_serializing_if = "Option::is_none"
    )]
    pub(super) unusable: Option<u64>,
    /// Set by a pipeline. [`Self::to_bytes`] appends it.
    #[serde(deserialize_with = "crate::schema::or_default", skip_serializing)]
    pub(super) item: Option<ItemAttempt>,
}

impl CallHeader {
    pub(super) fn to_bytes(&self) -> Vec<u8> {
        // It is plain data, and all of it can be encoded.
        let mut bytes = Vec::with_capacity(64);
        postcard::to_extend(self, &mut bytes).unwrap_or_default();
        if self.item.is_none() {
            return bytes;
        }

        // Only the last fields may be left out.
        if self.unusable.is_none() {
            bytes.push(0);
        }
        postcard::to_extend(&self.item, &mut bytes).unwrap_or_default();
        bytes
    }
}

/// The body of [`CallResponseKind::OtherTypes`]. Later versions append fields.
#[derive(Serialize, Deserialize)]
pub(super) struct HandlerTypes {
    pub(super) reports: Vec<TypeReport>,
    /// The first bytes of the layout id of all three types.
    pub(super) layout_id: u64,
    /// The layouts of request, response and error; `None` if they are too large.
    pub(super) layouts: Option<[Layout; 3]>,
}

impl HandlerTypes {
    /// Encodes the whole response.
    pub(super) fn into_response(mut self) -> Bytes {
        // It is plain data, and all of it can be encoded.
        let encode = |types: &Self| {
            schema::encode(&(CallResponseKind::OtherTypes as u8, types)).unwrap_or_default()
        };

        if encode(&self).len() > MAX_TYPES_BYTES {
            self.layouts = None;
        }
        encode(&self)
    }

    pub(super) fn decode(body: &[u8]) -> Option<Self> {
        if body.len() > MAX_TYPES_BYTES {
            return None;
        }
        schema::decode_prefix(body).ok()
    }
}

/// Identifies encoded [`HandlerTypes`]. Unlike a layout id, it covers defaults and aliases.
pub(super) fn digest(body: &[u8]) -> u64 {
    prefix(&UniqueId::hash(body))
}

/// Encodes a request.
pub(super) fn request<T: Sent>(value: &T) -> Result<Bytes, EncodeError> {
    let mut request = BytesMut::with_capacity(SMALL_BYTES);
    encode_sent_into(value, &mut request)?;
    Ok(request.freeze())
}

/// The first bytes of an id.
pub(super) fn prefix(id: &UniqueId) -> u64 {
    let [a, b, c, d, e, f, g, h, ..] = *id.as_bytes();
    u64::from_be_bytes([a, b, c, d, e, f, g, h])
}

/// The first byte of a response.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(u8)]
pub(super) enum CallResponseKind {
    /// The return value follows.
    Done = 0,
    /// The function's error follows.
    Failed = 1,
    /// Nothing follows here: the items come over the bulk lane, one message each.
    Streamed = 2,
    /// The function was not called, since its types differ. [`HandlerTypes`] follow.
    OtherTypes = 3,
}

impl CallResponseKind {
    /// Encodes a response of this kind with `value`.
    pub(super) fn with<T: Sent>(self, value: &T) -> Result<Bytes, EncodeError> {
        let mut message = BytesMut::with_capacity(SMALL_BYTES);
        message.put_u8(self as u8);
        encode_sent_into(value, &mut message)?;
        Ok(message.freeze())
    }

    /// Splits a response into its kind and its body.
    pub(super) fn split(message: &Bytes) -> Option<(Self, &[u8])> {
        let (kind, rest) = message.split_first()?;
        let all = [Self::Done, Self::Failed, Self::Streamed, Self::OtherTypes];
        Some((all.into_iter().find(|known| *known as u8 == *kind)?, rest))
    }
}

/// The response type of a function that returns a stream of `T`, for handlers and callers.
#[derive(Debug)]
pub struct Streamed<T>(PhantomData<fn() -> T>);

/// A function's response type: a value, or [a stream](Streamed) of values.
pub trait Response<Req, E> {
    /// The schema of the request, response and error types together.
    #[doc(hidden)]
    fn schema() -> Arc<Schema>;

    /// The schemas of those types, each with its role.
    #[doc(hidden)]
    fn schemas() -> [(&'static str, Arc<Schema>); 3];
}

#[diagnostic::do_not_recommend]
impl<Req: Sent, T: Sent, E: Sent> Response<Req, E> for T {
    fn schema() -> Arc<Schema> {
        checked_schema_of::<(Req, T, E)>()
    }

    fn schemas() -> [(&'static str, Arc<Schema>); 3] {
        schemas::<Req, T, E>("response")
    }
}

/// Gives a stream a different fingerprint from a list of the same items.
#[derive(Serialize, Deserialize)]
#[serde(bound = "T: Sent")]
struct Items<T> {
    streamed: Vec<T>,
}

impl<Req: Sent, T: Sent, E: Sent> Response<Req, E> for Streamed<T> {
    fn schema() -> Arc<Schema> {
        checked_schema_of::<(Req, Items<T>, E)>()
    }

    fn schemas() -> [(&'static str, Arc<Schema>); 3] {
        schemas::<Req, T, E>("item")
    }
}

fn schemas<Req: Sent, T: Sent, E: Sent>(role: &'static str) -> [(&'static str, Arc<Schema>); 3] {
    [
        ("request", checked_schema_of::<Req>()),
        (role, checked_schema_of::<T>()),
        ("error", checked_schema_of::<E>()),
    ]
}
