//! The peers that sources have found. They are stored and dialled separately for each source, so a
//! hostile or flooding source cannot crowd out the others.

use std::collections::{BTreeMap, HashMap};

use iroh::EndpointAddr;

use crate::{
    discovery::{catalog::Catalog, gossip::Neighbors},
    id::PeerId,
    system::random::Random,
};

pub(in crate::discovery) type SourceName = &'static str;

/// The neighbour count below which a newly found peer is dialled at once.
const FIRST_NEIGHBORS: usize = 2;
/// The most addresses kept for one source. Beyond it, a random one is dropped.
const MAX_CANDIDATES: usize = 512;
/// The most concurrent dials for one source. Further peers wait.
const MAX_CONTACTS: usize = 2;
/// The number of consecutive failed dials after which a peer is forgotten, until a source finds it
/// again.
const MAX_FAILURES: u32 = 3;

/// The addresses found by each source, and the dials in progress.
#[derive(Debug, Default)]
pub(super) struct Candidates {
    found: BTreeMap<SourceName, BTreeMap<PeerId, DialCandidate>>,
    /// The source that each dial is charged to; `None` for a previously known peer.
    contacting: HashMap<PeerId, Option<SourceName>>,
}

#[derive(Debug)]
struct DialCandidate {
    address: EndpointAddr,
    failures: u32,
}

impl Candidates {
    /// Adds a peer that a source found. Returns its address if it must be dialled at once.
    pub(super) fn on_found(
        &mut self,
        source: SourceName,
        address: EndpointAddr,
        neighbors: &Neighbors,
        random: &Random,
    ) -> Option<EndpointAddr> {
        self.add(source, address.clone(), random);
        // The first neighbours lead to more.
        let is_needed = neighbors.count() + self.contacts(source) < FIRST_NEIGHBORS;
        (is_needed && self.begin_dial(address.id, Some(source), neighbors)).then_some(address)
    }

    /// Returns the addresses to dial: for each source, one peer that is not in the catalog.
    pub(super) fn dial_unknown(
        &mut self,
        catalog: &Catalog,
        neighbors: &Neighbors,
        random: &Random,
    ) -> Vec<EndpointAddr> {
        let mut dials = Vec::new();
        for source in self.found.keys().copied().collect::<Vec<_>>() {
            if self.has_capacity(source)
                && let Some(address) = self.pick(source, |peer| catalog.get(peer).is_none(), random)
                && self.begin_dial(address.id, Some(source), neighbors)
            {
                dials.push(address);
            }
        }
        dials
    }

    /// Registers a dial, charged to `source`. Returns false if the peer is a neighbour or is being
    /// dialled already.
    pub(super) fn begin_dial(
        &mut self,
        peer: PeerId,
        source: Option<SourceName>,
        neighbors: &Neighbors,
    ) -> bool {
        !neighbors.contains(&peer) && self.begin(peer, source)
    }

    /// Adds a peer that a source found. At the limit, another peer of that source is dropped.
    fn add(&mut self, source: SourceName, address: EndpointAddr, random: &Random) {
        let found = self.found.entry(source).or_default();
        let peer = address.id;
        if found.get(&peer).is_some_and(|known| known.address == address) {
            return;
        }

        // Drop a random one: a peer could choose its id to exploit any fixed order.
        if found.len() >= MAX_CANDIDATES
            && !found.contains_key(&peer)
            && let Some(any) = found.keys().nth(random.below(found.len())).copied()
        {
            found.remove(&any);
        }
        found.insert(peer, DialCandidate { address, failures: 0 });
    }

    /// Picks a random wanted peer of a source, among those with the fewest failures.
    fn pick(
        &self,
        source: SourceName,
        is_wanted: impl Fn(&PeerId) -> bool,
        random: &Random,
    ) -> Option<EndpointAddr> {
        let found = self.found.get(source)?;
        let wanted = found
            .iter()
            .filter(|(peer, _)| !self.contacting.contains_key(*peer) && is_wanted(peer))
            .map(|(_, candidate)| candidate);
        let wanted: Vec<_> = wanted.collect();

        let least = wanted.iter().map(|candidate| candidate.failures).min()?;
        let best: Vec<_> = wanted.iter().filter(|one| one.failures == least).collect();
        best.get(random.below(best.len())).map(|candidate| candidate.address.clone())
    }

    /// Returns the number of dials in progress for a source.
    fn contacts(&self, source: SourceName) -> usize {
        self.contacting.values().filter(|by| **by == Some(source)).count()
    }

    /// Returns true if a source may start another dial.
    fn has_capacity(&self, source: SourceName) -> bool {
        self.contacts(source) < MAX_CONTACTS
    }

    /// A peer is about to be contacted; false if it is being contacted already.
    fn begin(&mut self, peer: PeerId, source: Option<SourceName>) -> bool {
        let is_new = !self.contacting.contains_key(&peer);
        if is_new {
            self.contacting.insert(peer, source);
        }
        is_new
    }

    /// A peer was contacted.
    pub(super) fn reached(&mut self, peer: &PeerId) {
        self.contacting.remove(peer);
        for candidate in self.found.values_mut().filter_map(|found| found.get_mut(peer)) {
            candidate.failures = 0;
        }
    }

    /// A peer could not be contacted.
    pub(super) fn failed(&mut self, peer: &PeerId) {
        self.contacting.remove(peer);
        for found in self.found.values_mut() {
            if let Some(candidate) = found.get_mut(peer) {
                candidate.failures += 1;
                if candidate.failures >= MAX_FAILURES {
                    found.remove(peer);
                }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use iroh::SecretKey;

    use super::*;

    fn address(seed: u16) -> EndpointAddr {
        let mut key = [1; 32];
        key[..2].copy_from_slice(&seed.to_le_bytes());
        SecretKey::from_bytes(&key).public().into()
    }

    #[test]
    fn flooding_source_evicts_only_its_own_candidates() {
        let (mut candidates, random) = (Candidates::default(), Random::from_seed(1));
        candidates.add("quiet", address(0), &random);
        for seed in 1..=2 * MAX_CANDIDATES as u16 {
            candidates.add("loud", address(seed), &random);
        }
        assert_eq!(candidates.found["loud"].len(), MAX_CANDIDATES);
        assert_eq!(candidates.found["quiet"].len(), 1);
        // The newest is no safer than the oldest, and the lowest id than the highest.
        let early = (1..=MAX_CANDIDATES as u16)
            .filter(|seed| candidates.found["loud"].contains_key(&address(*seed).id));
        assert!(early.count() > MAX_CANDIDATES / 5);
    }

    #[test]
    fn each_source_has_contacts_of_its_own() {
        let mut candidates = Candidates::default();
        for seed in 0..MAX_CONTACTS as u16 {
            assert!(candidates.has_capacity("loud"));
            assert!(candidates.begin(address(seed).id, Some("loud")));
        }
        assert!(!candidates.has_capacity("loud"));
        assert!(candidates.has_capacity("quiet"));
        assert!(!candidates.begin(address(0).id, Some("quiet")), "it is being contacted already");
        candidates.failed(&address(0).id);
        assert!(candidates.has_capacity("loud"));
    }

    #[test]
    fn failing_candidate_is_tried_last_then_dropped() {
        let (mut candidates, random) = (Candidates::default(), Random::from_seed(1));
        candidates.add("a", address(1), &random);
        candidates.add("a", address(2), &random);
        let pick = |candidates: &Candidates| candidates.pick("a", |_| true, &random);
        candidates.failed(&address(1).id);
        assert_eq!(pick(&candidates), Some(address(2)));
        candidates.failed(&address(2).id);
        candidates.failed(&address(2).id);
        assert_eq!(pick(&candidates), Some(address(1)));
        candidates.reached(&address(2).id);
        assert_eq!(pick(&candidates), Some(address(2)));
        (0..MAX_FAILURES).for_each(|_| candidates.failed(&address(2).id));
        assert_eq!(candidates.found["a"].len(), 1);
        assert_eq!(candidates.pick("a", |peer| *peer != address(1).id, &random), None);
    }
}
