//! The fault harness: members of a group in real processes, under seeded faults.
//!
//! One program has three roles. The `campaign` starts a process for each `run`, in namespaces of
//! its own. That process executes the seed's `plan` on a `cluster`, whose packets all pass the
//! `forwarder`. Each `member` runs clients and reports their operations, which form the `history`
//! that the `checker` judges. An `elastic` group has a workload and a checker of its own. A
//! `rollout` restarts ordinary programs in place of faults, and shares only the campaign.

mod campaign;
mod checker;
mod cluster;
mod elastic;
mod forwarder;
mod history;
mod isolation;
mod member;
mod model;
mod namespaces;
mod options;
mod plan;
mod protocol;
mod rollout;
mod run;
mod services;
mod verdict;

use std::{env, process::ExitCode};

use anyhow::Result;
use clap::Parser;

pub(crate) use self::options::name;
pub use self::rollout::{ShopBuild, serve_shop};
use self::{options::FaultOptions, protocol::HarnessRole};

/// Runs the role that the parent process has given this one, or else the command line's campaign.
///
/// # Errors
/// If the harness itself cannot work. A violation is an exit status, not an error.
pub fn main() -> Result<ExitCode> {
    let Ok(role) = env::var(protocol::ROLE) else {
        return campaign::execute(&FaultOptions::parse());
    };
    match serde_json::from_str(&role)? {
        HarnessRole::Proof(spec) => namespaces::serve(|| isolation::prove(&spec)),
        HarnessRole::Run(spec) => namespaces::serve(|| run::run(&spec)),
        HarnessRole::Member(spec) => member::serve(&spec),
        HarnessRole::Rollout(plan) => namespaces::serve(|| rollout::run(&plan)),
        HarnessRole::RolloutNode => return Ok(rollout::serve()),
        HarnessRole::RolloutGuest => return Ok(rollout::serve_guest()),
        HarnessRole::VersionedNode => return Ok(rollout::serve_versioned()),
    }?;
    Ok(ExitCode::SUCCESS)
}
