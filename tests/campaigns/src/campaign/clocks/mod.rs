//! Timers, locks, topics and `once` under wrong clocks, slow disks and cuts between pairs of nodes.
//!
//! `sim clocks --runs 500` runs them, and CI runs a few as a test.

mod load;
mod plan;
mod run;

use std::time::Duration;

pub use self::plan::ClockPlan;
use super::{Verdict, on_all_cores, play};

/// The result of one seed.
#[derive(Clone, Debug, Default)]
pub struct ClockOutcome {
    /// The violations found.
    pub findings: Vec<String>,
    /// The acknowledged payments, each of which was also pushed to the topic.
    pub payments: usize,
    /// The number of times that the lock was taken.
    pub holders: usize,
    /// The time from the end of the faults until each node with a right clock had paid.
    pub healed: Duration,
}

impl Verdict for ClockOutcome {
    fn findings(&mut self) -> &mut Vec<String> {
        &mut self.findings
    }
}

/// Runs `runs` seeds from `first` on, on all cores, and hands each outcome over when it is there.
pub fn run_seeds(first: u64, runs: u64, each: impl FnMut(u64, ClockOutcome) + Send) {
    let run_seed = |seed| play(seed, move |simulation| run::run(simulation, ClockPlan::new(seed)));
    on_all_cores(first, runs, run_seed, each);
}
