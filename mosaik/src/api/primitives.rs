//! Building blocks that every part shares: schemas, the encoding, and the short form of ids.

pub use crate::{
    schema::json,
    util::fmt::{Short, ShortFmtExt},
};

/// The types that can be sent between nodes, and their wire schemas.
pub mod datum {
    pub use crate::schema::{Encoded, Fingerprint, Identity, Payload, Schema, schema_of};
}

/// Values to bytes and back: the format of the `postcard` crate, read within limits.
pub mod encoding {
    pub use crate::schema::{DecodeError, EncodeError, decode, encode, encode_into};
}
