//! The faults of one run, derived from the seed alone.

use std::time::Duration;

use rand::{RngExt, SeedableRng, rngs::StdRng};

pub(super) const YEAR: i64 = 365 * 86_400;

/// The faults of one seed. Nodes are counted from the first leader; the one after the members is a client.
#[derive(Clone, Debug)]
pub struct ClockPlan {
    pub(super) members: usize,
    /// True if all clocks were a year ahead before the load.
    pub(super) begins_ahead: bool,
    /// Each with the pause after it.
    pub(super) steps: Vec<(ClockStep, Duration)>,
    pub(super) corrects_clocks: bool,
}

#[derive(Clone, Copy, Debug)]
pub(super) enum ClockStep {
    SetClock { node: usize, seconds: i64 },
    SlowDisk(usize, Duration),
    Cut(usize, usize),
    Heal,
    CutPower(usize),
    ResetTime,
}

impl ClockPlan {
    /// Draws the plan. Only a minority of the members gets wrong clocks.
    #[must_use]
    pub fn new(seed: u64) -> Self {
        let mut rng = StdRng::seed_from_u64(seed);
        let members = if rng.random_ratio(1, 3) { 5 } else { 3 };
        let first_wrong = rng.random_range(0..2);
        let step = |_| {
            let node = rng.random_range(0..members);
            let step = match rng.random_range(0..12) {
                0..4 => {
                    let most = [0, 20, 3600, YEAR, YEAR][rng.random_range(0..5)];
                    ClockStep::SetClock {
                        node: first_wrong + node % (members / 2),
                        seconds: rng.random_range(-most..=most),
                    }
                }
                4..6 => {
                    ClockStep::SlowDisk(node, Duration::from_millis(rng.random_range(0..=2000)))
                }
                6..8 => {
                    ClockStep::Cut(node, (node + rng.random_range(1..=members)) % (members + 1))
                }
                8 => ClockStep::Heal,
                9..11 => ClockStep::CutPower(node),
                _ => ClockStep::ResetTime,
            };
            (step, Duration::from_millis(rng.random_range(0..15_000)))
        };
        let steps = (0..12).map(step).collect();
        Self { members, steps, begins_ahead: rng.random_ratio(1, 5), corrects_clocks: rng.random() }
    }
}
