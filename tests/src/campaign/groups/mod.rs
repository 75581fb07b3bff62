//! Runs of a few nodes with one group under faults that a seed decides, and their verdicts.
//!
//! `cargo run --release -p mosaik-tests --bin sim -- groups --runs 1000` runs them by the thousand,
//! and `disks` in place of `groups` on simulated disks. CI runs a few of the same.
//! With a deliberate fault in the code (`--fault NAME`) it must
//! not take many until one is found to be wrong.

mod clients;
mod disks;
mod journal;
mod oracle;
mod plan;
mod register;
mod run;

pub use mosaik::private::DeliberateFault;

pub use self::{plan::Plan, run::Outcome};

use super::{Verdict, on_all_cores, play};

impl Verdict for Outcome {
    fn findings(&mut self) -> &mut Vec<String> {
        &mut self.findings
    }
}

/// The kind of runs.
#[derive(Clone, Copy, Debug, Default)]
pub struct Campaign {
    /// True for members on simulated disks, and false for members in memory.
    pub has_disks: bool,
    /// The fault that is put into all nodes.
    pub deliberate: Option<DeliberateFault>,
}

impl Campaign {
    /// Returns the plan of a seed.
    #[must_use]
    pub fn plan(self, seed: u64) -> Plan {
        let plan = if self.has_disks { Plan::on_disks } else { Plan::new };
        plan(seed, self.deliberate)
    }

    /// Runs one seed.
    #[must_use]
    pub fn run_seed(self, seed: u64) -> Outcome {
        play(seed, async move |simulation| {
            let _wrong = self.deliberate.map(DeliberateFault::begin);
            run::run(simulation, seed, self.plan(seed)).await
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
        let kind = if self.has_disks { "disks" } else { "groups" };
        format!(
            "cargo run --release -p mosaik-tests --bin sim -- {kind} --runs 1 --seed {seed}{fault}"
        )
    }
}
