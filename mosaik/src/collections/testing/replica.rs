//! Commands on plain states, without any group.

use std::fmt::Debug;

use bytes::BytesMut;
use serde::de::DeserializeOwned;

use super::super::{
    fuzzing,
    store::{CollectionKind, CommandContext, CommandOrigin, ExpiryTrigger},
};
use crate::{
    collections::{
        handles::changes::ChangeSource,
        types::wire::{CommandReader, Malformed},
    },
    schema,
    util::blob::tests::in_parts,
};

/// The state of one member.
pub(in crate::collections) struct CollectionReplica<K: CollectionKind> {
    pub(in crate::collections) state: K::State,
    /// A second state, changed only by replaying events, for kinds that support that.
    redone: K::State,
    index: u64,
}

/// The response and changes of a command.
pub(in crate::collections) struct CommandEffects<C> {
    response: BytesMut,
    pub(in crate::collections) changes: Vec<C>,
}

impl<C> CommandEffects<C> {
    pub(in crate::collections) fn response<A: DeserializeOwned>(&self) -> A {
        schema::decode(&self.response).unwrap()
    }

    pub(in crate::collections) fn bytes(&self) -> &[u8] {
        &self.response
    }
}

impl<K: ChangeSource> CollectionReplica<K> {
    pub(in crate::collections) fn new() -> Self {
        Self { state: K::State::default(), redone: K::State::default(), index: 0 }
    }

    pub(in crate::collections) fn encoded(&self) -> BytesMut {
        let mut out = BytesMut::new();
        K::encode(&self.state, &mut out);
        assert_eq!(out.len(), K::size(&self.state), "a state is as long as it says");
        out
    }

    /// Returns a replica restored from this one's snapshot.
    pub(in crate::collections) fn restored(&self) -> Self {
        let state = K::decode((&in_parts(&self.encoded(), 7)).into()).unwrap();
        Self { redone: state.clone(), state, index: self.index }
    }

    /// Returns the log metadata of the last command.
    pub(in crate::collections) fn at(&self) -> CommandOrigin {
        CommandOrigin { index: self.index, time_us: self.index * 1000, ..fuzzing::origin() }
    }

    /// Expires entries and returns the resulting changes.
    pub(in crate::collections) fn end(&mut self, trigger: &ExpiryTrigger) -> Vec<K::Change> {
        let mut events = Vec::new();
        K::end(&mut self.state, trigger, &mut |event| events.push(event));
        self.changes_from(events)
    }

    /// Checks that replaying the events gives the same state, and returns the changes for
    /// listeners.
    fn changes_from(&mut self, mut events: Vec<K::Event>) -> Vec<K::Change> {
        if let Some(redo) = K::REDO {
            super::check_decoding_over::<K>(&self.state, &self.redone);
            redo(&mut self.redone, &events);
            let mut out = BytesMut::new();
            K::encode(&self.redone, &mut out);
            assert_eq!(out, self.encoded(), "what is told is all that has changed");
            assert_eq!(K::expiries(&self.redone), K::expiries(&self.state));
        }

        events.retain(K::is_emitted);
        events.into_iter().map(K::to_change).collect()
    }

    pub(in crate::collections) fn run(
        &mut self,
        command: &[u8],
    ) -> Result<CommandEffects<K::Change>, Malformed> {
        self.index += 1;
        let at = self.at();

        let mut response = BytesMut::new();
        let mut emitted = Vec::new();
        let events = &mut |event| emitted.push(event);
        let step = CommandContext {
            input: CommandReader(command),
            at: &at,
            response: &mut response,
            events,
        };

        K::step(&mut self.state, step)?;
        Ok(CommandEffects { response, changes: self.changes_from(emitted) })
    }

    /// Runs a command and returns whether it was valid. Checks that an invalid one changes nothing.
    pub(in crate::collections) fn try_run(&mut self, command: &[u8]) -> bool
    where
        K::Change: Debug,
    {
        let before = self.encoded();
        let kept = self.state.clone();

        let done = self.run(command).is_ok();
        if !done {
            assert_eq!(self.encoded(), before, "what is no command changes nothing");
        }

        // A copy stays as it was.
        let mut out = BytesMut::new();
        K::encode(&kept, &mut out);
        assert_eq!(out, before);
        done
    }
}
