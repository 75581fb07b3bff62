//! Assigns the waiting items of one stage to its handlers, without I/O.

use std::{collections::BTreeMap, time::Duration};

use tokio::{sync::oneshot, time::Instant};

use crate::{functions::AttemptError, id::PeerId, util::backoff::Backoff};

/// The pauses of a handler that takes no items.
const PAUSES: Backoff = Backoff::new(Duration::from_millis(50), Duration::from_secs(2));

/// An item's request for a handler.
pub(super) struct HandlerRequest {
    /// True if the item must have the handler to itself.
    pub(super) is_suspect: bool,
    /// The handlers at which it has failed. It goes there only if there is no other.
    pub(super) failed_at: Vec<PeerId>,
    pub(super) assigned: oneshot::Sender<PeerId>,
}

struct HandlerLoad {
    /// By the caller's preferences, where lower is better; `None` if it is no longer connected.
    rank: Option<usize>,
    calls: usize,
    /// The most calls for now. It drops with a refusal, and then grows again.
    limit: usize,
    has_suspect: bool,
    /// True if it was too busy for the latest call.
    is_busy: bool,
    /// The number of its latest assignment, so that idle handlers alternate.
    last_assignment: u64,
    /// The end of its pause, and the error that has caused it.
    refusal: Option<(Instant, AttemptError)>,
    pauses: Backoff,
}

impl HandlerLoad {
    fn is_paused(&self, now: Instant) -> bool {
        self.refusal.as_ref().is_some_and(|(until, _)| now < *until)
    }

    fn is_serving(&self) -> bool {
        self.rank.is_some() && self.refusal.is_none()
    }

    fn takes(&self, request: &HandlerRequest) -> bool {
        let must_be_idle = request.is_suspect || self.has_suspect;
        self.rank.is_some() && self.calls < self.limit && (self.calls == 0 || !must_be_idle)
    }
}

/// The handlers of one stage, and the items that wait for one.
pub(super) struct HandlerTable {
    /// The most calls at one handler.
    concurrency: usize,
    handlers: BTreeMap<PeerId, HandlerLoad>,
    /// By sequence number, so the oldest item goes first.
    waiting: BTreeMap<u64, HandlerRequest>,
    assignments: u64,
    pub(super) updated_at: Option<Instant>,
}

impl HandlerTable {
    pub(super) const fn new(concurrency: usize) -> Self {
        Self {
            concurrency,
            handlers: BTreeMap::new(),
            waiting: BTreeMap::new(),
            assignments: 0,
            updated_at: None,
        }
    }

    pub(super) fn has_waiting(&self) -> bool {
        !self.waiting.is_empty()
    }

    /// Returns the reason why no handler takes items, if none does.
    pub(super) fn outage(&self) -> Option<String> {
        let mut serving = self.handlers.values().filter(|handler| handler.is_serving()).peekable();
        if serving.peek().is_some() {
            return serving.all(|handler| handler.is_busy).then(|| "all are busy".into());
        }

        let mut connected = self.handlers.values().filter(|handler| handler.rank.is_some());
        Some(match connected.find_map(|handler| handler.refusal.as_ref()) {
            Some((_, error)) => error.to_string(),
            None => "no reachable node serves it".into(),
        })
    }

    /// Sets the connected handlers and their ranks, and raises the limits that refusals have lowered.
    pub(super) fn update(&mut self, connected: Vec<(PeerId, usize)>, now: Instant) {
        self.updated_at = Some(now);
        for handler in self.handlers.values_mut() {
            handler.rank = None;
        }

        for (peer, rank) in connected {
            let handler = self.handlers.entry(peer).or_insert(HandlerLoad {
                rank: None,
                calls: 0,
                limit: self.concurrency,
                has_suspect: false,
                is_busy: false,
                last_assignment: 0,
                refusal: None,
                pauses: PAUSES,
            });
            handler.rank = Some(rank);
            if !handler.is_paused(now) {
                handler.limit = handler.limit.saturating_mul(2).clamp(1, self.concurrency);
            }
        }

        self.handlers.retain(|_, handler| handler.rank.is_some() || handler.calls > 0);
        self.assign();
    }

    pub(super) fn request(&mut self, sequence: u64, request: HandlerRequest) {
        self.waiting.insert(sequence, request);
        self.assign();
    }

    /// Records the end of a call at a handler.
    pub(super) fn release(&mut self, peer: PeerId, error: Option<&AttemptError>, now: Instant) {
        let Some(handler) = self.handlers.get_mut(&peer) else { return };
        handler.calls -= 1;
        handler.has_suspect = false;
        handler.is_busy = error == Some(&AttemptError::Busy);

        match error {
            Some(AttemptError::Busy) => handler.limit = handler.limit.min(handler.calls),
            // Calls that were under way when the pause began say nothing new.
            _ if handler.is_paused(now) => {}
            Some(
                error @ (AttemptError::Unavailable(_)
                | AttemptError::Interrupted
                | AttemptError::Lost),
            ) => {
                handler.limit = 0;
                handler.refusal = Some((now + handler.pauses.pause(), error.clone()));
            }
            _ => {
                handler.refusal = None;
                handler.pauses.reset();
            }
        }

        self.assign();
    }

    /// Gives each waiting item the best handler with capacity, oldest first.
    fn assign(&mut self) {
        let mut next = 0;
        while let Some((&sequence, request)) = self.waiting.range(next..).next() {
            next = sequence + 1;
            if !self.handlers.values().any(|handler| handler.takes(request)) {
                return;
            }

            let is_untried = |peer: &PeerId| !request.failed_at.contains(peer);
            let has_untried = self
                .handlers
                .iter()
                .any(|(peer, handler)| is_untried(peer) && handler.is_serving());
            let best = self
                .handlers
                .iter_mut()
                .filter(|(peer, handler)| {
                    (is_untried(peer) || !has_untried) && handler.takes(request)
                })
                .min_by_key(|(_, handler)| (handler.rank, handler.calls, handler.last_assignment));

            // Later items may have the handlers that this one avoids, but a suspect needs one to run empty.
            let Some((peer, handler)) = best else {
                if request.is_suspect {
                    return;
                }
                continue;
            };

            if let Some(request) = self.waiting.remove(&sequence)
                && request.assigned.send(*peer).is_ok()
            {
                self.assignments += 1;
                handler.calls += 1;
                handler.has_suspect = request.is_suspect;
                handler.last_assignment = self.assignments;
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use iroh::SecretKey;

    use super::*;

    fn peer(seed: u8) -> PeerId {
        SecretKey::from_bytes(&[seed; 32]).public()
    }

    fn request(
        table: &mut HandlerTable,
        sequence: u64,
        is_suspect: bool,
    ) -> oneshot::Receiver<PeerId> {
        let (assigned, handler) = oneshot::channel();
        table.request(sequence, HandlerRequest { is_suspect, failed_at: Vec::new(), assigned });
        handler
    }

    #[test]
    fn oldest_items_fill_the_preferred_handler_first() {
        let mut table = HandlerTable::new(2);
        let requests = [4, 3, 2, 1, 0].map(|sequence| request(&mut table, sequence, false));
        table.update(vec![(peer(1), 9), (peer(2), 0)], Instant::now());

        let expected = [None, Some(1), Some(1), Some(2), Some(2)].map(|seed| seed.map(peer));
        assert_eq!(requests.map(|mut request| request.try_recv().ok()), expected);
    }

    #[test]
    fn retry_that_waits_for_another_handler_holds_no_item_back() {
        let mut table = HandlerTable::new(1);
        table.update(vec![(peer(1), 0), (peer(2), 1)], Instant::now());
        let _hanging = request(&mut table, 0, false);

        let (assigned, mut retry) = oneshot::channel();
        table.request(1, HandlerRequest { is_suspect: false, failed_at: vec![peer(2)], assigned });
        assert_eq!(request(&mut table, 2, false).try_recv(), Ok(peer(2)));

        table.release(peer(1), None, Instant::now());
        assert_eq!(retry.try_recv(), Ok(peer(1)));
    }

    #[test]
    fn suspect_has_its_handler_to_itself() {
        let mut table = HandlerTable::new(64);
        table.update(vec![(peer(1), 0)], Instant::now());
        let mut requests = [0, 1, 2].map(|sequence| request(&mut table, sequence, sequence == 1));

        for running in 0..3 {
            let assigned = requests.each_mut().map(|request| request.try_recv().is_ok());
            assert_eq!(assigned, [0, 1, 2].map(|sequence| sequence == running));
            table.release(peer(1), None, Instant::now());
        }
    }
}
