//! The shape of a rollout. It depends on the command line alone.

use std::{fmt, path::PathBuf, time::Duration};

use clap::{Args, ValueEnum};
use rand::{RngExt, SeedableRng, rngs::StdRng, seq::SliceRandom};
use serde::{Deserialize, Serialize};

use super::node::{ClientTarget, TypeChange};
use crate::{
    faults::options::{FaultOptions, MemberStorage, QuorumKind, name},
    scaled, secs,
};

#[derive(Debug, Args)]
#[command(next_help_heading = "With --scenario rollout")]
pub struct RolloutOptions {
    /// The size of the state [default: 100 in every fifth run]
    #[arg(long, value_parser = clap::value_parser!(u64).range(..=1000))]
    pub megabytes: Option<u64>,
    /// Keep two cores busy beside these runs, in which clients may wait longer than 1 s
    #[arg(long, value_name = "RUNS")]
    pub busy: Option<BusyRuns>,
    /// Roll out an incompatible type: the rollout must stop at its first node
    #[arg(long)]
    pub change: Option<TypeChange>,
    /// Upgrade from this build of the service, as `tests/released.sh nodes` makes it
    #[arg(long, value_name = "PROGRAM")]
    pub from: Option<PathBuf>,
}

impl RolloutOptions {
    /// Returns the names and values of the options that are given.
    pub fn given(&self) -> impl Iterator<Item = (&'static str, String)> {
        let all = [
            ("megabytes", self.megabytes.map(|megabytes| megabytes.to_string())),
            ("busy", self.busy.map(name)),
            ("change", self.change.map(name)),
            ("from", self.from.as_ref().map(|program| program.display().to_string())),
        ];
        all.into_iter().filter_map(|(option, value)| Some((option, value?)))
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum BusyRuns {
    All,
    /// Every second one
    Half,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct RolloutPlan {
    pub quorum: QuorumKind,
    pub storage: MemberStorage,
    /// All nodes, in the order of their restarts.
    pub order: Vec<usize>,
    /// The size of the state before the clients start, and the object that holds it.
    pub fill: (u64, ClientTarget),
    /// True if the nodes have key files and name each other in `--bootstrap`. Otherwise they meet in
    /// the local directory, and one in memory has a new id after each start.
    pub has_bootstrap: bool,
    pub is_busy: bool,
    pub change: Option<TypeChange>,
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
        let RolloutOptions { megabytes, busy, change, ref from } = options.rollout;
        let megabytes = megabytes.unwrap_or(if seed.is_multiple_of(5) { 100 } else { 0 });
        let target = if rng.random_bool(0.5) { ClientTarget::Map } else { ClientTarget::Group };
        let mut order =
            Vec::from_iter(0..options.elastic.nodes.map_or([3, 5][bit(2)], usize::from));
        order.shuffle(&mut rng);
        // Every second run is busy, so the storage must not alternate with it for ever.
        let storage = [MemberStorage::Memory, MemberStorage::Disk][bit(0) ^ bit(3)];
        Self {
            quorum: options.quorum.unwrap_or([QuorumKind::Strict, QuorumKind::Elastic][bit(1)]),
            storage: options.storage.unwrap_or(storage),
            order,
            fill: (megabytes, target),
            has_bootstrap: !seed.is_multiple_of(3),
            is_busy: busy.is_some_and(|runs| runs == BusyRuns::All || bit(0) == 0),
            change,
            from: from.clone(),
            dir,
        }
    }

    /// Returns the longest time that the run takes.
    pub fn limit(&self) -> Duration {
        scaled(secs(60 + self.fill.0 / 2)) * self.order.len() as u32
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
            write!(f, ", changed {}", name(change))?;
        }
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
