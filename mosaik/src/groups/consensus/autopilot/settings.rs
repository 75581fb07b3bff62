//! The settings of the autopilot.

use std::time::Duration;

/// The limits and timeouts of the autopilot.
#[derive(Clone, Debug)]
pub(crate) struct Settings {
    /// `Strict(n)`: never fewer voters than n.
    pub(crate) strict: Option<usize>,
    pub(crate) max_voters: usize,
    /// With logs on disk, a silent voter may return: it is removed only after this time, and only if
    /// a learner replaces it.
    pub(crate) replace_after: Option<Duration>,
    /// The time for which a member counts as healthy after an acknowledgement: a few heartbeats.
    pub(crate) fresh: Duration,
    /// The time without an acknowledgement after which a member is removed.
    pub(crate) evict_after: Duration,
    /// The time for which a learner must be healthy and caught up before it votes. Each eviction of
    /// the same peer doubles it, up to `stabilization_max`.
    pub(crate) stabilization: Duration,
    pub(crate) stabilization_max: Duration,
    /// The most log entries by which a member may lag and still count as caught up.
    pub(crate) lag: u64,
    /// The shortest interval between a reluctant leader's attempts to transfer leadership.
    pub(crate) transfer_every: Duration,
    /// True if a leader hands the group back to its preferred voter, to even the nodes out.
    pub(crate) hands_back: bool,
}

impl Settings {
    pub(crate) fn new(strict: Option<usize>, max_voters: usize) -> Self {
        Self {
            strict,
            max_voters: max_voters.max(1),
            replace_after: None,
            fresh: Duration::from_secs(1),
            evict_after: Duration::from_secs(10),
            stabilization: Duration::from_secs(2),
            stabilization_max: Duration::from_secs(600),
            lag: 64,
            transfer_every: Duration::from_secs(30),
            hands_back: true,
        }
    }
}
