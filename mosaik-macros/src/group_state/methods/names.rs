//! Names that methods cannot have.

/// The methods of `Group`, to which handles dereference: a method of a handle would hide its
/// namesake.
pub(in super::super) const OF_GROUP: &[&str] = &[
    "backup",
    "bonds",
    "clone",
    "committed",
    "config",
    "events",
    "evict",
    "execute",
    "execute_many",
    "feed",
    "feed_many",
    "id",
    "is_leader",
    "key",
    "leader",
    "leave",
    "log_position",
    "members",
    "query",
    "read",
    "recover",
    "restore",
    "skip",
    "step_down",
    "transfer_to",
    "when",
    "while_leader",
];

/// The functions that `#[group_state]` on the type defines.
pub(super) const OF_STATE: &[&str] = &["join", "join_with"];
