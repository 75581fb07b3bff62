//! The timeouts and size limits of a Raft node.

use std::time::Duration;

use openraft::{Config, SnapshotPolicy};
use serde::{Deserialize, Serialize};

/// The heartbeat interval and the election timeouts of a group.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Timing {
    /// The interval between two heartbeats of a leader.
    pub(crate) heartbeat: Duration,
    /// The shortest election timeout; longer than `heartbeat`.
    pub(crate) election_min: Duration,
    /// The longest election timeout, and the length of a leader's lease.
    pub(crate) election_max: Duration,
}

impl Default for Timing {
    fn default() -> Self {
        Self {
            heartbeat: Duration::from_millis(200),
            election_min: Duration::from_millis(600),
            election_max: Duration::from_millis(900),
        }
    }
}

/// A timing with a value outside of `SHORTEST..=LONGEST` is invalid.
const SHORTEST: Duration = Duration::from_millis(10);
const LONGEST: Duration = Duration::from_secs(3600);

/// The longest silence that must not cost a leader the lead: a heartbeat interval, and a pause of its
/// process on a busy machine.
const TOLERATED_SILENCE: Duration = Duration::from_secs(1);

impl Timing {
    /// Returns the silence of its leader after which a member stands for election: the lease, and
    /// `factor` election timeouts with a `share` of their jitter. A willing member with a shorter lease
    /// than [`TOLERATED_SILENCE`] waits no longer than that, and the jitter.
    pub(super) fn election_delay(&self, factor: u32, share: f64) -> Duration {
        let Self { election_min, election_max: lease, .. } = *self;
        let jitter = lease.saturating_sub(election_min).mul_f64(share);
        let delay = lease.saturating_add((election_min + jitter).saturating_mul(factor));
        let is_shortened = factor == 1 && lease < TOLERATED_SILENCE;
        if is_shortened { delay.min(TOLERATED_SILENCE + jitter) } else { delay }
    }

    /// Returns this timing with the election timeouts of `own`, if those are longer. The heartbeat interval
    /// stays, so the member can still lead those that have not raised theirs.
    pub(crate) fn raised_to(self, own: Self) -> Self {
        let election_min = self.election_min.max(own.election_min);
        if own.election_max > self.election_max {
            Self { heartbeat: self.heartbeat, election_min, ..own }
        } else {
            self
        }
    }

    /// Returns true if the values are in range and in ascending order. They may come from a peer.
    pub(crate) fn is_sane(&self) -> bool {
        SHORTEST <= self.heartbeat
            && self.heartbeat < self.election_min
            && self.election_min < self.election_max
            && self.election_max <= LONGEST
    }

    /// Returns the time after which a write to the disk, or a call of `apply`, counts as hung.
    pub(crate) fn stall_limit(&self) -> Duration {
        (self.election_max * 4).max(Duration::from_secs(3))
    }

    /// Returns the timeout for opening an append stream, and for each response on it, without the
    /// transmission time of the request.
    pub(super) fn append_limit(&self) -> Duration {
        (self.election_max * 2).max(Duration::from_secs(2))
    }
}

/// The time that a member has for a response that it must sync first. After it, the request is repeated.
/// A write that begins a segment has several syncs.
pub(crate) const SYNC_LIMIT: Duration = Duration::from_secs(20);

/// The slowest supported link, in bytes per second. An append is sent again if it takes longer than
/// its transmission at this rate plus [`Timing::append_limit`] (two leases, at least 2 s).
const SLOWEST_LINK: u32 = 32 * 1024;

/// Returns the time that `bytes` take over the slowest supported link.
pub(crate) fn transmission_limit(bytes: usize) -> Duration {
    Duration::from_secs(1) * u32::try_from(bytes).unwrap_or(u32::MAX) / SLOWEST_LINK
}

/// The default of [`RaftLimits::sent_snapshot`]. A member receives one snapshot at a time from a peer.
pub(crate) const SNAPSHOT_LIMIT: u64 = 4 * 1024 * 1024 * 1024;

/// The limits on log retention, replication and snapshots.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct RaftLimits {
    /// After this many commands, or entries of any kind, a snapshot is made and the log is purged.
    pub(crate) snapshot_every: u64,
    /// After this many bytes of log, a snapshot is made even if `snapshot_every` is not reached.
    pub(crate) snapshot_bytes: usize,
    /// True if a snapshot also waits until the log has half the size of the state. The cost for a
    /// command then does not grow with the state.
    pub(crate) spaces_snapshots: bool,
    /// The most entries kept from before a snapshot. A member that needs older ones gets the
    /// snapshot.
    pub(crate) keep_entries: u64,
    /// The limit of `keep_entries`, in bytes; both apply.
    pub(crate) keep_bytes: usize,
    /// The most extra entries that a leader keeps for a member that replicates more slowly than
    /// snapshots are made; while the member responds, also as many bytes as the snapshot has. Beyond
    /// it, that member gets the snapshot.
    pub(crate) lag_entries: usize,
    /// The limit of `lag_entries`, in bytes; both apply.
    pub(crate) lag_bytes: usize,
    /// The most bytes of entries in one append; the rest go in the next. A larger entry goes alone.
    pub(crate) page_bytes: usize,
    /// The most unacknowledged appends to one member; the next one waits.
    pub(crate) appends_in_flight: usize,
    /// A snapshot of more bytes is refused when it arrives, and logged as an error when it is made.
    pub(crate) sent_snapshot: u64,
    /// A snapshot transfer fails after this long without progress.
    pub(crate) snapshot_progress: Duration,
    /// Beyond this time, a wait for queries counts as a call of `apply` that does not return.
    pub(crate) query_wait: Duration,
}

impl Default for RaftLimits {
    fn default() -> Self {
        Self {
            snapshot_every: 20_000,
            snapshot_bytes: 64 << 20,
            spaces_snapshots: false,
            keep_entries: 2_000,
            keep_bytes: 16 << 20,
            lag_entries: 20_000,
            lag_bytes: 64 << 20,
            page_bytes: 1 << 20,
            appends_in_flight: 64,
            sent_snapshot: SNAPSHOT_LIMIT,
            snapshot_progress: Duration::from_secs(10),
            query_wait: Duration::from_secs(10),
        }
    }
}

/// The bytes of log that a group in memory may always hold. For a small state, a snapshot per so many costs little.
const LEAST_LOG_BYTES: usize = 4 << 20;

impl RaftLimits {
    /// Returns the limits for a log in memory, which follow the state: up to four times its size since the last
    /// snapshot, and half as much from before. Fixed ones would multiply by the groups of a node.
    pub(super) fn in_memory(self, state_bytes: usize) -> Self {
        let most = state_bytes.saturating_mul(4).max(LEAST_LOG_BYTES);
        Self {
            snapshot_bytes: self.snapshot_bytes.min(most),
            keep_bytes: self.keep_bytes.min(most / 2),
            lag_bytes: self.lag_bytes.min(most),
            ..self
        }
    }
}

/// Translates the timing and the limits into openraft's configuration.
pub(super) fn config(timing: &Timing, limits: &RaftLimits) -> Config {
    let ms = |span: Duration| u64::try_from(span.as_millis()).unwrap_or(u64::MAX).max(1);
    // Openraft refuses to start unless the timeouts ascend, so they are raised where needed.
    let election_min = ms(timing.election_min).max(ms(timing.heartbeat).saturating_add(1));
    // The shared heartbeats replace openraft's. This is the timeout of those that it sends on demand, and must
    // allow for a round trip.
    let heartbeat = (election_min * 3 / 4).max(1);
    let election_max = ms(timing.election_max).max(election_min.saturating_add(1));

    Config {
        cluster_name: "mosaik".into(),
        heartbeat_interval: heartbeat,
        enable_heartbeat: false,
        enable_tick: false,
        // `maintenance.rs` turns it on while there is no leader.
        enable_elect: false,
        election_timeout_min: election_min,
        election_timeout_max: election_max,
        enable_pre_vote: Some(true),
        max_payload_entries: 1024,
        replication_lag_threshold: 16,
        // `machine.rs` triggers snapshots: openraft counts entries, not commands or bytes.
        snapshot_policy: SnapshotPolicy::Never,
        // Unused statistics, which by default take six times 24 KiB per group.
        log_stage_capacity: Some(16),
        // `maintenance.rs` purges: openraft would drop what a member needs after its snapshot.
        max_in_snapshot_log_to_keep: u64::MAX,
        install_snapshot_timeout: ms(limits.snapshot_progress),
        // Only `maintenance.rs` and the worker start elections.
        enable_leader_restore: Some(false),
        // Otherwise openraft would detect the injected fault before it has an effect.
        #[cfg(any(test, feature = "faults"))]
        allow_log_reversion: crate::test_hooks::faults::is_present(
            crate::test_hooks::faults::Fault::AcknowledgesEarly,
        )
        .then_some(true),
        ..Config::default()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn election_delay_outlasts_the_lease_and_a_pause() {
        let range = |min, max, factor| {
            let [election_min, election_max] = [min, max].map(Duration::from_millis);
            let timing = Timing { election_min, election_max, ..Timing::default() };
            [0.0, 1.0].map(|share| timing.election_delay(factor, share).as_millis())
        };
        assert_eq!(range(150, 300, 1), [450, 600]);
        assert_eq!(range(600, 900, 1), [1000, 1300]);
        assert_eq!(range(1000, 1500, 1), [2500, 3000]);
        assert_eq!(range(600, 900, 3), [2700, 3600]);
    }
}
