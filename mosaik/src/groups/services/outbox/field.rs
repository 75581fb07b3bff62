//! Serves the outboxes in a member's state machine.

use std::{any::Any, sync::Arc};

use super::OutboxSource;
use crate::groups::{
    MemberState, StateMachine, StateMachineMessage,
    replica::{
        machine::{PublishedState, Rebuild, outbox::OutboxField},
        outbox::{Keep, command::OutboxAddress},
    },
    services::clients::ClientAccess,
};

type WithOutbox = dyn Fn(&mut dyn FnMut(&dyn Any)) -> Result<(), Arc<Rebuild>> + Send + Sync;

/// A field of a member's state, without the types of the machine and of the items.
pub(crate) struct PublishedField {
    names: &'static [&'static str],
    keep: &'static [Keep],
    with: Box<WithOutbox>,
}

impl PublishedField {
    pub(crate) fn new<M: StateMachine>(
        state: PublishedState<M>,
        &OutboxField { names, keep, get, .. }: &OutboxField<M>,
    ) -> Self {
        Self {
            names,
            keep,
            with: Box::new(move |read| state.try_read(|machine, _| read(get(machine)))),
        }
    }

    pub(crate) fn source<T: StateMachineMessage>(self, core: &Arc<MemberState>) -> OutboxSource<T> {
        let Self { names, with, .. } = self;
        OutboxSource::new(core, names, OutboxAddress::of_field(names[0]), move || {
            let mut current = None;
            with(&mut |outbox| current = outbox.downcast_ref().cloned())?;
            Ok(current.expect("the item type comes from the same field"))
        })
    }
}

/// Starts the work of a member for its outboxes.
pub(crate) fn start<M: StateMachine>(
    core: &Arc<MemberState>,
    state: &PublishedState<M>,
    access: &Arc<ClientAccess>,
) {
    for field in M::__outboxes() {
        let published = PublishedField::new(state.clone(), field);
        state.read(|machine, _| {
            (field.get)(machine).start(OutboxStarter { field: published, core, access })
        });
    }
}

/// Starts the work for one outbox, which supplies the type of its items.
pub(crate) struct OutboxStarter<'a> {
    field: PublishedField,
    core: &'a Arc<MemberState>,
    access: &'a Arc<ClientAccess>,
}

impl OutboxStarter<'_> {
    pub(crate) fn start<T: StateMachineMessage>(self) {
        let keep = self.field.keep;
        self.field.source::<T>(self.core).start(self.access, keep);
    }
}
