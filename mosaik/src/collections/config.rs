//! What a collection is opened with.

use std::{fmt, ops::RangeInclusive, sync::Arc, time::Duration};

use crate::{
    groups::{ConsensusConfig, DEFAULT_MAX_VOTERS, DEFAULT_SNAPSHOT_EVERY, Quorum},
    tickets::{self, TicketValidator, ZoneRef},
};

/// The shortest and the longest [`CollectionConfig::with_member_timeout`].
const MEMBER_TIMEOUT: RangeInclusive<Duration> = Duration::from_secs(2)..=Duration::from_secs(3600);

/// What a collection is opened with. All members must have the same tickets and quorum: those that
/// differ do not take each other in, and say so.
///
/// What is impossible, such as an even quorum, is logged as an error when the collection is opened;
/// nothing can be written to it then: see [`Error::NetworkDown`](super::Error::NetworkDown).
///
/// ```
/// use mosaik::{collections::CollectionConfig, groups::Quorum};
///
/// let config = CollectionConfig::default().with_quorum(Quorum::Strict(3));
/// ```
#[derive(Clone)]
#[must_use]
pub struct CollectionConfig {
    pub(crate) validators: Vec<Arc<dyn TicketValidator>>,
    pub(crate) quorum: Quorum,
    pub(crate) consensus: ConsensusConfig,
    pub(crate) max_voters: usize,
    pub(crate) snapshot_every: u64,
    pub(crate) member_timeout: Duration,
    pub(crate) name: Option<Arc<str>>,
    pub(crate) zone: Option<ZoneRef>,
}

impl Default for CollectionConfig {
    fn default() -> Self {
        Self {
            validators: Vec::new(),
            quorum: Quorum::default(),
            consensus: ConsensusConfig::default(),
            max_voters: DEFAULT_MAX_VOTERS,
            snapshot_every: DEFAULT_SNAPSHOT_EVERY,
            member_timeout: Duration::from_secs(10),
            name: None,
            zone: None,
        }
    }
}

impl CollectionConfig {
    /// Takes in only nodes one of whose tickets this validator passes; several must all be passed,
    /// in the same order everywhere.
    pub fn require_ticket(mut self, validator: impl TicketValidator) -> Self {
        self.validators.push(tickets::required(validator));
        self
    }

    /// Puts the collection into a trust zone: a [`TrustZone`](crate::tickets::TrustZone), or the name of one
    /// that is [defined](crate::Network::zones). It is a collection of that zone then, apart from those of the
    /// same name elsewhere, and takes in only nodes that pass what the zone requires.
    pub fn zone(mut self, zone: impl Into<ZoneRef>) -> Self {
        self.zone = Some(zone.into());
        self
    }

    /// How many writers it takes to decide. Default: [`Quorum::Elastic`], one is enough.
    pub fn with_quorum(mut self, quorum: Quorum) -> Self {
        self.quorum = quorum;
        self
    }

    /// The times of consensus. Default: [`ConsensusConfig::default`].
    pub fn with_consensus_config(mut self, consensus: ConsensusConfig) -> Self {
        self.consensus = consensus;
        self
    }

    /// The most writers that vote; others are kept up to date. From 1 to 31; default 5.
    pub fn with_max_voters(mut self, voters: usize) -> Self {
        self.max_voters = voters;
        self
    }

    /// After how many writes a snapshot is taken, and the log before it dropped. At least 1; default
    /// 20,000.
    pub fn snapshot_every(mut self, writes: u64) -> Self {
        self.snapshot_every = writes.max(1);
        self
    }

    /// How long a node may be silent before the entries are removed that it has written by
    /// `insert_while_member`. From 2 s to an hour; default 10 s.
    ///
    /// The leader removes them, by its own setting: give all writers the same. It notices within half
    /// a second; if the silent node led, the next leader begins to count when it is elected. A node
    /// whose heartbeats are slow is given four of them in any case.
    pub const fn with_member_timeout(mut self, silence: Duration) -> Self {
        self.member_timeout = silence;
        self
    }

    /// What the collection is called in logs. Default: the text that it is opened by, or the beginning of
    /// its id if that is not known, as with [`unique_id!`](crate::unique_id).
    pub fn with_name(mut self, name: impl Into<Arc<str>>) -> Self {
        self.name = Some(name.into());
        self
    }

    /// Whether the values that only collections have are possible.
    pub(crate) fn check(&self) -> Result<(), String> {
        if MEMBER_TIMEOUT.contains(&self.member_timeout) {
            return Ok(());
        }
        Err(format!("member_timeout must be from 2 s to an hour, not {:?}", self.member_timeout))
    }

    /// Accepted for compatibility and without effect: see [`SyncConfig`].
    pub const fn with_sync(self, _: SyncConfig) -> Self {
        self
    }
}

impl fmt::Debug for CollectionConfig {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("CollectionConfig")
            .field("validators", &self.validators)
            .field("quorum", &self.quorum)
            .finish_non_exhaustive()
    }
}

impl From<SyncConfig> for CollectionConfig {
    fn from(sync: SyncConfig) -> Self {
        Self::default().with_sync(sync)
    }
}

/// How a member that comes late was brought up to date in mosaik 0.4. Accepted for compatibility and
/// without effect: the group's log and snapshots do that, see [`crate::groups`].
#[derive(Clone, Debug, PartialEq, Eq)]
#[must_use]
pub struct SyncConfig {
    fetch_batch_size: u64,
    snapshot_ttl: Duration,
    snapshot_request_timeout: Duration,
    fetch_timeout: Duration,
}

impl Default for SyncConfig {
    fn default() -> Self {
        Self {
            fetch_batch_size: 2000,
            snapshot_ttl: Duration::from_secs(10),
            snapshot_request_timeout: Duration::from_secs(15),
            fetch_timeout: Duration::from_secs(5),
        }
    }
}

impl SyncConfig {
    /// Without effect. Default 2000.
    pub const fn with_fetch_batch_size(mut self, size: u64) -> Self {
        self.fetch_batch_size = size;
        self
    }

    /// Without effect. Default 10 s.
    pub const fn with_snapshot_ttl(mut self, ttl: Duration) -> Self {
        self.snapshot_ttl = ttl;
        self
    }

    /// Without effect. Default 15 s.
    pub const fn with_snapshot_request_timeout(mut self, timeout: Duration) -> Self {
        self.snapshot_request_timeout = timeout;
        self
    }

    /// Without effect. Default 5 s.
    pub const fn with_fetch_timeout(mut self, timeout: Duration) -> Self {
        self.fetch_timeout = timeout;
        self
    }
}
