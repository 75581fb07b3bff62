//! The state machine of the harness's group.

use mosaik::{
    Bytes, UniqueId,
    groups::{ApplyContext, StateMachine, decode_state, encode_state},
    primitives::encoding::{DecodeError, EncodeError},
};
use serde::{Deserialize, Serialize};

use crate::faults::model::{ObjectAction, ObjectState};

#[derive(Clone, Debug, Serialize, Deserialize)]
pub enum ObjectCommand {
    Act(ObjectAction),
    /// Takes space in the log, and changes nothing.
    Padding(Bytes),
}

/// Replicates one object.
#[derive(Clone, Debug, Default)]
pub struct ObjectMachine(pub ObjectState);

impl StateMachine for ObjectMachine {
    type Command = ObjectCommand;
    type Response = ObjectState;
    type Query = ();
    type QueryResult = ObjectState;

    fn signature(&self) -> UniqueId {
        "tests.faults".into()
    }

    fn apply(&mut self, command: ObjectCommand, _: &ApplyContext) -> ObjectState {
        let found = self.0;
        if let ObjectCommand::Act(action) = command {
            self.0 = found.after(action);
        }
        found
    }

    fn query(&self, (): ()) -> ObjectState {
        self.0
    }

    fn snapshot(&self) -> Result<Bytes, EncodeError> {
        encode_state(&self.0)
    }

    fn restore(bytes: &[u8]) -> Result<Self, DecodeError> {
        decode_state(bytes).map(Self)
    }
}
