//! Tracks a caller's eligible handlers, and chooses the next one to call.

use std::{
    cmp::Reverse,
    collections::BTreeMap,
    mem::DropGuard,
    sync::{
        Arc,
        atomic::{AtomicU32, Ordering},
    },
    time::Duration,
};

use futures::stream::{self, StreamExt};
use tokio::sync::watch;

use crate::{
    discovery::{Discovery, PeerDelta, PeerDeltas, PeerEntry, PeerInfo, credential::Expiration},
    eligibility::{Preferences, Require, Requirements, ReviewTimer, Roster},
    functions::contract::Validators,
    id::PeerId,
    system::{random::Random, tasks::Tasks},
};

/// A handler counts as equal to the quickest if its expected latency is within this factor.
const AS_QUICK: f64 = 1.5;
/// A margin added to each round trip, since those within a machine vary randomly.
const NOISE: Duration = Duration::from_millis(1);
/// The number of peers probed at once; the rest wait.
const MEASURED_TOGETHER: usize = 16;
/// The round trip to a peer that was never measured.
const UNKNOWN: Duration = Duration::from_secs(1);

/// A peer that serves the function and satisfies the caller's conditions.
#[derive(Clone, Debug)]
pub(in crate::functions) struct HandlerCandidate {
    pub(in crate::functions) entry: PeerEntry,
    /// The peer's rank by preferences; lower is better.
    pub(super) rank: usize,
    /// False for this node while it is only the last of several choices.
    pub(super) is_listed: bool,
    /// The least latency of a response; with `Spread`, the same for all.
    distance: Duration,
    /// The number of this caller's calls in flight.
    calls: Arc<AtomicU32>,
}

impl HandlerCandidate {
    /// Creates a candidate that the catalog does not list.
    pub(super) fn last_choice(entry: PeerEntry) -> Self {
        Self { entry, rank: usize::MAX, is_listed: false, distance: NOISE, calls: Arc::default() }
    }

    pub(super) fn begin(&self) -> impl Drop {
        self.calls.fetch_add(1, Ordering::Relaxed);
        DropGuard::new(&self.calls, |calls| {
            calls.fetch_sub(1, Ordering::Relaxed);
        })
    }

    /// The expected latency of a response.
    ///
    /// Each call in flight adds a round trip. So a dead peer soon stops getting calls, long before
    /// its connection times out.
    fn expected(&self) -> Duration {
        let calls = self.calls.load(Ordering::Relaxed);
        self.distance.saturating_mul(calls.saturating_add(1))
    }
}

/// Chooses the next handler: one that has the best tags, and about the lowest
/// expected latency. Among several it takes the better of two random draws, which spreads the load
/// without knowing what other callers have sent.
pub(in crate::functions) fn choose<'a>(
    candidates: impl Iterator<Item = &'a HandlerCandidate> + Clone,
    random: &Random,
) -> Option<&'a HandlerCandidate> {
    let scored = candidates.clone().map(|handler| ((handler.rank, handler.expected()), handler));
    let ((rank, expected), best) = scored.min_by_key(|(score, _)| *score)?;
    let limit = expected.mul_f64(AS_QUICK);

    // Other calls start and end meanwhile, so each pass may yield a different set, even an empty
    // one.
    let quick = candidates.filter(|handler| handler.rank == rank && handler.expected() <= limit);
    let count = quick.clone().count();
    if count <= 1 {
        return Some(best);
    }

    let drawn = || quick.clone().nth(random.below(count)).unwrap_or(best);
    let one = drawn();
    let other = drawn();
    Some(if other.expected() < one.expected() { other } else { one })
}

/// A caller's requirements and preferences for handlers.
pub(in crate::functions) struct HandlerRequirements {
    pub(in crate::functions) name: Arc<str>,
    pub(in crate::functions) require: Vec<Require>,
    pub(in crate::functions) validators: Validators,
    pub(in crate::functions) preferences: Preferences,
}

/// Keeps the list of those that serve a function and satisfy a caller's conditions.
pub(in crate::functions) struct HandlerTracker {
    pub(in crate::functions) conditions: HandlerRequirements,
    pub(in crate::functions) discovery: Discovery,
    pub(in crate::functions) tasks: Tasks,
    pub(in crate::functions) deltas: PeerDeltas,
    pub(in crate::functions) roster: Roster,
    /// While there are more candidates, none is probed.
    pub(in crate::functions) max_probed: usize,
    pub(in crate::functions) candidates: watch::Sender<Vec<HandlerCandidate>>,
}

impl HandlerTracker {
    /// Runs until the caller has gone.
    pub(in crate::functions) async fn run(mut self) {
        let mut serving: BTreeMap<PeerId, PeerEntry> = BTreeMap::new();
        let mut granted: BTreeMap<PeerId, Expiration> = BTreeMap::new();
        loop {
            let earliest = granted.values().copied().min();
            // A verdict can change by a date in a ticket, or by a key that is added or revoked.
            let may_change =
                granted.len() < serving.len() || !self.conditions.validators.is_empty();
            // Every event checks all handlers, so the interval starts anew.
            let mut reviews = ReviewTimer::default();

            tokio::select! {
                deltas = self.deltas.next() => {
                    let Some(deltas) = deltas else { return };
                    for delta in deltas {
                        match delta {
                            PeerDelta::Added(entry) | PeerDelta::Updated(entry) => {
                                serving.insert(*entry.id(), entry);
                            }
                            PeerDelta::Removed(peer) => drop(serving.remove(&peer)),
                        }
                    }
                }
                _ = reviews.tick(earliest, may_change, || self.discovery.date()) => {}
                () = self.candidates.closed() => return,
            }

            granted = serving
                .iter()
                .filter_map(|(peer, entry)| {
                    let until = self.authorize(entry, granted.get(peer).copied())?;
                    Some((*peer, until))
                })
                .collect();
            let fit = serving.values().filter(|entry| granted.contains_key(entry.id()));
            let fit: Vec<PeerEntry> = fit.cloned().collect();
            self.measure(&fit);

            // Publish the candidates first, so that a task woken by the roster finds them.
            self.publish(&fit);
            let listed = fit.iter().filter(|entry| self.is_listed(entry, &fit));
            self.roster.publish(listed.cloned().collect());
        }
    }

    /// Probes the round trips of new candidates. The results arrive as peer updates.
    fn measure(&self, entries: &[PeerEntry]) {
        if entries.len() > self.max_probed {
            return;
        }

        let known = self.candidates.borrow();
        let is_new = |entry: &&PeerEntry| {
            self.discovery.reported_rtt(entry.id()).is_none()
                && (known.len() > self.max_probed
                    || known.iter().all(|known| known.entry.id() != entry.id()))
        };

        // The oldest records are those of killed nodes, whose probes would hold up the others.
        let mut new = Vec::from_iter(entries.iter().filter(is_new));
        new.sort_by_key(|entry| Reverse(entry.updated_at()));
        let new = Vec::from_iter(new.into_iter().map(|entry| entry.address().clone()));

        let discovery = self.discovery.clone();
        if !new.is_empty() && !self.conditions.preferences.is_spread() {
            self.tasks.spawn("functions.measure", async move {
                let probe = |address| discovery.probe(address);
                stream::iter(new).for_each_concurrent(MEASURED_TOGETHER, probe).await;
            });
        }
    }

    /// A program that counts its handlers counts peers, so this node stands in only for none.
    fn is_listed(&self, entry: &PeerEntry, all: &[PeerEntry]) -> bool {
        all.len() == 1 || !self.conditions.preferences.is_last_choice(entry.id())
    }

    fn publish(&self, entries: &[PeerEntry]) {
        let calls: BTreeMap<PeerId, _> = {
            let known = self.candidates.borrow();
            known.iter().map(|handler| (*handler.entry.id(), handler.calls.clone())).collect()
        };

        let preferences = &self.conditions.preferences;
        let candidates = entries.iter().map(|entry| HandlerCandidate {
            entry: entry.clone(),
            rank: preferences.rank(entry),
            is_listed: self.is_listed(entry, entries),
            distance: match preferences.is_spread() {
                true => NOISE,
                false => self.discovery.reported_rtt(entry.id()).unwrap_or(UNKNOWN) + NOISE,
            },
            calls: calls.get(entry.id()).cloned().unwrap_or_default(),
        });
        self.candidates.send_replace(candidates.collect());
    }

    /// Returns when a handler's access expires; `None` if it is not eligible.
    fn authorize(&self, entry: &PeerEntry, held: Option<Expiration>) -> Option<Expiration> {
        let Self { conditions, discovery, .. } = self;
        let HandlerRequirements { name, require, validators, .. } = conditions;
        if discovery.is_too_far(entry.id()) {
            return None;
        }

        let peer = PeerInfo::new(entry.clone(), discovery.reported_rtt(entry.id()));
        Requirements { name, require, validators }.authorize(&peer, held, discovery).ok()
    }
}

impl Drop for HandlerTracker {
    fn drop(&mut self) {
        self.roster.close();
    }
}

#[cfg(test)]
mod tests {
    use iroh::SecretKey;

    use super::*;

    fn candidates<const N: usize>(distances_ms: [u64; N]) -> [HandlerCandidate; N] {
        let mut seed = 0;
        distances_ms.map(|distance_ms| {
            seed += 1;
            HandlerCandidate {
                entry: PeerEntry::new("net", SecretKey::from_bytes(&[seed; 32]).public()),
                rank: 0,
                is_listed: true,
                distance: Duration::from_millis(distance_ms),
                calls: Arc::default(),
            }
        })
    }

    /// Counts how often each is chosen in 100 draws.
    fn counts<const N: usize>(candidates: &[HandlerCandidate; N]) -> [usize; N] {
        let random = Random::from_seed(1);
        let mut counts = [0; N];
        for _ in 0..100 {
            let chosen = choose(candidates.iter(), &random).unwrap();
            let at = candidates.iter().position(|handler| handler.entry == chosen.entry).unwrap();
            counts[at] += 1;
        }
        counts
    }

    #[test]
    fn calls_go_to_the_nearest_and_are_spread_over_those_that_are_as_near() {
        assert_eq!(counts(&candidates([50, 5, 1000])), [0, 100, 0]);
        let [a, b, c] = counts(&candidates([70, 40, 45]));
        assert!(a == 0 && b > 20 && c > 20, "{a} {b} {c}");
        assert!(counts(&candidates([1, 1, 1, 1])).iter().all(|count| *count > 10));
        assert!(choose([].iter(), &Random::from_seed(1)).is_none());
    }

    #[test]
    fn a_preferred_tag_counts_more_than_the_distance() {
        let mut all = candidates([100, 5, 5]);
        all[1].rank = 1;
        all[2].rank = 1;
        assert_eq!(counts(&all), [100, 0, 0]);
    }

    #[test]
    fn unresponsive_handler_soon_gets_no_calls() {
        let peers = candidates([5, 50]);
        let random = Random::from_seed(1);
        let mut unanswered = Vec::new();
        for _ in 0..100 {
            let chosen = choose(peers.iter(), &random).unwrap();
            if chosen.entry == peers[0].entry {
                unanswered.push(peers[0].begin());
            }
        }
        assert!((6..16).contains(&unanswered.len()), "{}", unanswered.len());
        drop(unanswered);
        assert_eq!(peers[0].calls.load(Ordering::Relaxed), 0);
    }

    #[test]
    fn choice_succeeds_while_other_calls_begin() {
        let peers = candidates([5, 5]);
        let random = Random::from_seed(1);
        // Ten calls to a peer begin whenever it is looked at.
        let busy =
            peers.iter().inspect(|peer| (0..10).for_each(|_| std::mem::forget(peer.begin())));
        assert!(choose(busy, &random).is_some());
    }
}
