//! The interface between a replica and a state machine of any type.

use std::{any::Any, sync::Arc};

use bytes::Bytes;

use super::ApplyContext;
use crate::{
    groups::{
        replica::{
            encoding::{response::MachineResponse, run::CallsReader},
            format::{FormatBinding, FormatRefusal, Translation},
            outbox::command::OutboxCommand,
        },
        types::index::Index,
    },
    id::{Digest, PeerId},
    schema::{DecodeError, EncodeError},
    util::{blob::BlobSlice, state_writer::StateWriter},
};

/// Receives the first index and the response of a call, and the note that a replay of it will get.
pub(crate) type ResponseSink<'a> = &'a mut dyn FnMut(Index, MachineResponse, &[u8]);

/// A panic of the state machine. The state may be half-changed and must be rebuilt.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct MachinePanic {
    /// The index of the command that panicked (the first of a batch).
    pub(crate) index: Index,
    /// The panic message.
    pub(crate) message: String,
}

/// A machine's state as a value. Dropping it may be slow.
pub(crate) type SavedState = Arc<dyn Any + Send + Sync>;

/// A machine that can return to an earlier state without decoding it.
pub(crate) trait RewindableMachine {
    /// Returns true if the next command would clone the state, since it is frozen.
    fn is_shared(&self) -> bool;

    /// Returns the state after the command at `index`, and goes on with a clone. Readers are not blocked
    /// meanwhile, unless they may have seen a later state.
    fn save(&mut self, index: Index) -> SavedState;

    /// Goes on with a state that this machine has saved, and returns the one that it replaces.
    fn rewind(&mut self, state: SavedState, index: Index) -> SavedState;
}

/// A type-erased state machine.
pub(crate) trait ErasedMachine: Send + Sync {
    /// Applies calls in order, and passes the first index and the response of each to `on_response`.
    /// `ctx` starts at the first command and is advanced past the last.
    ///
    /// After a panic the state must be restored or reset. Readers see neither the half-changed
    /// state nor an older one: the next state that they see is that of the next `publish`.
    fn apply(
        &mut self,
        calls: CallsReader<'_>,
        ctx: &mut ApplyContext,
        on_response: ResponseSink<'_>,
    ) -> Result<(), MachinePanic>;

    /// Marks the state as current up to `index`, including skipped commands, and wakes the readers
    /// that wait for a rebuild.
    fn publish(&mut self, index: Index);

    /// Returns a cheap copy-on-write snapshot of the current state.
    fn freeze(&self) -> Box<dyn FrozenMachine>;

    /// Replaces the state with a snapshot taken after the command at `index`. On an error the state
    /// is unchanged.
    fn restore(&mut self, bytes: BlobSlice<'_>, index: Index) -> Result<(), DecodeError>;

    /// Frees the state ahead of a restore. Readers wait until the next `publish`, as after a panic.
    fn release(&mut self) {}

    /// Like [`Self::restore`], before [`Self::set_format`] with this binding. `is_same` is true if only the
    /// format of the state changes.
    fn load(
        &mut self,
        _: &FormatBinding,
        bytes: BlobSlice<'_>,
        index: Index,
        _is_same: bool,
    ) -> Result<(), DecodeError> {
        self.restore(bytes, index)
    }

    /// Returns true if a trial that holds no second state shows that a snapshot can be decoded. False proves
    /// nothing.
    fn passes_trial(&self, _: BlobSlice<'_>) -> bool {
        false
    }

    /// Returns `None` for a machine that undoes a panic of the user's code by itself.
    fn rewindable(&mut self) -> Option<&mut dyn RewindableMachine> {
        None
    }

    /// Resets the machine to its initial state.
    fn reset(&mut self);

    /// Shows the published state to the group's handles. Until then they keep that of an earlier machine,
    /// so that their reads do not go back while this one catches up.
    fn reveal(&mut self);

    /// Returns the name of a command in the report of a replay.
    fn method_name(&self, command: &[u8]) -> String;

    /// Returns true for a command that subscribers and holders of locks send by themselves. It must not depend on the format.
    fn is_background(&self, command: &[u8]) -> bool {
        OutboxCommand::decode(command).is_some()
    }

    /// Returns the part of a response that the caller's method returned.
    fn return_value<'a>(&self, response: &'a [u8]) -> &'a [u8] {
        response
    }

    /// Returns true if two responses with different encodings are equal.
    fn is_same_response(&self, _: &[u8], _: &[u8]) -> bool {
        false
    }

    /// Notifies the machine of the agreed format. It keeps working in its own, unless the binding is partial.
    fn set_format(&mut self, _binding: &Arc<FormatBinding>) {}

    /// Before a replay: passes the ways from the agreed format to those in which its calls may have run.
    fn set_earlier_formats(&mut self, _earlier: &mut dyn Iterator<Item = Translation>) {}

    /// Returns the reason why a partial binding has failed at a value. The machine is then unusable.
    fn refusal(&self) -> Option<FormatRefusal> {
        None
    }

    /// Returns true if `apply` is the user's code, which may put more into the state than the agreed
    /// format holds.
    fn can_exceed_format(&self) -> bool {
        false
    }

    /// Runs the user's `on_upgrade`. The error is the message of a panic.
    fn on_upgrade(&mut self) -> Result<(), String> {
        Ok(())
    }

    /// Returns the initial state, or `None` if it is always the same on all members.
    fn start(&self) -> Option<Arc<dyn FrozenMachine>> {
        None
    }
}

/// An immutable state. Its methods run user code and are slow for large states, so they are called
/// on a thread that may block.
pub(crate) trait FrozenMachine: Send + Sync {
    fn encode(&self) -> Result<Bytes, EncodeError>;

    /// Appends what [`Self::encode`] returns.
    fn encode_into(&self, out: &mut dyn StateWriter) -> Result<(), EncodeError> {
        out.put_rope(&self.encode()?.into());
        Ok(())
    }

    fn digest(&self) -> Result<Digest, EncodeError>;

    /// Returns a decoded copy, which shares nothing with the machine. `None` if the state cannot be read
    /// back, or is never shared.
    fn deep_copy(&self) -> Option<Box<dyn FrozenMachine>> {
        None
    }

    /// Returns the encoded commands of [`StateMachine::rebuild`](super::StateMachine::rebuild).
    fn rebuild(&self) -> Option<Vec<Bytes>>;

    /// Returns the commands that restore what another half has removed because `owner` was absent.
    fn reclaim(&self, _owner: PeerId) -> Vec<Bytes> {
        Vec::new()
    }
}
