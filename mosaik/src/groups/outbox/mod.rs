//! Outboxes: items that a command emits, and that subscribers read in order.
//!
//! | file | job |
//! |---|---|
//! | `value.rs` | [`Outbox`], a plain value in the state |
//! | `command.rs` | the runtime's commands on it, which travel beside the user's |
//! | `field.rs` | an outbox as a field of a state machine, and reading it on a member |
//! | `trimming.rs` | the leader's task that enforces `keep` |
//! | `subscription.rs` | the handles of members and clients |

pub(super) mod command;
mod field;
mod subscription;
mod trimming;
mod value;

pub(super) use self::field::{apply, start, with_time};
pub use self::{
    field::{OutboxField, OutboxType},
    subscription::{Delivery, OutboxError, OutboxHandle, Subscription},
    trimming::Keep,
    value::{Offset, Outbox},
};
