//! The scenario of a run, derived from its seed alone.

use std::time::Duration;

use crate::groups::replica::replay::tests::LARGE_LIMIT;

/// The duration of the faults, and the time to recover after them.
pub(super) const FAULTS: Duration = Duration::from_secs(100);
pub(super) const HEALING: Duration = Duration::from_secs(40);

/// The parameters of a run.
#[derive(Clone, Debug)]
pub(super) struct Plan {
    pub(super) strict: Option<usize>,
    pub(super) needs_majority: bool,
    pub(super) hosts: usize,
    pub(super) observers: usize,
    /// The number of hosts that expect `hosts` founders. The others lack the setting.
    pub(super) expecting: usize,
    pub(super) restarts: bool,
    /// The longest time from one fault to the next, in milliseconds.
    pub(super) calm_ms: u64,
    /// Messages (not statuses) are lost and overtake each other.
    pub(super) wild: bool,
    /// The first half of the hosts dies for good, and the other half comes later.
    pub(super) succession: Option<Succession>,
    /// Zero for keep-winner.
    pub(super) replay_limit: usize,
    pub(super) reform_after: Duration,
    pub(super) is_on_disk: bool,
}

/// The way in which new nodes replace dead ones.
#[derive(Clone, Copy, Debug)]
pub(super) struct Succession {
    /// When all have died, of which everybody hears: then a group must come of it.
    pub(super) is_orderly: bool,
}

impl Plan {
    pub(super) fn strict(seed: u64) -> Self {
        let n = if seed.is_multiple_of(3) { 5 } else { 3 };
        let hosts = n + (seed / 3) as usize % n;
        Self {
            strict: Some(n),
            needs_majority: false,
            hosts,
            observers: 0,
            expecting: 0,
            restarts: false,
            calm_ms: calm_ms(seed),
            wild: seed.is_multiple_of(2),
            succession: None,
            replay_limit: 0,
            reform_after: Duration::from_secs(15),
            is_on_disk: false,
        }
    }

    /// More hosts than a quorum of three allows, of which up to two lack the setting.
    pub(super) fn expected_founders(seed: u64) -> Self {
        let hosts = 6 + (seed % 5) as usize;
        let expecting = hosts - (seed % 3) as usize;
        let restarts = seed % 7 < 2;
        Self { strict: Some(3), hosts, expecting, restarts, ..Self::strict(seed) }
    }

    pub(super) fn succession(seed: u64) -> Self {
        let succession = Some(Succession { is_orderly: seed.is_multiple_of(4) });
        Self { strict: Some(3), hosts: 6, succession, ..Self::strict(seed) }
    }

    pub(super) fn strict_with_restarts(seed: u64) -> Self {
        Self { restarts: true, ..Self::strict(seed) }
    }

    pub(super) fn elastic(seed: u64) -> Self {
        let hosts = 1 + (seed % 7) as usize;
        let observers = usize::from(seed.is_multiple_of(5) && hosts > 2);
        let restarts = !seed.is_multiple_of(3);
        Self { strict: None, hosts, observers, restarts, ..Self::strict(seed) }
    }

    /// Halves that go on and meet again. A short `reform_after` makes more of them, and a small limit makes
    /// them drop calls.
    pub(super) fn replay(seed: u64) -> Self {
        let hosts = 2 + (seed % 7) as usize;
        let replay_limit = if seed % 11 < 3 { 1000 } else { LARGE_LIMIT };
        let reform_after = Duration::from_secs(if seed % 13 < 4 { 15 } else { 4 });
        Self { hosts, replay_limit, reform_after, is_on_disk: seed % 4 < 2, ..Self::elastic(seed) }
    }

    /// Only hosts on disk restart: a majority that ends in memory needs an operator.
    pub(super) fn majority(seed: u64) -> Self {
        let plan = Self::replay(seed);
        Self { needs_majority: true, replay_limit: LARGE_LIMIT, restarts: plan.is_on_disk, ..plan }
    }

    pub(super) fn replays(&self) -> bool {
        self.replay_limit > 0
    }
}

/// From many short faults to a few that outlast every patience.
fn calm_ms(seed: u64) -> u64 {
    [1_500, 6_000, 30_000][(seed / 2 % 3) as usize]
}
