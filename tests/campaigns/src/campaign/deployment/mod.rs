//! One deployment that uses all features at once, while operators and faults act on it.
//!
//! `sim deployment --runs 100` runs it, and CI runs a few seeds as a test.
//!
//! | file | job |
//! |---|---|
//! | `plan.rs` | the events of a seed |
//! | `bank.rs` | the group, in two versions of its types |
//! | `wallet.rs` | the sharded service of some plans, with its load and its procedures |
//! | `confidential.rs` | the policy and the zone of the plans whose machines are confidential |
//! | `program.rs` | the work of each role |
//! | `journal.rs` | the observations of all nodes, and the promises that they must keep |
//! | `fleet.rs` | starts and stops the machines |
//! | `run.rs` | the faults, the waits for health, and the final check |
//! | `procedures.rs` | the guide's procedures |

mod bank;
mod confidential;
mod fleet;
mod journal;
mod plan;
mod procedures;
mod program;
mod run;
mod wallet;

pub use self::plan::{DeploymentEvent, DeploymentPlan, MachineFault, Place, Procedure};
use super::{Verdict, on_all_cores, play};

/// The result of one plan.
#[derive(Clone, Debug, Default)]
pub struct DeploymentOutcome {
    /// The violations found. Each begins with the name of its promise and a colon.
    pub findings: Vec<String>,
    /// The number of acknowledged payments.
    pub payments: usize,
}

impl DeploymentOutcome {
    /// Returns the names of the promises that were broken.
    pub fn broken_promises(&self) -> impl Iterator<Item = &str> {
        self.findings.iter().filter_map(|finding| finding.split(':').next())
    }
}

impl Verdict for DeploymentOutcome {
    fn findings(&mut self) -> &mut Vec<String> {
        &mut self.findings
    }
}

/// Runs one plan.
#[must_use]
pub fn run_plan(plan: &DeploymentPlan) -> DeploymentOutcome {
    let plan = plan.clone();
    play(plan.seed, move |simulation| run::run(simulation, plan))
}

/// Runs `runs` seeds from `first` on, on all cores, and hands each outcome over when it is there.
pub fn run_seeds(first: u64, runs: u64, each: impl FnMut(u64, DeploymentOutcome) + Send) {
    on_all_cores(first, runs, |seed| run_plan(&DeploymentPlan::new(seed)), each);
}

/// Returns the plan without the events that it does not need to break this promise.
#[must_use]
pub fn shrink(plan: DeploymentPlan, promise: &str) -> DeploymentPlan {
    plan.shrink(|shorter| run_plan(shorter).broken_promises().any(|broken| broken == promise))
}
