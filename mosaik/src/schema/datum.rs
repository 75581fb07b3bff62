//! Traits for the types that a stream can carry.

use std::{borrow::Cow, sync::Arc};

use bytes::{Bytes, BytesMut};
use serde::{Serialize, de::DeserializeOwned};

use super::{Schema, released_type_name};
use crate::id::StreamId;

/// A type that has a stream name and knows its encoding.
///
/// `#[mosaik::stream]` implements it, standard types have it, and it can be implemented by hand for
/// types that are not serde's:
///
/// ```
/// use mosaik::{Bytes, Datum};
///
/// struct Celsius(f32);
///
/// impl Datum for Celsius {
///     type EncodeError = std::convert::Infallible;
///     type DecodeError = std::array::TryFromSliceError;
///
///     fn encode(&self) -> Result<Bytes, Self::EncodeError> {
///         Ok(Bytes::copy_from_slice(&self.0.to_le_bytes()))
///     }
///
///     fn decode(bytes: &[u8]) -> Result<Self, Self::DecodeError> {
///         Ok(Self(f32::from_le_bytes(bytes.try_into()?)))
///     }
/// }
///
/// let warm = Celsius(21.5).encode().unwrap();
/// assert_eq!(Celsius::decode(&warm).unwrap().0, 21.5);
/// ```
#[diagnostic::on_unimplemented(
    message = "`{Self}` has no stream name",
    label = "not a datum",
    note = "if the type is yours, put `#[mosaik::stream(\"some.name\")]` on it",
    note = "any other type with serde's `Serialize` and `Deserialize` can be streamed under an explicit name: `network.streams().producer::<{Self}>().with_stream_id(\"some.name\")`"
)]
pub trait Datum: Sized + Send + 'static {
    /// The error returned when a value cannot be encoded.
    type EncodeError: core::error::Error + Send + Sync + 'static;

    /// The error returned when bytes are not a valid value of this type.
    type DecodeError: core::error::Error + Send + Sync + 'static;

    /// The stream that values of this type travel on unless another is named.
    ///
    /// Default: the id of [`std::any::type_name`], which changes when the type is moved or renamed.
    fn derived_stream_id() -> StreamId {
        (&*released_type_name::<Self>()).into()
    }

    /// The text behind [`derived_stream_id`](Datum::derived_stream_id), for people to read.
    ///
    /// Default: [`std::any::type_name`].
    fn intent() -> Cow<'static, str> {
        released_type_name::<Self>()
    }

    /// Encodes the value as the content of one message.
    fn encode(&self) -> Result<Bytes, Self::EncodeError>;

    /// Appends the encoded value to `buf`; on an error `buf` is as it was.
    ///
    /// Default: through [`encode`](Datum::encode), with a copy.
    fn encode_into(&self, buf: &mut BytesMut) -> Result<(), Self::EncodeError> {
        buf.extend_from_slice(&self.encode()?);
        Ok(())
    }

    /// Decodes the content of one message. The bytes are untrusted: every input must give a value
    /// or an error.
    fn decode(bytes: &[u8]) -> Result<Self, Self::DecodeError>;

    /// Returns the type's wire schema. Producer and consumer compare its fingerprint.
    ///
    /// Default: `None`, an opaque encoding that only the stream id identifies.
    fn schema() -> Option<Arc<Schema>> {
        None
    }

    /// Returns the options of the type's attribute, except the zone. They are opaque to this layer.
    #[doc(hidden)]
    fn __options() -> Option<Box<dyn std::any::Any>> {
        None
    }

    /// Returns the trust zone that the type's attribute names. It is opaque to this layer.
    #[doc(hidden)]
    fn __zone() -> Option<Box<dyn std::any::Any>> {
        None
    }
}

/// A type that can be streamed under an explicit name: any owned serde type that is `Send`.
#[diagnostic::on_unimplemented(
    message = "`{Self}` cannot be streamed, not even under a name",
    label = "not serializable",
    note = "derive serde's `Serialize` and `Deserialize` for it, or put `#[mosaik::stream(\"some.name\")]` on it"
)]
pub trait Payload: Serialize + DeserializeOwned + Send + 'static {}

#[diagnostic::do_not_recommend]
impl<T: Serialize + DeserializeOwned + Send + 'static> Payload for T {}
