//! Outboxes: items that a command emits, and that subscribers read in order.
//!
//! | file | job |
//! |---|---|
//! | `value.rs` | [`Outbox`], a plain value in the state |
//! | `command.rs` | the runtime's commands on it, which travel beside the user's |
//! | `field.rs` | an outbox as a field of a state machine; a topic holds one too |
//! | `source.rs` | reading it on a member, for subscribers and operators |
//! | `trimming.rs` | the leader's task that enforces `keep` |
//! | `subscription.rs` | the handles of members and clients |
//! | `cursor.rs` | tracks and writes the progress of a named subscription |
//! | `lease.rs` | lets replicas of a subscriber wait for each other |
//! | `operate.rs` | an operator's changes to cursors |

pub(crate) mod command;
mod cursor;
mod field;
mod lease;
mod operate;
mod source;
mod subscription;
mod trimming;
mod value;

pub(super) use self::field::{apply, clear, start, with_time};
pub(crate) use self::source::{OutboxBatch, OutboxContent, OutboxItem, OutboxSource};
pub use self::{
    field::{OutboxField, OutboxType},
    operate::{CursorChange, CursorReport},
    source::OutboxReport,
    subscription::{Delivery, OutboxError, OutboxHandle, Subscription},
    trimming::Keep,
    value::{Offset, Outbox, ParseOffsetError},
};
