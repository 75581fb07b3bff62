//! Assigns the waiting items of one stage to its handlers, without I/O.

use std::{collections::BTreeMap, time::Duration};

use tokio::{sync::oneshot, time::Instant};

use super::{
    load::{Assignment, EndedCall, HandlerLoad},
    retry::Blame,
};
use crate::id::PeerId;

/// An item's request for a handler.
pub(super) struct HandlerRequest {
    /// True if the item must have the handler to itself.
    pub(super) is_suspect: bool,
    /// The number of its attempts in which the function may have run.
    pub(super) runs: u32,
    /// The handlers at which it has failed. It goes there only if there is no other.
    pub(super) failed_at: Vec<PeerId>,
    pub(super) assigned: oneshot::Sender<Assignment>,
}

/// The handlers of one stage, and the items that wait for one.
pub(super) struct HandlerTable {
    /// The most calls at one handler.
    concurrency: usize,
    /// The timeout of a call.
    timeout: Duration,
    handlers: BTreeMap<PeerId, HandlerLoad>,
    /// By sequence number, so the oldest item goes first.
    waiting: BTreeMap<u64, HandlerRequest>,
    assignments: u64,
    pub(super) updated_at: Option<Instant>,
}

impl HandlerTable {
    pub(super) const fn new(concurrency: usize, timeout: Duration) -> Self {
        Self {
            concurrency,
            timeout,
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
        let outage = connected.find_map(HandlerLoad::outage);
        Some(outage.unwrap_or_else(|| "no reachable node serves it".into()))
    }

    /// Sets the connected handlers and their ranks, and raises the limits that refusals have lowered.
    pub(super) fn update(&mut self, connected: Vec<(PeerId, usize)>, now: Instant) {
        self.updated_at = Some(now);
        for handler in self.handlers.values_mut() {
            handler.rank = None;
        }

        for (peer, rank) in connected {
            let handler = self.handlers.entry(peer).or_insert(HandlerLoad::new(self.concurrency));
            handler.rank = Some(rank);
            handler.raise_limit(self.concurrency, now);
        }

        self.handlers.retain(|_, handler| handler.rank.is_some() || handler.calls > 0);
        self.assign();
    }

    pub(super) fn request(&mut self, sequence: u64, request: HandlerRequest) {
        self.waiting.insert(sequence, request);
        self.assign();
    }

    /// Takes back an assignment that has led to no call.
    pub(super) fn withdraw(&mut self, assignment: Assignment) {
        if let Some(handler) = self.handlers.get_mut(&assignment.peer) {
            handler.end_call();
        }
        self.assign();
    }

    /// Records the end of a call at a handler. Returns whose fault a panic or a timeout is, given the
    /// handlers at which the item has failed before.
    pub(super) fn release(&mut self, call: &EndedCall<'_>, failed_at: &[PeerId]) -> Blame {
        let peer = call.assignment.peer;
        let Some(handler) = self.handlers.get_mut(&peer) else { return Blame::Unknown };
        handler.end_call();
        handler.record_refusal(call.error, call.time.end);
        handler.record_progress(call, self.timeout);

        let handler = &self.handlers[&peer];
        let blame = if call.error.is_none() || handler.has_overtaken(call) {
            Blame::Item
        } else if (handler.is_broken() || handler.responded_to.is_none())
            && self.has_untried(&[failed_at, &[peer]].concat())
        {
            Blame::Handler
        } else if handler.is_broken() {
            Blame::Unknown
        } else {
            Blame::Item
        };

        self.assign();
        blame
    }

    /// Returns true if `peer` is broken, and an item that has failed at these handlers has a better one.
    pub(super) fn is_probe_beside_another(&self, peer: PeerId, failed_at: &[PeerId]) -> bool {
        self.handlers.get(&peer).is_some_and(HandlerLoad::is_broken) && self.has_untried(failed_at)
    }

    /// Returns true if a handler serves at which an item has not failed.
    fn has_untried(&self, failed_at: &[PeerId]) -> bool {
        self.handlers.iter().any(|(peer, load)| load.is_serving() && !failed_at.contains(peer))
    }

    /// Gives each waiting item the best handler with capacity, oldest first.
    fn assign(&mut self) {
        self.probe();

        let mut next = 0;
        while let Some((&sequence, request)) = self.waiting.range(next..).next() {
            next = sequence + 1;
            if !self.handlers.values().any(|handler| handler.takes(request.is_suspect)) {
                return;
            }

            let is_untried = |peer: &PeerId| !request.failed_at.contains(peer);
            let has_untried = self.has_untried(&request.failed_at);
            let best = self
                .handlers
                .iter()
                .filter(|(peer, handler)| {
                    (is_untried(peer) || !has_untried) && handler.takes(request.is_suspect)
                })
                .min_by_key(|(_, handler)| (handler.rank, handler.calls, handler.last_assignment));

            // Later items may have the handlers that this one avoids, but a suspect needs one to run empty.
            match best {
                Some((&peer, _)) => self.give(sequence, peer),
                None if request.is_suspect => return,
                None => {}
            }
        }
    }

    /// Gives one item to each broken handler whose pause has ended.
    fn probe(&mut self) {
        let Some(now) = self.updated_at else { return };
        let has_serving = self.has_untried(&[]);
        let due = self.handlers.iter().filter(|(_, load)| load.is_due_for_probe(has_serving, now));

        for peer in Vec::from_iter(due.map(|(peer, _)| *peer)) {
            // An item that has failed goes to a handler that serves, if it has one left to try.
            let may_probe = |request: &HandlerRequest| {
                let is_fresh = request.runs == 0 && !request.failed_at.contains(&peer);
                is_fresh || !self.has_untried(&request.failed_at)
            };

            // The items take turns, so that bad ones do not make a sound handler look broken for good,
            // and no good one uses up its `retry_for`. The newest is first, as the least like those that failed.
            let waiting = self.waiting.iter().rev().filter(|(_, request)| may_probe(request));
            if let Some((&sequence, _)) = waiting.min_by_key(|(_, request)| request.runs) {
                self.give(sequence, peer);
            }
        }
    }

    fn give(&mut self, sequence: u64, peer: PeerId) {
        let Some(request) = self.waiting.remove(&sequence) else { return };
        let Some(handler) = self.handlers.get_mut(&peer) else { return };

        let assignment = handler.assignment(peer, sequence);
        if request.assigned.send(assignment).is_ok() {
            self.assignments += 1;
            handler.begin_call(request.is_suspect, self.assignments);
        }
    }
}

#[cfg(test)]
mod tests {
    use iroh::SecretKey;

    use super::*;
    use crate::functions::AttemptError;

    fn peer(seed: u8) -> PeerId {
        SecretKey::from_bytes(&[seed; 32]).public()
    }

    const TIMEOUT: Duration = Duration::from_secs(30);

    /// Returns a table whose handlers, given by seed and rank, have each responded at once.
    fn table(concurrency: usize, handlers: &[(u8, usize)]) -> HandlerTable {
        let mut table = HandlerTable::new(concurrency, TIMEOUT);
        let connected = handlers.iter().map(|&(seed, rank)| (peer(seed), rank));
        table.update(connected.collect(), Instant::now());

        let first_calls = (0..).map_while(|at| request(&mut table, at, false).try_recv().ok());
        for call in Vec::from_iter(first_calls) {
            respond(&mut table, call);
        }
        table
    }

    fn request(
        table: &mut HandlerTable,
        sequence: u64,
        is_suspect: bool,
    ) -> oneshot::Receiver<Assignment> {
        let (assigned, handler) = oneshot::channel();
        let request = HandlerRequest { is_suspect, runs: 0, failed_at: Vec::new(), assigned };
        table.request(sequence, request);
        handler
    }

    fn end(table: &mut HandlerTable, assignment: Assignment, error: Option<&AttemptError>) {
        let now = Instant::now();
        let call = EndedCall { assignment, time: now..now, error, first_panic: None, jitter: 1.0 };
        table.release(&call, &[]);
    }

    fn respond(table: &mut HandlerTable, assignment: Assignment) {
        end(table, assignment, None);
    }

    #[test]
    fn oldest_items_fill_the_preferred_handler_first() {
        let mut table = table(2, &[(1, 9), (2, 0)]);
        table.handlers.values_mut().for_each(|handler| handler.rank = None);
        let requests = [4, 3, 2, 1, 0].map(|sequence| request(&mut table, sequence, false));
        table.update(vec![(peer(1), 9), (peer(2), 0)], Instant::now());

        let expected = [None, Some(1), Some(1), Some(2), Some(2)].map(|seed| seed.map(peer));
        assert_eq!(requests.map(|mut request| Some(request.try_recv().ok()?.peer)), expected);
    }

    #[test]
    fn retry_that_waits_for_another_handler_holds_no_item_back() {
        let mut table = table(1, &[(1, 0), (2, 1)]);
        let hanging = request(&mut table, 0, false).try_recv().unwrap();

        let (assigned, mut retry) = oneshot::channel();
        let failed_at = vec![peer(2)];
        table.request(1, HandlerRequest { is_suspect: false, runs: 1, failed_at, assigned });
        assert_eq!(request(&mut table, 2, false).try_recv().unwrap().peer, peer(2));

        respond(&mut table, hanging);
        assert_eq!(retry.try_recv().unwrap().peer, peer(1));
    }

    #[test]
    fn broken_handler_is_probed_only_with_items_that_have_no_better_one() {
        let mut table = table(64, &[(1, 0), (2, 1)]);
        let now = Instant::now();
        for sequence in 0..2 {
            let call = request(&mut table, sequence, false).try_recv().unwrap();
            end(&mut table, call, Some(&AttemptError::Panicked));
        }
        table.update(vec![(peer(1), 0), (peer(2), 1)], now + TIMEOUT);

        // The first item is one that the broken handler cannot read, the second one that the other cannot.
        for (runs, failed_at, goes_to) in [(0, 1, 2), (1, 2, 1)] {
            let (assigned, mut handler) = oneshot::channel();
            let failed_at = vec![peer(failed_at)];
            table.request(2, HandlerRequest { is_suspect: false, runs, failed_at, assigned });
            assert_eq!(handler.try_recv().unwrap().peer, peer(goes_to));
        }
    }

    #[test]
    fn suspect_has_its_handler_to_itself() {
        let mut table = table(64, &[(1, 0)]);
        let mut requests = [0, 1, 2].map(|sequence| request(&mut table, sequence, sequence == 1));

        for running in 0..3 {
            let assigned = requests.each_mut().map(|request| request.try_recv().ok());
            assert_eq!(assigned.map(|call| call.is_some()), [0, 1, 2].map(|at| at == running));
            respond(&mut table, assigned[running].unwrap());
        }
    }
}
