//! The result of a run.

use std::{fmt, path::PathBuf};

use serde::{Deserialize, Serialize};

use super::rollout::RolloutTimes;

#[derive(Debug, Default, Serialize, Deserialize)]
pub struct FaultRunVerdict {
    pub seed: u64,
    /// The number of operations that returned a response.
    pub operations: usize,
    /// The number of terms that had a leader.
    pub terms: usize,
    /// `None` for a strict group.
    #[serde(default)]
    pub replays: Option<ReplayCounts>,
    #[serde(default)]
    pub times: RecoveryTimes,
    #[serde(default)]
    pub rollout: Option<RolloutTimes>,
    /// The summary of a rollout that changes behaviour.
    #[serde(default)]
    pub results: Option<String>,
    /// The bytes that the forwarder has carried on TCP lanes.
    #[serde(default)]
    pub tcp_bytes: u64,
    pub seconds: f64,
    pub violations: Vec<String>,
    /// The reasons why the run shows neither a violation nor the absence of one.
    pub undecided: Vec<String>,
    /// The directory with the run's files, if they are kept.
    pub kept: Option<PathBuf>,
}

#[derive(Clone, Copy, Debug, Default, Serialize, Deserialize)]
pub struct ReplayCounts {
    pub reformings: usize,
    /// The number of writes that replays have listed.
    pub changed: usize,
}

impl fmt::Display for ReplayCounts {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} reformings, {} changed by replays", self.reformings, self.changed)
    }
}

/// The times that an elastic group has taken to recover.
#[derive(Debug, Default, Serialize, Deserialize)]
pub struct RecoveryTimes {
    /// From a split or a crash until each running member has completed a new write.
    pub served_us: Vec<u64>,
    /// From the end of a scenario's faults until all members are online under one leader.
    pub healed_us: Vec<u64>,
}

impl FaultRunVerdict {
    pub fn undecided(reason: &anyhow::Error) -> Self {
        Self { undecided: vec![format!("{reason:#}")], ..Self::default() }
    }

    pub fn is_violation(&self) -> bool {
        !self.violations.is_empty()
    }

    pub fn has_passed(&self) -> bool {
        !self.is_violation() && self.undecided.is_empty()
    }
}

impl fmt::Display for FaultRunVerdict {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} operations, ", self.operations)?;
        if self.tcp_bytes > 0 {
            write!(f, "{} kB over TCP, ", self.tcp_bytes.div_ceil(1000))?;
        }
        self.results.iter().try_for_each(|results| write!(f, "{results}, "))?;
        match (self.replays, self.rollout) {
            (Some(replays), _) => write!(f, "{replays} | "),
            (_, Some(times)) => write!(f, "{times} | "),
            _ => write!(f, "{} terms | ", self.terms),
        }?;
        match &self.violations[..] {
            [] if self.has_passed() => f.write_str("ok"),
            [] => write!(f, "UNDECIDED: {}", self.undecided.join("; ")),
            [only] => write!(f, "VIOLATION: {only}"),
            [first, more @ ..] => write!(f, "VIOLATION: {first} (and {} more)", more.len()),
        }
    }
}
