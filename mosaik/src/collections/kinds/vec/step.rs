//! Applies commands to a vector.

use std::sync::Arc;

use bytes::BytesMut;

use super::state::{VecEvent, VecState};
use crate::collections::{
    store::{
        CommandContext,
        element::{Element, put_element, put_flag},
    },
    types::{
        value::Value,
        wire::{CommandReader, Malformed, put_bytes, put_number},
    },
};

/// Opcodes: the first byte of a command.
pub(in crate::collections) mod op {
    pub(in crate::collections) const PUSH_BACK: u8 = 0;
    pub(in crate::collections) const PUSH_FRONT: u8 = 1;
    pub(in crate::collections) const EXTEND: u8 = 2;
    pub(in crate::collections) const INSERT: u8 = 3;
    pub(in crate::collections) const REMOVE: u8 = 4;
    pub(in crate::collections) const SWAP: u8 = 5;
    pub(in crate::collections) const TRUNCATE: u8 = 6;
    pub(in crate::collections) const POP_BACK: u8 = 7;
    pub(in crate::collections) const POP_FRONT: u8 = 8;
    pub(in crate::collections) const CLEAR: u8 = 9;
    /// This and the following opcodes are read-only.
    pub(in crate::collections) const GET: u8 = 10;
    pub(in crate::collections) const BACK: u8 = 11;
    pub(in crate::collections) const CONTAINS: u8 = 12;
    pub(in crate::collections) const INDEX_OF: u8 = 13;
    pub(in crate::collections) const LEN: u8 = 14;
    pub(in crate::collections) const ALL: u8 = 15;
    /// Opcode flag that makes a removal return the removed element.
    pub(in crate::collections) use crate::collections::types::command::RETURN_PREVIOUS;
}

type VecEventSink<'a, T> = &'a mut dyn FnMut(VecEvent<T>);

impl<T: Value> VecState<T> {
    /// Applies a command.
    pub(super) fn step(&mut self, step: CommandContext<'_, VecEvent<T>>) -> Result<(), Malformed> {
        let CommandContext { mut input, response, events, .. } = step;
        let op = input.byte()?;
        let returns_previous = op & op::RETURN_PREVIOUS != 0;

        match op & !op::RETURN_PREVIOUS {
            op::PUSH_BACK => self.push_back(take(input)?, events),
            op::PUSH_FRONT => self.put(0, take(input)?, events),
            op::EXTEND => self.extend(input, events)?,
            op::INSERT => {
                let index = input.number()?;
                let element = take(input)?;
                put_flag(response, self.insert(index, element, events));
            }
            op::SWAP => {
                let one = input.number()?;
                let other = input.number()?;
                input.finish()?;
                self.swap(one, other, events);
            }
            op::TRUNCATE => self.truncate(number(input)?, events),
            op::CLEAR => {
                input.finish()?;
                self.clear(events);
            }
            op @ (op::REMOVE | op::POP_BACK | op::POP_FRONT) => {
                let removed = self.apply_removal(op, input, events)?;
                if returns_previous {
                    put_element(response, removed.as_ref());
                }
            }
            op => self.query(op, input, response)?,
        }
        Ok(())
    }

    /// Applies a `REMOVE`, `POP_BACK` or `POP_FRONT`. Returns the removed element, if any.
    fn apply_removal(
        &mut self,
        op: u8,
        input: CommandReader<'_>,
        events: VecEventSink<'_, T>,
    ) -> Result<Option<Arc<Element<T>>>, Malformed> {
        let index = match op {
            op::REMOVE => Some(number(input)?),
            op::POP_BACK => {
                input.finish()?;
                (self.len() as u64).checked_sub(1)
            }
            _ => {
                input.finish()?;
                Some(0)
            }
        };
        Ok(index.and_then(|index| self.remove(index, events)))
    }

    /// Applies a read-only command.
    fn query(
        &self,
        op: u8,
        mut input: CommandReader<'_>,
        response: &mut BytesMut,
    ) -> Result<(), Malformed> {
        match op {
            op::GET => put_element(response, self.at(number(input)?)),
            op::BACK => {
                input.finish()?;
                put_element(response, self.elements.back());
            }
            op @ (op::CONTAINS | op::INDEX_OF) => {
                let encoded = input.bytes()?;
                input.finish()?;

                let index = self.elements.iter().position(|element| element.encoded() == encoded);
                put_flag(response, index.is_some());
                if op == op::INDEX_OF
                    && let Some(index) = index
                {
                    put_number(response, index as u64);
                }
            }
            op::LEN => {
                input.finish()?;
                put_number(response, self.len() as u64);
            }
            op::ALL => {
                input.finish()?;
                self.elements.iter().for_each(|element| put_bytes(response, element.encoded()));
            }
            _ => return Err(Malformed),
        }
        Ok(())
    }

    fn push_back(&mut self, element: Arc<Element<T>>, events: VecEventSink<'_, T>) {
        self.put(self.len(), element, events);
    }

    /// Inserts at an index that is at most the length.
    fn put(&mut self, index: usize, element: Arc<Element<T>>, events: VecEventSink<'_, T>) {
        self.bytes += element.framed_len();
        if index == self.len() {
            self.elements.push_back(element.clone());
        } else {
            self.elements.insert(index, element.clone());
        }
        events(VecEvent::Inserted(index as u64, element));
    }

    pub(super) fn extend(
        &mut self,
        mut input: CommandReader<'_>,
        events: VecEventSink<'_, T>,
    ) -> Result<(), Malformed> {
        let mut elements = std::vec::Vec::new();
        while !input.is_empty() {
            elements.push(Element::take(input.bytes()?)?);
        }

        elements.into_iter().for_each(|element| self.push_back(element, events));
        Ok(())
    }

    /// Inserts an element. Returns false if the index is out of range.
    fn insert(
        &mut self,
        index: u64,
        element: Arc<Element<T>>,
        events: VecEventSink<'_, T>,
    ) -> bool {
        match usize::try_from(index) {
            Ok(index) if index <= self.len() => {
                self.put(index, element, events);
                true
            }
            _ => false,
        }
    }

    pub(super) fn remove(
        &mut self,
        index: u64,
        events: VecEventSink<'_, T>,
    ) -> Option<Arc<Element<T>>> {
        let at = usize::try_from(index).ok().filter(|at| *at < self.len())?;
        let element = self.elements.remove(at);
        self.bytes -= element.framed_len();
        events(VecEvent::Removed(index, element.clone()));
        Some(element)
    }

    fn swap(&mut self, one: u64, other: u64, events: VecEventSink<'_, T>) {
        let exists = |index: u64| usize::try_from(index).ok().filter(|at| *at < self.len());
        let (Some(at), Some(to)) = (exists(one), exists(other)) else { return };
        if at != to {
            self.elements.swap(at, to);
            events(VecEvent::Swapped(one, other));
        }
    }

    fn truncate(&mut self, len: u64, events: VecEventSink<'_, T>) {
        let Some(at) = usize::try_from(len).ok().filter(|at| *at < self.len()) else { return };
        let gone = self.elements.split_off(at);
        self.bytes -= gone.iter().map(|element| element.framed_len()).sum::<usize>();
        events(VecEvent::Truncated(len));
    }

    fn clear(&mut self, events: VecEventSink<'_, T>) {
        if !self.is_empty() {
            *self = Self::default();
            events(VecEvent::Cleared);
        }
    }
}

/// Reads an element that must end the input.
fn take<T: Value>(mut input: CommandReader<'_>) -> Result<Arc<Element<T>>, Malformed> {
    let encoded = input.bytes()?;
    input.finish()?;
    Element::take(encoded)
}

/// Reads a number that must end the input.
fn number(mut input: CommandReader<'_>) -> Result<u64, Malformed> {
    let number = input.number()?;
    input.finish()?;
    Ok(number)
}
