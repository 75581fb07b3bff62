//! Encodes and decodes the items of one stream. The codec is chosen when the stream is named.

use std::{
    any::Any,
    borrow::Cow,
    error::Error,
    fmt,
    panic::{AssertUnwindSafe, catch_unwind},
    sync::Arc,
};

use bytes::BytesMut;

use crate::{
    discovery::Description,
    id::StreamId,
    schema::{
        self, Datum, DecodeError, EncodeError, Payload, Schema, checked_schema_of,
        sealed::{self, ZoneLabel},
    },
    system::panics::{WITHHELD, is_confidential, panic_text},
};

/// A failure to encode or decode an item. Cheap to clone; compared by its text.
#[derive(Clone, derive_more::Debug)]
#[debug("{_0:?}")]
pub struct CodecError(Arc<dyn Error + Send + Sync>);

impl CodecError {
    pub(super) fn new(error: impl Error + Send + Sync + 'static) -> Self {
        Self(Arc::new(error))
    }

    /// Like [`CodecError::new`], for the error of a [`Datum`]. That of a hand-written one may hold any text.
    fn redacted(error: impl Error + Send + Sync + 'static) -> Self {
        let any: &dyn Any = &error;
        match any.downcast_ref::<DecodeError>() {
            Some(error) => Self::new(error.clone().redacted()),
            None if is_confidential() && !any.is::<EncodeError>() => Self::new(WithheldError),
            None => Self::new(error),
        }
    }

    /// The type's own error, except in a [trust zone](crate::guide::zones#panics-and-errors).
    #[must_use]
    pub fn get_ref(&self) -> &(dyn Error + Send + Sync + 'static) {
        &*self.0
    }
}

impl fmt::Display for CodecError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(&self.0, f)
    }
}

impl Error for CodecError {
    fn source(&self) -> Option<&(dyn Error + 'static)> {
        self.0.source()
    }
}

impl PartialEq for CodecError {
    fn eq(&self, other: &Self) -> bool {
        self.to_string() == other.to_string()
    }
}

impl Eq for CodecError {}

/// The type's own error within a trust zone.
#[derive(Debug, thiserror::Error)]
#[error("the type refused the item {WITHHELD}")]
struct WithheldError;

/// The type's own code panicked while it read an item.
#[derive(Debug, thiserror::Error)]
#[error("the type panicked: {0}")]
struct DecodePanic(String);

/// Runs a type's own decoding. A panic refuses the item, as an error does.
fn guarded<D>(decode: impl FnOnce() -> Result<D, CodecError>) -> Result<D, CodecError> {
    catch_unwind(AssertUnwindSafe(decode))
        .unwrap_or_else(|panic| Err(CodecError::new(DecodePanic(panic_text(&*panic).to_owned()))))
}

/// The functions of one type: a [`Datum`]'s own, or serde's for a type that has no stream name.
pub(super) struct Codec<D> {
    encode: fn(&D, &mut BytesMut) -> Result<(), CodecError>,
    decode: fn(&[u8]) -> Result<D, CodecError>,
    /// The trust zone of the peers.
    zone: Option<&'static ZoneLabel>,
    schema: fn() -> Option<Arc<Schema>>,
    intent: fn() -> Cow<'static, str>,
}

/// Returns a stream's id and its name in logs. Without `id` they are the type's own.
pub(super) fn name_of<D: Datum>(id: Option<StreamId>) -> (StreamId, Arc<str>) {
    let own = D::derived_stream_id();
    match id {
        Some(id) if id != own => (id, id.name().into()),
        _ => (own, D::intent().into()),
    }
}

impl<D: Datum> Codec<D> {
    pub(super) fn of_datum() -> Self {
        Self {
            encode: |item, buf| item.encode_into(buf).map_err(CodecError::redacted),
            decode: |bytes| guarded(|| D::decode(bytes).map_err(CodecError::redacted)),
            zone: None,
            schema: D::schema,
            intent: D::intent,
        }
    }
}

impl<D: Payload> Codec<D> {
    pub(super) fn of_payload() -> Self {
        Self {
            encode: |item, buf| schema::encode_sent_into(item, buf).map_err(CodecError::new),
            decode: |bytes| guarded(|| schema::decode(bytes).map_err(CodecError::new)),
            zone: None,
            schema: || Some(checked_schema_of::<D>()),
            intent: || Cow::Borrowed(std::any::type_name::<D>()),
        }
    }
}

impl<D> Codec<D> {
    /// The codec of a stream that could not be opened: nothing is sent or received with it.
    pub(super) fn none() -> Self {
        Self {
            encode: |_, _| Err(CodecError::new(fmt::Error)),
            decode: |_| Err(CodecError::new(fmt::Error)),
            zone: None,
            schema: || None,
            intent: || Cow::Borrowed(std::any::type_name::<D>()),
        }
    }

    /// Returns this codec for peers in `zone`.
    pub(super) fn in_zone(self, zone: Option<&'static ZoneLabel>) -> Self {
        Self { zone, ..self }
    }

    /// Appends an item to the buffer; on an error the buffer is as it was.
    #[inline]
    pub(super) fn encode(&self, item: &D, buf: &mut BytesMut) -> Result<(), CodecError> {
        sealed::within(self.zone, || (self.encode)(item, buf))
    }

    #[inline]
    pub(super) fn decode(&self, bytes: &[u8]) -> Result<D, CodecError> {
        sealed::within(self.zone, || (self.decode)(bytes))
    }

    /// The type's wire schema; `None` for an opaque encoding.
    pub(super) fn schema(&self) -> Option<Arc<Schema>> {
        (self.schema)()
    }

    /// The description sent to peers that ask about the stream.
    pub(super) fn description(&self) -> Description {
        Description::new(self.intent()).with_schema(self.schema())
    }

    /// The name of the type, for people to read.
    pub(super) fn intent(&self) -> Cow<'static, str> {
        (self.intent)()
    }
}

impl<D> Clone for Codec<D> {
    fn clone(&self) -> Self {
        *self
    }
}

impl<D> Copy for Codec<D> {}

impl<D> fmt::Debug for Codec<D> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Codec").field("intent", &self.intent()).finish_non_exhaustive()
    }
}
