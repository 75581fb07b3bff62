//! An outbox as a field of a state machine.

use std::any::Any;

use crate::groups::{
    ApplyContext, StateMachine, StateMachineMessage,
    replica::outbox::{
        Keep, Offset, Outbox,
        command::{OutboxCommand, OutboxOperation, OutboxResponse},
    },
    services::outbox::field::OutboxStarter,
};

/// A field with `#[outbox]`.
#[derive(Debug)]
pub struct OutboxField<M> {
    /// Its name for serde, and then its aliases.
    pub names: &'static [&'static str],
    /// The limits of `keep`.
    pub keep: &'static [Keep],
    /// Borrows the field.
    pub get: fn(&M) -> &dyn ErasedOutbox,
    /// Borrows it mutably.
    pub get_mut: fn(&mut M) -> &mut dyn ErasedOutbox,
}

/// Names the items of a field with `#[outbox]`.
#[diagnostic::on_unimplemented(
    message = "`#[outbox]` goes on a field of the type `mosaik::groups::Outbox<T>`, not `{Self}`"
)]
pub trait OutboxType {
    /// The type of the items.
    type Item: StateMachineMessage;

    /// Hides that type.
    fn erase(&self) -> &dyn ErasedOutbox;

    /// The same, mutably.
    fn erase_mut(&mut self) -> &mut dyn ErasedOutbox;
}

impl<T: StateMachineMessage> OutboxType for Outbox<T> {
    type Item = T;

    fn erase(&self) -> &dyn ErasedOutbox {
        self
    }

    fn erase_mut(&mut self) -> &mut dyn ErasedOutbox {
        self
    }
}

/// An [`Outbox`] of any item type.
#[expect(private_interfaces, reason = "it is public only because generated code passes it on")]
pub trait ErasedOutbox: Any {
    fn set_time(&mut self, now_us: u64);
    fn end_command(&mut self, now_us: u64);

    /// Drops the items and the cursors.
    fn reset(&mut self);
    fn apply(&mut self, operation: OutboxOperation, now_us: u64) -> OutboxResponse;
    /// Serves the outbox to clients, and trims it.
    fn start(&self, starter: OutboxStarter<'_>);
}

#[expect(private_interfaces)]
impl<T: StateMachineMessage> ErasedOutbox for Outbox<T> {
    fn set_time(&mut self, now_us: u64) {
        Self::set_time(self, now_us);
    }

    fn end_command(&mut self, now_us: u64) {
        Self::end_command(self, now_us);
    }

    fn reset(&mut self) {
        *self = Self::default();
    }

    fn apply(&mut self, operation: OutboxOperation, now_us: u64) -> OutboxResponse {
        Self::apply(self, operation, now_us)
    }

    fn start(&self, starter: OutboxStarter<'_>) {
        starter.start::<T>();
    }
}

/// Runs `apply` with the time of its command in the machine's outboxes.
#[inline]
pub(crate) fn with_time<M: StateMachine, R>(
    machine: &mut M,
    ctx: &ApplyContext,
    apply: impl FnOnce(&mut M) -> R,
) -> R {
    M::__outboxes().iter().for_each(|field| (field.get_mut)(machine).set_time(ctx.time_us()));
    let response = apply(machine);
    M::__outboxes().iter().for_each(|field| (field.get_mut)(machine).end_command(ctx.time_us()));
    response
}

/// Applies a command on an outbox. Returns `None` for any other command.
#[inline]
pub(crate) fn apply<M: StateMachine>(
    machine: &mut M,
    command: &[u8],
    ctx: &ApplyContext,
) -> Option<OutboxResponse> {
    if M::__outboxes().is_empty() {
        return None;
    }

    let OutboxCommand { outbox, operation } = OutboxCommand::decode(command)?;
    let field = M::__outboxes().iter().find(|field| field.names.contains(&&outbox[..]))?;
    let is_allowed = ctx.is_timer() || !matches!(operation, OutboxOperation::Trim { .. });
    is_allowed.then(|| (field.get_mut)(machine).apply(operation, ctx.time_us()))
}

/// Drops the items of all outboxes of a machine.
pub(crate) fn clear<M: StateMachine>(machine: &mut M) {
    let until = Offset { time_us: u64::MAX, sequence: u64::MAX };
    for field in M::__outboxes() {
        (field.get_mut)(machine).apply(OutboxOperation::Trim { until }, 0);
    }
}
