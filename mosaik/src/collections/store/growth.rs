//! At a leader: tries writes on a copy of the state, to refuse those that take it beyond its limit, or
//! push to a full topic.

use std::sync::Arc;

use bytes::BytesMut;

use super::{
    field::FieldState,
    kind::CommandOrigin,
    refusal::WriteRefusal,
    transaction::{IS_TRANSLATED, take_step},
    wire::{OF_SUBSCRIBER, TRANSACTION},
};
use crate::collections::types::wire::{CommandReader, Malformed};

type FieldStates = Box<[Arc<dyn FieldState>]>;

pub(super) fn stored_size(fields: &FieldStates) -> u64 {
    fields.iter().map(|field| field.stored_size() as u64).sum()
}

pub(super) struct GrowthTrial {
    pub(super) fields: FieldStates,
    pub(super) at: CommandOrigin,
    pub(super) limit: u64,
    /// The numbers of the fields that take no more items.
    pub(super) full_topics: Vec<usize>,
}

impl GrowthTrial {
    pub(super) fn admit(&mut self, command: &[u8]) -> bool {
        // The command is an expiry, or all members will refuse it.
        let Ok(after) = self.apply(CommandReader(command)) else { return true };

        let has_grown =
            |field: &usize| after[*field].entry_count() > self.fields[*field].entry_count();
        let fits = stored_size(&after) <= self.limit.max(stored_size(&self.fields))
            && !self.full_topics.iter().any(has_grown);
        if fits {
            self.fields = after;
        }
        fits
    }

    /// A transaction is taken to succeed, since the writes that are under way may let it.
    fn apply(&self, mut input: CommandReader<'_>) -> Result<FieldStates, WriteRefusal> {
        let mut fields = self.fields.clone();
        let number = input.index()?;
        if number as u64 != fields.len() as u64 + TRANSACTION {
            self.step(&mut fields, number, input.0)?;
        } else if input.byte()? & !IS_TRANSLATED != 0 {
            while !input.is_empty() {
                let (number, _, command) = take_step(&mut input)?;
                self.step(&mut fields, number, command)?;
            }
        }
        Ok(fields)
    }

    fn step(
        &self,
        fields: &mut FieldStates,
        number: usize,
        command: &[u8],
    ) -> Result<(), WriteRefusal> {
        let field = fields.get_mut(number).ok_or(Malformed)?;
        if field.is_limited() && command.first() != Some(&OF_SUBSCRIBER) {
            let mut copy = field.trial();
            copy.step(CommandReader(command), &self.at, &mut BytesMut::new())?;
            *field = copy.state();
        }
        Ok(())
    }
}
