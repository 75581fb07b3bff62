//! The result of a run.

use std::{fmt, path::PathBuf};

use serde::{Deserialize, Serialize};

#[derive(Debug, Default, Serialize, Deserialize)]
pub struct FaultRunVerdict {
    pub seed: u64,
    /// The number of operations that returned a response.
    pub operations: usize,
    /// The number of terms that had a leader.
    pub terms: usize,
    pub seconds: f64,
    pub violations: Vec<String>,
    /// The reasons why the run shows neither a violation nor the absence of one.
    pub undecided: Vec<String>,
    /// The directory with the run's files, if they are kept.
    pub kept: Option<PathBuf>,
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
        write!(f, "{} operations, {} terms | ", self.operations, self.terms)?;
        match &self.violations[..] {
            [] if self.has_passed() => f.write_str("ok"),
            [] => write!(f, "UNDECIDED: {}", self.undecided.join("; ")),
            [only] => write!(f, "VIOLATION: {only}"),
            [first, more @ ..] => write!(f, "VIOLATION: {first} (and {} more)", more.len()),
        }
    }
}
