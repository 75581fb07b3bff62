//! The type names from which default ids of streams and functions are derived.

use std::borrow::Cow;

/// The modules of this crate's serializable types that have moved, each with its released path.
const MOVED: [(&str, &str); 3] = [
    ("mosaik::discovery::credential::", "mosaik::ticket::"),
    ("mosaik::schema::declaration::", "mosaik::declaration::"),
    ("mosaik::schema::sealed::", "mosaik::sealed::"),
];

/// Returns [`std::any::type_name`] with the paths that this crate's types had when they were
/// released, so that nodes of different releases derive the same id.
pub(crate) fn released_type_name<T: ?Sized>() -> Cow<'static, str> {
    with_released_paths(std::any::type_name::<T>())
}

fn with_released_paths(name: &str) -> Cow<'_, str> {
    let moved = MOVED.iter().filter(|(path, _)| name.contains(path));
    moved.fold(name.into(), |name, (path, released)| name.replace(path, released).into())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{collections, discovery, functions, groups, schema};

    /// A failure means that a type has moved, and needs an entry in `MOVED`.
    #[test]
    fn serializable_types_keep_their_released_names() {
        macro_rules! assert_names {
            ($($type:ty => $name:literal,)*) => {
                $(assert_eq!(released_type_name::<$type>(), concat!("mosaik::", $name));)*
            };
        }
        assert_names! {
            crate::UniqueId => "id::UniqueId",
            schema::sealed::Sealed<discovery::credential::Ticket> => "sealed::Sealed<mosaik::ticket::Ticket>",
            schema::declaration::Declaration => "declaration::Declaration",
            discovery::credential::Expiration => "ticket::Expiration",
            collections::Version => "collections::version::Version",
            discovery::PeerEntry => "discovery::entry::PeerEntry",
            functions::ErrorText => "functions::error::ErrorText",
            functions::Streamed<u8> => "functions::protocol::Streamed<u8>",
            groups::Cursor => "groups::index::Cursor",
            groups::FencingToken => "groups::group::operate::FencingToken",
            schema::Encoded<u8> => "schema::encoded::Encoded<u8>",
            schema::Schema => "schema::shape::Schema",
            crate::trace::TraceContext => "trace::context::TraceContext",
        }
    }
}
