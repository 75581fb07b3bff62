//! Ids of types, for generic streams.

use crate::id::UniqueId;

/// A type whose id is the same in every program, so that it may be a parameter of a generic stream.
///
/// Standard types, streams and `#[mosaik::data("name")]` types have one. The id of a generic type follows from
/// its own name and the ids of its parameters, in order ([`UniqueId::fold`]).
#[diagnostic::on_unimplemented(
    message = "`{Self}` has no stable identity",
    label = "it has no name",
    note = "a parameter of a generic stream or state needs a name that all programs share; if `{Self}` is yours, put `#[mosaik::data(\"some.name\")]` on it"
)]
pub trait Identity {
    /// The id of the type.
    const TYPE_ID: UniqueId;
}
