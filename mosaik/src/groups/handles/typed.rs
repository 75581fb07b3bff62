//! Support for `#[group_state]`: the traits that link its two expansions, and the functions that
//! they call.

use std::{future::Future, sync::Arc};

use bytes::Bytes;
use futures::future::Either;
pub use jiff::Timestamp;

pub use super::{
    builder::GroupBuilder,
    client::Client,
    error::{CommandError, QueryError},
    group::Group,
    link::{GroupLink, QueryLink},
    timeout::WithTimeout,
};
use super::{
    builder::SetGroupOptions,
    link::{CommandMode, GroupRoute},
};
pub use crate::{
    groups::{
        health::status::GroupFailure,
        member::calls::OnceKey,
        replica::{
            machine::{
                ApplyContext, Migration, SnapshotReader, SnapshotWriter, StateMachine,
                decode_state, digest_state, encode_state,
                outbox::{OutboxField, OutboxType},
                timer::{Timer, TimerDue},
            },
            outbox::Keep,
        },
        services::outbox::OutboxHandle,
        types::{
            config::{Consistency, OnRivals, Quorum, Storage, Upgrade},
            key::GroupKey,
        },
    },
    util::watching::Watching,
};
use crate::{
    groups::{replica::outbox::command::OutboxAddress, services::outbox::field::PublishedField},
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
pub trait GroupStateStruct: Sized + 'static {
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

    /// The fields with `#[outbox]`.
    const __OUTBOXES: &'static [OutboxField<Self>] = &[];

    /// Returns the `shards` of the attribute, and the schema of its `key`.
    fn __shards() -> Option<(u32, Arc<Schema>)> {
        None
    }

    /// Sets the options of the attribute.
    fn __declare(builder: GroupBuilder<'_>) -> GroupBuilder<'_>;

    /// For [`StateMachine::rebuild`].
    fn __rebuild(_: &Self) -> Option<Box<dyn std::any::Any>> {
        None
    }

    /// For [`StateMachine::snapshot`].
    fn snapshot(&self) -> Result<Bytes, EncodeError>;

    /// For [`StateMachine::restore`].
    fn restore(bytes: &[u8]) -> Result<Self, DecodeError>;

    /// For [`StateMachine::snapshot_into`].
    fn __snapshot_into(&self, out: &mut SnapshotWriter<'_>) -> Result<(), EncodeError>;

    /// For [`StateMachine::restore_from`].
    fn __restore_from(input: &mut SnapshotReader<'_>) -> Result<Self, DecodeError>;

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

    /// The same handle over any link.
    type HandleOver<L: QueryLink<State = Self>>;

    /// Wraps a link in the generated handle.
    fn __over<L: QueryLink<State = Self>>(link: L) -> Self::HandleOver<L>;
}

/// Implemented by `#[group_state]` on a type without `shards`.
#[diagnostic::on_unimplemented(
    message = "`{Self}` is not the state of a single group",
    note = "open a type with `shards` by `network.host::<{Self}>()` or \
            `network.sharded_client::<{Self}>()`; it has no readers, and ends no pipeline"
)]
pub trait SingleGroup {}

/// Implemented by each `#[group_state] impl`, so that the conflict of two explains itself.
#[expect(non_camel_case_types)]
pub trait Keep_one_group_state_impl_block_and_call_plain_impl_blocks_from_it {}

/// Implemented by nothing. For a missing method the compiler shows only the name of a bound.
#[expect(non_camel_case_types)]
pub trait Write_ClientOf_instead_of_Client {}

/// Like [`Write_ClientOf_instead_of_Client`].
#[expect(non_camel_case_types)]
pub trait Put_the_attribute_outbox_on_this_field {}

/// Stands where the macro expects `()`, so the compiler names it at the field.
#[expect(non_camel_case_types)]
#[derive(Debug)]
pub struct Put_the_attribute_outbox_on_this_Outbox;

/// Gives every other type that is named `Outbox` the constant by which mosaik's fails.
pub trait OtherOutbox {
    /// Nothing.
    const __WITHOUT_ATTRIBUTE: () = ();
}

impl<T> OtherOutbox for T {}

impl<T: Clone> crate::groups::Outbox<T> {
    #[doc(hidden)]
    pub const __WITHOUT_ATTRIBUTE: Put_the_attribute_outbox_on_this_Outbox =
        Put_the_attribute_outbox_on_this_Outbox;
}

/// Returns the value of [`StateMachine::__options`].
pub fn options(declare: SetGroupOptions) -> Option<Box<dyn std::any::Any>> {
    Some(Box::new(declare))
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

/// Returns true if the leader has logged this command for a timer, and no caller has.
pub fn is_timer(ctx: &ApplyContext) -> bool {
    ctx.is_timer()
}

/// Like [`is_timer`], if the timer's deadline has come.
pub fn is_due(ctx: &ApplyContext, deadline: impl FnOnce() -> Option<Timestamp>) -> bool {
    ctx.is_timer() && deadline().is_some_and(|deadline| deadline <= ctx.timestamp())
}

/// Returns the handle of the outbox at this position in [`StateMachine::__outboxes`].
pub fn outbox<L: QueryLink, O: OutboxType>(link: &L, position: usize) -> OutboxHandle<O::Item> {
    let route = link.__query_route();
    let field = &L::State::__outboxes()[position];
    let name = field.names[0];

    match route {
        GroupRoute::Member(group) => {
            let core = group.core().clone();
            let published = PublishedField::new(group.shared().published().clone(), field);
            OutboxHandle::of_member(
                published.source::<O::Item>(&core),
                core.caller(),
                Arc::new(group),
            )
        }
        GroupRoute::Client(client) => {
            OutboxHandle::of_client(client.handle().clone(), name, OutboxAddress::of_field(name))
        }
    }
}

/// Executes a command. `reply` extracts its response from the enum of all responses.
pub fn command<M: StateMachine, R: 'static>(
    (route, mode): (GroupRoute<M>, CommandMode<'_>),
    command: M::Command,
    reply: fn(M::Response) -> Option<R>,
) -> impl Future<Output = Result<R, CommandError<M>>> + Send + Sync + 'static + use<M, R> {
    let sender = match &route {
        GroupRoute::Member(group) => group.sender(),
        GroupRoute::Client(client) => client.sender(),
    };

    let committed = sender.execute(command, mode);
    async move {
        let committed = committed.await?;
        let index = committed.index();
        reply(committed.response).ok_or(CommandError::Undecodable { index })
    }
}

/// Runs a linearizable query. `answer` extracts its result from the enum of all results.
pub fn query<M: StateMachine, R: 'static>(
    route: GroupRoute<M>,
    query: M::Query,
    answer: fn(M::QueryResult) -> Option<R>,
) -> impl Future<Output = Result<R, QueryError<M>>> + Send + Sync + 'static + use<M, R> {
    match route {
        GroupRoute::Member(group) => {
            let found = group.query(query, Consistency::Strong);
            Either::Left(async move {
                let result = found.await?.result;
                Ok(answer(result)
                    .expect("a generated machine answers each query by its own variant"))
            })
        }
        GroupRoute::Client(client) => {
            let found = client.query(query.clone());
            let mismatch =
                || QueryError::Unanswerable(query, "the result is of another query".into());
            Either::Right(async move { answer(found.await?).ok_or_else(mismatch) })
        }
    }
}

/// A validator of `#[require_ticket]`.
pub type MethodValidator = std::sync::Arc<dyn crate::tickets::TicketValidator>;

/// Prepares the argument of `#[require_ticket]`.
pub fn method_validator(validator: impl crate::tickets::TicketValidator) -> MethodValidator {
    crate::tickets::required(validator)
}
