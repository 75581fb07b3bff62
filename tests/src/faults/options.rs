//! The command line.

use std::{
    num::NonZero,
    path::{Path, PathBuf},
};

use clap::{Parser, ValueEnum};
use mosaik::private::DeliberateFault;
use serde::{Deserialize, Serialize};

use super::{model::WorkloadKind, protocol::FaultRunSpec};

/// Runs a strict group in real processes under seeded faults, and checks its history.
///
/// Exit status: 0 if every run passed, 1 after a violation or an undecided run, 2 if the harness
/// could not start, 77 if this machine has no network namespaces, 130 after Ctrl-C.
#[derive(Debug, Parser)]
#[command(name = "faults")]
pub struct FaultOptions {
    /// The number of runs
    #[arg(long, default_value = "200")]
    pub runs: NonZero<u64>,
    /// The seed of the first run; each further run takes the next
    #[arg(long, default_value_t = 1)]
    pub seed: u64,
    /// The operations of the clients [default: each in turn, by seed]
    #[arg(long)]
    pub workload: Option<WorkloadKind>,
    /// The storage of the members [default: memory; disk for vote-not-persisted]
    #[arg(long)]
    pub storage: Option<MemberStorage>,
    /// Enable a bug in every member, and stop at the first violation
    #[arg(long)]
    pub inject: Option<InjectedBug>,
    /// The number of concurrent runs; runs that lack CPU time end undecided
    #[arg(long, default_value = "1")]
    pub jobs: NonZero<usize>,
    /// Continue the last campaign with the same seed, workload, storage and bug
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
}

impl FaultOptions {
    pub fn storage(&self) -> MemberStorage {
        self.storage.unwrap_or(match self.inject {
            Some(InjectedBug::VoteNotPersisted) => MemberStorage::Disk,
            _ => MemberStorage::Memory,
        })
    }

    pub fn workload(&self, seed: u64) -> WorkloadKind {
        let all = WorkloadKind::value_variants();
        self.workload.unwrap_or(all[(seed % all.len() as u64) as usize])
    }

    pub fn spec(&self, seed: u64, dir: &Path) -> FaultRunSpec {
        let (workload, storage) = (self.workload(seed), self.storage());
        FaultRunSpec { seed, workload, storage, inject: self.inject, dir: dir.to_owned() }
    }

    /// Returns the file with the results of this campaign's finished runs.
    pub fn results_path(&self) -> PathBuf {
        let parts = [Some(name(self.storage())), self.workload.map(name), self.inject.map(name)];
        let parts: Vec<_> = parts.into_iter().flatten().collect();
        self.dir.join(format!("{}-from-{}.jsonl", parts.join("-"), self.seed))
    }

    /// Returns the arguments that repeat one run.
    pub fn replay_arguments(&self, seed: u64) -> String {
        let (workload, storage) = (name(self.workload(seed)), name(self.storage()));
        let inject = self.inject.map(|bug| format!(" --inject {}", name(bug))).unwrap_or_default();
        format!("--replay {seed} --workload {workload} --storage {storage}{inject}")
    }
}

/// Returns a value's name on the command line.
pub fn name(value: impl ValueEnum) -> String {
    value.to_possible_value().map(|value| value.get_name().to_owned()).unwrap_or_default()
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
}

impl InjectedBug {
    pub const fn fault(self) -> DeliberateFault {
        match self {
            Self::AckBeforeQuorum => DeliberateFault::AcknowledgesEarly,
            Self::VoteNotPersisted => DeliberateFault::ForgetsVotes,
            Self::ReadWithoutLeadership => DeliberateFault::ReadsUnchecked,
            Self::SessionsNotInSnapshot => DeliberateFault::ForgetsSessions,
            Self::PromiseForgotten => DeliberateFault::ForgetsGrants,
        }
    }
}
