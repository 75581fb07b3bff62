//! A member with the type of its state machine.

use std::sync::Arc;

use super::{state::MemberState, when::When};
use crate::groups::replica::machine::{PublishedState, StateMachine};

/// A member's shared state, including the typed state of its state machine.
pub(crate) struct TypedMember<M> {
    core: Arc<MemberState>,
    published: PublishedState<M>,
    when: When,
}

impl<M: StateMachine> TypedMember<M> {
    pub(crate) fn new(core: Arc<MemberState>, published: PublishedState<M>) -> Self {
        let when = When::new(core.clone());
        Self { core, published, when }
    }

    pub(crate) fn core(&self) -> &Arc<MemberState> {
        &self.core
    }

    pub(crate) fn published(&self) -> &PublishedState<M> {
        &self.published
    }

    pub(crate) fn when(&self) -> &When {
        &self.when
    }
}
