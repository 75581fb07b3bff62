//! What operators see of a member's results.

use std::time::Duration;

use serde::{Deserialize, Serialize};
use tokio::time::Instant;

use super::confirmation::Confirmation;

/// A difference counts as repeated if it follows a load within this time. It is also the longest pause
/// between two loads.
const RELAPSE: Duration = Duration::from_secs(600);
/// The pause between the first two loads. It doubles with each repeated difference.
const LOAD_PAUSE: Duration = Duration::from_secs(5);

/// These sentences follow the group's name.
pub(crate) const CLOSED: &str = "is closed, because this build computes other results from its log \
    than were acknowledged; run the previous program and give it time to stop, or accept the new \
    results with `mosaik groups accept`";
pub(crate) const UNSUITABLE_DIGEST: &str = "has an unsuitable `digest`, which differs for equal \
    states, and is no longer compared on this node; use `digest_state`, or ordered collections";
pub(crate) const NOT_DETERMINISTIC: &str = "commands must be deterministic: replace clocks and \
    randomness with `ctx.timestamp()` and `ctx.rng()`, depend on no setting or `HashMap` order, and \
    give a changed program a new --build-id if it has one";

/// A member's build, and how its state compares with the group's.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct ResultsReport {
    /// The node's build: its `--build-id`, or a hash of its executable.
    pub build: String,
    /// True if the member answers from its own state. Otherwise it gets its results from the leader.
    pub is_confirmed: bool,
    /// True if another build computes the group's results, as during a rollout.
    pub is_other_build: bool,
    /// The command after which its state was found to differ, until it is cured.
    pub differs_at: Option<u64>,
    /// The number of times that it has replaced its state with the leader's.
    pub loads: u64,
    /// The first and last index of the commands that it has last reported as computed anew.
    pub recomputed: Option<(u64, u64)>,
    /// True if the group takes no commands, because no member has the acknowledged state.
    ///
    /// A closed elastic group does not reform if it loses its majority, because the missing voters hold
    /// the previous program's state. If they are gone for good, run `mosaik groups recover`.
    pub is_closed: bool,
    /// The fault that an operator must know of, and what to do. The sentence follows the group's name.
    pub problem: Option<String>,
}

/// The differences that a member has found since it was opened.
#[derive(Debug, Default)]
pub(crate) struct Findings {
    /// Describes the first, for tests.
    pub(crate) first: Option<String>,
    /// Describes a use of new types before the switch, until that.
    pub(crate) excess: Option<String>,
    pub(crate) recomputed: Option<(u64, u64)>,
    loads: u64,
    loaded_at: Option<Instant>,
    /// The differences from an equal build, each of which has soon followed the previous load.
    streak: u32,
}

impl Findings {
    pub(crate) fn on_difference(&mut self, now: Instant) {
        self.streak = if self.has_loaded_lately(now) { self.streak.saturating_add(1) } else { 1 };
    }

    pub(crate) fn on_loaded(&mut self, now: Instant) {
        self.loads += 1;
        self.loaded_at = Some(now);
    }

    fn has_loaded_lately(&self, now: Instant) -> bool {
        self.loaded_at.is_some_and(|at| now < at + RELAPSE)
    }

    /// Returns the earliest time of the next load, after a repeated difference.
    pub(crate) fn next_load(&self) -> Option<Instant> {
        let pause = LOAD_PAUSE.saturating_mul(2u32.saturating_pow(self.streak.checked_sub(2)?));
        Some(self.loaded_at? + pause.min(RELAPSE))
    }

    pub(super) fn report(
        &self,
        build: &str,
        state: &Confirmation,
        is_closed: bool,
    ) -> ResultsReport {
        ResultsReport {
            build: build.into(),
            is_confirmed: state.is_confirmed(),
            is_other_build: !state.runs_leading_build(),
            differs_at: state.differs_at().map(|index| index.0),
            loads: self.loads,
            recomputed: self.recomputed,
            is_closed,
            problem: if is_closed { Some(CLOSED.into()) } else { self.problem(state) },
        }
    }

    fn problem(&self, state: &Confirmation) -> Option<String> {
        if let Some(excess) = &self.excess {
            return Some(excess.clone());
        }
        if state.has_unsuitable_digest {
            return Some(UNSUITABLE_DIGEST.into());
        }

        let differs_at = state.differs_at().filter(|_| !state.differs_by_build());
        if self.streak > 1 && (differs_at.is_some() || self.has_loaded_lately(Instant::now())) {
            return Some(format!(
                "differs from the leader's state again after each load ({} times); {NOT_DETERMINISTIC}",
                self.streak
            ));
        }
        let index = differs_at?;
        Some(format!(
            "differs from the agreed state after command {index}, and loads it; {NOT_DETERMINISTIC}"
        ))
    }
}
