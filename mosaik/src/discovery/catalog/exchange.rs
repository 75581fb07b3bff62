//! Catalog comparison: nodes exchange summaries, then send only the differences.

use std::{
    cmp::{Ordering, Reverse, max},
    collections::{HashMap, HashSet},
};

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use super::{CatalogState, News};
use crate::{
    discovery::{
        beat::{Beat, Departure, Raw},
        entry::{RawEntry, RawPeerId},
        version::PeerEntryVersion,
    },
    id::PeerId,
};

/// The largest total size of a peer's tickets that is forwarded with its record. Beyond it, nodes
/// that need the tickets fetch them from the peer.
const MAX_PASSED_ON_BYTES: usize = 4 * 1024;

/// One node's knowledge of one peer, summarised in about 60 bytes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Summary {
    pub(crate) peer: RawPeerId,
    version: PeerEntryVersion,
    /// The date of the last heartbeat, 0 without one.
    beat: u64,
    /// The peer has departed at this version.
    departed: bool,
}

/// A request for the other side's newer data about a peer.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Want {
    pub(crate) peer: RawPeerId,
    /// The version that the requester has.
    pub(crate) version: Option<PeerEntryVersion>,
}

/// An unverified update about a peer: its record, a heartbeat or its departure.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) enum SyncItem {
    Entry(RawEntry),
    Beat(Raw<Beat>),
    Departure(Raw<Departure>),
}

impl SyncItem {
    /// Returns the peer that the update claims to be about.
    pub(crate) fn peer(&self) -> Option<RawPeerId> {
        match self {
            Self::Entry(entry) => entry.peer(),
            Self::Beat(beat) => Some(*beat.record().peer().as_bytes()),
            Self::Departure(departure) => Some(*departure.record().peer().as_bytes()),
        }
    }
}

impl Want {
    /// Keeps the first request for each peer. Returns `None` if there are more requests than
    /// summaries were `offered`.
    pub(crate) fn once_each(mut wants: Vec<Self>, offered: usize) -> Option<Vec<Self>> {
        if wants.len() > offered {
            return None;
        }
        let mut seen = HashSet::new();
        wants.retain(|want| seen.insert(want.peer));
        Some(wants)
    }
}

/// Returns a summary of this node and of each known peer.
pub(crate) fn summaries(state: &CatalogState) -> Vec<Summary> {
    let local = Summary {
        peer: *state.local().id().as_bytes(),
        version: state.local().update_version(),
        beat: state.local().beat().map_or(0, Beat::time),
        departed: false,
    };
    let known = state.known().keys().filter_map(|peer| summary_of(state, peer));
    std::iter::once(local).chain(known).collect()
}

/// Returns one digest for each part of the catalog. Digests are equal where two catalogs hold
/// the same records and departures. Heartbeats are excluded because they change constantly.
pub(crate) fn digests(state: &CatalogState) -> CatalogDigests {
    let mut digests = CatalogDigests::default();
    for summary in summaries(state) {
        let mut hasher = blake3::Hasher::new();
        hasher.update(&summary.peer);
        hasher.update(&summary.version.start().to_le_bytes());
        hasher.update(&summary.version.update().to_le_bytes());
        hasher.update(&[u8::from(summary.departed)]);
        let mut digest = [0; 8];
        hasher.finalize_xof().fill(&mut digest);
        digests.0[part_of(&summary.peer)] ^= u64::from_le_bytes(digest);
    }
    digests
}

/// Returns summaries of the peers in `parts`, and of peers whose heartbeat is overdue, since
/// this node may have missed it.
pub(crate) fn summaries_of_parts(
    state: &CatalogState,
    parts: CatalogParts,
    now: u64,
) -> Vec<Summary> {
    let is_missed = |summary: &Summary| {
        let peer = state.known().get_key_value(&summary.peer);
        peer.is_some_and(|(peer, _)| state.missed_at(peer).is_some_and(|at| at < now))
    };
    let mut summary = summaries(state);
    summary.retain(|summary| parts.contains(&summary.peer) || is_missed(summary));
    summary
}

fn summary_of(state: &CatalogState, peer: &PeerId) -> Option<Summary> {
    let known = state.known().get(peer)?;
    let (version, departed) = match (known.entry(), known.departed_version()) {
        (Some(entry), _) => (entry.update_version(), false),
        (None, Some(version)) => (version, true),
        (None, None) => return None,
    };
    let beat = known.beat().map_or(0, Beat::time);
    Some(Summary { peer: *peer.as_bytes(), version, beat, departed })
}

/// Returns the update to gossip about a peer or this node. For a record too large to gossip,
/// this is its heartbeat, which makes the neighbours fetch the record.
pub(crate) fn gossip_item(state: &CatalogState, peer: &PeerId, news: News) -> Option<SyncItem> {
    let local = state.local();
    let (entry, beat, departure) = match state.known().get(peer) {
        _ if peer == local.id() => (Some(local), local.beat(), None),
        Some(known) => (known.entry(), known.beat(), known.departure()),
        None => return None,
    };

    match (entry.filter(|entry| entry.is_gossiped()), beat, departure) {
        (Some(entry), beat, _) if news == News::Record || beat.is_none() => {
            Some(SyncItem::Entry(entry.clone().with_beat(beat.cloned()).to_raw()))
        }
        (_, Some(beat), _) => Some(SyncItem::Beat(Raw::from(beat.clone()))),
        (_, None, departure) => Some(SyncItem::Departure(Raw::from(departure?.clone()))),
    }
}

/// Compares the catalog with `other`'s summary of `parts`. Returns the updates that `other`
/// lacks and those that this node lacks, each in sending order.
///
/// `other` gets an update about itself only if it is newer than its own version: another node
/// may have its key.
pub(crate) fn compare(
    state: &CatalogState,
    other: &PeerId,
    theirs: &[Summary],
    parts: CatalogParts,
) -> (Vec<Want>, Vec<Want>) {
    let me = state.local().id().as_bytes();
    let other = other.as_bytes();
    let by_peer: HashMap<&RawPeerId, &Summary> =
        theirs.iter().map(|summary| (&summary.peer, summary)).collect();
    let mine = summaries(state);
    let step = state.beat_step();

    let lacking = mine
        .iter()
        .filter(|mine| match by_peer.get(&mine.peer) {
            Some(theirs) if mine.peer == *other => mine.version > theirs.version,
            Some(theirs) => mine.is_ahead_of(theirs, step),
            None => mine.peer != *other && parts.contains(&mine.peer),
        })
        .collect();
    let lacking = newest_first(lacking, &by_peer);

    let mine: HashMap<&RawPeerId, &Summary> =
        mine.iter().map(|summary| (&summary.peer, summary)).collect();
    let wanted = theirs
        .iter()
        .filter(|theirs| match mine.get(&theirs.peer) {
            Some(mine) if mine.peer == *me => theirs.version > mine.version,
            Some(mine) => theirs.is_ahead_of(mine, step),
            None => true,
        })
        .collect();
    let wants = newest_first(wanted, &mine);

    (lacking, wants)
}

/// Returns the smallest update that satisfies a request.
pub(crate) fn wanted_item(state: &CatalogState, want: &Want) -> Option<SyncItem> {
    let me = state.local().id();
    let is_own = want.peer == *me.as_bytes();
    let peer = if is_own { me } else { state.known().get_key_value(&want.peer)?.0 };

    if let Some(record) = state.record(peer) {
        return Some(match record.beat() {
            Some(beat) if Some(record.update_version()) == want.version => {
                SyncItem::Beat(Raw::from(beat.clone()))
            }
            _ if record.held_tickets_bytes() <= MAX_PASSED_ON_BYTES => {
                SyncItem::Entry(record.to_raw_with_tickets())
            }
            _ => SyncItem::Entry(record.to_raw()),
        });
    }

    let departure = state.known().get(peer)?.departure()?;
    Some(SyncItem::Departure(Raw::from(departure.clone())))
}

/// The number of parts of a catalog. Each part is compared by one digest.
const PARTS: usize = 64;

fn part_of(peer: &RawPeerId) -> usize {
    usize::from(peer[0]) % PARTS
}

/// One digest for each part of a catalog.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct CatalogDigests([u64; PARTS]);

impl Default for CatalogDigests {
    fn default() -> Self {
        Self([0; PARTS])
    }
}

impl CatalogDigests {
    pub(crate) fn to_bytes(self) -> Bytes {
        self.0.iter().flat_map(|digest| digest.to_le_bytes()).collect::<Vec<_>>().into()
    }

    pub(crate) fn from_bytes(bytes: &[u8]) -> Option<Self> {
        let (digests, []) = bytes.as_chunks::<8>() else { return None };
        let digests: Vec<_> = digests.iter().map(|digest| u64::from_le_bytes(*digest)).collect();
        Some(Self(digests.try_into().ok()?))
    }

    /// The parts in which two catalogs differ.
    pub(crate) fn differing(&self, other: &Self) -> CatalogParts {
        let differ = (0..PARTS).filter(|part| self.0[*part] != other.0[*part]);
        CatalogParts(differ.fold(0, |parts, part| parts | 1 << part))
    }
}

/// Some parts of a catalog: one bit for each.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct CatalogParts(u64);

impl CatalogParts {
    pub(crate) const ALL: Self = Self(u64::MAX);

    pub(crate) fn is_empty(self) -> bool {
        self.0 == 0
    }

    fn contains(self, peer: &RawPeerId) -> bool {
        self.0 & 1 << part_of(peer) != 0
    }
}

/// Builds requests for the `better` summaries, given the versions `known` to the receiver.
///
/// The most recently alive peers come first: the allowed age of a heartbeat depends on the
/// network's size, which a new node learns as records arrive.
fn newest_first(mut better: Vec<&Summary>, known: &HashMap<&RawPeerId, &Summary>) -> Vec<Want> {
    better.sort_unstable_by_key(|summary| Reverse(summary.alive_at()));
    better
        .iter()
        .map(|summary| Want {
            peer: summary.peer,
            version: known.get(&summary.peer).and_then(|known| known.entry_version()),
        })
        .collect()
}

impl Summary {
    /// Returns the date at which the peer was last known alive, or 0 if it has departed.
    fn alive_at(&self) -> u64 {
        if self.departed { 0 } else { max(self.version.update(), self.beat) }
    }

    /// Returns true if this summary has a newer version or departure than `other`, or a heartbeat
    /// more than `step` later.
    fn is_ahead_of(&self, other: &Self, step: u64) -> bool {
        let rank = |summary: &Self| (summary.version, summary.departed);
        match rank(self).cmp(&rank(other)) {
            Ordering::Equal => self.alive_at() > other.alive_at().saturating_add(step),
            unequal => unequal == Ordering::Greater,
        }
    }

    fn entry_version(&self) -> Option<PeerEntryVersion> {
        (!self.departed).then_some(self.version)
    }
}

#[cfg(any(test, feature = "fuzzing"))]
impl Summary {
    pub(crate) fn sample(peer: PeerId, version: PeerEntryVersion) -> Self {
        Self { peer: *peer.as_bytes(), version, beat: 3, departed: true }
    }
}

#[cfg(any(test, feature = "fuzzing"))]
impl Want {
    pub(crate) fn sample(peer: PeerId, version: PeerEntryVersion) -> Self {
        Self { peer: *peer.as_bytes(), version: Some(version) }
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use iroh::SecretKey;
    use jiff::Timestamp;

    use super::*;
    use crate::{
        discovery::{
            catalog::{CatalogMergeOutcome, Effects, PeerUpdate, Rules},
            samples::made_up_entries,
        },
        id::NetworkId,
        schema,
        system::clock::micros,
    };

    #[test]
    fn the_summary_of_ten_thousand_peers_is_under_a_megabyte() {
        let network = NetworkId::from("large");
        let now: Timestamp = "2026-01-01T00:00:00Z".parse().unwrap();
        let spans = [Duration::from_secs(300), Duration::from_secs(50)];
        let rules = Rules::new(network, spans[0], spans[1]);
        let mut entries = made_up_entries(network, 10_001, now);
        let mut state = CatalogState::new(rules, entries.next().unwrap());
        let date = micros(now);
        for entry in entries {
            let merged = state.merge(PeerUpdate::Entry(entry), date, &mut Effects::default());
            assert_eq!(merged, Ok(CatalogMergeOutcome::New));
        }
        let summary = summaries(&state);
        assert_eq!(summary.len(), 10_001);
        let bytes = schema::encode(&summary).unwrap().len();
        println!("the summary of 10,000 peers takes {bytes} bytes");
        assert!(bytes < 1_000_000, "{bytes}");
        let other = SecretKey::from_bytes(&[1; 32]).public();
        let (lacking, wants) = compare(&state, &other, &summary, CatalogParts::ALL);
        assert!(lacking.is_empty() && wants.is_empty(), "equal catalogs tell each other nothing");
    }

    #[test]
    fn only_the_parts_that_differ_are_compared_peer_by_peer() {
        let network = NetworkId::from("large");
        let now: Timestamp = "2026-01-01T00:00:00Z".parse().unwrap();
        let date = micros(now);
        let spans = [Duration::from_secs(300), Duration::from_secs(50)];
        let entries: Vec<_> = made_up_entries(network, 1002, now).collect();
        let state = |local: usize, known: &[usize]| {
            let rules = Rules::new(network, spans[0], spans[1]);
            let mut state = CatalogState::new(rules, entries[local].clone());
            for index in known {
                let entry = PeerUpdate::Entry(entries[*index].clone());
                state.merge(entry, date, &mut Effects::default()).unwrap();
            }
            state
        };
        let all: Vec<usize> = (2..1002).collect();
        let a = state(0, &[&[1], &all[..]].concat());
        let b = state(1, &[&[0], &all[..]].concat());
        assert!(digests(&a).differing(&digests(&b)).is_empty());
        assert!(summaries_of_parts(&a, CatalogParts(0), date).is_empty());
        let c = state(1, &[&[0], &all[1..]].concat());
        let parts = digests(&a).differing(&digests(&c));
        assert_eq!(parts.0.count_ones(), 1);
        let summary = summaries_of_parts(&a, parts, date);
        assert!(summary.len() < 50, "{}", summary.len());
        let (lacking, wants) = compare(&c, a.local().id(), &summary, parts);
        assert_eq!((lacking.len(), wants.len()), (0, 1));
        assert_eq!(wants[0].peer, *entries[2].id().as_bytes());
        // All are missed when nothing came for two intervals.
        let later = date + 600_000_000;
        assert_eq!(summaries_of_parts(&a, CatalogParts(0), later).len(), 1001);
    }

    #[test]
    fn digests_are_read_as_they_were_written() {
        let digests = CatalogDigests(std::array::from_fn(|part| u64::MAX / (part as u64 + 1)));
        assert_eq!(CatalogDigests::from_bytes(&digests.to_bytes()), Some(digests));
        assert_eq!(CatalogDigests::from_bytes(&digests.to_bytes()[1..]), None);
        assert_eq!(CatalogDigests::from_bytes(&[0; 8]), None);
    }

    #[test]
    fn duplicate_wants_are_served_once() {
        let want = |seed| Want { peer: [seed; 32], version: None };
        let wants = vec![want(1), want(2), want(1), want(1)];
        assert_eq!(Want::once_each(wants.clone(), 4), Some(vec![want(1), want(2)]));
        assert_eq!(Want::once_each(wants, 3), None);
    }
}
