//! Wire types: their traits, encoding and schemas.
//!
//! A type has two descriptions, and the encoding of each is part of the protocols. A [`Schema`] is cheap
//! to trace, and says whether two types are equal. A layout (`evolution`) adds aliases, defaults and sets,
//! which take many runs of the type's code to find, and lacks the names of newtypes, which reports show.

mod codec;
pub(crate) mod date;
mod datum;
pub(crate) mod declaration;
mod decode;
mod difference;
mod dynamic;
mod encode;
mod encoded;
pub(crate) mod evolution;
mod fingerprint;
#[cfg(any(test, feature = "fuzzing"))]
pub(crate) mod fuzzing;
mod identity;
pub mod json;
pub mod mirror;
mod reflect;
pub(crate) mod sealed;
mod shape;
mod std_types;
mod symmetry;
mod text;
mod type_code;
mod type_name;
pub(crate) mod varint;

#[cfg(test)]
mod tests;

pub use codec::{EncodeError, decode, encode};
pub(crate) use codec::{at_most, decode_prefix, or_default, read, take};
pub use datum::{Datum, Payload};
pub use decode::DecodeError;
pub use difference::Difference;
pub(crate) use dynamic::ValueBudget;
pub use dynamic::{DynamicValue, ShapeError};
pub use encode::encode_into;
pub(crate) use encode::{
    encode_canonical_into, encode_for_digest, encode_in_pieces, hash_for_digest,
};
pub use encoded::Encoded;
pub use identity::Identity;
pub use reflect::schema_of;
pub use shape::{Fingerprint, Schema};
pub(crate) use symmetry::{Sent, UnreadablePart, check_sent, cuts_json};
pub use symmetry::{checked_schema_of, encode_sent, encode_sent_into};
pub(crate) use type_name::released_type_name;
