//! Plans for groups on simulated disks: power cuts and disk faults, among crashes and partitions.

use std::time::Duration;

use mosaik::{private::DeliberateFault, testing::DiskCondition};
use rand::{RngExt, SeedableRng, rngs::StdRng, seq::SliceRandom};

use super::{
    super::fault::{Fault, pair},
    plan::{Episode, Plan},
};

/// The time within which the faults of an episode begin.
const BEGIN_MS: u64 = 5_000;
/// The longest duration of a fault. It is above the time after which a disk counts as hung.
const LAST_MS: u64 = 6_000;

/// Collects the faults of an episode.
struct EpisodeBuilder<'a> {
    rng: &'a mut StdRng,
    nodes: usize,
    faults: Episode,
}

impl Plan {
    /// The plan of a seed on simulated disks. With a deliberate fault it is one in which that shows.
    #[must_use]
    pub fn on_disks(seed: u64, deliberate: Option<DeliberateFault>) -> Self {
        let rng = &mut StdRng::seed_from_u64(seed);
        let (nodes, strict) =
            [(3, Some(3)), (3, Some(3)), (3, None), (4, Some(3)), (5, Some(5)), (5, None)]
                [if deliberate.is_some() { 0 } else { rng.random_range(0..6) }];
        let mut plan = Self {
            nodes,
            strict,
            has_disks: true,
            snapshot_every: [5, 50, 20_000][rng.random_range(0..3)],
            clients: 1,
            readers: 0,
            pause: Duration::from_millis([100, 300][rng.random_range(0..2)]),
            split: None,
            early: None,
            episodes: Vec::new(),
        };
        // Bits flip on one disk, so that those of a majority stay sound.
        let damaged = rng.random_range(0..nodes);
        for _ in 0..rng.random_range(1..=2) {
            let mut episode = EpisodeBuilder { rng, nodes, faults: Vec::new() };
            match deliberate {
                Some(_) => episode.blackouts(),
                None => episode.random(damaged, strict.is_none()),
            }
            episode.faults.sort_by_key(|(at, _)| *at);
            plan.episodes.push(episode.faults);
        }
        plan
    }
}

impl EpisodeBuilder<'_> {
    fn add(&mut self, at_ms: u64, fault: Fault) {
        self.faults.push((Duration::from_millis(at_ms), fault));
    }

    /// Returns a time up to `most_ms` after `from_ms`.
    fn after(&mut self, from_ms: u64, most_ms: u64) -> u64 {
        from_ms + self.rng.random_range(1..most_ms)
    }

    fn random(&mut self, damaged: usize, is_elastic: bool) {
        for _ in 0..self.rng.random_range(2..=5) {
            let from = self.after(0, BEGIN_MS);
            let (until, (node, other)) = (self.after(from, LAST_MS), pair(self.rng, self.nodes));
            match self.rng.random_range(0..20) {
                0..=4 => {
                    let count = self.rng.random_range(1..=self.nodes);
                    self.cut_power(count, from, until);
                }
                5..=9 => {
                    let slow = Duration::from_millis(self.rng.random_range(5..300));
                    let condition = [
                        DiskCondition::Slow(slow),
                        DiskCondition::Hung,
                        DiskCondition::FailingWrites,
                        DiskCondition::FailingSyncs,
                        DiskCondition::Full,
                    ][self.rng.random_range(0..5)];
                    self.add(from, Fault::Disk(node, condition));
                    self.add(until, Fault::Disk(node, DiskCondition::Sound));
                }
                10 | 11 => self.restart_after_failed_sync(node, from),
                12 | 13 => {
                    self.add(from, Fault::FlipBit(damaged));
                    self.add(until, Fault::Restart(damaged));
                }
                14 => self.damage_beside_a_lagging_voter(damaged, from),
                15 => {
                    self.add(from, Fault::Crash(node));
                    self.add(until, Fault::Restart(node));
                }
                16 | 17 => {
                    let partition = Fault::partition(self.rng, self.nodes);
                    self.add(from, partition);
                    self.add(until, Fault::Heal);
                }
                18 => {
                    self.add(from, Fault::Cut { from: node, to: other });
                    self.add(until, Fault::Mend { from: node, to: other });
                }
                // Long enough for the group to reform.
                _ if is_elastic => self.cut_power(self.nodes / 2 + 1, from, until + 20_000),
                _ => self.add(from, Fault::StepDown),
            }
        }
    }

    /// Cuts the power of this many nodes at once.
    fn cut_power(&mut self, count: usize, from: u64, until: u64) {
        let mut nodes: Vec<usize> = (0..self.nodes).collect();
        nodes.shuffle(self.rng);
        for node in nodes.into_iter().take(count) {
            let back = self.after(until, 500);
            self.add(from, Fault::CutPower(node));
            self.add(back, Fault::Restart(node));
        }
    }

    /// A process restarts on what a failed sync has left in the cache, and later loses power.
    fn restart_after_failed_sync(&mut self, node: usize, from: u64) {
        let restart = self.after(from, 500);
        let cut = self.after(restart, 2_000);
        self.add(from, Fault::Disk(node, DiskCondition::FailingSyncs));
        self.add(restart, Fault::Restart(node));
        self.add(restart, Fault::Disk(node, DiskCondition::Sound));
        self.add(cut, Fault::CutPower(node));
        self.add(cut, Fault::Restart(node));
    }

    /// One voter lags while two others commit. Then one of those returns to it with a damaged log,
    /// and the other is away.
    fn damage_beside_a_lagging_voter(&mut self, damaged: usize, from: u64) {
        let lagging = (damaged + self.rng.random_range(1..self.nodes)) % self.nodes;
        let (cut, nodes) = (self.after(from + 1_000, 1_000), self.nodes);
        let without = |away: &[usize]| (0..nodes).filter(|node| !away.contains(node)).collect();
        self.add(from, Fault::Partition(vec![lagging], without(&[lagging])));
        self.add(cut, Fault::CutPower(damaged));
        // Most files are not the log.
        (0..4).for_each(|_| self.add(cut, Fault::FlipBit(damaged)));
        self.add(cut, Fault::Heal);
        self.add(cut, Fault::Partition(vec![lagging, damaged], without(&[lagging, damaged])));
        self.add(cut, Fault::Restart(damaged));
        self.add(cut + 3_000, Fault::Heal);
    }

    /// All nodes lose power a few times, with slow disks that have writes under way.
    fn blackouts(&mut self) {
        for node in 0..self.nodes {
            self.add(0, Fault::Disk(node, DiskCondition::Slow(Duration::from_millis(20))));
        }
        for round in 0..4 {
            let from = self.after(round * 4_000 + 2_500, 1_000);
            self.cut_power(self.nodes, from, from);
        }
    }
}
