//! Rollouts of a build that has the same types and version as the previous one, and other results.
//!
//! `sim rollouts --runs 500` runs them, and CI runs a few as tests.

mod load;
mod oracle;
mod plan;
mod run;
mod shop;

use mosaik::private::DeliberateFault;

pub use self::oracle::RolloutOutcome;
use self::plan::BuildPlan;
use super::{Verdict, on_all_cores, play};

impl Verdict for RolloutOutcome {
    fn findings(&mut self) -> &mut Vec<String> {
        &mut self.findings
    }
}

/// The options that all seeds of a campaign share.
#[derive(Clone, Copy, Debug, Default)]
pub struct RolloutCampaign {
    /// True if nodes are also killed, and some leaders compute a wrong state.
    pub has_kills: bool,
    /// The fault that is put into all nodes.
    pub deliberate: Option<DeliberateFault>,
}

impl RolloutCampaign {
    /// Runs one seed.
    #[must_use]
    pub fn run_seed(self, seed: u64) -> RolloutOutcome {
        play(seed, async move |simulation| {
            let _wrong = self.deliberate.map(DeliberateFault::begin);
            run::run(simulation, seed, BuildPlan::new(seed, self)).await
        })
    }

    /// Runs `runs` seeds from `first` on, on all cores, and hands each outcome over when it is there.
    pub fn run_seeds(self, first: u64, runs: u64, each: impl FnMut(u64, RolloutOutcome) + Send) {
        on_all_cores(first, runs, |seed| self.run_seed(seed), each);
    }

    /// Describes a seed: its first findings, its plan, and the command that runs it alone.
    #[must_use]
    pub fn describe(self, seed: u64, outcome: &RolloutOutcome) -> String {
        let kills = if self.has_kills { " --kills" } else { "" };
        let fault = self.deliberate.map(|fault| format!(" --fault {fault}")).unwrap_or_default();
        let mut lines = vec![format!("seed {seed}: {} findings", outcome.findings.len())];
        lines.extend(outcome.findings.iter().take(5).cloned());
        lines.push(format!("recomputed: {:?}", outcome.recomputed));
        lines.push(format!("{:?}", BuildPlan::new(seed, self)));
        lines.push(format!(
            "TEST_TRACE=info cargo run --release -p mosaik-campaigns --bin sim -- rollouts --runs 1 \
             --seed {seed}{kills}{fault}"
        ));
        lines.join("\n    ")
    }
}
