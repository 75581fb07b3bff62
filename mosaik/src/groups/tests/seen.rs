//! A state machine that answers by hash sets, for unit tests.

use std::collections::HashSet;

use bytes::Bytes;
use serde::{Deserialize, Serialize, Serializer};

use super::sum::PANIC;
use crate::{
    groups::{ApplyContext, StateMachine, decode_state, encode_state},
    id::UniqueId,
    primitives::encoding::{DecodeError, EncodeError},
};

/// Collects what it is given, and answers all of it.
#[derive(Clone, Debug, Default)]
pub(in crate::groups) struct Seen(Vec<u64>);

/// Each has another order.
#[derive(Clone, Debug, Deserialize)]
#[serde(transparent)]
pub(in crate::groups) struct SeenNumbers(HashSet<u64>);

impl Serialize for SeenNumbers {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        if self.0.contains(&PANIC) {
            std::panic::resume_unwind(Box::new("on purpose".to_owned()));
        }
        self.0.serialize(serializer)
    }
}

impl StateMachine for Seen {
    type Command = u64;
    type Response = SeenNumbers;
    type Query = ();
    type QueryResult = ();

    fn signature(&self) -> UniqueId {
        "seen".into()
    }

    fn apply(&mut self, number: u64, _: &ApplyContext) -> SeenNumbers {
        self.0.push(number);
        SeenNumbers(self.0.iter().copied().collect())
    }

    fn query(&self, (): ()) {}

    fn snapshot(&self) -> Result<Bytes, EncodeError> {
        encode_state(&self.0)
    }

    fn restore(bytes: &[u8]) -> Result<Self, DecodeError> {
        decode_state(bytes).map(Self)
    }
}
