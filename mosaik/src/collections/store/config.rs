//! Options for opening a collection.

use std::{ops::RangeInclusive, sync::Arc, time::Duration};

use super::{
    StoreMigration,
    collection::{Collection, StateOf, TopicField},
};
use crate::{
    groups::{
        ConsensusConfig, DEFAULT_MAX_VOTERS, Keep, OnRivals, Quorum, Storage, Upgrade,
        types::client_tickets::ClientTickets,
    },
    tickets::{self, TicketValidator, ZoneRef},
};

/// The valid range of [`CollectionConfig::with_member_timeout`]. With a value outside it, the
/// collection is not opened and an error is logged.
const MEMBER_TIMEOUT: RangeInclusive<Duration> = Duration::from_secs(2)..=Duration::from_secs(3600);

/// Options for opening a collection. All members must require the same tickets and quorum; nodes
/// that differ refuse each other and report the mismatch.
///
/// An invalid option, such as an even quorum, is logged as an error when the collection is opened.
/// Every write then fails with [`Error::Failed`](crate::collections::Error::Failed).
///
/// ```
/// use mosaik::{collections::CollectionConfig, groups::Quorum};
///
/// let config = CollectionConfig::default().with_quorum(Quorum::Strict(3));
/// ```
#[derive(Clone, derive_more::Debug)]
#[must_use]
#[debug("CollectionConfig {{ validators: {validators:?}, quorum: {quorum:?}, .. }}")]
pub struct CollectionConfig {
    pub(crate) validators: Vec<Arc<dyn TicketValidator>>,
    pub(crate) client_tickets: ClientTickets,
    pub(crate) quorum: Option<Quorum>,
    pub(super) on_rivals: OnRivals,
    pub(crate) storage: Option<Storage>,
    pub(crate) consensus: ConsensusConfig,
    pub(crate) max_voters: usize,
    pub(crate) expected_founders: Option<usize>,
    pub(super) joins_only: bool,
    pub(super) max_staleness: Option<Duration>,
    pub(crate) snapshot_every: Option<u64>,
    pub(crate) member_timeout: Duration,
    /// Each with the name of its field.
    pub(crate) keep: Vec<(&'static str, Keep)>,
    pub(crate) name: Option<Arc<str>>,
    pub(super) default_name: Option<&'static str>,
    pub(crate) zone: Option<ZoneRef>,
    pub(crate) holds_readiness: bool,
    pub(crate) upgrade: Option<Upgrade>,
    pub(crate) version: u32,
    /// Oldest first.
    pub(crate) migrations: Vec<StoreMigration>,
}

impl Default for CollectionConfig {
    fn default() -> Self {
        Self {
            validators: Vec::new(),
            client_tickets: ClientTickets::default(),
            quorum: None,
            on_rivals: OnRivals::Replay,
            storage: None,
            consensus: ConsensusConfig::default(),
            max_voters: DEFAULT_MAX_VOTERS,
            expected_founders: None,
            joins_only: false,
            max_staleness: None,
            snapshot_every: None,
            member_timeout: Duration::from_secs(10),
            keep: Vec::new(),
            name: None,
            default_name: None,
            zone: None,
            holds_readiness: true,
            upgrade: None,
            version: 0,
            migrations: Vec::new(),
        }
    }
}

impl CollectionConfig {
    /// Admits only nodes that hold a ticket this validator accepts. A node must pass every
    /// validator, and all nodes must add them in the same order.
    pub fn require_ticket(mut self, validator: impl TicketValidator) -> Self {
        self.validators.push(tickets::required(validator));
        self
    }

    /// Also admits [clients](crate::collections::CollectionClient) that lack the members' tickets, if they hold one that
    /// this validator accepts. They must pass every such validator, and those of the trust zone.
    ///
    /// It needs [`require_ticket`](Self::require_ticket) or a zone, without which the collection does not open.
    pub fn admit_clients(mut self, validator: impl TicketValidator) -> Self {
        self.client_tickets.admission.push(tickets::required(validator));
        self
    }

    /// Like [`require_cursor_ticket`](crate::groups::GroupBuilder::require_cursor_ticket) of groups, for
    /// the subscribers of a [`Topic`](crate::collections::Topic).
    pub fn require_cursor_ticket(mut self, validator: impl TicketValidator) -> Self {
        self.client_tickets.cursors.push(tickets::required(validator));
        self
    }

    /// Puts the collection into a trust zone: a [`TrustZone`](crate::tickets::TrustZone), or the
    /// name of one that is [defined](crate::Network::zones). The collection is then separate from
    /// those of the same name outside the zone, and admits only nodes that meet the zone's
    /// requirements.
    pub fn zone(mut self, zone: impl Into<ZoneRef>) -> Self {
        self.zone = Some(zone.into());
        self
    }

    /// Sets the number of writers needed to commit. Default: [`Quorum::Majority`], which can work
    /// with a single writer; for a [`Topic`](crate::collections::Topic) and for [`Locks`](crate::collections::Locks), `Strict(3)`.
    pub fn with_quorum(mut self, quorum: Quorum) -> Self {
        self.quorum = Some(quorum);
        self
    }

    /// Sets the rule for two incarnations of the collection that meet, which must be the same on all nodes.
    /// Default: [`OnRivals::Replay`].
    pub const fn on_rivals(mut self, rule: OnRivals) -> Self {
        self.on_rivals = rule;
        self
    }

    /// Sets the storage, which must be the same on all writers. Default: that of the
    /// [node](crate::network::NetworkBuilder::with_storage). A reader needs no data directory.
    pub const fn with_storage(mut self, storage: Storage) -> Self {
        self.storage = Some(storage);
        self
    }

    /// Sets the consensus timeouts and intervals. Default: [`ConsensusConfig::default`].
    pub fn with_consensus_config(mut self, consensus: ConsensusConfig) -> Self {
        self.consensus = consensus;
        self
    }

    /// Sets the maximum number of writers that vote; the others are learners. From 1 to 31;
    /// default 5.
    pub fn with_max_voters(mut self, voters: usize) -> Self {
        self.max_voters = voters;
        self
    }

    /// Sets the most writers that can take part in founding a strict collection, so that a majority
    /// of them founds it. A quorum of `n` needs this if more than `2n - 1` writers start together.
    /// See [`with_expected_founders`](crate::groups::GroupBuilder::with_expected_founders) of groups.
    pub const fn with_expected_founders(mut self, writers: usize) -> Self {
        self.expected_founders = Some(writers);
        self
    }

    /// Like [`join_only`](crate::groups::GroupBuilder::join_only) of groups.
    pub const fn join_only(mut self) -> Self {
        self.joins_only = true;
        self
    }

    /// Like [`set_max_staleness`](crate::groups::GroupReader::set_max_staleness) of a group's reader. It has
    /// no effect on a client.
    pub const fn with_max_staleness(mut self, limit: Duration) -> Self {
        self.max_staleness = Some(limit);
        self
    }

    /// Sets the number of writes after which a snapshot is taken and the log before it is dropped.
    /// At least 1; default 20,000.
    ///
    /// Without this setting, or with a topic, a snapshot also waits until the log has half the size of
    /// the collection.
    pub fn snapshot_every(mut self, writes: u64) -> Self {
        self.snapshot_every = Some(writes.max(1));
        self
    }

    /// Sets how long a node may be silent before the entries it wrote with `insert_while_member`
    /// are removed. It is also the lease of this node's [locks](crate::collections::Locks). From 2 s to an hour; default
    /// 10 s.
    ///
    /// The leader removes them according to its own setting, so give all writers the same value. It
    /// notices a timeout within half a second. If the silent node was the leader, the timeout
    /// starts when the next leader is elected. The timeout is never shorter than four heartbeat
    /// intervals.
    pub const fn with_member_timeout(mut self, silence: Duration) -> Self {
        self.member_timeout = silence;
        self
    }

    /// Adds a limit on the items that a [`Topic`](crate::collections::Topic) keeps. The leader's limits apply.
    /// A size, number or age drops items even if they are unread.
    ///
    /// Default: none. The topic then keeps the last 48 MiB, and all that a stored cursor has yet to pass or
    /// its subscriber could not decode. It is [full](crate::collections::Error::Full) while that is 64 MiB.
    pub fn keep(mut self, limit: Keep) -> Self {
        self.keep.push(("", limit));
        self
    }

    /// Like [`Self::keep`], for a field of a replicated struct.
    #[doc(hidden)]
    pub fn __keep<C: TopicField>(mut self, field: &'static str, limits: &[Keep]) -> Self {
        self.keep.extend(limits.iter().map(|limit| (field, *limit)));
        self
    }

    /// Sets whether the node's [readiness](crate::network::Readiness) depends on this collection.
    /// Default: true.
    pub const fn with_readiness(mut self, counts: bool) -> Self {
        self.holds_readiness = counts;
        self
    }

    /// Sets the moment at which the collection switches to newer types. Default: that of the
    /// [node](crate::groups::Config::upgrade).
    pub const fn with_upgrade(mut self, upgrade: Upgrade) -> Self {
        self.upgrade = Some(upgrade);
        self
    }

    /// Sets the version of the element types, which only a [migration](Self::with_migration) needs to
    /// raise. Default: 0.
    pub const fn with_version(mut self, version: u32) -> Self {
        self.version = version;
        self
    }

    /// Adds a [migration](crate::guide::upgrading) from version `from`, in which the collection was an
    /// `Old`. Add several oldest first; the `New` of the last is the type that is opened. `convert`
    /// must be deterministic.
    ///
    /// ```
    /// use mosaik::collections::{CollectionConfig, Map};
    ///
    /// let config = CollectionConfig::default()
    ///     .with_version(1)
    ///     .with_migration::<Map<u32, u64>, Map<String, u64>>(0, |old| {
    ///         old.map(|id, score| (format!("player-{id}"), *score))
    ///     });
    /// ```
    pub fn with_migration<Old: Collection, New: Collection>(
        mut self,
        from: u32,
        convert: fn(StateOf<Old>) -> StateOf<New>,
    ) -> Self {
        self.migrations.push(StoreMigration::of_one::<Old::Kind, New::Kind>(from, convert));
        self
    }

    /// Sets the collection's name in logs and reports, which every peer can read. Default: the string
    /// it was opened with, or digits of a hash of its id if that string is unknown, as with
    /// [`unique_id!`](crate::unique_id). A name that contains the id's 64 digits is not used.
    pub fn with_name(mut self, name: impl Into<Arc<str>>) -> Self {
        self.name = Some(name.into());
        self
    }

    /// Marks a replicated struct as one whose attribute has no name, and so has this one.
    #[doc(hidden)]
    pub const fn __default_name(mut self, name: &'static str) -> Self {
        self.default_name = Some(name);
        self
    }

    /// Validates the options that are specific to collections.
    pub(crate) fn check(&self) -> Result<(), String> {
        if MEMBER_TIMEOUT.contains(&self.member_timeout) {
            return Ok(());
        }
        Err(format!("member_timeout must be from 2 s to an hour, not {:?}", self.member_timeout))
    }
}
