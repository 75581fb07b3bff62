//! Replays writes on a vector: a removal takes the element that it took first, wherever that is now.

use bytes::BytesMut;

use super::{
    state::{VecEvent, VecState},
    step::op,
};
use crate::collections::{
    store::{CommandContext, ElementSearch, element::put_element},
    types::{
        slot::hash,
        value::Value,
        wire::{CommandReader, Malformed, put_bytes},
    },
};

/// Adds the hash of an inserted element to those that the search has collected, if it has any.
fn record_insertion<T: Value>(event: &VecEvent<T>, search: &mut ElementSearch) {
    if let VecEvent::Inserted(_, element) = event
        && let Some(present) = &mut search.present
    {
        present.insert(hash(element.encoded()));
    }
}

impl<T: Value> VecState<T> {
    /// Returns the index that a command removes, if it is a removal.
    fn target(&self, mut command: CommandReader<'_>) -> Option<u64> {
        match command.byte().ok()? & !op::RETURN_PREVIOUS {
            op::REMOVE => command.number().ok(),
            op::POP_FRONT => Some(0),
            op::POP_BACK => Some((self.len() as u64).saturating_sub(1)),
            _ => None,
        }
    }

    pub(super) fn note(&self, command: CommandReader<'_>, note: &mut BytesMut) {
        if let Some(element) = self.target(command).and_then(|index| self.at(index)) {
            put_bytes(note, element.encoded());
        }
    }

    pub(super) fn replay(
        &mut self,
        mut step: CommandContext<'_, VecEvent<T>>,
        note: &[u8],
        search: &mut ElementSearch,
    ) -> Result<(), Malformed> {
        let Some(target) = self.target(step.input) else {
            let CommandContext { input, at, response, events } = step;
            let events = &mut |event: VecEvent<T>| {
                record_insertion(&event, search);
                events(event);
            };
            return self.step(CommandContext { input, at, response, events });
        };

        let found = self.locate(CommandReader(note).bytes()?, target, search);
        let removed = found.and_then(|index| self.remove(index, step.events));

        if step.input.byte()? & op::RETURN_PREVIOUS != 0 {
            put_element(step.response, removed.as_ref());
        }
        Ok(())
    }

    /// Returns the index of an element with this encoding; `expected` if it is there. The search spreads from
    /// where the last one suggests, so its cost is that of the other half's changes, not of the length.
    fn locate(&self, encoded: &[u8], expected: u64, search: &mut ElementSearch) -> Option<u64> {
        let is_at = |index: &usize| {
            self.elements.get(*index).is_some_and(|element| element.encoded() == encoded)
        };
        let expected = usize::try_from(expected).unwrap_or(usize::MAX).min(self.len());
        if is_at(&expected) {
            return Some(expected as u64);
        }

        if search.present.as_ref().is_some_and(|present| !present.contains(&hash(encoded))) {
            return None;
        }

        let start = expected.saturating_add_signed(search.shift).min(self.len());
        let around = |distance| [start.checked_sub(distance), Some(start + distance)];
        let distances = 0..=start.max(self.len() - start);
        let Some(index) = distances.flat_map(around).flatten().find(is_at) else {
            let present = search.present.get_or_insert_with(|| {
                self.elements.iter().map(|element| hash(element.encoded())).collect()
            });
            present.remove(&hash(encoded));
            return None;
        };

        search.shift = index.wrapping_sub(expected).cast_signed();
        Some(index as u64)
    }
}
