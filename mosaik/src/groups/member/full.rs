//! The cause for which a collection refuses to grow.

use std::fmt;

use serde::{Deserialize, Serialize};

use crate::groups::MemberState;

/// The bytes by which a cursor may lag in a topic without `keep`. From there on the leader refuses pushes.
pub(crate) const MAX_CURSOR_LAG: u64 = 64 * 1024 * 1024;

/// The cursor that is furthest behind in a full [topic](crate::guide::services#topics).
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct BlockingCursor {
    /// The name of the topic's field; empty for a stand-alone topic.
    pub field: String,
    /// The subscriber's name.
    pub name: String,
}

impl fmt::Display for BlockingCursor {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "the cursor {:?} ", self.name)?;
        if !self.field.is_empty() {
            write!(f, "of `{}` ", self.field)?;
        }
        write!(f, "is {} MiB behind", MAX_CURSOR_LAG >> 20)
    }
}

/// The cause for which a collection is full, as it was found after the refusal. It prints with the remedy.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct FullCause {
    /// One cursor for each full topic. There is none if the collection has reached its
    /// [`state_limit`](crate::groups::ConsensusConfig::state_limit), if the cursor has advanced since, or if
    /// no member has responded in time.
    pub cursors: Vec<BlockingCursor>,
}

impl FullCause {
    /// Returns the cause by a member's own copy.
    pub(crate) fn of(member: &MemberState) -> Self {
        member.collection().map(|content| content.full_cause()).unwrap_or_default()
    }
}

impl fmt::Display for FullCause {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.cursors.is_empty() {
            return f.write_str(
                "remove entries, raise `state_limit`, or wait for a topic's subscribers",
            );
        }

        for cursor in &self.cursors {
            write!(f, "{cursor}; ")?;
        }
        f.write_str("run its subscriber, or move or remove it with `mosaik cursors`")
    }
}
