//! The type names from which default ids of streams and functions are derived.

use std::borrow::Cow;

/// The modules of this crate's serializable types that have moved, each with its released path. They are
/// replaced in this order.
const MOVED: &[(&str, &str)] = &[
    ("mosaik::collections::kinds::", "mosaik::collections::"),
    ("mosaik::collections::types::", "mosaik::collections::"),
    ("mosaik::groups::replica::outbox::Offset", "mosaik::groups::outbox::value::Offset"),
    ("mosaik::groups::replica::outbox::Outbox<", "mosaik::groups::outbox::value::Outbox<"),
    ("mosaik::groups::types::config::Upgrade", "mosaik::groups::format::switch::Upgrade"),
    ("mosaik::groups::commands::", "mosaik::groups::"),
    ("mosaik::groups::handles::", "mosaik::groups::"),
    ("mosaik::groups::health::", "mosaik::groups::"),
    ("mosaik::groups::member::", "mosaik::groups::"),
    ("mosaik::groups::replica::", "mosaik::groups::"),
    ("mosaik::groups::services::", "mosaik::groups::"),
    ("mosaik::groups::types::", "mosaik::groups::"),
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
            collections::MapCommand<u8, u8> => "collections::map::command::MapCommand<u8, u8>",
            crate::inspect::MemberReport => "groups::report::MemberReport",
            crate::inspect::FieldReport => "groups::content::FieldReport",
            crate::inspect::OutboxReport => "groups::outbox::source::OutboxReport",
            groups::LeaveReason => "groups::event::LeaveReason",
            groups::Outbox<groups::Offset> => "groups::outbox::value::Outbox<mosaik::groups::outbox::value::Offset>",
            groups::Upgrade => "groups::format::switch::Upgrade",
            groups::UpgradeStatus => "groups::format::member::UpgradeStatus",
            groups::FencingToken => "groups::group::operate::FencingToken",
            schema::Encoded<u8> => "schema::encoded::Encoded<u8>",
            schema::Schema => "schema::shape::Schema",
            crate::trace::TraceContext => "trace::context::TraceContext",
        }
    }
}
