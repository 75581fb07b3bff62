//! Building blocks that every part shares: schemas, the encoding, and the short form of ids.

pub use crate::{
    schema::json,
    util::fmt::{Short, ShortFmtExt},
};

// The paths of mosaik 0.4.
#[doc(hidden)]
pub use {
    crate::{
        id::{Digest, Tag, UniqueId},
        schema::{Datum, Encoded},
        streams::BackoffFactory,
        util::fmt::{Abbreviated, FmtIter, Pretty, PrettyFmtExt, Redacted, RedactedFmtExt},
    },
    bytes::{self, Bytes, BytesMut},
};

/// The types that can be sent between nodes, and their wire schemas.
pub mod datum {
    pub use crate::schema::{Datum, Encoded, Fingerprint, Identity, Payload, Schema, schema_of};
}

/// Values to bytes and back: the format of the `postcard` crate, read within limits.
pub mod encoding {
    #[doc(hidden)]
    pub use crate::schema::encode as try_serialize;
    pub use crate::schema::{DecodeError, EncodeError, decode, encode, encode_into};

    /// Encodes a value to a writer, and gives that back.
    ///
    /// # Errors
    /// As [`encode`]; [`EncodeError::Refused`] also if the writer fails.
    #[doc(hidden)]
    pub fn try_serialize_to_writer<T: serde::Serialize + ?Sized, W: std::io::Write>(
        value: &T,
        mut writer: W,
    ) -> Result<W, EncodeError> {
        writer.write_all(&encode(value)?).map_err(|_| EncodeError::Refused)?;
        Ok(writer)
    }

    /// Decodes a value; the same as [`decode`], for whatever can be seen as bytes.
    #[doc(hidden)]
    pub fn deserialize<T: serde::de::DeserializeOwned>(
        bytes: impl AsRef<[u8]>,
    ) -> Result<T, DecodeError> {
        decode(bytes.as_ref())
    }
}
