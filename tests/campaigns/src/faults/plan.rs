//! The faults of a run, as plain values. They depend on the command line alone.

use std::fmt;

use clap::ValueEnum;
use rand::{RngExt, SeedableRng, rngs::StdRng};
use serde::{Deserialize, Serialize};

use super::{forwarder::PacketNoise, options::MemberStorage};

/// One step of a scenario. Members are named by rank: 0 is the leader when the scenario begins, and
/// the others follow in the order of their nodes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum FaultStep {
    /// Separates these members from the others, in place of earlier cuts.
    Partition(Vec<usize>),
    /// Drops the packets of these pairs of sender and recipient, in place of earlier cuts.
    Cut(Vec<(usize, usize)>),
    Noise(PacketNoise),
    /// Sends SIGSTOP.
    Pause(usize),
    /// Sends SIGKILL.
    Kill(Vec<usize>),
    /// Continues the paused members, and restarts the killed ones.
    Revive,
    WaitMs(u64),
    /// Waits a limited time until one of these members has completed a new write.
    AwaitWrite(Vec<usize>),
    /// Waits until each of these members has completed a new write.
    RequireWrite(Vec<usize>),
    /// Has the leader log more than a group keeps after a snapshot.
    FillLog,
}

impl FaultStep {
    /// Returns true if the step can take members away from each other.
    pub const fn is_fault(&self) -> bool {
        matches!(self, Self::Partition(_) | Self::Cut(_) | Self::Pause(_) | Self::Kill(_))
    }
}

/// A sequence of faults. Those that elastic runs use can be named on the command line.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, ValueEnum)]
pub enum FaultScenario {
    /// The leader is in a minority, with its clients, while the others elect a new one.
    #[value(skip)]
    IsolatedLeader,
    /// The leader is paused and replaced, and continues without learning of it.
    PausedLeader,
    /// Voters of a new term restart where they reach only the leader of the previous term.
    #[value(skip)]
    StaleLeader,
    /// A follower misses the responses to its calls, and so much log that it needs a snapshot.
    #[value(skip)]
    LaggingMember,
    /// All connections time out; then the members meet again without the leader.
    Blackout,
    /// Members are killed and restarted: one in memory, up to all on disk.
    Crash,
    OneWayCuts,
    /// Random partitions and pauses follow each other faster than elections complete.
    Flapping,
    HeavyNoise,
    /// The network is partitioned while the group is founded.
    #[value(skip)]
    SplitFounding,
    /// The network is cut in two until both sides have written.
    Halves,
    /// Each member goes on alone; then they meet in two sides.
    Fragments,
    /// So many members are killed that the rest has no quorum, and must go on.
    MajorityKilled,
    /// Two sides start without having met, and both write.
    FoundedApart,
    /// While two halves are joined, the network is cut again or one half is killed.
    InterruptedHeal,
}

/// The scenarios for an open group. Their number is odd, so that each meets every workload.
const ROTATION: [FaultScenario; 9] = [
    FaultScenario::HeavyNoise,
    FaultScenario::IsolatedLeader,
    FaultScenario::PausedLeader,
    FaultScenario::StaleLeader,
    FaultScenario::LaggingMember,
    FaultScenario::Blackout,
    FaultScenario::Crash,
    FaultScenario::OneWayCuts,
    FaultScenario::Flapping,
];

/// The scenarios in which an elastic group goes on without its quorum.
const ELASTIC_ROTATION: [FaultScenario; 5] = [
    FaultScenario::FoundedApart,
    FaultScenario::Halves,
    FaultScenario::MajorityKilled,
    FaultScenario::Fragments,
    FaultScenario::InterruptedHeal,
];

#[derive(Debug, PartialEq, Eq)]
pub struct FaultRunPlan {
    pub nodes: usize,
    /// After each scenario all faults are lifted, and every member must serve again.
    pub scenarios: Vec<(FaultScenario, Vec<FaultStep>)>,
}

impl FaultRunPlan {
    /// Plans two scenarios: one by rotation, so that few seeds cover all, and a random one.
    pub fn strict(seed: u64, storage: MemberStorage) -> Self {
        let mut rng = StdRng::seed_from_u64(seed);
        let main = ROTATION[(seed % ROTATION.len() as u64) as usize];
        // Filling the log is expensive: it is done at most once, with three members.
        let nodes =
            if main != FaultScenario::LaggingMember && rng.random_bool(0.4) { 5 } else { 3 };
        let scenarios = match ROTATION[rng.random_range(0..ROTATION.len())] {
            _ if rng.random_bool(if nodes == 5 { 0.5 } else { 0.1 }) => {
                [FaultScenario::SplitFounding, main]
            }
            FaultScenario::LaggingMember => [main, FaultScenario::Crash],
            other => [main, other],
        };
        let mut planner = ScenarioPlanner { rng, nodes, storage };
        Self { nodes, scenarios: scenarios.map(|it| (it, planner.steps(it))).into() }
    }

    /// Like [`Self::strict`], for an elastic group. A plan for `only` one scenario has no noise, so
    /// that its times can be compared.
    pub fn elastic(
        seed: u64,
        storage: MemberStorage,
        only: Option<FaultScenario>,
        nodes: Option<u8>,
    ) -> Self {
        let mut rng = StdRng::seed_from_u64(seed);
        let nodes = nodes.map_or([2, 3, 3, 5][rng.random_range(0..4)], usize::from);
        let all = FaultScenario::value_variants();
        let second = match all[rng.random_range(0..all.len())] {
            FaultScenario::FoundedApart => FaultScenario::InterruptedHeal,
            other => other,
        };
        let first = ELASTIC_ROTATION[(seed % ELASTIC_ROTATION.len() as u64) as usize];
        let mut planner = ScenarioPlanner { rng, nodes, storage };
        let scenarios = only.map_or(vec![first, second], |only| vec![only]).into_iter();
        let mut scenarios = Vec::from_iter(scenarios.map(|it| (it, planner.steps(it))));
        if only.is_some_and(|only| only != FaultScenario::HeavyNoise) {
            scenarios[0].1.retain(|step| !matches!(step, FaultStep::Noise(_)));
        }
        Self { nodes, scenarios }
    }
}

impl fmt::Display for FaultRunPlan {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} nodes", self.nodes)?;
        self.scenarios.iter().try_for_each(|(scenario, _)| write!(f, ", {scenario:?}"))
    }
}

struct ScenarioPlanner {
    rng: StdRng,
    nodes: usize,
    storage: MemberStorage,
}

impl ScenarioPlanner {
    fn steps(&mut self, scenario: FaultScenario) -> Vec<FaultStep> {
        use FaultStep::{AwaitWrite, Cut, FillLog, Kill, Partition, Pause, Revive, WaitMs};
        let (nodes, half) = (self.nodes, self.nodes / 2);
        let most_killed = if self.storage == MemberStorage::Disk { nodes } else { 1 };
        let failover = AwaitWrite((half..nodes).collect());
        let mut steps = vec![self.wait(0, 400)];
        if scenario != FaultScenario::LaggingMember && self.rng.random() {
            steps.insert(0, self.noise(3));
        }
        steps.extend(match scenario {
            FaultScenario::IsolatedLeader => {
                vec![Partition((0..half).collect()), failover, self.wait(50, 400)]
            }
            FaultScenario::PausedLeader => {
                vec![Pause(0), Partition(vec![0]), failover, Revive, self.wait(100, 300)]
            }
            FaultScenario::StaleLeader => vec![
                Partition(vec![0]),
                failover,
                Kill((1..=half.min(most_killed)).collect()),
                Partition((0..=half).collect()),
                Revive,
                self.wait(900, 1_300),
            ],
            FaultScenario::LaggingMember => {
                // A leader keeps its log for a lagging member; the next one has only the snapshot.
                let deafen = Cut(vec![(0, 1), (2, 1)]);
                vec![
                    deafen,
                    WaitMs(100),
                    FillLog,
                    self.wait(100, 300),
                    Partition(vec![0]),
                    failover,
                ]
            }
            FaultScenario::Blackout => vec![
                self.cuts(1.0),
                self.wait(1_300, 1_500),
                Partition((0..half).collect()),
                failover,
            ],
            FaultScenario::Crash => {
                let count = self.rng.random_range(1..=nodes + 2).min(most_killed);
                let killed =
                    if self.rng.random() { (0..count).collect() } else { self.ranks(count) };
                vec![Kill(killed), self.wait(0, 800)]
            }
            FaultScenario::OneWayCuts => {
                let is_inbound: bool = self.rng.random();
                let link = |rank| if is_inbound { (rank, 0) } else { (0, rank) };
                let leader = Cut((1..nodes).map(link).collect());
                vec![leader, self.wait(400, 900), self.cuts(0.4), self.wait(300, 700)]
            }
            FaultScenario::Flapping => (0..3)
                .flat_map(|_| {
                    let paused = Pause(self.rng.random_range(0..nodes));
                    [Partition(self.ranks(half)), paused, self.wait(200, 600), Revive]
                })
                .collect(),
            FaultScenario::HeavyNoise => vec![self.noise(25), self.wait(1_000, 1_500)],
            FaultScenario::SplitFounding => {
                (0..2).flat_map(|_| [Partition(self.ranks(half)), self.wait(300, 1_000)]).collect()
            }
            FaultScenario::Halves => self.halves().1,
            FaultScenario::Fragments => self.fragments(),
            FaultScenario::MajorityKilled => {
                let killed = self.ranks(nodes - half);
                self.kill_and_go_on(killed)
            }
            FaultScenario::FoundedApart => {
                let mut steps = self.halves().1;
                steps.insert(1, Revive);
                steps
            }
            FaultScenario::InterruptedHeal => self.interrupted_heal(),
        });
        steps
    }

    /// Returns the smaller side of a split, and the steps after which both sides have written.
    fn halves(&mut self) -> (Vec<usize>, Vec<FaultStep>) {
        let (side, all) = (self.ranks(self.nodes / 2), (0..self.nodes).collect());
        let split = FaultStep::Partition(side.clone());
        (side, vec![split, FaultStep::RequireWrite(all), self.wait(200, 1_000)])
    }

    fn fragments(&mut self) -> Vec<FaultStep> {
        vec![
            self.cuts(1.0),
            FaultStep::RequireWrite((0..self.nodes).collect()),
            self.wait(100, 500),
            FaultStep::Partition(self.ranks(self.nodes / 2)),
            self.wait(0, 2_000),
        ]
    }

    fn kill_and_go_on(&mut self, killed: Vec<usize>) -> Vec<FaultStep> {
        let survivors = self.others(&killed);
        vec![FaultStep::Kill(killed), FaultStep::RequireWrite(survivors), self.wait(0, 500)]
    }

    fn interrupted_heal(&mut self) -> Vec<FaultStep> {
        let (side, mut steps) = self.halves();
        steps.extend([FaultStep::Cut(Vec::new()), self.wait(0, 1_500)]);
        steps.extend(match self.rng.random_range(0..3) {
            0 => self.halves().1,
            1 => self.kill_and_go_on(self.others(&side)),
            _ => self.kill_and_go_on(side),
        });
        steps
    }

    fn others(&self, ranks: &[usize]) -> Vec<usize> {
        (0..self.nodes).filter(|rank| !ranks.contains(rank)).collect()
    }

    fn wait(&mut self, least_ms: u64, most_ms: u64) -> FaultStep {
        FaultStep::WaitMs(self.rng.random_range(least_ms..=most_ms))
    }

    fn ranks(&mut self, count: usize) -> Vec<usize> {
        rand::seq::index::sample(&mut self.rng, self.nodes, count).into_vec()
    }

    /// Cuts each direction of each link with this probability.
    fn cuts(&mut self, probability: f64) -> FaultStep {
        let links = links(self.nodes);
        FaultStep::Cut(links.filter(|_| self.rng.random_bool(probability)).collect())
    }

    /// Draws noise with up to `level` milliseconds of delay and percent of loss.
    fn noise(&mut self, level: u32) -> FaultStep {
        FaultStep::Noise(PacketNoise {
            delay_ms: self.rng.random_range(1..=level).into(),
            loss_percent: self.rng.random_range(1..=level),
            duplication_percent: self.rng.random_range(1..=level * 2),
            reordering_percent: self.rng.random_range(1..=level * 2),
        })
    }
}

/// Returns all pairs of sender and recipient.
pub fn links(nodes: usize) -> impl Iterator<Item = (usize, usize)> {
    (0..nodes).flat_map(move |from| (0..nodes).map(move |to| (from, to))).filter(|(a, b)| a != b)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_seed_has_one_plan() {
        let plan = |seed| FaultRunPlan::strict(seed, MemberStorage::Disk);
        assert!(plan(1) == plan(1) && plan(1) != plan(10));
    }

    #[test]
    fn several_members_are_killed_at_once_only_on_disk() {
        let most_killed = |storage| {
            let scenarios =
                (1..=200).flat_map(|seed| FaultRunPlan::strict(seed, storage).scenarios);
            let steps = scenarios.flat_map(|(_, steps)| steps);
            steps.map(|step| if let FaultStep::Kill(ranks) = step { ranks.len() } else { 0 }).max()
        };
        assert_eq!(most_killed(MemberStorage::Memory), Some(1));
        assert_eq!(most_killed(MemberStorage::Disk), Some(5));
    }
}
