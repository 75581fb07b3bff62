//! Outboxes: items that a command emits, and that subscribers read in order.
//!
//! | file | job |
//! |---|---|
//! | `field.rs` | finds the outboxes in a member's state |
//! | `source.rs` | reading it on a member, for subscribers and operators |
//! | `position.rs` | handles a subscriber's position that a restore has undone |
//! | `trimming.rs` | the leader's task that enforces `keep` |
//! | `subscription.rs` | the handles of members and clients |
//! | `cursor.rs` | tracks and writes the progress of a named subscription |
//! | `skipped.rs` | keeps undecodable items for the next subscription |
//! | `lease.rs` | lets replicas of a subscriber wait for each other |
//! | `operate.rs` | an operator's changes to cursors |

mod cursor;
pub(crate) mod field;
mod lease;
mod operate;
mod position;
mod skipped;
mod source;
mod subscription;
mod trimming;

pub(crate) use self::{
    field::start,
    operate::CursorError,
    source::{OutboxBatch, OutboxItem, OutboxSource, Outboxes},
};
pub use self::{
    operate::{CursorChange, CursorReport},
    source::OutboxReport,
    subscription::{Delivery, OutboxError, OutboxHandle, Subscription},
};
