//! Consensus intervals and timeouts.

use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::util::config::config_error;

/// The upper limit of the durations other than heartbeat and election timing: a year. Validation
/// refuses longer ones.
const LONGEST: Duration = Duration::from_secs(365 * 24 * 60 * 60);

/// The size of the largest snapshot or backup at any `state_limit`.
pub(crate) const MAX_TRANSFER_BYTES: u64 = 2 << 40;

/// The intervals and timeouts of a group's consensus.
///
/// Members may have different values. `heartbeat_interval`, `election_timeout` and
/// `election_timeout_jitter` come from the founder: a joining member adopts them from the leader
/// unless its own leader timeout is longer: it then keeps its election timeouts. So a rollout raises
/// those. All other values apply to each member separately.
///
/// A silent leader is replaced after its leader timeout plus a random delay. The leader timeout,
/// during which no other member can be elected, is `election_timeout + election_timeout_jitter`. The
/// delay lies between `election_timeout` and the leader timeout. With a leader timeout under 1 s, the
/// two together take at most 1 s and the jitter.
///
/// A member on disk can be restarted with any new interval and timeouts, if its previous settings
/// matched the founder's. While a rollout changes the election timeouts, each member trusts its own. So
/// two may both act as leader, for at most the longer of the two leader timeouts. Their fencing tokens
/// differ.
///
/// ```
/// use std::time::Duration;
/// use mosaik::groups::ConsensusConfig;
///
/// let config = ConsensusConfig::builder()
///     .with_heartbeat_interval(Duration::from_millis(100))
///     .build()
///     .unwrap();
/// assert_eq!(config.election_timeout, Duration::from_millis(600));
/// assert!(ConsensusConfig::fast().heartbeat_interval < config.heartbeat_interval);
/// ```
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[non_exhaustive]
pub struct ConsensusConfig {
    /// The interval between a leader's heartbeats. A node sends each peer one heartbeat for all
    /// groups that it leads with the same interval. Default 200 ms.
    pub heartbeat_interval: Duration,
    /// The shortest time for which a member waits for a leader before it stands for election.
    /// Default 600 ms.
    pub election_timeout: Duration,
    /// The maximum random delay added to `election_timeout`. Default 300 ms.
    pub election_timeout_jitter: Duration,
    /// The time that a node looks for other members before it founds the group. It founds earlier
    /// once every node that announces the group has responded. A node with hundreds of groups waits up
    /// to 30 s longer for those, and so does a node that [expects members](crate::guide::deploying#starting-without-peers),
    /// for up to 45 s. Default 1 s.
    ///
    /// A member on disk likewise waits before it reforms its group. The 45 s count from the node's
    /// start.
    ///
    /// | the node expects members | until | at most |
    /// |---|---|---|
    /// | if it has a bootstrap node other than itself | one responds | 45 s |
    /// | if its data directory remembers members that local discovery does not find | it meets another member | 45 s |
    /// | if it uses the DHT | its first lookup ends, after about 2 s | 45 s |
    /// | if a first peer is connecting | it has that peer's catalog | 10 s |
    /// | if it has met its first peer by a bootstrap address | that address's other peers have had time to redial | 1 s |
    /// | if a peer announces the group | it has tried to reach that member, and was not refused | three times this delay |
    ///
    /// The only bootstrap node learns that it has restarted only if a peer dials it within this delay.
    /// That fails after ten minutes of downtime, at another address, or while all its peers are paused
    /// or cut off.
    pub bootstrap_delay: Duration,
    /// The time that a command may wait for a leader and for its response, counted from the last
    /// response to an earlier command of this node, so that a burst waits. It then fails with
    /// `CommandError::Offline`, `Timeout` or `Lagging`. Default 2 s.
    pub forward_timeout: Duration,
    /// The time that a strong query may wait for a leader and for its result. It then fails with
    /// `QueryError::Offline`. Default 2 s.
    pub query_timeout: Duration,
    /// The time that a new member must be reachable and up to date before it becomes a voter.
    /// Doubles with each eviction of the same node, up to 10 minutes. Default 2 s.
    pub stabilization: Duration,
    /// The time after which a silent member is removed, if the remaining voters form a quorum. It
    /// does not apply to voters on disk. Default 10 s.
    pub evict_after: Duration,
    /// The time after which a silent voter on disk is replaced, if a learner has caught up. Without
    /// one it stays a voter. Default 5 minutes, which allows for a reboot.
    #[serde(default = "default_replace_after")]
    pub replace_after: Duration,
    /// The time without a quorum after which the reachable members of an elastic group go on by
    /// themselves. It is raised to four leader timeouts, and they also wait until their connections
    /// to the others have timed out. Default 15 s.
    #[serde(default = "default_reform_after")]
    pub reform_after: Duration,
    /// The most bytes of commands and responses that a group keeps for a replay after it has reformed;
    /// otherwise it keeps a 32nd. Older commands are [dropped](crate::groups::DropReason). Give all members
    /// the same value. At most 1 GiB; default 64 MiB.
    #[serde(default = "default_replay_limit")]
    pub replay_limit: usize,
    /// The [size of the state](crate::guide::groups#large-states), in encoded bytes, beyond which a collection
    /// that this member leads refuses to grow. `status` warns from 80 %, also for a state machine. At most
    /// 1 TiB; default 4 GiB.
    ///
    /// The size leaves out a collection's leases and expiry times. In a full collection you can still
    /// remove entries, use locks, read topics and process jobs. Concurrent writes or a merge after a
    /// split can push it over the limit. A member refuses a snapshot or backup that exceeds both 8 GiB
    /// and twice this limit.
    #[serde(default = "default_state_limit")]
    pub state_limit: u64,
    /// The size of the [keys of `once`](crate::guide::services#once-for-a-key), while this member leads. A key
    /// counts as 100 bytes and its response, and one node gets at most half. At most 4 GiB, or a higher
    /// `state_limit`; default 2 GiB.
    ///
    /// One node's keys may fill half of the space that other nodes' keys leave free. Further calls
    /// fail with `OnceError::Full`. All keys that are kept for over a day count as those of one more
    /// node. `mosaik status` warns at 80 % of a share. These rates stay below that:
    ///
    /// | keys kept for | response | writes a second, if one node writes | of each node, if three write |
    /// |---|---|---|---|
    /// | an hour | 10 bytes | 2,100 | 1,050 |
    /// | an hour | 130 bytes | 1,000 | 500 |
    /// | a day | 10 bytes | 90 | 45 |
    ///
    /// The counted size is about the keys' memory, since snapshots share them, though less if
    /// `keep_for` differs from call to call. Like the state, they are copied for a backup, and a member
    /// holds a snapshot that it has loaded until it makes the next.
    #[serde(default = "default_once_limit")]
    pub once_limit: u64,
    /// The longest [`keep_for`](crate::groups::OnceKey::keep_for) of a key, while this member leads. Below an
    /// hour, each key needs its own `keep_for`. Default none.
    #[serde(default)]
    pub once_max_keep: Option<Duration>,
}

const DEFAULT_ONCE_LIMIT: u64 = 2 << 30;

const fn default_once_limit() -> u64 {
    DEFAULT_ONCE_LIMIT
}

const fn default_state_limit() -> u64 {
    4 << 30
}

const fn default_reform_after() -> Duration {
    Duration::from_secs(15)
}

const fn default_replay_limit() -> usize {
    64 * 1024 * 1024
}

const fn default_replace_after() -> Duration {
    Duration::from_secs(300)
}

impl Default for ConsensusConfig {
    fn default() -> Self {
        Self {
            heartbeat_interval: Duration::from_millis(200),
            election_timeout: Duration::from_millis(600),
            election_timeout_jitter: Duration::from_millis(300),
            bootstrap_delay: Duration::from_secs(1),
            forward_timeout: Duration::from_secs(2),
            query_timeout: Duration::from_secs(2),
            stabilization: Duration::from_secs(2),
            evict_after: Duration::from_secs(10),
            replace_after: default_replace_after(),
            reform_after: default_reform_after(),
            replay_limit: default_replay_limit(),
            state_limit: default_state_limit(),
            once_limit: DEFAULT_ONCE_LIMIT,
            once_max_keep: None,
        }
    }
}

impl ConsensusConfig {
    /// Starts from the defaults.
    pub fn builder() -> ConsensusConfigBuilder {
        ConsensusConfigBuilder::default()
    }

    /// The profile for one LAN and for tests: a heartbeat every 50 ms, elections after 150 to
    /// 300 ms, founding after 100 ms, and a timeout of 1 s for commands and queries.
    #[must_use]
    pub fn fast() -> Self {
        Self {
            heartbeat_interval: Duration::from_millis(50),
            election_timeout: Duration::from_millis(150),
            election_timeout_jitter: Duration::from_millis(150),
            bootstrap_delay: Duration::from_millis(100),
            forward_timeout: Duration::from_secs(1),
            query_timeout: Duration::from_secs(1),
            stabilization: Duration::from_millis(500),
            ..Self::default()
        }
    }

    /// The profile for distant members: a heartbeat every 500 ms, elections after 1.0 to 1.5 s,
    /// founding after 1 s, and a timeout of 5 s for commands and queries.
    #[must_use]
    pub fn wan() -> Self {
        Self {
            heartbeat_interval: Duration::from_millis(500),
            election_timeout: Duration::from_secs(1),
            election_timeout_jitter: Duration::from_millis(500),
            forward_timeout: Duration::from_secs(5),
            query_timeout: Duration::from_secs(5),
            ..Self::default()
        }
    }

    /// Returns a profile scaled to a round-trip time. Pass the longest one between any two members,
    /// not the average. No value is shorter than in [`ConsensusConfig::fast`]:
    ///
    /// | | |
    /// | --- | --- |
    /// | a heartbeat | every round trip |
    /// | elections | after 3 to 4.5 round trips |
    /// | founding | after 4 |
    /// | commands and queries | time out after 10 |
    ///
    /// ```
    /// use std::time::Duration;
    /// use mosaik::groups::ConsensusConfig;
    ///
    /// let by_satellite = ConsensusConfig::for_round_trip(Duration::from_millis(600));
    /// assert_eq!(by_satellite.election_timeout, Duration::from_millis(1800));
    /// ```
    #[must_use]
    pub fn for_round_trip(round_trip: Duration) -> Self {
        // Keeps the lease below its limit of an hour.
        let round_trip = round_trip.min(Duration::from_secs(600));
        let fast = Self::fast();
        Self {
            heartbeat_interval: fast.heartbeat_interval.max(round_trip),
            election_timeout: fast.election_timeout.max(round_trip * 3),
            election_timeout_jitter: fast.election_timeout_jitter.max(round_trip * 3 / 2),
            bootstrap_delay: fast.bootstrap_delay.max(round_trip * 4),
            forward_timeout: fast.forward_timeout.max(round_trip * 10),
            query_timeout: fast.query_timeout.max(round_trip * 10),
            stabilization: fast.stabilization.max(round_trip * 4),
            evict_after: Self::default().evict_after.max(round_trip * 20),
            ..fast
        }
    }

    /// Returns the lease: the time that a leader may lead after a quorum last acknowledged it.
    pub(crate) fn lease(&self) -> Duration {
        self.election_timeout.saturating_add(self.election_timeout_jitter)
    }

    /// Returns the size of the largest snapshot or backup that this member takes. A state at its limit
    /// fits with its keys, its journal, and the writes that were under way.
    pub(crate) fn transfer_limit(&self) -> u64 {
        self.state_limit.max(default_state_limit()).saturating_mul(2)
    }

    /// Validates the values. Also called on joining, since the fields can be set without the
    /// builder.
    pub(crate) fn check(&self) -> Result<(), ConsensusConfigBuilderError> {
        let refuse = |text: &str| Err(ConsensusConfigBuilderError::ValidationError(text.into()));

        if self.heartbeat_interval < Duration::from_millis(10) {
            return refuse("heartbeat_interval must be at least 10 ms");
        }
        if self.election_timeout <= self.heartbeat_interval {
            return refuse("election_timeout must be longer than heartbeat_interval");
        }
        if self.election_timeout_jitter < Duration::from_millis(1) {
            return refuse("election_timeout_jitter must be at least 1 ms");
        }
        if self.lease() > Duration::from_secs(3600) {
            return refuse("election_timeout and its jitter must be at most an hour");
        }
        if self.forward_timeout.is_zero() || self.query_timeout.is_zero() {
            return refuse("forward_timeout and query_timeout must be more than zero");
        }

        if self.replay_limit > 1 << 30 {
            return refuse("replay_limit must be at most 1 GiB");
        }
        if !(1..=MAX_TRANSFER_BYTES / 2).contains(&self.state_limit) {
            return refuse("state_limit must be more than zero, and at most 1 TiB");
        }
        if !(1..=self.transfer_limit() / 2).contains(&self.once_limit) {
            return refuse("once_limit must be more than zero, and at most 4 GiB or state_limit");
        }

        let spans = [
            self.bootstrap_delay,
            self.forward_timeout,
            self.query_timeout,
            self.stabilization,
            self.evict_after,
            self.replace_after,
            self.reform_after,
        ];
        if spans.into_iter().any(|span| span > LONGEST) {
            return refuse("a span must be at most a year");
        }
        Ok(())
    }
}

/// Changes the defaults of a [`ConsensusConfig`]; the setters have the names of its fields.
#[derive(Clone, Debug, Default)]
#[must_use]
pub struct ConsensusConfigBuilder(ConsensusConfig);

config_error!(ConsensusConfigBuilderError);

impl ConsensusConfigBuilder {
    /// See [`ConsensusConfig::heartbeat_interval`].
    pub fn with_heartbeat_interval(mut self, interval: Duration) -> Self {
        self.0.heartbeat_interval = interval;
        self
    }

    /// See [`ConsensusConfig::election_timeout`].
    pub fn with_election_timeout(mut self, timeout: Duration) -> Self {
        self.0.election_timeout = timeout;
        self
    }

    /// See [`ConsensusConfig::election_timeout_jitter`].
    pub fn with_election_timeout_jitter(mut self, jitter: Duration) -> Self {
        self.0.election_timeout_jitter = jitter;
        self
    }

    /// See [`ConsensusConfig::bootstrap_delay`].
    pub fn with_bootstrap_delay(mut self, delay: Duration) -> Self {
        self.0.bootstrap_delay = delay;
        self
    }

    /// See [`ConsensusConfig::forward_timeout`].
    pub fn with_forward_timeout(mut self, timeout: Duration) -> Self {
        self.0.forward_timeout = timeout;
        self
    }

    /// See [`ConsensusConfig::query_timeout`].
    pub fn with_query_timeout(mut self, timeout: Duration) -> Self {
        self.0.query_timeout = timeout;
        self
    }

    /// See [`ConsensusConfig::stabilization`].
    pub fn with_stabilization(mut self, span: Duration) -> Self {
        self.0.stabilization = span;
        self
    }

    /// See [`ConsensusConfig::evict_after`].
    pub fn with_evict_after(mut self, span: Duration) -> Self {
        self.0.evict_after = span;
        self
    }

    /// See [`ConsensusConfig::replace_after`].
    pub fn with_replace_after(mut self, span: Duration) -> Self {
        self.0.replace_after = span;
        self
    }

    /// See [`ConsensusConfig::reform_after`].
    pub fn with_reform_after(mut self, span: Duration) -> Self {
        self.0.reform_after = span;
        self
    }

    /// See [`ConsensusConfig::replay_limit`].
    pub fn with_replay_limit(mut self, bytes: usize) -> Self {
        self.0.replay_limit = bytes;
        self
    }

    /// See [`ConsensusConfig::state_limit`].
    pub fn with_state_limit(mut self, bytes: u64) -> Self {
        self.0.state_limit = bytes;
        self
    }

    /// See [`ConsensusConfig::once_limit`].
    pub fn with_once_limit(mut self, bytes: u64) -> Self {
        self.0.once_limit = bytes;
        self
    }

    /// See [`ConsensusConfig::once_max_keep`].
    pub fn with_once_max_keep(mut self, span: Duration) -> Self {
        self.0.once_max_keep = Some(span);
        self
    }

    /// Validates and returns the configuration.
    ///
    /// # Errors
    /// [`ConsensusConfigBuilderError::ValidationError`] if one of these rules is broken:
    /// - `heartbeat_interval` is at least 10 ms, and shorter than `election_timeout`;
    /// - `election_timeout_jitter` is at least 1 ms, and at most an hour together with
    ///   `election_timeout`;
    /// - `forward_timeout` and `query_timeout` are more than zero;
    /// - `replay_limit` is at most 1 GiB, and `state_limit` between 1 byte and 1 TiB;
    /// - `once_limit` is between 1 byte and 4 GiB, or a higher `state_limit`;
    /// - none of the others but `once_max_keep` is longer than a year.
    ///
    /// A configuration that was not made by a builder is checked when a group is joined with it.
    pub fn build(self) -> Result<ConsensusConfig, ConsensusConfigBuilderError> {
        self.0.check().map(|()| self.0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn profiles_and_defaults_are_valid() {
        for config in [ConsensusConfig::default(), ConsensusConfig::fast(), ConsensusConfig::wan()]
        {
            assert_eq!(config.check(), Ok(()));
        }
        for round_trip in [0, 1, 600, 3_600_000, u64::MAX] {
            let config = ConsensusConfig::for_round_trip(Duration::from_millis(round_trip));
            assert_eq!(config.check(), Ok(()), "{round_trip} ms");
        }
    }

    #[test]
    fn an_election_takes_longer_than_a_heartbeat() {
        let builder = ConsensusConfig::builder().with_election_timeout(Duration::from_millis(200));
        let error = builder.build().unwrap_err().to_string();
        assert_eq!(error, "election_timeout must be longer than heartbeat_interval");
    }

    #[test]
    fn overlong_durations_are_refused() {
        let builder = ConsensusConfig::builder().with_stabilization(Duration::MAX);
        let error = builder.build().unwrap_err().to_string();
        assert_eq!(error, "a span must be at most a year");
        assert!(ConsensusConfig::builder().with_evict_after(LONGEST).build().is_ok());
    }
}
