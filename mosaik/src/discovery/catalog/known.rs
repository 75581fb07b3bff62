//! The state of one peer: its record, heartbeat and departure, each replaced only by a newer one.

use std::cmp::max;

use super::rules::{GOSSIP_BURST, Rules, has_outgrown};
use crate::discovery::{
    beat::{Beat, Departure},
    credential::{Denial, Expiration, Ticket},
    entry::SignedPeerEntry,
    version::{PeerEntryVersion, span_micros},
};

/// The newest record, heartbeat and departure of one peer. A departure removes the records and
/// heartbeats that it invalidates. Merging in any order gives the same value.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct CatalogPeer {
    entry: Option<SignedPeerEntry>,
    beat: Option<Beat>,
    departed: Option<Departure>,
    gossiped: GossipedState,
    /// The date at which [`Self::alive_at`] last rose, by this node's clock.
    pub(super) heard_at: u64,
    /// The date until which the gossip rate limit for this peer is used up.
    spent_until: u64,
    /// The time of this peer's item in the queue of expiries.
    pub(super) queued: Option<u64>,
    /// The gate's verdict, if the node has a gate.
    pub(super) pass: GateStatus,
    /// True if the peer is connected, or has just sent its record itself.
    pub(super) is_met: bool,
}

/// The gate's verdict on a peer.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct GateStatus {
    /// The expiry of the admission, or the reason for the denial.
    pub(super) granted: Result<Expiration, Denial>,
    /// The digest of the validated record and the number of tickets attached to it. `None` if
    /// validation is due.
    pub(super) validated: Option<(blake3::Hash, usize)>,
    /// The date of the next validation, in microseconds since 1970.
    pub(super) review_at: Option<u64>,
}

impl Default for GateStatus {
    fn default() -> Self {
        Self { granted: Err(Denial::Pending), validated: None, review_at: None }
    }
}

impl GateStatus {
    /// Identifies the input of a validation: the record's digest and its ticket count.
    pub(super) fn matter(entry: &SignedPeerEntry) -> (blake3::Hash, usize) {
        (entry.digest(), entry.tickets().len())
    }
}

/// The state of a peer when this node last gossiped about it.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
struct GossipedState {
    /// The digest of the record.
    entry: Option<blake3::Hash>,
    departed: Option<Departure>,
    /// The newest version that a heartbeat named.
    version: PeerEntryVersion,
    alive_at: u64,
    /// The interval that the heartbeat named, in microseconds.
    interval: u64,
}

/// The kind of update to gossip about a peer.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum News {
    /// Only a heartbeat.
    Beat,
    /// Its record, or that it has departed.
    Record,
}

/// The outcome of merging an update into a peer's state.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum PeerMergeOutcome {
    /// It is the newest now.
    New,
    /// It was the newest already.
    Known,
    /// Something newer is known.
    Older,
}

impl CatalogPeer {
    pub(super) fn entry(&self) -> Option<&SignedPeerEntry> {
        self.entry.as_ref()
    }

    pub(super) fn beat(&self) -> Option<&Beat> {
        self.beat.as_ref()
    }

    pub(super) fn departure(&self) -> Option<&Departure> {
        self.departed.as_ref()
    }

    pub(super) fn departed_version(&self) -> Option<PeerEntryVersion> {
        self.departure().map(Departure::version)
    }

    /// Drops data dated after `latest`. It was accepted before the clock was set back, and would
    /// supersede all of the peer's updates until that date.
    pub(super) fn forget_after(&mut self, latest: u64) {
        let is_after = |version: PeerEntryVersion| max(version.start(), version.update()) > latest;
        self.entry.take_if(|entry| is_after(entry.update_version()));
        self.beat.take_if(|beat| is_after(beat.version()) || beat.time() > latest);
        self.departed.take_if(|gone| is_after(gone.version()) || gone.time() > latest);
    }

    pub(super) fn join_entry(&mut self, entry: SignedPeerEntry) -> PeerMergeOutcome {
        if Some(entry.update_version()) <= self.departed_version() {
            return PeerMergeOutcome::Older;
        }

        match &self.entry {
            Some(known) if *known == entry => {
                self.attach_tickets(entry.tickets().values().cloned());
                PeerMergeOutcome::Known
            }
            Some(known) if !entry.supersedes(known) => PeerMergeOutcome::Older,
            known => {
                let mut entry = entry.with_beat(None);
                // Keep the ticket bodies that the new record still names.
                entry.attach_tickets(
                    known.iter().flat_map(|known| known.tickets().values().cloned()),
                );
                self.entry = Some(entry);
                PeerMergeOutcome::New
            }
        }
    }

    /// Attaches ticket bodies to the record. Returns false if it does not name one of them.
    pub(super) fn attach_tickets(&mut self, tickets: impl IntoIterator<Item = Ticket>) -> bool {
        self.entry.as_mut().is_some_and(|entry| entry.attach_tickets(tickets))
    }

    pub(super) fn join_beat(&mut self, beat: Beat) -> PeerMergeOutcome {
        if Some(beat.version()) <= self.departed_version() {
            return PeerMergeOutcome::Older;
        }

        match &self.beat {
            Some(known) if *known == beat => PeerMergeOutcome::Known,
            Some(known) if !beat.supersedes(known) => PeerMergeOutcome::Older,
            _ => {
                self.beat = Some(beat);
                PeerMergeOutcome::New
            }
        }
    }

    pub(super) fn join_departure(&mut self, departure: Departure) -> PeerMergeOutcome {
        match &self.departed {
            Some(known) if *known == departure => return PeerMergeOutcome::Known,
            Some(known) if !departure.supersedes(known) => return PeerMergeOutcome::Older,
            _ => {}
        }

        let ended = departure.version();
        self.departed = Some(departure);
        self.entry.take_if(|entry| entry.update_version() <= ended);
        self.beat.take_if(|beat| beat.version() <= ended);
        PeerMergeOutcome::New
    }

    /// Returns true if the heartbeat names a record version that this node lacks.
    pub(super) fn is_missing(&self) -> bool {
        match (&self.beat, &self.entry) {
            (Some(beat), Some(entry)) => beat.version() > entry.update_version(),
            (Some(_), None) => true,
            (None, _) => false,
        }
    }

    /// Returns the update not yet gossiped and marks it as gossiped. A heartbeat counts if it is
    /// more than `step` later than the last one.
    pub(super) fn take_news(&mut self, now: u64, rules: &Rules, step: u64) -> Option<News> {
        let known = GossipedState {
            entry: self.entry.as_ref().map(SignedPeerEntry::digest),
            departed: self.departed.clone(),
            version: self.beat.as_ref().map(Beat::version).unwrap_or_default(),
            alive_at: self.alive_at(),
            interval: self.beat.as_ref().map_or(0, Beat::interval),
        };

        let gossiped = &self.gossiped;
        let news = if (known.entry, &known.departed) != (gossiped.entry, &gossiped.departed) {
            News::Record
        } else if known.version > gossiped.version
            || known.alive_at > gossiped.alive_at.saturating_add(step)
            || has_outgrown(known.interval, gossiped.interval, rules)
        {
            News::Beat
        } else {
            return None;
        };

        self.gossiped = known;
        self.spent_until = self.spent_until(now, rules).saturating_add(rules.gossip_pause());
        Some(news)
    }

    /// Returns true if the rate limit allows gossip about this peer.
    pub(super) fn may_gossip(&self, now: u64, rules: &Rules) -> bool {
        let ahead = self.spent_until(now, rules) - now;
        ahead <= rules.gossip_pause() * (GOSSIP_BURST - 1)
    }

    fn spent_until(&self, now: u64, rules: &Rules) -> u64 {
        let latest = now.saturating_add(rules.gossip_pause() * GOSSIP_BURST);
        // A date beyond `latest` means that the clock was set back.
        if self.spent_until > latest { now } else { self.spent_until.max(now) }
    }

    /// The size of the record, encoded, with the tickets that are attached to it.
    pub(super) fn entry_bytes(&self) -> usize {
        self.entry.as_ref().map_or(0, SignedPeerEntry::encoded_len)
    }

    /// Returns the date of the peer's last heartbeat or record change, by its own clock.
    pub(super) fn alive_at(&self) -> u64 {
        let updated = self.entry.as_ref().map_or(0, |entry| entry.update_version().update());
        let beat = self.beat.as_ref().map_or(0, Beat::time);
        max(updated, beat)
    }

    /// Drops expired data. Returns the next expiry, or `None` if nothing is left.
    pub(super) fn expire(&mut self, now: u64, rules: &Rules, size: usize) -> Option<u64> {
        self.forget_after(rules.latest(now));
        if self.silent_at(rules, size) < now {
            self.entry = None;
            self.beat = None;
        }
        let memory = rules.memory(size);
        self.departed.take_if(|departed| departed.time().saturating_add(memory) < now);
        self.deadline(rules, size)
    }

    /// Returns the date at which the peer is purged unless it sends an update.
    pub(super) fn silent_at(&self, rules: &Rules, size: usize) -> u64 {
        let interval = self.beat.as_ref().map_or(0, Beat::interval);
        self.alive_at().saturating_add(rules.patience(interval, size))
    }

    pub(super) fn heartbeat_due_at(&self, rules: &Rules, size: usize) -> u64 {
        let interval = self.beat.as_ref().map_or(span_micros(rules.interval(size)), Beat::interval);
        self.heard_at.saturating_add(interval).saturating_add(interval / 2)
    }

    /// Returns the date of the next expiry.
    pub(super) fn deadline(&self, rules: &Rules, size: usize) -> Option<u64> {
        let silent =
            (self.entry.is_some() || self.beat.is_some()).then(|| self.silent_at(rules, size));
        let memory = rules.memory(size);
        let forget = self.departed.as_ref().map(|departed| departed.time().saturating_add(memory));
        [silent, forget].into_iter().flatten().min()
    }
}
