//! The faults of a run, as plain values. They depend on the seed and the storage alone.

use std::fmt;

use rand::{RngExt, SeedableRng, rngs::StdRng};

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
    /// Has the leader log more than a group keeps after a snapshot.
    FillLog,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FaultScenario {
    /// The leader is in a minority, with its clients, while the others elect a new one.
    IsolatedLeader,
    /// The leader is paused and replaced, and continues without learning of it.
    PausedLeader,
    /// Voters of a new term restart where they reach only the leader of the previous term.
    StaleLeader,
    /// A follower misses the responses to its calls, and so much log that it needs a snapshot.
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
    SplitFounding,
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

#[derive(Debug, PartialEq, Eq)]
pub struct FaultRunPlan {
    pub nodes: usize,
    /// After each scenario all faults are lifted, and every member must serve again.
    pub scenarios: Vec<(FaultScenario, Vec<FaultStep>)>,
}

impl FaultRunPlan {
    /// Plans two scenarios: one by rotation, so that few seeds cover all, and a random one.
    pub fn new(seed: u64, storage: MemberStorage) -> Self {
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
        });
        steps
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
        let plan = |seed| FaultRunPlan::new(seed, MemberStorage::Disk);
        assert!(plan(1) == plan(1) && plan(1) != plan(10));
    }

    #[test]
    fn several_members_are_killed_at_once_only_on_disk() {
        let most_killed = |storage| {
            let scenarios = (1..=200).flat_map(|seed| FaultRunPlan::new(seed, storage).scenarios);
            let steps = scenarios.flat_map(|(_, steps)| steps);
            steps.map(|step| if let FaultStep::Kill(ranks) = step { ranks.len() } else { 0 }).max()
        };
        assert_eq!(most_killed(MemberStorage::Memory), Some(1));
        assert_eq!(most_killed(MemberStorage::Disk), Some(5));
    }
}
