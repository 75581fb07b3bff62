//! The state machine of the object `group`.

use std::collections::VecDeque;

use mosaik::{
    Bytes, UniqueId,
    groups::{ApplyContext, StateMachine, decode_state, encode_state},
    primitives::encoding::{DecodeError, EncodeError},
};

use crate::faults::elastic::TokenAction;

/// Appends tokens, and pops the oldest.
#[derive(Clone, Debug, Default)]
pub struct TokenList(pub VecDeque<u64>);

impl StateMachine for TokenList {
    type Command = TokenAction;
    type Response = Option<u64>;
    type Query = ();
    type QueryResult = ();

    fn signature(&self) -> UniqueId {
        "tests.faults.tokens".into()
    }

    fn apply(&mut self, action: TokenAction, ctx: &ApplyContext) -> Option<u64> {
        if let TokenAction::Add(token) = action {
            self.0.push_back(token);
            return Some(token);
        }
        let wanted = ctx.replayed().unwrap_or(self.0.front().copied())?;
        self.0.remove(self.0.iter().position(|token| *token == wanted)?)
    }

    fn query(&self, (): ()) {}

    fn snapshot(&self) -> Result<Bytes, EncodeError> {
        encode_state(&self.0)
    }

    fn restore(bytes: &[u8]) -> Result<Self, DecodeError> {
        decode_state(bytes).map(Self)
    }
}
