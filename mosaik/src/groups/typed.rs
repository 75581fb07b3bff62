//! Support for `#[group_state]`: the traits that link its two expansions, and the functions that
//! they call.

use std::{future::Future, sync::Arc};

use bytes::Bytes;

pub use super::{
    config::{Consistency, OnRivals, Quorum, Storage},
    error::{CommandError, QueryError},
    format::Upgrade,
    group::Group,
    key::GroupKey,
    machine::{ApplyContext, Migration, StateMachine, decode_state, digest_state, encode_state},
};
pub use crate::util::watching::Watching;
use crate::{
    id::{Digest, UniqueId},
    schema::{DecodeError, EncodeError, Schema},
};

/// Implemented by `#[group_state]` on a type definition.
#[diagnostic::on_unimplemented(
    message = "`{Self}` is not a group state: the `#[group_state]` of its type definition is missing",
    label = "this type has `#[group_state]` on an `impl` block only",
    note = "put `#[mosaik::group_state(\"some.name\", quorum = 3)]` above the definition of \
            `{Self}` as well"
)]
pub trait GroupStateStruct: Sized {
    /// The name of the state machine.
    const INTENT: &'static str;
    /// The id that the name is hashed to.
    const ID: UniqueId;
    /// The version of the machine's behaviour.
    const VERSION: u32;

    /// Returns the trust zone that the attribute names.
    fn __declared_zone() -> Option<crate::tickets::ZoneRef> {
        None
    }

    /// For [`StateMachine::migration`].
    fn __migration() -> Option<Migration<Self>> {
        None
    }

    /// The `compatible_with` of the attribute.
    const __COMPATIBLE_WITH: Option<u32> = None;
    /// The `on_upgrade` of the attribute.
    const __ON_UPGRADE: Option<fn(&mut Self)> = None;

    /// For [`StateMachine::rebuild`].
    fn __rebuild(_: &Self) -> Option<Box<dyn std::any::Any>> {
        None
    }

    /// For [`StateMachine::snapshot`].
    fn snapshot(&self) -> Result<Bytes, EncodeError>;

    /// For [`StateMachine::restore`].
    fn restore(bytes: &[u8]) -> Result<Self, DecodeError>;

    /// For [`StateMachine::digest`].
    fn digest(&self) -> Result<Digest, EncodeError>;

    /// For [`StateMachine::__state_schema`].
    fn schema() -> Arc<Schema>;
}

/// Implemented by `#[group_state]` on an `impl` block.
#[diagnostic::on_unimplemented(
    message = "`{Self}` has no commands: the `#[group_state]` of its `impl` block is missing",
    label = "this type has `#[group_state]` on its definition only",
    note = "put `#[mosaik::group_state]` above the `impl {Self}` block whose `pub fn`s are the \
            commands and queries"
)]
pub trait GroupStateImplBlock: StateMachine {
    /// The generated group handle, which has the methods of the block.
    type Handle;

    /// Wraps a joined group in the generated handle.
    fn open(group: Group<Self>) -> Self::Handle;
}

/// Returns the migration of `migrate = convert`.
pub fn migration<Previous: StateMachine + Default, M: StateMachine>(
    convert: fn(Previous) -> M,
) -> Option<Migration<M>> {
    Some(Migration::new(Previous::default(), convert))
}

/// Calls the function of `rebuild = restate`. The type is erased, since [`GroupStateStruct`] cannot name
/// the commands.
pub fn restate<M: StateMachine>(
    state: &M,
    restate: fn(&M) -> Vec<M::Command>,
) -> Option<Box<dyn std::any::Any>> {
    Some(Box::new(restate(state)))
}

/// Returns the commands of [`restate`].
pub fn rebuild<C: 'static>(restated: Option<Box<dyn std::any::Any>>) -> Option<Vec<C>> {
    restated?.downcast().ok().map(|commands| *commands)
}

/// Executes a command. `reply` extracts its response from the enum of all responses.
pub fn command<M: StateMachine, R: 'static>(
    group: &Group<M>,
    command: M::Command,
    reply: fn(M::Response) -> Option<R>,
) -> impl Future<Output = Result<R, CommandError<M>>> + Send + Sync + 'static + use<M, R> {
    let committed = group.execute(command);
    async move {
        let committed = committed.await?;
        let index = committed.index();
        reply(committed.response).ok_or(CommandError::Undecodable { index })
    }
}

/// Runs a linearizable query. `extract` extracts its result from the enum of all results.
pub fn query<M: StateMachine, R: 'static>(
    group: &Group<M>,
    query: M::Query,
    answer: fn(M::QueryResult) -> Option<R>,
) -> impl Future<Output = Result<R, QueryError<M>>> + Send + Sync + 'static + use<M, R> {
    let found = group.query(query, Consistency::Strong);
    async move {
        let result = found.await?.into();
        Ok(answer(result).expect("a generated machine answers each query by its own variant"))
    }
}
