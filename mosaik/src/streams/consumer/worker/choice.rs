//! Selects the producer for a consumer with preferences. It does no I/O.
//!
//! A consumer switches to a producer with a preferred tag at once, but to a nearer one only after a
//! delay, so that it does not flap between two at a similar distance.

use std::{collections::BTreeMap, time::Duration};

use tokio::time::Instant;

use crate::{
    discovery::PeerEntry,
    eligibility::Preferences,
    id::{PeerId, UniqueId},
};

/// A producer counts as nearer only if its round trip is at most this fraction of the current
/// one's.
const NEARER: f64 = 0.7;
/// The smallest difference in round trips that counts; those within a machine vary randomly.
const NOISE: Duration = Duration::from_millis(2);
/// The time that another producer must stay nearer before the consumer switches.
const STEADY: Duration = Duration::from_secs(10);
/// The time for which a producer is avoided after a refusal or a failed dial.
const AVOIDED: Duration = Duration::from_secs(30);
/// The round trip assumed for a producer that was never measured.
const UNKNOWN: Duration = Duration::from_secs(1);

#[derive(Debug)]
pub(super) struct Choice {
    preferences: Preferences,
    /// The hash seed by which consumers spread over producers without coordination.
    consumer: UniqueId,
    producers: BTreeMap<PeerId, ProducerCandidate>,
    /// A producer better than the current one, and the time since which it has been.
    better: Option<(PeerId, Instant)>,
    /// The preferred producer being dialled; the consumer switches once it is reached.
    dialling: Option<PeerId>,
}

#[derive(Debug)]
struct ProducerCandidate {
    entry: PeerEntry,
    /// The peer's rank by preferred tags; lower is better.
    rank: usize,
    /// The round-trip time; with `Spread`, a hash of consumer and producer instead.
    distance: Duration,
    avoided_until: Option<Instant>,
}

impl Choice {
    pub(super) fn new(preferences: Preferences, consumer: UniqueId) -> Self {
        Self { preferences, consumer, producers: BTreeMap::new(), better: None, dialling: None }
    }

    /// Adds or updates an eligible producer.
    pub(super) fn insert(&mut self, entry: PeerEntry, rtt: Option<Duration>) {
        let peer = *entry.id();
        let rank = self.preferences.rank(&entry);
        let distance = match self.preferences.is_spread() {
            true => {
                let [a, b, c, d, ..] = *self.consumer.derive(peer.as_bytes()).as_bytes();
                Duration::from_millis(u32::from_be_bytes([a, b, c, d]).into())
            }
            false => rtt.unwrap_or(UNKNOWN),
        };

        let avoided_until = self.producers.get(&peer).and_then(|known| known.avoided_until);
        self.producers.insert(peer, ProducerCandidate { entry, rank, distance, avoided_until });
    }

    /// The record of an eligible producer.
    pub(super) fn entry(&self, peer: &PeerId) -> Option<PeerEntry> {
        self.producers.get(peer).map(|known| known.entry.clone())
    }

    /// Removes a producer that has left or is not eligible.
    pub(super) fn forget(&mut self, peer: &PeerId) {
        self.producers.remove(peer);
    }

    /// Avoids a producer that has refused this consumer or could not be reached.
    pub(super) fn avoid(&mut self, peer: &PeerId, now: Instant) {
        if let Some(producer) = self.producers.get_mut(peer) {
            producer.avoided_until = Some(now + AVOIDED);
        }
    }

    /// Records the dial of a preferred producer. Returns false if it is being dialled already.
    pub(super) fn begin_dial(&mut self, peer: PeerId) -> bool {
        self.dialling.replace(peer) != Some(peer)
    }

    pub(super) fn end_dial(&mut self, peer: &PeerId) {
        self.dialling.take_if(|dialling| dialling == peer);
    }

    /// Returns the producer to follow, given the current one.
    pub(super) fn choose(&mut self, followed: Option<&PeerId>, now: Instant) -> Option<PeerEntry> {
        for producer in self.producers.values_mut() {
            producer.avoided_until.take_if(|until| *until <= now);
        }

        let is_avoided = |producer: &ProducerCandidate| producer.avoided_until.is_some();
        let order = |producer: &&ProducerCandidate| {
            (is_avoided(producer), producer.rank, producer.distance, *producer.entry.id())
        };
        let Some(best) = self.producers.values().min_by_key(order) else {
            self.better = None;
            return None;
        };

        let peer = *best.entry.id();
        let followed = followed.and_then(|followed| self.producers.get(followed));
        let Some(followed) = followed.filter(|followed| followed.entry.id() != &peer) else {
            self.better = None;
            return Some(best.entry.clone());
        };

        let is_other = (is_avoided(followed), followed.rank) > (is_avoided(best), best.rank);
        let is_nearer = match self.preferences.is_spread() {
            true => true,
            false => {
                best.distance <= followed.distance.mul_f64(NEARER)
                    && best.distance + NOISE <= followed.distance
            }
        };

        let since = match self.better {
            Some((better, since)) if better == peer => since,
            _ => now,
        };
        let is_steady = is_nearer && now >= since + STEADY;
        self.better = (is_nearer && !is_other && !is_steady).then_some((peer, since));
        Some(if is_other || is_steady { best.entry.clone() } else { followed.entry.clone() })
    }

    /// The next time at which the choice can change without new input.
    pub(super) fn next_choice(&self) -> Option<Instant> {
        let avoided = self.producers.values().filter_map(|producer| producer.avoided_until);
        self.better.map(|(_, since)| since + STEADY).into_iter().chain(avoided).min()
    }
}

#[cfg(test)]
mod tests {
    use iroh::SecretKey;

    use super::*;
    use crate::{eligibility::Preference, id::Tag};

    fn peer(seed: u8) -> PeerEntry {
        PeerEntry::new("net", SecretKey::from_bytes(&[seed; 32]).public())
    }

    fn choice(preference: Preference) -> Choice {
        let mut preferences = Preferences::default();
        preferences.add(preference);
        Choice::new(preferences, "consumer".into())
    }

    fn ms(millis: u64) -> Option<Duration> {
        Some(Duration::from_millis(millis))
    }

    #[test]
    fn switches_to_a_nearer_producer_after_a_delay_and_not_between_equals() {
        let [a, b] = [peer(1), peer(2)];
        let mut choice = choice(Preference::Nearest);
        let start = Instant::now();
        assert_eq!(choice.choose(None, start), None);
        choice.insert(a.clone(), ms(40));
        assert_eq!(choice.choose(None, start), Some(a.clone()));
        choice.insert(b.clone(), ms(35));
        assert_eq!(choice.choose(Some(a.id()), start), Some(a.clone()));
        assert_eq!(choice.next_choice(), None, "it is about as near");
        choice.insert(b.clone(), ms(5));
        assert_eq!(choice.choose(Some(a.id()), start), Some(a.clone()));
        let steady = start + STEADY;
        assert_eq!(choice.next_choice(), Some(steady));
        // It was farther in between.
        choice.insert(b.clone(), ms(50));
        choice.choose(Some(a.id()), start + STEADY / 2);
        choice.insert(b.clone(), ms(5));
        assert_eq!(choice.choose(Some(a.id()), steady), Some(a.clone()));
        assert_eq!(choice.choose(Some(a.id()), steady + STEADY), Some(b.clone()));
        assert_eq!(choice.choose(Some(b.id()), steady + STEADY), Some(b.clone()));
        // Both go while one is about to be left.
        choice.insert(a.clone(), ms(1));
        choice.choose(Some(b.id()), steady + STEADY);
        assert!(choice.next_choice().is_some());
        [a.id(), b.id()].into_iter().for_each(|peer| choice.forget(peer));
        assert_eq!(choice.choose(Some(b.id()), steady + STEADY), None);
        assert_eq!(choice.next_choice(), None);
    }

    #[test]
    fn preferred_tag_wins_at_once_unless_its_producer_is_avoided() {
        let tag = Tag::from("eu");
        let [a, b] = [peer(1), peer(2).add_tags(tag)];
        let mut choice = choice(Preference::Tag(tag));
        let now = Instant::now();
        choice.insert(a.clone(), ms(1));
        choice.insert(b.clone(), ms(100));
        assert_eq!(choice.choose(Some(a.id()), now), Some(b.clone()));
        choice.avoid(b.id(), now);
        assert_eq!(choice.choose(Some(b.id()), now), Some(a.clone()));
        let later = now + AVOIDED;
        assert_eq!(choice.next_choice(), Some(later));
        assert_eq!(choice.choose(Some(a.id()), later), Some(b.clone()), "it is tried again");
        choice.avoid(a.id(), later);
        choice.avoid(b.id(), later);
        assert_eq!(choice.choose(Some(a.id()), later), Some(b.clone()), "somebody has to be asked");
        choice.forget(b.id());
        assert_eq!(choice.choose(Some(b.id()), later), Some(a));
    }

    #[test]
    fn consumers_spread_themselves() {
        let mut counts = [0; 3];
        for consumer in 0..300_u64 {
            let mut preferences = Preferences::default();
            preferences.add(Preference::Spread);
            let mut choice = Choice::new(preferences, UniqueId::from_u64(consumer));
            (1..4).for_each(|seed| choice.insert(peer(seed), ms(u64::from(seed) * 100)));
            let chosen = choice.choose(None, Instant::now()).unwrap();
            counts[(1..4).position(|seed| peer(seed) == chosen).unwrap()] += 1;
        }
        assert!(counts.iter().all(|count| (70..130).contains(count)), "{counts:?}");
    }
}
