//! Who could serve a function, as one caller sees it, and which of them is asked next.

use std::{
    collections::BTreeMap,
    sync::{
        Arc,
        atomic::{AtomicU32, AtomicU64, Ordering},
    },
    time::Duration,
};

use futures::stream::{self, StreamExt};
use tokio::{sync::watch, time::Instant};

use crate::{
    discovery::{Discovery, PeerDelta, PeerDeltas, PeerEntry, PeerInfo},
    functions::contract::Validators,
    id::PeerId,
    random::Random,
    streams::{
        eligible::{self, Require},
        preference::Preferences,
        when::Roster,
    },
    tasks::Tasks,
    ticket::Expiration,
};

/// A handler is as good as the quickest one if it takes at most so many times as long.
const AS_QUICK: f64 = 1.5;
/// What is added to each round trip: those within a machine differ by chance.
const NOISE: Duration = Duration::from_millis(1);
/// How often those are judged again that do not satisfy a caller's conditions.
const LOOK_AGAIN: Duration = Duration::from_secs(60);
/// So many peers are measured at once.
const MEASURED_TOGETHER: usize = 16;
/// For how long one that was lost, or could not be reached, is asked only if there is nobody else.
const AVOIDED: Duration = Duration::from_secs(30);
/// The round trip to a peer that was never measured.
const UNKNOWN: Duration = Duration::from_secs(1);

/// A peer that serves the function and satisfies the caller's conditions.
#[derive(Clone, Debug)]
pub(super) struct Candidate {
    pub(super) entry: PeerEntry,
    /// How well its tags fit: the less the better.
    rank: usize,
    /// How long a response takes at least; the same for all where distances do not matter.
    distance: Duration,
    state: Arc<State>,
}

/// What a caller has seen of a candidate.
#[derive(Debug)]
struct State {
    /// The calls that are under way there.
    calls: AtomicU32,
    begun: Instant,
    /// From `begun` on; 0 if it is not avoided.
    avoided_until_ms: AtomicU64,
}

impl Default for State {
    fn default() -> Self {
        let (calls, avoided_until_ms) = (AtomicU32::new(0), AtomicU64::new(0));
        Self { calls, begun: Instant::now(), avoided_until_ms }
    }
}

/// A call that is under way, until this is dropped.
pub(super) struct UnderWay<'a>(&'a AtomicU32);

impl Drop for UnderWay<'_> {
    fn drop(&mut self) {
        self.0.fetch_sub(1, Ordering::Relaxed);
    }
}

impl Candidate {
    pub(super) fn begin(&self) -> UnderWay<'_> {
        self.state.calls.fetch_add(1, Ordering::Relaxed);
        UnderWay(&self.state.calls)
    }

    /// It was lost, or could not be reached.
    pub(super) fn avoid(&self) {
        let until = self.state.begun.elapsed() + AVOIDED;
        let until_ms = u64::try_from(until.as_millis()).unwrap_or(u64::MAX);
        self.state.avoided_until_ms.store(until_ms, Ordering::Relaxed);
    }

    /// It has responded.
    pub(super) fn trust(&self) {
        if self.state.avoided_until_ms.load(Ordering::Relaxed) > 0 {
            self.state.avoided_until_ms.store(0, Ordering::Relaxed);
        }
    }

    fn is_avoided(&self) -> bool {
        let until_ms = self.state.avoided_until_ms.load(Ordering::Relaxed);
        until_ms > 0 && self.state.begun.elapsed() < Duration::from_millis(until_ms)
    }

    /// When a response can be expected.
    ///
    /// Each call that is under way makes a peer slower by a round trip. So one that has died, and does not
    /// answer any more, is soon left alone, long before its connection is given up.
    fn expected(&self) -> Duration {
        let calls = self.state.calls.load(Ordering::Relaxed);
        self.distance.saturating_mul(calls.saturating_add(1))
    }
}

/// Chooses whom to ask next, of those who were not lost and whose tags fit best: the one from whom a response can be expected first, or
/// at random another one that is about as quick. Of more than two of these it takes the better of two that it has
/// drawn, which spreads the load as well as if it knew what others have sent.
pub(super) fn choose<'a>(
    candidates: impl Iterator<Item = &'a Candidate> + Clone,
    random: &Random,
) -> Option<&'a Candidate> {
    let judged = candidates.clone().map(|it| (it.is_avoided(), it.rank, it.expected(), it));
    let (is_avoided, rank, expected, best) = judged.min_by_key(|it| (it.0, it.1, it.2))?;
    let limit = expected.mul_f64(AS_QUICK);
    // Other calls begin and end meanwhile: each look may find others quick, even none.
    let quick = candidates
        .filter(|it| it.rank == rank && it.expected() <= limit && it.is_avoided() == is_avoided);
    let count = quick.clone().count();
    if count <= 1 {
        return Some(best);
    }
    let drawn = || quick.clone().nth(random.below(count)).unwrap_or(best);
    let (one, other) = (drawn(), drawn());
    Some(if other.expected() < one.expected() { other } else { one })
}

/// What a caller asks of a handler.
pub(super) struct Conditions {
    pub(super) name: Arc<str>,
    pub(super) require: Vec<Require>,
    pub(super) validators: Validators,
    pub(super) preferences: Preferences,
}

/// Keeps the list of those that serve a function and satisfy a caller's conditions.
pub(super) struct Follower {
    pub(super) conditions: Conditions,
    pub(super) discovery: Discovery,
    pub(super) tasks: Tasks,
    pub(super) deltas: PeerDeltas,
    pub(super) roster: Roster,
    pub(super) candidates: watch::Sender<Vec<Candidate>>,
}

impl Follower {
    /// Runs until the caller has gone.
    pub(super) async fn run(mut self) {
        let mut serving: BTreeMap<PeerId, PeerEntry> = BTreeMap::new();
        let mut granted: BTreeMap<PeerId, Expiration> = BTreeMap::new();
        loop {
            let untils = granted.values().copied();
            let expiry = eligible::next_expiry(untils, self.discovery.date());
            // A verdict can change by a date in a ticket, or by a key that is added or revoked.
            let may_change =
                granted.len() < serving.len() || !self.conditions.validators.is_empty();
            let look_again = may_change.then(|| Instant::now() + LOOK_AGAIN);
            let expiry = expiry.into_iter().chain(look_again).min();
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
                () = eligible::until(expiry) => {}
                () = self.candidates.closed() => return,
            }
            let judged = |(peer, entry): (&PeerId, &PeerEntry)| {
                Some((*peer, self.judge(entry, granted.get(peer).copied())?))
            };
            granted = serving.iter().filter_map(judged).collect();
            let fit = serving.values().filter(|entry| granted.contains_key(entry.id()));
            let fit: Vec<PeerEntry> = fit.cloned().collect();
            self.measure(&fit);
            // Whoever hears that somebody is there finds him.
            self.publish(&fit);
            self.roster.publish(fit);
        }
    }

    /// Learns how far those are who are new; that is told as a change of them.
    fn measure(&self, entries: &[PeerEntry]) {
        let known = self.candidates.borrow();
        let is_new = |entry: &&PeerEntry| {
            self.discovery.told_rtt(entry.id()).is_none()
                && known.iter().all(|known| known.entry.id() != entry.id())
        };
        let new = entries.iter().filter(is_new).map(|entry| entry.address().clone());
        let (new, discovery) = (new.collect::<Vec<_>>(), self.discovery.clone());
        if !new.is_empty() && !self.conditions.preferences.is_spread() {
            self.tasks.spawn("functions.measure", async move {
                let probe = |address| discovery.probe(address);
                stream::iter(new).for_each_concurrent(MEASURED_TOGETHER, probe).await;
            });
        }
    }

    fn publish(&self, entries: &[PeerEntry]) {
        let states: BTreeMap<PeerId, _> = {
            let known = self.candidates.borrow();
            known.iter().map(|it| (*it.entry.id(), it.state.clone())).collect()
        };
        let preferences = &self.conditions.preferences;
        let candidate = |entry: &PeerEntry| Candidate {
            entry: entry.clone(),
            rank: preferences.rank(entry),
            distance: match preferences.is_spread() {
                true => NOISE,
                false => self.discovery.told_rtt(entry.id()).unwrap_or(UNKNOWN) + NOISE,
            },
            state: states.get(entry.id()).cloned().unwrap_or_default(),
        };
        self.candidates.send_replace(entries.iter().map(candidate).collect());
    }

    /// Until when a peer satisfies the caller's conditions, if it does.
    fn judge(&self, entry: &PeerEntry, held: Option<Expiration>) -> Option<Expiration> {
        let Self { conditions, discovery, .. } = self;
        let Conditions { name, require, validators, .. } = conditions;
        if discovery.is_too_far(entry.id()) {
            return None;
        }
        let peer = PeerInfo::new(entry.clone(), discovery.told_rtt(entry.id()));
        eligible::want_tickets(require, validators, &peer, discovery);
        eligible::admits(name, require, validators, &peer, held, discovery).ok()
    }
}

impl Drop for Follower {
    fn drop(&mut self) {
        self.roster.close();
    }
}

#[cfg(test)]
mod tests {
    use iroh::SecretKey;

    use super::*;

    fn candidates<const N: usize>(distances_ms: [u64; N]) -> [Candidate; N] {
        let mut seed = 0;
        distances_ms.map(|distance_ms| {
            seed += 1;
            Candidate {
                entry: PeerEntry::new("net", SecretKey::from_bytes(&[seed; 32]).public()),
                rank: 0,
                distance: Duration::from_millis(distance_ms),
                state: Arc::default(),
            }
        })
    }

    /// How often each is chosen of a hundred times.
    fn counts<const N: usize>(candidates: &[Candidate; N]) -> [usize; N] {
        let random = Random::from_seed(1);
        let mut counts = [0; N];
        for _ in 0..100 {
            let chosen = choose(candidates.iter(), &random).unwrap();
            counts[candidates.iter().position(|it| it.entry == chosen.entry).unwrap()] += 1;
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
    fn who_does_not_answer_is_soon_left_alone() {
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
        assert_eq!(peers[0].state.calls.load(Ordering::Relaxed), 0);
    }

    #[test]
    fn somebody_is_chosen_while_other_calls_begin() {
        let peers = candidates([5, 5]);
        let random = Random::from_seed(1);
        // Ten calls to a peer begin whenever it is looked at.
        let busy =
            peers.iter().inspect(|peer| (0..10).for_each(|_| std::mem::forget(peer.begin())));
        assert!(choose(busy, &random).is_some());
    }

    #[test]
    fn who_was_lost_is_asked_only_if_there_is_nobody_else() {
        let all = candidates([5, 50]);
        all[0].avoid();
        assert_eq!(counts(&all), [0, 100]);
        all[1].avoid();
        assert_eq!(counts(&all), [100, 0]);
        all[1].trust();
        assert_eq!(counts(&all), [0, 100]);
    }
}
