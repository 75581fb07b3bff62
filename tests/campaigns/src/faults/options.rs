//! The command line.

use std::{
    num::NonZero,
    path::{Path, PathBuf},
};

use anyhow::{Result, bail, ensure};
use clap::{
    Args, Parser, ValueEnum,
    builder::{PossibleValue, PossibleValuesParser, TypedValueParser},
    value_parser,
};
use mosaik::private::DeliberateFault;
use serde::{Deserialize, Serialize};

use super::{
    elastic::{ElasticSpec, MemberTiming, ObjectKind},
    model::WorkloadKind,
    plan::FaultScenario,
    protocol::{FaultRunSpec, RunWorkload},
    rollout::{RolloutOptions, RolloutPlan, ShopBuild},
};
use crate::Carrier;

/// Runs a group in real processes under seeded faults, and checks its history.
///
/// Exit status: 0 if every run passed, 1 after a violation or an undecided run, 2 if the harness
/// could not start, 77 if this machine has no network namespaces, 130 after Ctrl-C.
#[derive(Debug, Parser)]
#[command(name = "faults", args_override_self = true)]
pub struct FaultOptions {
    /// The number of runs
    #[arg(long, default_value = "200")]
    pub runs: NonZero<u64>,
    /// The seed of the first run; each further run takes the next
    #[arg(long, default_value_t = 1)]
    pub seed: u64,
    /// The quorum of the group, which decides the checker [default: strict; by seed in a rollout]
    #[arg(long)]
    pub quorum: Option<QuorumKind>,
    /// The operations on a strict group [default: the first four in turn, by seed]
    #[arg(long)]
    pub workload: Option<WorkloadKind>,
    /// The storage of the members [default: memory; disk for vote-not-persisted; by seed in a
    /// rollout]
    #[arg(long)]
    pub storage: Option<MemberStorage>,
    /// The carrier of the members' bulk and log lanes
    #[arg(long, default_value = "quic")]
    pub carrier: Carrier,
    /// Enable a bug in every member, and stop at the first violation
    #[arg(long)]
    pub inject: Option<InjectedBug>,
    /// The number of concurrent runs; runs that lack CPU time end undecided
    #[arg(long, default_value = "1")]
    pub jobs: NonZero<usize>,
    /// Continue the last campaign with the same options
    #[arg(long)]
    pub resume: bool,
    /// Run this seed alone, and keep its files even if it passes
    #[arg(long, value_name = "SEED", conflicts_with_all = ["runs", "seed", "resume"])]
    pub replay: Option<u64>,
    /// Check a kept history.jsonl again, without running anything
    #[arg(long, value_name = "FILE", exclusive = true)]
    pub check: Option<PathBuf>,
    /// The directory for results, the members' data and the files of failed runs
    #[arg(long, default_value = "target/faults")]
    pub dir: PathBuf,
    #[command(flatten)]
    pub elastic: ElasticOptions,
    #[command(flatten)]
    pub rollout: RolloutOptions,
}

#[derive(Debug, Args)]
#[command(next_help_heading = "With --quorum elastic, or --scenario rollout")]
pub struct ElasticOptions {
    /// The object that the members share [default: each in turn, by seed]
    #[arg(long)]
    pub object: Option<ObjectKind>,
    /// Run only this scenario [default: two, by seed]
    #[arg(long, value_parser = ScenarioChoice::parser())]
    pub scenario: Option<ScenarioChoice>,
    /// The number of members [default: 2, 3 or 5, by seed; 3 or 5 in a rollout, or also 1]
    #[arg(long, value_parser = value_parser!(u8).range(1..=64))]
    pub nodes: Option<u8>,
    /// The timing of consensus and connections [default: fast]
    #[arg(long)]
    pub timing: Option<MemberTiming>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ScenarioChoice {
    Faults(FaultScenario),
    Rollout,
}

impl ScenarioChoice {
    fn parser() -> impl TypedValueParser<Value = Self> {
        let help = "Each node of a service under load is stopped and started, by its /readyz";
        let faults = FaultScenario::value_variants().iter().flat_map(ValueEnum::to_possible_value);
        PossibleValuesParser::new(faults.chain([PossibleValue::new("rollout").help(help)]))
            .map(|name| FaultScenario::from_str(&name, false).map_or(Self::Rollout, Self::Faults))
    }

    const fn faults(self) -> Option<FaultScenario> {
        match self {
            Self::Faults(scenario) => Some(scenario),
            Self::Rollout => None,
        }
    }
}

impl ElasticOptions {
    /// Returns the names and values of the options that are given.
    fn given(&self) -> impl Iterator<Item = (&'static str, String)> {
        let all = [
            ("object", self.object.map(name)),
            ("scenario", self.scenario.map(|it| it.faults().map_or("rollout".into(), name))),
            ("nodes", self.nodes.map(|nodes| nodes.to_string())),
            ("timing", self.timing.map(name)),
        ];
        all.into_iter().filter_map(|(option, value)| Some((option, value?)))
    }
}

impl FaultOptions {
    pub fn validate(&self) -> Result<()> {
        if let Some(bug) = self.inject {
            let is_seen = !bug.is_of_results() || self.rollout.changes_behaviour();
            ensure!(is_seen, "`--inject {}` needs `--change behaviour`", name(bug));
        }
        if self.is_rollout() {
            return self.validate_rollout();
        }
        if let Some((option, _)) = self.rollout.given().next() {
            bail!("`--{option}` needs `--scenario rollout`");
        }
        ensure!(self.elastic.nodes != Some(1), "`--nodes 1` needs `--change behaviour`");
        let is_elastic = self.quorum() == QuorumKind::Elastic;
        if let Some((option, _)) = self.elastic.given().next() {
            ensure!(is_elastic, "`--{option}` needs `--quorum elastic`");
        }
        ensure!(
            !is_elastic || self.workload.is_none(),
            "`--quorum elastic` takes `--object` in place of `--workload`"
        );
        if let Some(bug) = self.inject {
            ensure!(!bug.is_of_upgrades(), "`--inject {}` needs `--scenario rollout`", name(bug));
            let is_seen = !bug.is_of_services() || self.workload == Some(WorkloadKind::Services);
            ensure!(is_seen, "`--inject {}` needs `--workload services`", name(bug));
            let quorum = bug.quorum();
            ensure!(
                self.quorum() == quorum,
                "`--inject {}` needs `--quorum {}`",
                name(bug),
                name(quorum)
            );
        }
        ensure!(
            self.inject != Some(InjectedBug::VoteNotPersisted)
                || self.storage() == MemberStorage::Disk,
            "`--inject vote-not-persisted` needs `--storage disk`"
        );
        Ok(())
    }

    fn validate_rollout(&self) -> Result<()> {
        let others = ["workload", "object", "timing"];
        if let Some((option, _)) = self.deciding().find(|(option, _)| others.contains(option)) {
            bail!("`--scenario rollout` takes no `--{option}`");
        }
        // All nodes of a rollout have one IP address, so a cut would miss the connections that a node dials.
        ensure!(
            self.carrier == Carrier::Quic || !self.rollout.has_partitions(),
            "`--carrier tcp` takes `--faults` only with `--change behaviour`"
        );
        if self.rollout.changes_behaviour() {
            return self.validate_behaviour();
        }
        if let Some(bug) = self.inject {
            ensure!(bug.is_of_upgrades(), "`--scenario rollout` takes no `--inject {}`", name(bug));
            ensure!(self.rollout.change.is_some(), "`--inject {}` needs `--change`", name(bug));
        }
        let nodes = self.elastic.nodes.unwrap_or(3);
        ensure!((3..=5).contains(&nodes), "`--scenario rollout` takes 3 to 5 nodes");
        if let Some(program) = &self.rollout.from {
            ensure!(program.is_file(), "`--from`: there is no program {}", program.display());
        }
        Ok(())
    }

    fn validate_behaviour(&self) -> Result<()> {
        if let Some(bug) = self.inject {
            ensure!(bug.is_of_results(), "`--change behaviour` takes no `--inject {}`", name(bug));
        }
        ensure!(self.quorum() == QuorumKind::Strict, "`--change behaviour` needs a strict quorum");
        let nodes = self.elastic.nodes.unwrap_or(3);
        ensure!([1, 3, 5].contains(&nodes), "`--change behaviour` takes 1, 3 or 5 nodes");
        for program in [ShopBuild::Old.program()?, ShopBuild::New.program()?] {
            ensure!(
                program.is_file(),
                "there is no program {}; build with `--bin 'shop-*'`",
                program.display()
            );
        }
        Ok(())
    }

    pub fn is_rollout(&self) -> bool {
        self.elastic.scenario == Some(ScenarioChoice::Rollout)
    }

    /// Returns the plan of a seed, if the scenario is a rollout.
    pub fn rollout_plan(&self, seed: u64, dir: &Path) -> Option<RolloutPlan> {
        self.is_rollout().then(|| RolloutPlan::new(self, seed, dir.to_owned()))
    }

    fn quorum(&self) -> QuorumKind {
        self.quorum.unwrap_or(QuorumKind::Strict)
    }

    pub fn storage(&self) -> MemberStorage {
        self.storage.unwrap_or(match self.inject {
            Some(InjectedBug::VoteNotPersisted) => MemberStorage::Disk,
            _ => MemberStorage::Memory,
        })
    }

    pub fn spec(&self, seed: u64, dir: &Path) -> FaultRunSpec {
        let ElasticOptions { object, scenario, nodes, timing } = self.elastic;
        let workload = match self.quorum() {
            QuorumKind::Strict => {
                RunWorkload::Strict(self.workload.unwrap_or(in_turn(&WorkloadKind::ROTATION, seed)))
            }
            QuorumKind::Elastic => RunWorkload::Elastic(ElasticSpec {
                object: object.unwrap_or(in_turn(ObjectKind::value_variants(), seed)),
                timing: timing.unwrap_or(MemberTiming::Fast),
            }),
        };
        let (storage, inject, dir) = (self.storage(), self.inject, dir.to_owned());
        let scenario = scenario.and_then(ScenarioChoice::faults);
        FaultRunSpec {
            seed,
            workload,
            storage,
            carrier: self.carrier,
            scenario,
            nodes,
            inject,
            dir,
        }
    }

    /// Returns the names and values of the options that decide, with its seed, what a run does.
    fn deciding(&self) -> impl Iterator<Item = (&'static str, String)> {
        let (quorum, storage) = match self.is_rollout() {
            true => (self.quorum, self.storage),
            false => (self.quorum.filter(|it| *it != QuorumKind::Strict), Some(self.storage())),
        };
        let all = [
            ("quorum", quorum.map(name)),
            ("storage", storage.map(name)),
            ("carrier", (self.carrier != Carrier::Quic).then(|| name(self.carrier))),
            ("workload", self.workload.map(name)),
            ("inject", self.inject.map(name)),
        ];
        let given = all.into_iter().filter_map(|(option, value)| Some((option, value?)));
        given.chain(self.elastic.given()).chain(self.rollout.given())
    }

    /// Returns the file with the results of this campaign's finished runs.
    pub fn results_path(&self) -> PathBuf {
        let parts = Vec::from_iter(self.deciding().map(|(_, value)| value.replace('/', "_")));
        self.dir.join(format!("{}-from-{}.jsonl", parts.join("-"), self.seed))
    }

    /// Returns the arguments that repeat one run.
    pub fn replay_arguments(&self, seed: u64) -> String {
        let options = self.deciding().map(|(option, value)| format!(" --{option} {value}"));
        format!("--replay {seed}{}", String::from_iter(options))
    }
}

pub fn in_turn<T: Clone>(all: &[T], seed: u64) -> T {
    all[(seed % all.len() as u64) as usize].clone()
}

/// Returns a value's name on the command line.
pub fn name(value: impl ValueEnum) -> String {
    value.to_possible_value().map(|value| value.get_name().to_owned()).unwrap_or_default()
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, ValueEnum)]
pub enum QuorumKind {
    /// The history must be linearizable
    Strict,
    /// Each acknowledged write must be present at the end, or reported
    Elastic,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, ValueEnum)]
pub enum MemberStorage {
    Memory,
    Disk,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, ValueEnum)]
pub enum InjectedBug {
    AckBeforeQuorum,
    VoteNotPersisted,
    ReadWithoutLeadership,
    SessionsNotInSnapshot,
    PromiseForgotten,
    CallNotReplayed,
    ChangeNotReported,
    SwitchesEarly,
    DropsNewFields,
    KeyForgotten,
    ItemSkipped,
    PeriodRepeated,
    TokenReused,
    SkipsStopSnapshot,
    AnswersUnconfirmed,
    SkipsComparison,
}

impl InjectedBug {
    fn is_of_upgrades(self) -> bool {
        DeliberateFault::OF_UPGRADES.contains(&self.fault())
    }

    fn is_of_results(self) -> bool {
        DeliberateFault::OF_RESULTS.contains(&self.fault())
    }

    const fn is_of_services(self) -> bool {
        matches!(
            self,
            Self::KeyForgotten | Self::ItemSkipped | Self::PeriodRepeated | Self::TokenReused
        )
    }

    /// Returns the quorum whose checker finds the bug.
    const fn quorum(self) -> QuorumKind {
        match self {
            Self::CallNotReplayed | Self::ChangeNotReported => QuorumKind::Elastic,
            _ => QuorumKind::Strict,
        }
    }

    pub const fn fault(self) -> DeliberateFault {
        match self {
            Self::AckBeforeQuorum => DeliberateFault::AcknowledgesEarly,
            Self::VoteNotPersisted => DeliberateFault::ForgetsVotes,
            Self::ReadWithoutLeadership => DeliberateFault::ReadsUnchecked,
            Self::SessionsNotInSnapshot => DeliberateFault::ForgetsSessions,
            Self::PromiseForgotten => DeliberateFault::ForgetsGrants,
            Self::CallNotReplayed => DeliberateFault::SkipsReplay,
            Self::ChangeNotReported => DeliberateFault::HidesChanges,
            Self::SwitchesEarly => DeliberateFault::SwitchesEarly,
            Self::DropsNewFields => DeliberateFault::DropsNewFields,
            Self::KeyForgotten => DeliberateFault::ForgetsKeys,
            Self::ItemSkipped => DeliberateFault::SkipsItems,
            Self::PeriodRepeated => DeliberateFault::RepeatsPeriods,
            Self::TokenReused => DeliberateFault::ReusesTokens,
            Self::SkipsStopSnapshot => DeliberateFault::SkipsStopSnapshot,
            Self::AnswersUnconfirmed => DeliberateFault::AnswersUnconfirmed,
            Self::SkipsComparison => DeliberateFault::SkipsComparison,
        }
    }
}
