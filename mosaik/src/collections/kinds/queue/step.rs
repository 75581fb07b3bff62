//! Applies commands to a queue.

use std::ops::Bound;

use bytes::BytesMut;

use super::{
    entries::{Entries, QueueEventSink},
    entry::{QueueEntry, QueueEvent, accept_priority, put_response},
    range::{positions, take_range},
};
use crate::collections::{
    store::{CommandContext, element},
    types::{
        slot::Keyed,
        value::{Key, OrderedKey, Value},
        wire::{CommandReader, Malformed, put_number},
    },
};

/// Opcodes: the first byte of a command.
pub(in crate::collections) mod op {
    pub(in crate::collections) const INSERT: u8 = 0;
    pub(in crate::collections) const EXTEND: u8 = 1;
    pub(in crate::collections) const REMOVE: u8 = 2;
    pub(in crate::collections) const REMOVE_KEYS: u8 = 3;
    pub(in crate::collections) const CLEAR: u8 = 4;
    pub(in crate::collections) const COMPARE_EXCHANGE: u8 = 5;
    pub(in crate::collections) const UPDATE_PRIORITY: u8 = 6;
    pub(in crate::collections) const UPDATE_VALUE: u8 = 7;
    pub(in crate::collections) const REMOVE_RANGE: u8 = 8;
    pub(in crate::collections) const POP_MIN: u8 = 9;
    pub(in crate::collections) const POP_MAX: u8 = 10;
    /// This and the following opcodes are read-only.
    pub(in crate::collections) const GET: u8 = 11;
    pub(in crate::collections) const GET_PRIORITY: u8 = 12;
    pub(in crate::collections) const CONTAINS: u8 = 13;
    pub(in crate::collections) const LEN: u8 = 14;
    pub(in crate::collections) const ALL: u8 = 15;
    pub(in crate::collections) const RANGE: u8 = 16;
    pub(in crate::collections) const MIN: u8 = 17;
    pub(in crate::collections) const MAX: u8 = 18;
    /// Opcode flag that requests the previous value in the response.
    pub(in crate::collections) use crate::collections::types::command::RETURN_PREVIOUS;
}

/// Reads a byte string that must end the input.
fn last<'a>(input: &mut CommandReader<'a>) -> Result<&'a [u8], Malformed> {
    let bytes = input.bytes()?;
    input.finish()?;
    Ok(bytes)
}

impl<P: OrderedKey, K: Key, V: Value> Entries<P, K, V> {
    /// Applies a command.
    pub(super) fn step(
        &mut self,
        step: CommandContext<'_, QueueEvent<P, K, V>>,
        capacity: u64,
    ) -> Result<(), Malformed> {
        let CommandContext { mut input, response, events, .. } = step;
        let op = input.byte()?;

        match op {
            op::INSERT => {
                let entry = QueueEntry::accept(&mut input)?;
                input.finish()?;
                self.put(entry, events);
                self.evict(capacity, events);
            }
            op::EXTEND => {
                let mut entries = Vec::new();
                while !input.is_empty() {
                    entries.push(QueueEntry::accept(&mut input)?);
                }

                entries.into_iter().for_each(|entry| self.put(entry, events));
                self.evict(capacity, events);
            }
            op::UPDATE_PRIORITY => self.update_priority(input, events)?,
            op::UPDATE_VALUE => self.update_value(input, events)?,
            op::COMPARE_EXCHANGE => self.exchange(input, response, events)?,
            _ if op & !op::RETURN_PREVIOUS == op::REMOVE => {
                let key = last(&mut input)?;
                if op & op::RETURN_PREVIOUS != 0 {
                    put_response(response, self.find(key), |entry, response| {
                        let [priority, _, value] = entry.parts();
                        response.extend_from_slice(priority);
                        response.extend_from_slice(value);
                    });
                }
                self.remove(key, events);
            }
            op::REMOVE_KEYS => {
                // Check the whole command first, so that a malformed one removes nothing.
                let mut check = input;
                while !check.is_empty() {
                    check.bytes()?;
                }

                while !input.is_empty() {
                    self.remove(input.bytes()?, events);
                }
            }
            op::REMOVE_RANGE => self.remove_range(input, events)?,
            op::CLEAR => {
                input.finish()?;
                self.clear(events);
            }
            op::POP_MIN | op::POP_MAX => {
                input.finish()?;
                let first = if op == op::POP_MIN { self.min() } else { self.max() };
                let first = first.cloned();

                put_response(response, first.as_ref(), |entry, response| {
                    entry.put_triple(response)
                });
                if let Some(entry) = first {
                    self.remove(entry.key_bytes(), events);
                }
            }
            _ => self.query(op, input, response)?,
        }
        Ok(())
    }

    /// Applies a read-only command.
    fn query(
        &self,
        op: u8,
        mut input: CommandReader<'_>,
        response: &mut BytesMut,
    ) -> Result<(), Malformed> {
        match op {
            op::GET => {
                let found = self.find(last(&mut input)?);
                put_response(response, found, |entry, response| {
                    response.extend_from_slice(entry.value_bytes());
                });
            }
            op::GET_PRIORITY => {
                let found = self.find(last(&mut input)?);
                put_response(response, found, |entry, response| {
                    response.extend_from_slice(entry.parts()[0]);
                });
            }
            op::CONTAINS => {
                let found = self.find(last(&mut input)?).is_some();
                response.extend_from_slice(&[u8::from(found)]);
            }
            op::RANGE => {
                let range = take_range::<P>(&mut input)?;
                input.finish()?;
                if let Some(positions) = positions(&range) {
                    for entry in self.within(positions) {
                        response.extend_from_slice(entry.encoded());
                    }
                }
            }
            op::LEN | op::ALL | op::MIN | op::MAX => {
                input.finish()?;
                match op {
                    op::LEN => put_number(response, self.len() as u64),
                    op::ALL => self.encode(response),
                    op::MIN => {
                        put_response(response, self.min(), |min, response| min.put_triple(response))
                    }
                    _ => {
                        put_response(response, self.max(), |max, response| max.put_triple(response))
                    }
                }
            }
            _ => return Err(Malformed),
        }
        Ok(())
    }

    /// Reads a key and its new priority, and moves the entry behind all others of that priority.
    fn update_priority(
        &mut self,
        mut input: CommandReader<'_>,
        events: QueueEventSink<'_, P, K, V>,
    ) -> Result<(), Malformed> {
        let key = input.bytes()?;
        let bytes = last(&mut input)?;
        let priority = accept_priority(bytes)?;

        if let Some(entry) = self.find(key) {
            let entry = entry.with_priority(priority, bytes);
            self.put(entry, events);
        }
        Ok(())
    }

    /// Reads a key and its new value, and updates the entry without moving it.
    fn update_value(
        &mut self,
        mut input: CommandReader<'_>,
        events: QueueEventSink<'_, P, K, V>,
    ) -> Result<(), Malformed> {
        let key = input.bytes()?;
        let bytes = last(&mut input)?;
        let value = element::take_value(bytes)?;

        if let Some(entry) = self.find(key) {
            let entry = entry.with_value(value, bytes);
            self.insert_positioned(entry, events);
        }
        Ok(())
    }

    /// Reads a key, the expected value and an optional new value. Responds with true if it made the
    /// exchange.
    fn exchange(
        &mut self,
        mut input: CommandReader<'_>,
        response: &mut BytesMut,
        events: QueueEventSink<'_, P, K, V>,
    ) -> Result<(), Malformed> {
        let key = input.bytes()?;
        let expected = input.bytes()?;
        let new = input.option()?;
        input.finish()?;
        let new = match new {
            Some(bytes) => Some((element::take_value(bytes)?, bytes)),
            None => None,
        };

        let found = self.find(key).filter(|entry| entry.value_bytes() == expected);
        response.extend_from_slice(&[u8::from(found.is_some())]);

        match (found, new) {
            (Some(entry), Some((value, bytes))) => {
                let entry = entry.with_value(value, bytes);
                self.insert_positioned(entry, events);
            }
            (Some(_), None) => self.remove(key, events),
            (None, _) => {}
        }
        Ok(())
    }

    fn remove_range(
        &mut self,
        mut input: CommandReader<'_>,
        events: QueueEventSink<'_, P, K, V>,
    ) -> Result<(), Malformed> {
        let range = take_range::<P>(&mut input)?;
        input.finish()?;

        if let (Bound::Unbounded, Bound::Unbounded) = range {
            self.clear(events);
        } else if let Some(positions) = positions(&range) {
            let gone: Vec<_> = self.within(positions).cloned().collect();
            gone.iter().for_each(|entry| self.remove(entry.key_bytes(), events));
        }
        Ok(())
    }
}
