//! The taps that one page has on the producers of a stream.

use std::collections::{BTreeMap, BTreeSet};

use futures::{
    StreamExt, TryFutureExt,
    stream::{self, BoxStream, SelectAll},
};

use crate::{
    id::PeerId,
    inspect::{InspectError, TappedDatums},
};

/// The most producers that one page follows. Each sends a sample of ten items for an update.
pub(super) const MAX_PRODUCERS: usize = 8;

type Tap = BoxStream<'static, Result<TappedDatums, InspectError>>;

enum TapEvent {
    Opened,
    Items(TappedDatums),
    /// The last event of every tap, also of one that could not be opened.
    Ended(InspectError),
}

/// Opens and reads all taps at once, so that a silent producer delays no other.
#[derive(Default)]
pub(super) struct ProducerTaps {
    events: SelectAll<BoxStream<'static, (PeerId, TapEvent)>>,
    /// False for a producer whose tap is still being opened.
    is_open: BTreeMap<PeerId, bool>,
    /// The number and the cause of each producer's latest failure, until it has a tap again.
    failures: BTreeMap<PeerId, (u64, InspectError)>,
    failure_count: u64,
}

impl ProducerTaps {
    /// Starts to open taps on these producers, up to the limit. Those that failed last come last.
    pub(super) fn follow<F>(&mut self, producers: &BTreeSet<PeerId>, open: impl Fn(PeerId) -> F)
    where
        F: Future<Output = Result<Tap, InspectError>> + Send + 'static,
    {
        self.failures.retain(|producer, _| producers.contains(producer));
        let mut idle: Vec<_> = producers
            .iter()
            .copied()
            .filter(|producer| !self.is_open.contains_key(producer))
            .collect();
        idle.sort_by_key(|producer| self.failures.get(producer).map(|(number, _)| *number));

        for producer in idle.into_iter().take(MAX_PRODUCERS - self.is_open.len()) {
            self.is_open.insert(producer, false);
            let ended = |error| stream::iter([TapEvent::Ended(error)]).boxed();
            let events = stream::once(open(producer).map_ok_or_else(ended, events_of)).flatten();
            self.events.push(events.map(move |event| (producer, event)).boxed());
        }
    }

    /// Returns the next items of any producer; `None` if no tap is left. Cancel safe.
    pub(super) async fn next(&mut self) -> Option<(PeerId, TappedDatums)> {
        loop {
            match self.events.next().await? {
                (producer, TapEvent::Items(items)) => return Some((producer, items)),
                (producer, TapEvent::Opened) => {
                    self.is_open.insert(producer, true);
                    self.failures.remove(&producer);
                }
                (producer, TapEvent::Ended(error)) => {
                    self.is_open.remove(&producer);
                    self.failure_count += 1;
                    self.failures.insert(producer, (self.failure_count, error));
                }
            }
        }
    }

    pub(super) fn is_any_open(&self) -> bool {
        self.is_open.values().any(|is_open| *is_open)
    }

    /// Returns why some producer has no tap.
    pub(super) fn failure(&self) -> Option<&InspectError> {
        self.failures.values().next().map(|(_, error)| error)
    }

    /// Returns a refusal if each of these producers has given a lasting one.
    pub(super) fn refusal(&self, producers: &BTreeSet<PeerId>) -> Option<&InspectError> {
        let lasting = |producer| {
            let (_, error) = self.failures.get(producer)?;
            error.is_lasting().then_some(error)
        };
        producers.iter().map(lasting).collect::<Option<Vec<_>>>()?.pop()
    }
}

/// Reads a tap up to its first error.
fn events_of(tap: Tap) -> BoxStream<'static, TapEvent> {
    let later = stream::unfold(Some(tap), |tap| async move {
        let mut tap = tap?;
        Some(match tap.next().await.unwrap_or(Err(InspectError::Timeout)) {
            Ok(items) => (TapEvent::Items(items), Some(tap)),
            Err(error) => (TapEvent::Ended(error), None),
        })
    });
    stream::iter([TapEvent::Opened]).chain(later).boxed()
}

#[cfg(test)]
mod tests {
    use std::future::{pending, ready};

    use futures::FutureExt;
    use iroh::SecretKey;

    use super::*;

    fn peers(count: u8) -> BTreeSet<PeerId> {
        (0..count).map(|seed| SecretKey::from_bytes(&[seed; 32]).public()).collect()
    }

    fn batch() -> TappedDatums {
        TappedDatums { values: Vec::new(), missed: 0 }
    }

    /// A tap that yields these items and then stays silent.
    fn tap<const N: usize>(items: [Result<TappedDatums, InspectError>; N]) -> Tap {
        stream::iter(items).chain(stream::pending()).boxed()
    }

    /// Returns the producers of the batches that are ready.
    fn drain(taps: &mut ProducerTaps) -> Vec<PeerId> {
        std::iter::from_fn(|| Some(taps.next().now_or_never()??.0)).collect()
    }

    #[test]
    fn producer_that_does_not_respond_delays_no_other() {
        let mut taps = ProducerTaps::default();
        let producers = peers(2);
        let last = *producers.last().unwrap();
        taps.follow(&producers, |producer| async move {
            if producer == last { Ok(tap([Ok(batch())])) } else { pending().await }
        });
        assert!(!taps.is_any_open());
        assert_eq!(drain(&mut taps), [last]);
        assert!(taps.is_any_open());
    }

    #[test]
    fn tap_ends_at_its_first_error_and_is_opened_again() {
        let mut taps = ProducerTaps::default();
        let producers = peers(1);
        taps.follow(&producers, |_| ready(Ok(tap([Err(InspectError::Timeout), Ok(batch())]))));
        assert_eq!(drain(&mut taps), []);
        assert_eq!((taps.is_any_open(), taps.failure()), (false, Some(&InspectError::Timeout)));

        taps.follow(&producers, |_| ready(Ok(tap([Ok(batch())]))));
        taps.follow(&producers, |_| ready(Ok(tap([Ok(batch())]))));
        assert_eq!(drain(&mut taps).len(), 1);
        assert_eq!(taps.failure(), None);
    }

    #[test]
    fn refusal_counts_only_if_all_producers_refuse() {
        let mut taps = ProducerTaps::default();
        let producers = peers(2);
        let last = *producers.last().unwrap();
        taps.follow(&producers, |producer| {
            let broken = (producer == last).then(|| tap([Err(InspectError::Timeout)]));
            ready(broken.ok_or(InspectError::Unsupported))
        });
        drain(&mut taps);
        assert_eq!(taps.refusal(&producers), None);

        taps.follow(&producers, |_| ready(Err(InspectError::Unsupported)));
        drain(&mut taps);
        assert_eq!(taps.refusal(&producers), Some(&InspectError::Unsupported));
        assert_eq!(taps.refusal(&peers(0)), None);
    }

    #[test]
    fn producers_beyond_the_limit_are_tapped_only_if_others_fail() {
        let mut taps = ProducerTaps::default();
        let producers = peers(20);
        taps.follow(&producers, |_| ready(Err(InspectError::Unsupported)));
        drain(&mut taps);
        assert_eq!(taps.refusal(&producers), None);

        taps.follow(&producers, |_| ready(Ok(tap([Ok(batch())]))));
        taps.follow(&producers, |_| ready(Ok(tap([Ok(batch())]))));
        let next = producers.iter().copied().skip(MAX_PRODUCERS).take(MAX_PRODUCERS);
        assert_eq!(BTreeSet::from_iter(drain(&mut taps)), next.collect::<BTreeSet<_>>());
    }
}
