//! The inputs and outputs of the catalog's state machine.

use std::cmp::max;

use super::rules::Rules;
use crate::{
    discovery::{
        beat::{Beat, Departure},
        entry::{PeerEntry, SignedPeerEntry},
        event::Event,
        refusal::Refusal,
        version::PeerEntryVersion,
    },
    id::PeerId,
};

/// A verified update about a peer.
#[derive(Clone, Debug)]
pub(crate) enum PeerUpdate {
    /// A record, with the heartbeat that came with it.
    Entry(SignedPeerEntry),
    Beat(Beat),
    Departure(Departure),
}

impl PeerUpdate {
    pub(crate) fn peer(&self) -> &PeerId {
        match self {
            Self::Entry(entry) => entry.id(),
            Self::Beat(beat) => beat.peer(),
            Self::Departure(departure) => departure.peer(),
        }
    }

    pub(super) fn version(&self) -> PeerEntryVersion {
        match self {
            Self::Entry(entry) => {
                let of_beat = entry.beat().map(Beat::version).unwrap_or_default();
                max(entry.update_version(), of_beat)
            }
            Self::Beat(beat) => beat.version(),
            Self::Departure(departure) => departure.version(),
        }
    }

    /// The latest date in it, in microseconds since 1970.
    pub(crate) fn latest_date(&self) -> u64 {
        let version = self.version();
        let dated = match self {
            Self::Entry(entry) => entry.beat().map_or(0, Beat::time),
            Self::Beat(beat) => beat.time(),
            Self::Departure(departure) => departure.time(),
        };
        max(dated, max(version.start(), version.update()))
    }

    /// Refuses what is dated in the future, or more than `purge_after` ago.
    pub(super) fn check_dates(&self, now: u64, rules: &Rules, size: usize) -> Result<(), Refusal> {
        let interval = |beat: Option<&Beat>| beat.map_or(0, Beat::interval);
        let (alive, patience) = match self {
            Self::Entry(entry) => {
                let alive =
                    max(entry.update_version().update(), entry.beat().map_or(0, Beat::time));
                (alive, rules.patience(interval(entry.beat()), size))
            }
            Self::Beat(beat) => (beat.time(), rules.patience(interval(Some(beat)), size)),
            Self::Departure(departure) => (departure.time(), rules.memory(size)),
        };

        if self.latest_date() > rules.latest(now) {
            Err(Refusal::Future)
        } else if alive.saturating_add(patience) < now {
            Err(Refusal::Stale)
        } else {
            Ok(())
        }
    }
}

/// Facts that raise an update's priority in a full catalog.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct RetentionHints {
    /// The peer sent the update itself.
    pub(crate) is_met: bool,
    /// The gate would admit the peer.
    pub(crate) is_admitted: bool,
}

/// The outcome of merging an accepted update.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum CatalogMergeOutcome {
    /// Something new.
    New,
    /// Nothing new.
    Known,
    /// A heartbeat that names a version of the record that is missing.
    Missing(PeerId),
}

/// The effects of a catalog change, for the caller to carry out.
#[derive(Debug, Default)]
pub(crate) struct Effects {
    pub(crate) events: Vec<Event>,
    pub(crate) changes: Vec<CatalogChange>,
    /// Peers that the gate must validate; see [`super::CatalogState::apply_verdict`].
    pub(crate) to_validate: Vec<PeerId>,
    /// The start of a run that signed, with this node's key, a newer version than this node's own.
    pub(crate) newer_self: Option<u64>,
}

/// A peer's record before and after.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct CatalogChange {
    pub(crate) peer: PeerId,
    pub(crate) old: Option<PeerEntry>,
    pub(crate) new: Option<PeerEntry>,
    /// True if the peer must not be used because its round-trip time exceeds `max_rtt`.
    pub(crate) hidden: bool,
    /// True if the change is to the round-trip time.
    pub(crate) measured: bool,
}
