//! Fetches the tickets of peers, and notifies peers when this node's tickets change.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use tokio::time::Instant;

use crate::{
    discovery::{
        reach::PeerConnector,
        request::{
            DiscoveryRequest, DiscoveryRequestError, DiscoveryResponse, send_request, take_fetched,
        },
        version::PeerEntryVersion,
    },
    id::{PeerId, UniqueId},
    transport::Link,
    util::backoff::Backoff,
};

/// The delay after the first incomplete fetch. It doubles with each attempt.
const FIRST_PAUSE: Duration = Duration::from_millis(500);
/// The longest delay between attempts.
const LONGEST_PAUSE: Duration = Duration::from_secs(30);
const BACKOFF: Backoff = Backoff::new(FIRST_PAUSE, LONGEST_PAUSE);
/// The most concurrent ticket fetches. The others wait.
const MAX_AT_ONCE: usize = 16;

/// A hello takes no longer than this.
const HELLO_AT_MOST: Duration = Duration::from_secs(10);

/// This node's tickets as last reported to connected peers.
#[derive(Debug, Default)]
pub(super) struct OwnTickets {
    shown: BTreeSet<UniqueId>,
    changed_at: Option<Instant>,
}

impl OwnTickets {
    /// Stores the ids of this node's tickets. Returns true if they changed. Connected peers must
    /// then be notified: those that check the tickets should not wait for gossip.
    pub(super) fn update(&mut self, shown: BTreeSet<UniqueId>, now: Instant) -> bool {
        let has_changed = shown != self.shown;
        if has_changed {
            *self = Self { shown, changed_at: Some(now) };
        }
        has_changed
    }

    /// Returns true if a hello that ends at `now` may predate the last change.
    pub(super) fn changed_during_hello(&self, now: Instant) -> bool {
        self.changed_at.is_some_and(|at| now.duration_since(at) < HELLO_AT_MOST)
    }
}

/// The data to fetch from a peer.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct TicketFetchScope {
    /// Its record, of which there is a newer version.
    entry: bool,
    /// Its missing ticket bodies, which this node needs.
    tickets: bool,
}

/// The fetches that are due and under way; one at a time from each peer.
#[derive(Debug, Default)]
pub(super) struct TicketFetches {
    due: BTreeMap<PeerId, ScheduledTicketFetch>,
    under_way: BTreeMap<PeerId, ScheduledTicketFetch>,
}

#[derive(Clone, Copy, Debug)]
struct ScheduledTicketFetch {
    at: Instant,
    wanted: TicketFetchScope,
    /// The version of the peer's record whose tickets are wanted.
    version: Option<PeerEntryVersion>,
    /// The delays before the next attempts, if this one is incomplete.
    backoff: Backoff,
}

impl ScheduledTicketFetch {
    fn next_pause(mut self) -> Duration {
        self.backoff.pause()
    }
}

impl TicketFetches {
    /// Schedules an immediate fetch of a peer's newer record.
    pub(super) fn want_entry(&mut self, peer: PeerId, now: Instant) {
        let new = ScheduledTicketFetch {
            at: now,
            wanted: TicketFetchScope::default(),
            version: None,
            backoff: BACKOFF,
        };
        let due = self.due.entry(peer).or_insert(new);
        due.at = now.min(due.at);
        due.wanted.entry = true;
    }

    /// Schedules a fetch of the tickets that this record version names. It is immediate the first
    /// time; repeated calls do not shorten the backoff.
    pub(super) fn want_tickets(
        &mut self,
        peer: PeerId,
        version: Option<PeerEntryVersion>,
        now: Instant,
    ) {
        let is_same = |due: &ScheduledTicketFetch| due.wanted.tickets && due.version == version;
        let is_retried = self.due.get(&peer).is_some_and(is_same);
        let is_requested = self.under_way.get(&peer).is_some_and(is_same);
        if !is_retried && !is_requested {
            let entry = self.due.get(&peer).is_some_and(|due| due.wanted.entry);
            let wanted = TicketFetchScope { entry, tickets: true };
            self.due
                .insert(peer, ScheduledTicketFetch { at: now, wanted, version, backoff: BACKOFF });
        }
    }

    /// Ends an attempt, and schedules a retry if tickets are still missing.
    pub(super) fn ended(&mut self, peer: PeerId, is_lacking: bool, now: Instant) {
        let Some(mut attempt) = self.under_way.remove(&peer) else { return };
        if !attempt.wanted.tickets || !is_lacking {
            return;
        }

        let pause = attempt.backoff.pause();
        let again = ScheduledTicketFetch {
            at: now + pause,
            wanted: TicketFetchScope { entry: false, tickets: true },
            version: attempt.version,
            backoff: attempt.backoff,
        };

        let due = self.due.entry(peer).or_insert(again);
        // A fetch requested meanwhile is scheduled already. If it is only for the record, add the
        // tickets and keep their backoff.
        if !due.wanted.tickets {
            *due = ScheduledTicketFetch {
                at: due.at,
                wanted: TicketFetchScope { entry: true, tickets: true },
                ..again
            };
        }
    }

    /// When the next one is to begin.
    pub(super) fn next(&self) -> Option<Instant> {
        if self.under_way.len() >= MAX_AT_ONCE {
            return None;
        }
        let waiting = self.due.iter().filter(|(peer, _)| !self.under_way.contains_key(*peer));
        waiting.map(|(_, due)| due.at).min()
    }

    /// Takes those that are due.
    pub(super) fn begin(&mut self, now: Instant) -> Vec<(PeerId, TicketFetchScope)> {
        let free = MAX_AT_ONCE.saturating_sub(self.under_way.len());
        let is_due = |(peer, due): &(&PeerId, &ScheduledTicketFetch)| {
            due.at <= now && !self.under_way.contains_key(*peer)
        };
        let due = self.due.iter().filter(is_due);
        let mut due: Vec<_> = due.map(|(peer, due)| (due.next_pause(), due.at, *peer)).collect();
        // Shortest backoff first, so that unresponsive peers do not delay the others.
        due.sort_unstable();

        let mut begun = Vec::new();
        for (_, _, peer) in due.into_iter().take(free) {
            if let Some(due) = self.due.remove(&peer) {
                self.under_way.insert(peer, due);
                begun.push((peer, due.wanted));
            }
        }
        begun
    }
}

/// Requests the record and the tickets of a peer.
pub(super) async fn fetch(
    reach: &PeerConnector,
    link: &Link,
    wanted: TicketFetchScope,
) -> Result<(), DiscoveryRequestError> {
    let peer = link.peer();
    let shared = reach.shared();
    if wanted.entry {
        let (response, _) = send_request(shared, link, &DiscoveryRequest::Fetch(peer)).await?;
        take_fetched(shared, response);
    }

    let ids = shared.lacking_tickets(&peer);
    if wanted.tickets
        && !ids.is_empty()
        && let (DiscoveryResponse::Tickets(tickets), _) =
            send_request(shared, link, &DiscoveryRequest::Tickets(ids)).await?
    {
        shared.attach_tickets(&peer, tickets);
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use iroh::SecretKey;

    use super::*;

    const ENTRY: TicketFetchScope = TicketFetchScope { entry: true, tickets: false };
    const TICKETS: TicketFetchScope = TicketFetchScope { entry: false, tickets: true };
    const VERSION: Option<PeerEntryVersion> = Some(PeerEntryVersion::new(1, 1));
    const NEWER: Option<PeerEntryVersion> = Some(PeerEntryVersion::new(1, 2));

    fn peer(seed: u8) -> PeerId {
        SecretKey::from_bytes(&[seed; 32]).public()
    }

    #[test]
    fn missing_tickets_are_refetched_with_backoff() {
        let now = Instant::now();
        let mut fetches = TicketFetches::default();
        fetches.want_tickets(peer(1), VERSION, now);
        assert_eq!(fetches.begin(now), [(peer(1), TICKETS)]);
        assert_eq!((fetches.next(), fetches.begin(now)), (None, vec![]));
        fetches.ended(peer(1), true, now);
        assert_eq!(fetches.next(), Some(now + FIRST_PAUSE));
        let later = now + FIRST_PAUSE;
        assert_eq!(fetches.begin(later), [(peer(1), TICKETS)]);
        fetches.ended(peer(1), true, later);
        assert_eq!(fetches.next(), Some(later + FIRST_PAUSE * 2));
        // Something new is wanted: at once.
        fetches.want_tickets(peer(1), NEWER, later);
        assert_eq!(fetches.begin(later), [(peer(1), TICKETS)]);
        fetches.ended(peer(1), false, later);
        assert_eq!(fetches.next(), None);
    }

    #[test]
    fn repeated_requests_do_not_reset_the_backoff() {
        let begun = Instant::now();
        let mut fetches = TicketFetches::default();
        let mut attempts = Vec::new();
        for second in 0..300 {
            let now = begun + Duration::from_secs(second);
            fetches.want_tickets(peer(1), VERSION, now);
            if !fetches.begin(now).is_empty() {
                fetches.want_tickets(peer(1), VERSION, now);
                fetches.ended(peer(1), true, now);
                attempts.push(second);
            }
        }
        assert!((10..20).contains(&attempts.len()), "{attempts:?}");
        // A newer entry is asked for at once, and its absence changes nothing.
        let now = begun + Duration::from_secs(300);
        fetches.want_entry(peer(1), now);
        assert_eq!(
            fetches.begin(now),
            [(peer(1), TicketFetchScope { entry: true, tickets: true })]
        );
        fetches.ended(peer(1), true, now);
        assert_eq!(fetches.next(), Some(now + LONGEST_PAUSE));
    }

    #[test]
    fn peers_that_never_answer_do_not_keep_others_waiting() {
        let begun = Instant::now();
        let mut fetches = TicketFetches::default();
        for seed in 0..60 {
            fetches.want_tickets(peer(seed), VERSION, begun);
        }
        for second in 0..100 {
            let now = begun + Duration::from_secs(second);
            for (peer, _) in fetches.begin(now) {
                fetches.ended(peer, true, now);
            }
        }
        let now = begun + Duration::from_secs(200);
        fetches.want_tickets(peer(100), VERSION, now);
        assert_eq!(fetches.begin(now)[0].0, peer(100));
    }

    #[test]
    fn fetch_requested_during_an_attempt_follows_it() {
        let now = Instant::now();
        let mut fetches = TicketFetches::default();
        fetches.want_entry(peer(1), now);
        assert_eq!(fetches.begin(now), [(peer(1), ENTRY)]);
        fetches.want_tickets(peer(1), VERSION, now);
        fetches.want_entry(peer(1), now);
        assert_eq!(fetches.next(), None);
        fetches.ended(peer(1), true, now);
        assert_eq!(
            fetches.begin(now),
            [(peer(1), TicketFetchScope { entry: true, tickets: true })]
        );
        fetches.ended(peer(1), false, now);
        assert_eq!(fetches.next(), None);
    }

    #[test]
    fn tickets_that_nobody_reads_are_not_asked_for_again() {
        let now = Instant::now();
        let mut fetches = TicketFetches::default();
        fetches.want_entry(peer(1), now);
        fetches.begin(now);
        fetches.ended(peer(1), true, now);
        assert_eq!(fetches.next(), None);
    }

    #[test]
    fn concurrent_fetches_are_limited_and_ordered() {
        let now = Instant::now();
        let mut fetches = TicketFetches::default();
        (0..40).for_each(|seed| fetches.want_tickets(peer(seed), VERSION, now));
        let first = fetches.begin(now);
        assert_eq!((first.len(), fetches.next()), (MAX_AT_ONCE, None));
        let mut peers: Vec<_> = (0..40).map(peer).collect();
        peers.sort();
        assert!(first.iter().map(|(peer, _)| peer).eq(&peers[..MAX_AT_ONCE]));
        fetches.ended(first[0].0, false, now);
        assert_eq!(fetches.begin(now).len(), 1);
    }
}
