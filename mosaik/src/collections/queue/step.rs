//! Applies commands to a queue.

use std::ops::Bound;

use bytes::BytesMut;

use super::{
    entries::{Entries, QueueEventSink},
    entry::{QueueEntry, QueueEvent, accept_priority, put_answer},
    range::{places, take_range},
};
use crate::collections::{
    element,
    slot::Keyed,
    store::CommandContext,
    value::{Key, OrderedKey, Value},
    wire::{CommandReader, Malformed, put_number},
};

/// Opcodes: the first byte of a command.
pub(super) mod op {
    pub(in super::super) const INSERT: u8 = 0;
    pub(in super::super) const EXTEND: u8 = 1;
    pub(in super::super) const REMOVE: u8 = 2;
    pub(in super::super) const REMOVE_KEYS: u8 = 3;
    pub(in super::super) const CLEAR: u8 = 4;
    pub(in super::super) const COMPARE_EXCHANGE: u8 = 5;
    pub(in super::super) const UPDATE_PRIORITY: u8 = 6;
    pub(in super::super) const UPDATE_VALUE: u8 = 7;
    pub(in super::super) const REMOVE_RANGE: u8 = 8;
    pub(in super::super) const POP_MIN: u8 = 9;
    pub(in super::super) const POP_MAX: u8 = 10;
    /// This and the following opcodes are read-only.
    pub(in super::super) const GET: u8 = 11;
    pub(in super::super) const GET_PRIORITY: u8 = 12;
    pub(in super::super) const CONTAINS: u8 = 13;
    pub(in super::super) const LEN: u8 = 14;
    pub(in super::super) const ALL: u8 = 15;
    pub(in super::super) const RANGE: u8 = 16;
    pub(in super::super) const MIN: u8 = 17;
    pub(in super::super) const MAX: u8 = 18;
    /// Opcode flag that requests the previous value in the response.
    pub(in super::super) use crate::collections::command::ANSWER;
}

/// Reads a byte string that must end the input.
fn last<'a>(input: &mut CommandReader<'a>) -> Result<&'a [u8], Malformed> {
    let bytes = input.bytes()?;
    input.finish().map(|()| bytes)
}

impl<P: OrderedKey, K: Key, V: Value> Entries<P, K, V> {
    /// Applies a command.
    pub(super) fn step(
        &mut self,
        step: CommandContext<'_, QueueEvent<P, K, V>>,
        capacity: u64,
    ) -> Result<(), Malformed> {
        let CommandContext { mut input, answer, events, .. } = step;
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
            op::COMPARE_EXCHANGE => self.exchange(input, answer, events)?,
            _ if op & !op::ANSWER == op::REMOVE => {
                let key = last(&mut input)?;
                if op & op::ANSWER != 0 {
                    put_answer(answer, self.find(key), |entry, answer| {
                        let [priority, _, value] = entry.parts();
                        answer.extend_from_slice(priority);
                        answer.extend_from_slice(value);
                    });
                }
                self.remove(key, events);
            }
            op::REMOVE_KEYS => {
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
                put_answer(answer, first.as_ref(), |entry, answer| entry.put_triple(answer));
                if let Some(entry) = first {
                    self.remove(entry.key_bytes(), events);
                }
            }
            _ => self.look(op, input, answer)?,
        }
        Ok(())
    }

    /// Applies a read-only command.
    fn look(
        &self,
        op: u8,
        mut input: CommandReader<'_>,
        answer: &mut BytesMut,
    ) -> Result<(), Malformed> {
        match op {
            op::GET => {
                let found = self.find(last(&mut input)?);
                put_answer(answer, found, |entry, answer| {
                    answer.extend_from_slice(entry.value_bytes());
                });
            }
            op::GET_PRIORITY => {
                let found = self.find(last(&mut input)?);
                put_answer(answer, found, |entry, answer| {
                    answer.extend_from_slice(entry.parts()[0]);
                });
            }
            op::CONTAINS => {
                let found = self.find(last(&mut input)?).is_some();
                answer.extend_from_slice(&[u8::from(found)]);
            }
            op::RANGE => {
                let range = take_range::<P>(&mut input)?;
                input.finish()?;
                let found = places(&range).map(|places| self.within(places));
                let found = found.into_iter().flatten();
                found.for_each(|entry| answer.extend_from_slice(entry.encoded()));
            }
            op::LEN | op::ALL | op::MIN | op::MAX => {
                input.finish()?;
                match op {
                    op::LEN => put_number(answer, self.len() as u64),
                    op::ALL => self.encode(answer, &mut |_| {}),
                    op::MIN => put_answer(answer, self.min(), |min, answer| min.put_triple(answer)),
                    _ => put_answer(answer, self.max(), |max, answer| max.put_triple(answer)),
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
        let (key, bytes) = (input.bytes()?, last(&mut input)?);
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
        let (key, bytes) = (input.bytes()?, last(&mut input)?);
        let value = element::take(bytes)?;
        if let Some(entry) = self.find(key) {
            let entry = entry.with_value(value, bytes);
            self.place(entry, events);
        }
        Ok(())
    }

    /// Reads a key, the expected value and an optional new value. Responds with true if it made the
    /// exchange.
    fn exchange(
        &mut self,
        mut input: CommandReader<'_>,
        answer: &mut BytesMut,
        events: QueueEventSink<'_, P, K, V>,
    ) -> Result<(), Malformed> {
        let (key, expected, new) = (input.bytes()?, input.bytes()?, input.option()?);
        input.finish()?;
        let new = new.map(|bytes| element::take(bytes).map(|value| (value, bytes))).transpose()?;
        let found = self.find(key).filter(|entry| entry.value_bytes() == expected);
        answer.extend_from_slice(&[u8::from(found.is_some())]);
        match (found, new) {
            (Some(entry), Some((value, bytes))) => {
                let entry = entry.with_value(value, bytes);
                self.place(entry, events);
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
        } else if let Some(places) = places(&range) {
            let gone: Vec<_> = self.within(places).cloned().collect();
            gone.iter().for_each(|entry| self.remove(entry.key_bytes(), events));
        }
        Ok(())
    }
}
