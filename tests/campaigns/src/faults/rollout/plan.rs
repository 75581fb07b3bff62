//! The shape of a rollout. It depends on the command line alone.

use std::{fmt, ops::Range, path::PathBuf, time::Duration};

use clap::{
    Args, ValueEnum,
    builder::{PossibleValue, PossibleValuesParser, TypedValueParser},
};
use rand::{RngExt, SeedableRng, rngs::StdRng, seq::SliceRandom};
use serde::{Deserialize, Serialize};

use super::{behaviour::plan::BehaviourPlan, node::ClientTarget};
use crate::{
    Carrier,
    campaign::groups::TypeChange,
    faults::options::{FaultOptions, InjectedBug, MemberStorage, QuorumKind, name},
    scaled, secs,
};

/// The length of a partition in which an elastic node goes on alone.
const REFORMING: Duration = secs(22);

#[derive(Debug, Args)]
#[command(next_help_heading = "With --scenario rollout")]
pub struct RolloutOptions {
    /// The size of the state [default: 100 in every fifth run; 0 with --change behaviour]
    #[arg(long, value_parser = clap::value_parser!(u64).range(..=1000))]
    pub megabytes: Option<u64>,
    /// Keep two cores busy beside these runs, in which clients may wait longer than 1 s
    #[arg(long, value_name = "RUNS")]
    pub busy: Option<ChosenRuns>,
    /// Roll out a change of the group's types or behaviour; `each` takes all but `required` and
    /// `behaviour` in turn
    #[arg(long, value_parser = ChangeChoice::parser(), conflicts_with = "from")]
    pub change: Option<ChangeChoice>,
    /// Kill nodes and cut them off in these runs, in which clients may wait longer than 1 s
    #[arg(long, value_name = "RUNS", conflicts_with = "from")]
    pub faults: Option<ChosenRuns>,
    /// Upgrade from this build of the service, as `tests/released.sh nodes` makes it
    #[arg(long, value_name = "PROGRAM")]
    pub from: Option<PathBuf>,
    /// In these runs, a further node of each build is a client and a tailing reader
    #[arg(long, value_name = "RUNS", requires = "from")]
    pub guests: Option<ChosenRuns>,
}

impl RolloutOptions {
    pub fn changes_behaviour(&self) -> bool {
        self.change == Some(ChangeChoice::Behaviour)
    }

    /// Returns true if runs with faults cut nodes off, which needs a network namespace.
    pub fn has_partitions(&self) -> bool {
        self.faults.is_some() && !self.changes_behaviour()
    }

    /// Returns the names and values of the options that are given.
    pub fn given(&self) -> impl Iterator<Item = (&'static str, String)> {
        let all = [
            ("megabytes", self.megabytes.map(|megabytes| megabytes.to_string())),
            ("busy", self.busy.map(name)),
            ("change", self.change.map(ChangeChoice::name)),
            ("faults", self.faults.map(name)),
            ("from", self.from.as_ref().map(|program| program.display().to_string())),
            ("guests", self.guests.map(name)),
        ];
        all.into_iter().filter_map(|(option, value)| Some((option, value?)))
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum ChosenRuns {
    All,
    /// Half of them
    Half,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ChangeChoice {
    Types(TypeChange),
    /// Each change of types in turn.
    Each,
    Behaviour,
}

impl ChangeChoice {
    fn parser() -> impl TypedValueParser<Value = Self> {
        let changes = TypeChange::value_variants().iter().flat_map(ValueEnum::to_possible_value);
        PossibleValuesParser::new(changes.chain(["each", "behaviour"].map(PossibleValue::new))).map(
            |name| match TypeChange::from_str(&name, false) {
                Ok(change) => Self::Types(change),
                Err(_) if name == "each" => Self::Each,
                Err(_) => Self::Behaviour,
            },
        )
    }

    fn name(self) -> String {
        match self {
            Self::Types(change) => name(change),
            Self::Each => "each".into(),
            Self::Behaviour => "behaviour".into(),
        }
    }
}

/// The replacement of one node's process.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub struct RolloutStep {
    pub node: usize,
    /// False if the node is rolled back.
    pub is_new: bool,
    pub fault: Option<StepFault>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum StepFault {
    /// The node gets SIGKILL in place of SIGTERM.
    Killed,
    /// This node is killed and started again first.
    Crash(usize),
    /// This other node is cut off for so long, from just before the step.
    Isolate(usize, Duration),
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct RolloutPlan {
    pub quorum: QuorumKind,
    pub storage: MemberStorage,
    pub carrier: Carrier,
    /// All nodes, in the order of their first starts.
    pub order: Vec<usize>,
    pub steps: Vec<RolloutStep>,
    /// The size of the state before the clients start, and the object that holds it.
    pub fill: (u64, ClientTarget),
    /// True if the nodes have key files and name each other in `--bootstrap`. Otherwise they meet in
    /// the local directory, and one in memory has a new id after each start.
    pub has_bootstrap: bool,
    /// True if the upgrade from a release also begins a rotation of the secret and the keys.
    pub rotates: bool,
    pub is_busy: bool,
    pub has_faults: bool,
    pub has_guests: bool,
    pub inject: Option<InjectedBug>,
    pub change: Option<TypeChange>,
    pub behaviour: Option<BehaviourPlan>,
    /// The program of an earlier release, which the nodes run at first.
    pub from: Option<PathBuf>,
    /// The directory for the run's history, logs and data.
    pub dir: PathBuf,
}

impl RolloutPlan {
    /// Any 8 consecutive seeds have each combination of storage, quorum and size. Any 16 have each
    /// with and without the busy cores of `--busy half`.
    pub fn new(options: &FaultOptions, seed: u64, dir: PathBuf) -> Self {
        let (mut rng, bit) = (StdRng::seed_from_u64(seed), |bit: u32| (seed >> bit & 1) as usize);
        let RolloutOptions { megabytes, busy, change, faults, ref from, guests } = options.rollout;
        let change = match change {
            Some(ChangeChoice::Types(change)) => Some(change),
            Some(ChangeChoice::Each) => Some(TypeChange::in_turn(seed)),
            Some(ChangeChoice::Behaviour) | None => None,
        };
        let megabytes = megabytes.unwrap_or(if seed.is_multiple_of(5) { 100 } else { 0 });
        // A versioned journal holds only numbers.
        let target = if rng.random_bool(0.5) || change.is_some() {
            ClientTarget::Map
        } else {
            ClientTarget::Group
        };
        let mut order =
            Vec::from_iter(0..options.elastic.nodes.map_or([3, 5][bit(2)], usize::from));
        order.shuffle(&mut rng);
        // Every second run is busy, so the storage must not alternate with it for ever.
        let storage = [MemberStorage::Memory, MemberStorage::Disk][bit(0) ^ bit(3)];
        let mut plan = Self {
            quorum: options.quorum.unwrap_or([QuorumKind::Strict, QuorumKind::Elastic][bit(1)]),
            storage: options.storage.unwrap_or(storage),
            carrier: options.carrier,
            order,
            steps: Vec::new(),
            fill: (megabytes, target),
            has_bootstrap: !seed.is_multiple_of(3),
            is_busy: busy.is_some_and(|runs| runs == ChosenRuns::All || bit(0) == 0),
            has_faults: faults.is_some_and(|runs| runs == ChosenRuns::All || bit(4) == 1),
            has_guests: guests.is_some_and(|runs| runs == ChosenRuns::All || bit(0) == bit(1)),
            inject: options.inject,
            change,
            behaviour: None,
            from: from.clone(),
            rotates: from.is_some() && seed % 3 == 2,
            dir,
        };
        if options.rollout.changes_behaviour() {
            return plan.with_behaviour(options, seed, &mut rng);
        }
        let deployments = match change {
            Some(change) => change.deployments(plan.order.len(), &mut rng),
            None => plan.order.iter().map(|node| (*node, true)).collect(),
        };
        let mut are_new = vec![false; plan.order.len()];
        for (node, is_new) in deployments {
            let fault = plan.choose_fault(&mut rng, node, &are_new).filter(|_| plan.has_faults);
            plan.steps.push(RolloutStep { node, is_new, fault });
            are_new[node] = is_new;
        }
        plan
    }

    /// Returns a fault that loses no write, and after which the rollout can go on as planned.
    fn choose_fault(&self, rng: &mut StdRng, node: usize, are_new: &[bool]) -> Option<StepFault> {
        let nodes = are_new.len();
        let other = (node + rng.random_range(1..nodes)) % nodes;
        let migrates = self.change == Some(TypeChange::Migrate);
        if migrates && are_new.iter().filter(|it| **it).count() > nodes / 2 {
            return None;
        }
        // The others would switch without an old node that they have removed.
        let stays = !migrates && (0..nodes).any(|it| it != node && it != other && !are_new[it]);
        let reforms = stays && self.quorum == QuorumKind::Elastic && rng.random_bool(0.5);
        let isolation = StepFault::Isolate(other, if reforms { REFORMING } else { secs(4) });
        [Some(StepFault::Killed), Some(StepFault::Crash(other)), Some(isolation), None]
            [rng.random_range(0..4)]
    }

    /// Returns the two nodes that follow the members, and the successor of a single one.
    pub fn guests(&self) -> Range<usize> {
        let first = self.order.len().max(2);
        first..first + 2
    }

    /// Returns true if a node is cut off until it goes on alone.
    pub fn reforms(&self) -> bool {
        self.steps.iter().any(|it| matches!(it.fault, Some(StepFault::Isolate(_, REFORMING))))
    }

    /// Returns the longest time that the run takes.
    pub fn limit(&self) -> Duration {
        scaled(secs(60 + self.fill.0 / 2)) * self.steps.len().max(self.order.len()) as u32
    }
}

impl fmt::Display for RolloutPlan {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (quorum, storage, nodes) = (name(self.quorum), name(self.storage), self.order.len());
        let discovery = if self.has_bootstrap { "bootstrap" } else { "local" };
        write!(f, "{quorum}, {storage}, {nodes} nodes, {discovery}")?;
        if let (megabytes @ 1.., target) = self.fill {
            write!(f, ", {megabytes} MB in the {target}")?;
        }
        if let Some(change) = self.change {
            write!(f, ", change {change}")?;
        }
        if let Some(behaviour) = &self.behaviour {
            write!(f, ", change {behaviour}")?;
        }
        if let back @ 1.. = self.steps.iter().filter(|it| !it.is_new).count() {
            write!(f, ", {back} of {} steps back", self.steps.len())?;
        }
        if self.has_faults {
            write!(f, ", {} faults", self.steps.iter().flat_map(|it| it.fault).count())?;
        }
        f.write_str(if self.has_guests { ", guests" } else { "" })?;
        f.write_str(if self.is_busy { ", busy" } else { "" })
    }
}

impl fmt::Display for ClientTarget {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&format!("{self:?}").to_lowercase())
    }
}

#[cfg(test)]
mod tests {
    use std::collections::HashSet;

    use clap::Parser;

    use super::*;

    #[test]
    fn a_hundred_seeds_cover_each_shape_with_and_without_busy_cores() {
        let options = FaultOptions::parse_from(["faults", "--scenario=rollout", "--busy=half"]);
        let plans = Vec::from_iter((1..=100).map(|it| RolloutPlan::new(&options, it, "".into())));
        let shapes = plans
            .iter()
            .map(|it| (name(it.quorum), name(it.storage), it.order.len(), it.fill.0, it.is_busy));
        assert_eq!(shapes.collect::<HashSet<_>>().len(), 32);
        assert_eq!(plans.iter().filter(|it| it.is_busy).count(), 50);
    }
}
