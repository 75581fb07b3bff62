//! Executes writes that are given as command values.

use std::sync::Arc;

use bytes::{Bytes, BytesMut};

use super::{
    kind::CollectionKind,
    member::{Store, StoreOwner},
    pending::EncodedWrite,
    port::{self, Port, WriteOptions},
    transaction::{self, DONE, RecordedStep},
    writing::Writing,
};
use crate::{
    collections::types::{command::Command, version::Version},
    groups::{Kind, OnceKey},
    schema::{EncodeError, Sent},
};

/// A command, and the number of its field.
pub type Part<'a> = (u32, &'a dyn Command);

impl Store {
    /// Executes a command and discards its response. `part` returns its field and that field's
    /// command.
    pub(crate) fn execute<C: Sent + Clone + Send + Sync>(
        self: &Arc<Self>,
        command: C,
        part: fn(&C) -> Part<'_>,
        options: WriteOptions<'_>,
    ) -> Writing<Version, C> {
        let encoded = self.encode_part(part(&command));
        let checked = self.check_sent(&command).and(encoded);
        self.write(command, checked, options)
    }

    fn encode_part(&self, (field, inner): Part<'_>) -> EncodedWrite {
        let encoded = self.within_zone(|| port::encode(field, |out| inner.put(out, self.life)));
        self.check_owner(inner, None).and(encoded)
    }

    /// Executes commands atomically, as a transaction without reads.
    pub(crate) fn execute_many<C: Sent + Clone + Send + Sync>(
        self: &Arc<Self>,
        commands: Vec<C>,
        part: fn(&C) -> Part<'_>,
        options: WriteOptions<'_>,
    ) -> Writing<Version, Vec<C>> {
        let steps =
            commands.iter().map(|command| self.record(part(command), options.key)).collect();
        self.submit_atomically(commands, steps, options)
    }

    /// Refuses `insert_while_member`, whose encoding names this run of the node, from a client or with a key.
    fn check_owner(&self, command: &dyn Command, key: Option<&OnceKey>) -> Result<(), EncodeError> {
        let encode = |life| {
            let mut out = BytesMut::new();
            self.within_zone(|| command.put(&mut out, life)).map(|()| out.len())
        };

        let is_member = matches!(self.owner, StoreOwner::Member { .. });
        if is_member && key.is_none() || encode(0)? == encode(u64::MAX)? {
            return Ok(());
        }
        Err(EncodeError::Unreadable("`InsertWhileMember` is for members, and takes no key".into()))
    }

    fn record(
        &self,
        (field, inner): Part<'_>,
        key: Option<&OnceKey>,
    ) -> Result<RecordedStep, EncodeError> {
        self.check_owner(inner, key)?;
        let mut command = BytesMut::new();
        self.within_zone(|| inner.put(&mut command, self.life))?;
        Ok(RecordedStep { field, command, seen: None })
    }

    fn submit_atomically<C: Sent + Clone + Send + Sync>(
        self: &Arc<Self>,
        commands: Vec<C>,
        steps: Result<Vec<RecordedStep>, EncodeError>,
        options: WriteOptions<'_>,
    ) -> Writing<Version, Vec<C>> {
        let checked = commands.iter().try_for_each(|command| self.check_sent(command));
        let encoded = self.encode_steps(checked.and(steps));

        // An empty list creates no log entry and yields the current version.
        if commands.is_empty() {
            return Writing::ready(Ok(Version(self.published.load().version())));
        }
        self.write(commands, encoded, options)
    }

    fn encode_steps(&self, steps: Result<Vec<RecordedStep>, EncodeError>) -> EncodedWrite {
        steps.map(|steps| transaction::encode(self.fields, true, false, &steps))
    }

    /// Encodes a transaction that applies a command only if its response equals `response`.
    fn encode_if(&self, field: u32, command: BytesMut, response: &[u8]) -> Bytes {
        let down = self.agreed_translator();
        let seen = match &down {
            Some(down) => {
                let is_empty = self.published.load().fields[field as usize].entry_count() == 0;
                down.digest(field, &command, response, is_empty)
            }
            None => transaction::digest(response),
        };

        let step = RecordedStep { field, command, seen: Some(seen) };
        transaction::encode(self.fields, true, down.is_some(), &[step])
    }
}

impl<K: CollectionKind> Port<K> {
    /// Executes a command on this field and discards its response.
    pub(crate) fn execute<C: Command + Sent + Clone + Send + Sync>(
        &self,
        command: C,
    ) -> Writing<Version, C> {
        let encoded = self.command(&command);
        self.write(command, encoded)
    }

    /// Executes a command only if its response equals `response`; otherwise fails with `Mismatch`.
    pub(crate) fn execute_if<T: Clone + Send + Sync + 'static>(
        &self,
        value: T,
        command: BytesMut,
        response: &[u8],
    ) -> Writing<Version, T> {
        let store = self.store();
        let command = store.encode_if(self.field(), command, response);
        let options = WriteOptions { key: None, ..self.options() };

        store.call(value, Ok(command), options, Kind::Response, |_, version, reply, value| {
            if reply.as_bytes() == [DONE] {
                Ok(version)
            } else {
                Err(crate::collections::Error::Mismatch(value))
            }
        })
    }

    /// Executes commands on this field atomically.
    pub(crate) fn execute_many<C: Command + Sent + Clone + Send + Sync>(
        &self,
        commands: Vec<C>,
    ) -> Writing<Version, Vec<C>> {
        let store = self.store();
        let field = self.field();
        let options = self.options();
        let steps =
            commands.iter().map(|command| store.record((field, command), options.key)).collect();
        store.submit_atomically(commands, steps, options)
    }
}
