//! The taps that one page has on the producers of a stream.

use std::collections::{BTreeMap, btree_map::Entry};

use futures::{
    StreamExt, TryFutureExt,
    stream::{self, BoxStream, SelectAll},
};

use crate::{
    id::PeerId,
    inspect::{InspectError, TappedDatums},
};

/// The most producers that one page follows.
pub(super) const MAX_PRODUCERS: usize = 8;

type Tap = BoxStream<'static, Result<TappedDatums, InspectError>>;

enum TapEvent {
    Opened,
    /// The last event of a tap that could not be opened.
    Failed(InspectError),
    Datums(TappedDatums),
    /// The last event of a tap that was open.
    Closed,
}

/// Opens and reads all taps at once, so that a silent producer delays no other.
#[derive(Default)]
pub(super) struct ProducerTaps {
    events: SelectAll<BoxStream<'static, (PeerId, TapEvent)>>,
    /// False for a producer whose tap is still being opened.
    is_open: BTreeMap<PeerId, bool>,
    failure: Option<InspectError>,
}

impl ProducerTaps {
    /// Starts to open a tap, unless the producer has one or the limit is reached.
    pub(super) fn add<F>(&mut self, producer: PeerId, open: impl FnOnce() -> F)
    where
        F: Future<Output = Result<Tap, InspectError>> + Send + 'static,
    {
        let is_full = self.is_open.len() >= MAX_PRODUCERS;
        let (Entry::Vacant(entry), false) = (self.is_open.entry(producer), is_full) else { return };
        entry.insert(false);
        let opened = |tap: Tap| {
            let batches = tap.scan((), |(), it| std::future::ready(it.ok().map(TapEvent::Datums)));
            stream::iter([TapEvent::Opened]).chain(batches).chain(stream::iter([TapEvent::Closed]))
        };
        let events = open().map_ok_or_else(
            |error| stream::iter([TapEvent::Failed(error)]).boxed(),
            move |tap| opened(tap).boxed(),
        );
        self.events.push(stream::once(events).flatten().map(move |it| (producer, it)).boxed());
    }

    /// Returns the next datums of any producer; `None` if no tap is left. Cancel safe.
    pub(super) async fn next(&mut self) -> Option<(PeerId, TappedDatums)> {
        loop {
            match self.events.next().await? {
                (producer, TapEvent::Datums(datums)) => return Some((producer, datums)),
                (producer, TapEvent::Opened) => _ = self.is_open.insert(producer, true),
                (producer, TapEvent::Closed) => _ = self.is_open.remove(&producer),
                (producer, TapEvent::Failed(error)) => {
                    self.is_open.remove(&producer);
                    self.failure.take_if(|known| !known.is_lasting());
                    self.failure.get_or_insert(error);
                }
            }
        }
    }

    pub(super) fn is_any_open(&self) -> bool {
        self.is_open.values().any(|is_open| *is_open)
    }

    /// Returns true if no tap is open or being opened.
    pub(super) fn is_empty(&self) -> bool {
        self.is_open.is_empty()
    }

    /// Returns why a tap could not be opened since the last call; a lasting reason if there was one.
    pub(super) fn take_failure(&mut self) -> Option<InspectError> {
        self.failure.take()
    }
}

#[cfg(test)]
mod tests {
    use std::future::{pending, ready};

    use futures::FutureExt;
    use iroh::SecretKey;

    use super::*;

    fn peer(seed: u8) -> PeerId {
        SecretKey::from_bytes(&[seed; 32]).public()
    }

    fn batch(missed: u64) -> TappedDatums {
        TappedDatums { values: Vec::new(), missed }
    }

    /// Adds a tap that yields these items and then stays silent.
    fn add(taps: &mut ProducerTaps, seed: u8, items: Vec<Result<TappedDatums, InspectError>>) {
        taps.add(peer(seed), || ready(Ok(stream::iter(items).chain(stream::pending()).boxed())));
    }

    #[test]
    fn a_producer_that_does_not_respond_delays_no_other() {
        let mut taps = ProducerTaps::default();
        taps.add(peer(1), pending);
        assert!(!taps.is_empty() && !taps.is_any_open());
        add(&mut taps, 2, vec![Ok(batch(7))]);
        assert_eq!(taps.next().now_or_never(), Some(Some((peer(2), batch(7)))));
        assert!(taps.is_any_open());
    }

    #[test]
    fn a_tap_ends_at_its_first_error_and_can_be_opened_again() {
        let mut taps = ProducerTaps::default();
        add(&mut taps, 1, vec![Err(InspectError::Timeout), Ok(batch(1))]);
        add(&mut taps, 1, vec![Ok(batch(2))]);
        assert_eq!(taps.next().now_or_never(), Some(None));
        assert!(taps.is_empty());
        add(&mut taps, 1, vec![Ok(batch(3))]);
        assert_eq!(taps.next().now_or_never(), Some(Some((peer(1), batch(3)))));
    }

    #[test]
    fn a_lasting_failure_outweighs_a_later_one() {
        let mut taps = ProducerTaps::default();
        for error in [InspectError::Timeout, InspectError::Unsupported, InspectError::Timeout] {
            taps.add(peer(1), || ready(Err(error)));
            assert_eq!(taps.next().now_or_never(), Some(None));
        }
        assert_eq!(taps.take_failure(), Some(InspectError::Unsupported));
        assert_eq!(taps.take_failure(), None);
    }

    #[test]
    fn producers_beyond_the_limit_are_not_tapped() {
        let mut taps = ProducerTaps::default();
        (0..20).for_each(|seed| add(&mut taps, seed, vec![Ok(batch(0))]));
        let batches = std::iter::from_fn(|| taps.next().now_or_never());
        assert_eq!(batches.count(), MAX_PRODUCERS);
    }
}
