//! Support for the types whose serde impls the macros derive on a hidden copy.

use serde::{Deserialize, Deserializer, Serialize, Serializer, de::DeserializeOwned};

use super::json;

/// The type of a field.
#[diagnostic::on_unimplemented(
    message = "`{Self}` cannot travel between nodes: it lacks serde's `Serialize` or `Deserialize`",
    label = "a field of this type is a `{Self}`",
    note = "put `#[mosaik::data]` on a type of your own, and turn on the feature `serde` for another crate's",
    note = "or give the field `#[serde(with = \"…\")]`, or `#[serde(skip)]` if it stays on its node"
)]
pub trait Data: Serialize + DeserializeOwned {}

#[diagnostic::do_not_recommend]
impl<T: Serialize + DeserializeOwned> Data for T {}

/// The type of a parameter or a result of a group's method.
#[diagnostic::on_unimplemented(
    message = "`{Self}` cannot travel between nodes: it lacks `Clone`, or serde's `Serialize` or `Deserialize`",
    label = "a public method here takes or returns a `{Self}`",
    note = "put `#[mosaik::data]` and `#[derive(Clone)]` on a type of your own, and turn on the feature `serde` for another crate's",
    note = "in place of `anyhow::Result<T>`, return `Result<T, String>`, or an error enum with `#[mosaik::data]`"
)]
pub trait Message: Serialize + DeserializeOwned + Clone {}

#[diagnostic::do_not_recommend]
impl<T: Serialize + DeserializeOwned + Clone> Message for T {}

/// The copy of `T`. It has this trait if the types of all fields have theirs.
pub trait Mirror<T> {
    /// Serializes as serde's derive does.
    fn write<S: Serializer>(value: &T, out: S) -> Result<S::Ok, S::Error>;

    /// Deserializes as serde's derive does.
    fn read<'de, D: Deserializer<'de>>(input: D) -> Result<T, D::Error>;

    /// Clones a type whose `Clone` is generated too.
    fn copy(_: &T) -> Option<T> {
        None
    }
}

/// A type with a copy. The impl is the one place at which the compiler checks its fields.
pub trait Mirrored: Sized {
    /// The copy.
    type __Mirror: Mirror<Self>;
}

/// For `Serialize`.
#[inline]
pub fn serialize<T: Mirrored, S: Serializer>(value: &T, out: S) -> Result<S::Ok, S::Error> {
    T::__Mirror::write(value, out)
}

/// For `Deserialize`.
#[inline]
pub fn deserialize<'de, T: Mirrored, D: Deserializer<'de>>(input: D) -> Result<T, D::Error> {
    T::__Mirror::read(input)
}

/// For `Clone`.
#[inline]
pub fn clone<T: Mirrored>(value: &T) -> T {
    T::__Mirror::copy(value).expect("`Clone` and `copy` are generated together")
}

/// For `Serialize` with `#[data(json)]`.
pub fn serialize_json<T: Mirrored, S: Serializer>(value: &T, out: S) -> Result<S::Ok, S::Error> {
    json::serialize(&ThroughMirror(value), out)
}

/// For `Deserialize` with `#[data(json)]`.
pub fn deserialize_json<'de, T: Mirrored, D: Deserializer<'de>>(input: D) -> Result<T, D::Error> {
    json::deserialize(input).map(|ThroughMirror(value)| value)
}

struct ThroughMirror<T>(T);

impl<T: Mirrored> Serialize for ThroughMirror<&T> {
    fn serialize<S: Serializer>(&self, out: S) -> Result<S::Ok, S::Error> {
        serialize(self.0, out)
    }
}

impl<'de, T: Mirrored> Deserialize<'de> for ThroughMirror<T> {
    fn deserialize<D: Deserializer<'de>>(input: D) -> Result<Self, D::Error> {
        deserialize(input).map(Self)
    }
}
