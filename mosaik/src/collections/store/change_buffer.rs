//! Buffers the recent changes of a collection for its listeners.

use std::collections::VecDeque;

use crate::{groups::Index, util::sync::Mutex};

/// The maximum number of buffered changes. Beyond it the oldest is dropped, and a listener that has
/// not received it gets `Lagged`.
pub(crate) const MAX_EVENTS: usize = 4096;
/// The maximum size of the buffered changes. Exceeding it has the same effect as [`MAX_EVENTS`].
const MAX_BYTES: usize = 4 << 20;

/// The recent changes of one collection.
pub(crate) struct ChangeBuffer<E>(Mutex<ChangeRing<E>>);

struct ChangeRing<E> {
    events: VecDeque<(Index, usize, E)>,
    bytes: usize,
    /// The position of the oldest buffered change.
    first: u64,
    /// All changes after this version are buffered.
    since: Index,
}

/// The result of reading the buffer at a listener's position.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum ChangeLookup<E> {
    Event(Index, E),
    /// Changes that the listener has not read were dropped.
    Lagged,
    /// There is no new change.
    Nothing,
}

impl<E> Default for ChangeBuffer<E> {
    fn default() -> Self {
        let since = Index::zero();
        Self(Mutex::new(ChangeRing { events: VecDeque::new(), bytes: 0, first: 0, since }))
    }
}

impl<E: Clone> ChangeBuffer<E> {
    /// Adds changes, each with its version and its size in memory.
    pub(crate) fn push(&self, events: &mut Vec<(Index, usize, E)>) {
        let mut dropped = Vec::new();
        let mut ring = self.0.lock();

        for event in events.drain(..) {
            ring.bytes += event.1;
            ring.events.push_back(event);

            while ring.events.len() > MAX_EVENTS || ring.bytes > MAX_BYTES {
                let Some((version, bytes, event)) = ring.events.pop_front() else { break };
                ring.bytes -= bytes;
                ring.first += 1;
                ring.since = version;
                dropped.push(event);
            }
        }

        drop(ring);
    }

    /// Clears the buffer because the whole state was replaced at `version`.
    pub(crate) fn reset(&self, version: Index) {
        let mut ring = self.0.lock();
        // Skip one position, so that even a listener that was up to date lags.
        ring.first += ring.events.len() as u64 + 1;
        ring.bytes = 0;
        ring.since = version;
        let dropped = std::mem::take(&mut ring.events);

        drop(ring);
        drop(dropped);
    }

    /// Returns the position of the first change after `version`, or `None` if some were dropped.
    pub(crate) fn position_after(&self, version: Index) -> Option<u64> {
        let ring = self.0.lock();
        let before = ring.events.partition_point(|(at, _, _)| *at <= version);
        (version >= ring.since).then_some(ring.first + before as u64)
    }

    /// Returns the change at `position`, and advances the position.
    pub(crate) fn next(&self, position: &mut u64) -> ChangeLookup<E> {
        let ring = self.0.lock();
        let Some(offset) = position.checked_sub(ring.first) else {
            return ChangeLookup::Lagged;
        };

        match usize::try_from(offset).ok().and_then(|offset| ring.events.get(offset)) {
            Some((version, _, event)) => {
                *position += 1;
                ChangeLookup::Event(*version, event.clone())
            }
            None => ChangeLookup::Nothing,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn push(buffer: &ChangeBuffer<u32>, versions: std::ops::RangeInclusive<u64>, bytes: usize) {
        let events = versions.map(|version| (Index(version), bytes, version as u32));
        buffer.push(&mut events.collect());
    }

    #[test]
    fn listener_receives_all_changes_after_a_buffered_version() {
        let buffer = ChangeBuffer::default();
        push(&buffer, 1..=3, 1);
        let mut position = buffer.position_after(Index(1)).unwrap();
        assert_eq!(buffer.next(&mut position), ChangeLookup::Event(Index(2), 2));
        assert_eq!(buffer.next(&mut position), ChangeLookup::Event(Index(3), 3));
        assert_eq!(buffer.next(&mut position), ChangeLookup::Nothing);
        push(&buffer, 7..=7, 1);
        assert_eq!(buffer.next(&mut position), ChangeLookup::Event(Index(7), 7));
    }

    #[test]
    fn listener_lags_when_changes_were_dropped() {
        let buffer = ChangeBuffer::default();
        let mut position = buffer.position_after(Index(0)).unwrap();
        push(&buffer, 1..=MAX_EVENTS as u64 + 10, 1);
        assert_eq!(buffer.next(&mut position), ChangeLookup::Lagged);
        assert_eq!(buffer.position_after(Index(9)), None);
        assert!(buffer.position_after(Index(10)).is_some());
        let mut position = buffer.position_after(Index(10)).unwrap();
        assert_eq!(buffer.next(&mut position), ChangeLookup::Event(Index(11), 11));
    }

    #[test]
    fn large_changes_are_not_kept_for_long() {
        let buffer = ChangeBuffer::default();
        push(&buffer, 1..=10, MAX_BYTES / 4);
        assert_eq!(buffer.position_after(Index(5)), None);
        assert!(buffer.position_after(Index(6)).is_some());
    }

    #[test]
    fn reset_makes_listeners_lag() {
        let buffer = ChangeBuffer::default();
        push(&buffer, 1..=3, 1);
        let mut position = buffer.position_after(Index(3)).unwrap();
        buffer.reset(Index(100));
        assert_eq!(buffer.next(&mut position), ChangeLookup::Lagged);
        assert_eq!(buffer.position_after(Index(3)), None);
        let mut position = buffer.position_after(Index(100)).unwrap();
        assert_eq!(buffer.next(&mut position), ChangeLookup::Nothing);
        push(&buffer, 101..=101, 1);
        assert_eq!(buffer.next(&mut position), ChangeLookup::Event(Index(101), 101));
    }
}
