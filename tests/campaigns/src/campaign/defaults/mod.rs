//! A deployment that sets no option, and so has new keys at each restart. Every acknowledged result must
//! stay true.
//!
//! The faults leave out what the guide names as beyond any default: a writer that starts out of everyone's
//! reach, and the stop of all members.

mod program;
mod run;

use super::{deployment::DeploymentOutcome, on_all_cores, play};

/// Runs `runs` seeds from `first` on, on all cores, and hands each outcome over when it is there.
pub fn run_seeds(first: u64, runs: u64, each: impl FnMut(u64, DeploymentOutcome) + Send) {
    let run_seed = |seed| play(seed, move |simulation| run::run(simulation, seed));
    on_all_cores(first, runs, run_seed, each);
}
