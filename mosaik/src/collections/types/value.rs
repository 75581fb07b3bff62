//! Trait bounds for the contents of a collection.

use serde::{Serialize, de::DeserializeOwned};

/// A value in a collection: any serde type that can be cloned and shared between threads.
///
/// A value whose `Deserialize` or `Clone` panics is refused on every member
/// ([`Error::Refused`](crate::collections::Error::Refused)). Other writes are not affected.
///
/// A value may be decoded only when it is first read, to save memory. So a read can panic if its
/// `Deserialize` rejects bytes that it once accepted, for example because it checks the time.
#[diagnostic::on_unimplemented(
    message = "`{Self}` cannot be kept in a collection",
    label = "not a value that can be replicated",
    note = "values need `Clone` and serde's `Serialize` and `Deserialize`, and must be `Send`, \
            `Sync` and `'static`; `#[mosaik::data]` adds the serde part"
)]
pub trait Value: Clone + Serialize + DeserializeOwned + Send + Sync + 'static {}

#[diagnostic::do_not_recommend]
impl<T: Clone + Serialize + DeserializeOwned + Send + Sync + 'static> Value for T {}

/// A key of a [`Map`](crate::collections::Map) or an element of a [`Set`](crate::collections::Set): any [`Value`].
///
/// Keys are compared by their encodings, which gives the same result on every machine and in every
/// build; the type's `Hash` and `Eq` are not used. Equal keys must therefore encode to the same
/// bytes. To that end, a field, element or `Option` content whose type is named `HashMap` or
/// `HashSet` is encoded in sorted order. One behind a type that only serializes like it
/// (`#[serde(transparent)]`, `with = ...`) is not sorted.
#[diagnostic::on_unimplemented(
    message = "`{Self}` cannot be a key",
    label = "not a value that can be replicated",
    note = "keys need `Clone` and serde's `Serialize` and `Deserialize`, and must be `Send`, \
            `Sync` and `'static`; `#[mosaik::data]` adds the serde part"
)]
pub trait Key: Value {}

#[diagnostic::do_not_recommend]
impl<T: Value> Key for T {}

/// A priority of a [`PriorityQueue`](crate::collections::PriorityQueue). The order must be the same on every
/// member. A write whose priorities make `Ord` panic is refused and changes nothing.
#[diagnostic::on_unimplemented(
    message = "`{Self}` cannot be a priority",
    label = "this type has no order",
    note = "priorities need `Ord` beside what a value needs"
)]
pub trait OrderedKey: Key + Ord {}

#[diagnostic::do_not_recommend]
impl<T: Key + Ord> OrderedKey for T {}
