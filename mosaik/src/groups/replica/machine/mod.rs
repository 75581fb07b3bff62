//! The state machine trait that users implement.

mod context;
mod encoding;
mod erased;
mod host;
mod migration;
mod noop;
pub(crate) mod outbox;
pub(crate) mod progress;
mod recorder;
mod rng;
mod round_trip;
pub(crate) mod timer;

#[cfg(test)]
mod tests;

use std::sync::Arc;

use bytes::Bytes;
pub use context::{ApplyContext, Overwrite};
pub(crate) use context::{FirstExecution, unknown_caller};
pub use encoding::{SnapshotReader, SnapshotWriter, decode_state, digest_state, encode_state};
pub(crate) use erased::{
    ErasedMachine, FrozenMachine, MachinePanic, ResponseSink, RewindableMachine, SavedState,
};
pub(crate) use host::{MachineHost, PublishedState, Rebuild};
pub use migration::Migration;
pub(crate) use migration::machine_formats;
pub use noop::NoOp;
pub(crate) use recorder::CallRecorder;
pub use rng::CommandRng;
use serde::{Serialize, de::DeserializeOwned};

use self::{outbox::OutboxField, timer::Timer};
use crate::{
    groups::types::preference::LeadershipPreference,
    id::{Digest, UniqueId},
    schema::{DecodeError, EncodeError, Schema, schema_of},
    util::{hasher::BackgroundHasher, state_writer::in_batches},
};

/// A replicated state machine: a value, the commands that change it, and the queries that read it.
///
/// Every member applies the same commands in the same order, and must come to the same state and
/// the same responses by them. So [`apply`](StateMachine::apply) must depend on nothing but the
/// state, the command and the [`ApplyContext`]: no clock or randomness but its own, no environment,
/// and not the order in which a `HashMap` happens to be iterated.
///
/// `#[mosaik::group_state]` writes the implementation for a struct and its methods. By hand:
///
/// ```
/// use mosaik::{
///     Bytes, UniqueId,
///     groups::{ApplyContext, StateMachine, decode_state, encode_state},
///     primitives::encoding::{DecodeError, EncodeError},
/// };
///
/// #[derive(Clone, Default)]
/// struct Counter(u64);
///
/// impl StateMachine for Counter {
///     type Command = u64;
///     type Response = u64;
///     type Query = ();
///     type QueryResult = u64;
///
///     fn signature(&self) -> UniqueId {
///         "example.counter".into()
///     }
///
///     fn apply(&mut self, by: u64, _: &ApplyContext) -> u64 {
///         self.0 += by;
///         self.0
///     }
///
///     fn query(&self, (): ()) -> u64 {
///         self.0
///     }
///
///     fn snapshot(&self) -> Result<Bytes, EncodeError> {
///         encode_state(&self.0)
///     }
///
///     fn restore(bytes: &[u8]) -> Result<Self, DecodeError> {
///         decode_state(bytes).map(Self)
///     }
/// }
///
/// let mut counter = Counter::default();
/// assert_eq!(counter.apply(2, &ApplyContext::for_tests()), 2);
/// assert_eq!(counter.query(()), 2);
/// ```
///
/// Snapshots and the recovery from a panic rely on `Clone`, so a clone must share nothing that commands
/// change. It is cheap with the collections of [`imbl`], and a deep copy with those of the standard library.
///
/// # Recovery from a panic
/// A member returns to a recent clone, and applies the commands since then again. It serves no reads
/// meanwhile. That takes up to 10 ms for a small state, and about four times as long as a clone for a
/// large one.
///
/// With an `Arc<Mutex<_>>` in the state, commands change its clones too, also one that is being written
/// as a snapshot. A member that notices this warns, and applies nothing while it copies the state for a
/// snapshot or a checkpoint. It then undoes panics from its last snapshot, which is slower.
///
/// It checks each clone until the state exceeds 64 KiB, since a check encodes the state twice. A larger
/// state counts as shared if serde shows a lock or an atomic in its type. Since `from` and `with` hide
/// those, a state of up to 32 MiB is also checked after a snapshot was loaded, and at each panic unless
/// there is a flood of them. That check misses what only the panicking command has changed, so the
/// member warns at its first panic in a state of over 64 KiB.
pub trait StateMachine: Sized + Clone + Send + Sync + 'static {
    /// A command that changes the state.
    type Command: Command;

    /// The response that [`apply`](StateMachine::apply) returns to the caller of a command.
    type Response: Response;

    /// A query that reads the state.
    type Query: Query;

    /// The result of [`query`](StateMachine::query).
    type QueryResult: QueryResult;

    /// Identifies the machine. The signature is part of the group id, so machines with different
    /// signatures form different groups under the same key.
    fn signature(&self) -> UniqueId;

    /// The version of the machine's behaviour. Members of different versions refuse each other,
    /// since the same command could have different effects on them, unless the later one has a
    /// [`migration`](StateMachine::migration) or is a `#[group_state]` with
    /// [`compatible_with`](crate::guide::upgrading).
    fn version(&self) -> u32 {
        0
    }

    /// Returns the migration from a lower [`version`](StateMachine::version), for a running group, a
    /// disk or a backup. Default: none, and such a state is refused.
    fn migration() -> Option<Migration<Self>> {
        None
    }

    /// Returns a fingerprint of the wire format of commands and responses. Members of a hand-written
    /// machine refuse each other if theirs differ.
    ///
    /// Default: derived from the types' `Deserialize` implementations.
    fn schema(&self) -> UniqueId {
        schema_of::<(Self::Command, Self::Response)>().fingerprint()
    }

    /// Applies a committed command, and returns the response for its caller.
    ///
    /// If it panics, the member rebuilds its state from a recent clone and the log, skipping the
    /// command and the rest of its batch. The caller gets
    /// [`CommandError::Panicked`](crate::groups::CommandError::Panicked), and the group continues.
    fn apply(&mut self, command: Self::Command, ctx: &ApplyContext) -> Self::Response;

    /// Applies one caller's batch of commands, and returns the responses in order. No reader sees
    /// an intermediate state.
    ///
    /// `ctx` is that of the first command; [`ApplyContext::advance`] makes it that of the next.
    /// Default: [`apply`](StateMachine::apply) for each. There must be as many responses as
    /// commands: otherwise the caller gets
    /// [`CommandError::Undecodable`](crate::groups::CommandError::Undecodable).
    fn apply_batch(
        &mut self,
        commands: impl IntoIterator<Item = Self::Command>,
        ctx: &ApplyContext,
    ) -> Vec<Self::Response> {
        let mut ctx = ctx.clone();
        let apply = |command| {
            let response = self.apply(command, &ctx);
            ctx.advance();
            response
        };
        commands.into_iter().map(apply).collect()
    }

    /// Answers a query. It runs while no command is applied, so it should be quick.
    fn query(&self, query: Self::Query) -> Self::QueryResult;

    /// Encodes the state, on a thread of its own. For serde types: [`encode_state`]. A small state is also
    /// encoded between commands, to [check its clones](StateMachine#recovery-from-a-panic).
    ///
    /// If this fails or panics, or `restore` refuses the result, no snapshot is taken, and the next attempt follows after another
    /// `snapshot_every` commands. The log is not compacted until one succeeds.
    fn snapshot(&self) -> Result<Bytes, EncodeError>;

    /// Decodes a state from a [`snapshot`](StateMachine::snapshot): another member's, which is
    /// checked for corruption and may come from another version, or this member's own from its
    /// disk. For serde types: [`decode_state`].
    ///
    /// The result is encoded again to verify that it matches the snapshot. If it does not, or if
    /// this method fails or panics, the member discards its state and rejoins as a new member,
    /// which gets a snapshot again.
    fn restore(bytes: &[u8]) -> Result<Self, DecodeError>;

    /// Writes the encoding of [`snapshot`](StateMachine::snapshot) piece by piece. With this method and
    /// [`restore_from`](StateMachine::restore_from), a member on disk never holds that encoding in memory.
    /// Default: writes the result of `snapshot`.
    ///
    /// For serde types, the bodies of the two are `out.encode(&self.0)` and `input.decode().map(Self)`.
    fn snapshot_into(&self, out: &mut SnapshotWriter<'_>) -> Result<(), EncodeError> {
        out.0.put_rope(&self.snapshot()?.into());
        Ok(())
    }

    /// Like [`restore`](StateMachine::restore), from a snapshot that is read piece by piece.
    ///
    /// If this fails, leaves bytes unread, or returns a state with another encoding, the member reads the whole
    /// snapshot into memory and calls `restore`. Default: fails.
    fn restore_from(_input: &mut SnapshotReader<'_>) -> Result<Self, DecodeError> {
        Err(DecodeError::Refused("the machine has only `restore`".into()))
    }

    /// Returns a digest of the state, which members compare after writes; one that differs loads the
    /// leader's state. Equal states must have equal digests, and the digest must cover all that a
    /// command can change. If this fails or panics, the member is left out of that comparison.
    ///
    /// Default: the hash of the [`snapshot`](StateMachine::snapshot). That is unsuitable for a
    /// state with a `HashMap` or `HashSet`, whose order differs between members. For serde types:
    /// [`digest_state`].
    fn digest(&self) -> Result<Digest, EncodeError> {
        let mut hasher = BackgroundHasher::new();
        in_batches(
            |out| self.snapshot_into(&mut SnapshotWriter(out)),
            |batch| hasher.update(batch),
        )?;
        Ok(Digest::from_bytes(hasher.finish()))
    }

    /// Restates a state as commands, for a [replay](crate::guide::quorums#limits) between halves that
    /// were founded apart, when the original commands are no longer kept. Default: `None`, and those
    /// commands are lost.
    ///
    /// Equal states must yield the same commands in the same order. They should insert what is missing,
    /// because an interrupted replay may send them again.
    fn rebuild(_state: &Self) -> Option<Vec<Self::Command>> {
        None
    }

    /// Returns this member's willingness to lead. Called once, when the group is joined.
    fn leadership_preference(&self) -> LeadershipPreference {
        LeadershipPreference::Normal
    }

    /// Returns the machine's name in log lines, for `#[group_state]`.
    #[doc(hidden)]
    fn __name() -> Option<&'static str> {
        None
    }

    /// Returns the method of each variant of the commands and responses, for `#[group_state]`.
    #[doc(hidden)]
    fn __methods() -> &'static [&'static str] {
        &[]
    }

    /// Returns the trust zone that `#[group_state]` names, which holds however the group is joined.
    #[doc(hidden)]
    fn __zone() -> Option<crate::tickets::ZoneRef> {
        None
    }

    /// Returns the builder's options that `#[group_state]` names. They are opaque to this layer.
    #[doc(hidden)]
    fn __options() -> Option<Box<dyn std::any::Any>> {
        None
    }

    /// Returns the `compatible_with` of `#[group_state]`.
    #[doc(hidden)]
    fn __compatible_with() -> Option<u32> {
        None
    }

    /// Returns the `on_upgrade` of `#[group_state]`.
    #[doc(hidden)]
    fn __on_upgrade() -> Option<fn(&mut Self)> {
        None
    }

    /// Returns the validators of each variant of the commands, if a method has `#[require_ticket]`.
    #[doc(hidden)]
    fn __method_validators() -> Vec<Vec<Arc<dyn crate::tickets::TicketValidator>>> {
        Vec::new()
    }

    /// Returns the methods with `#[timer]`.
    #[doc(hidden)]
    fn __timers() -> Vec<Timer<Self>> {
        Vec::new()
    }

    /// Returns the fields with `#[outbox]`.
    #[doc(hidden)]
    fn __outboxes() -> &'static [OutboxField<Self>] {
        &[]
    }

    /// Returns the snapshot schema of a state that is a serde type, for `#[group_state]`.
    #[doc(hidden)]
    fn __state_schema() -> Option<Arc<Schema>> {
        None
    }
}

macro_rules! message {
    ($($(#[$attribute:meta])* $name:ident),* $(,)?) => {$(
        $(#[$attribute])*
        pub trait $name: Serialize + DeserializeOwned + Clone + Send + Sync + 'static {}

        #[diagnostic::do_not_recommend]
        impl<T: Serialize + DeserializeOwned + Clone + Send + Sync + 'static> $name for T {}
    )*};
}

message! {
    /// A state machine's command: any serde type that is `Clone`, `Send` and `Sync`.
    Command,
    /// A state machine's response: any serde type that is `Clone`, `Send` and `Sync`.
    Response,
    /// A state machine's query: any serde type that is `Clone`, `Send` and `Sync`.
    Query,
    /// The bound of an outbox's items. Every [`Command`] has it.
    StateMachineMessage,
    /// A query's result: any serde type that is `Clone`, `Send` and `Sync`.
    QueryResult,
}
