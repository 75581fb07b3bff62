//! Runs of a few nodes with one group under faults that a seed decides, and their verdicts.
//!
//! `cargo run --release -p mosaik-campaigns --bin sim -- groups --runs 1000` runs them by the thousand,
//! `disks` in place of `groups` on simulated disks, and `upgrades` while their types change. CI runs a few of the same.
//! With a deliberate fault in the code (`--fault NAME`) it must
//! not take many until one is found to be wrong.

mod clients;
mod disks;
pub(crate) mod journal;
pub(crate) mod oracle;
mod plan;
mod register;
mod run;
mod upgrades;

pub use mosaik::private::DeliberateFault;

pub(crate) use self::upgrades::versions::{self, with_version};
pub use self::{plan::Plan, run::Outcome, upgrades::versions::TypeChange};

use self::upgrades::UpgradePlan;
use super::{Verdict, on_all_cores, play};

impl Verdict for Outcome {
    fn findings(&mut self) -> &mut Vec<String> {
        &mut self.findings
    }
}

/// The subject of a campaign.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, clap::ValueEnum)]
pub enum CampaignKind {
    /// Members in memory.
    #[default]
    Groups,
    /// Members on simulated disks that fail.
    Disks,
    /// Members whose types change, node by node.
    Upgrades,
}

/// The kind of runs.
#[derive(Clone, Copy, Debug, Default)]
pub struct Campaign {
    /// The subject of the runs.
    pub kind: CampaignKind,
    /// The fault that is put into all nodes.
    pub deliberate: Option<DeliberateFault>,
}

impl Campaign {
    /// Describes the plan of a seed.
    #[must_use]
    pub fn describe(self, seed: u64) -> String {
        match self.kind {
            CampaignKind::Upgrades => format!("{:#?}", UpgradePlan::new(seed, self.deliberate)),
            _ => format!("{:#?}", self.plan(seed)),
        }
    }

    fn plan(self, seed: u64) -> Plan {
        let plan = if self.kind == CampaignKind::Disks { Plan::on_disks } else { Plan::new };
        plan(seed, self.deliberate)
    }

    /// Runs one seed.
    #[must_use]
    pub fn run_seed(self, seed: u64) -> Outcome {
        play(seed, async move |simulation| {
            let _wrong = self.deliberate.map(DeliberateFault::begin);
            match self.kind {
                CampaignKind::Upgrades => {
                    upgrades::run(simulation, seed, UpgradePlan::new(seed, self.deliberate)).await
                }
                _ => run::run(simulation, seed, self.plan(seed)).await,
            }
        })
    }

    /// Runs `runs` seeds from `first` on, on all cores, and hands each outcome over when it is there.
    pub fn run_seeds(self, first: u64, runs: u64, each: impl FnMut(u64, Outcome) + Send) {
        on_all_cores(first, runs, |seed| self.run_seed(seed), each);
    }

    /// Returns the command that runs one seed alone.
    #[must_use]
    pub fn command(self, seed: u64) -> String {
        let fault = self.deliberate.map(|fault| format!(" --fault {fault}")).unwrap_or_default();
        let kind = crate::faults::name(self.kind);
        format!(
            "cargo run --release -p mosaik-campaigns --bin sim -- {kind} --runs 1 --seed {seed}{fault}"
        )
    }
}
