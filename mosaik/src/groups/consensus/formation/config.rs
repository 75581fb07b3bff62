//! The configuration of a formation.

use std::time::Duration;

use crate::{
    groups::{consensus::raft::Timing, types::majority::majority},
    id::GroupId,
};

/// The configuration of a formation. The worker lengthens most of the default timeouts for groups
/// with a long leader lease.
#[derive(Clone, Debug)]
pub(crate) struct Config {
    pub(crate) group: GroupId,
    /// `Strict(n)`; `None` is elastic.
    pub(crate) strict: Option<usize>,
    /// True under `Majority`, which is elastic but for the members that reform by themselves.
    pub(crate) needs_majority: bool,
    pub(crate) max_voters: usize,
    /// The most nodes that can take part in founding a strict group, if that is configured.
    pub(crate) expected_founders: Option<usize>,
    /// True if this node only reads.
    pub(crate) observer: bool,
    /// True if this node prefers not to vote.
    pub(crate) reluctant: bool,
    /// True if members keep their logs on disk.
    pub(crate) is_on_disk: bool,
    /// True from the loss of this node's stored log until it is a member again. It founds nothing
    /// meanwhile: that log may have been the last copy.
    pub(crate) has_lost_log: bool,
    /// See [`Self::never_founds`].
    pub(crate) joins_only: bool,
    /// True while this node's data directory keeps it from founding, even for a restore.
    pub(crate) is_barred: bool,
    /// True if this node only joins once it has seen the group open.
    pub(crate) founds_once: bool,
    /// True if this node was started for a restore, and has seen no state yet.
    pub(crate) awaits_restore: bool,
    /// The Raft timing of an incarnation that this node founds.
    pub(crate) timing: Timing,
    /// The longest wait for other candidates to bond before this node may found without them.
    pub(crate) bootstrap_delay: Duration,
    /// The time at which the formation is created, in microseconds since 1970.
    pub(crate) date_us: u64,
    /// The founding delay that this node adds for each idle candidate that precedes it.
    pub(crate) stagger: Duration,
    /// The longest time that a founder waits for more voters than it needs.
    pub(crate) gather_for: Duration,
    /// The time without a leader after which a node leaves and becomes idle again. Applies while
    /// its log is empty, or while the founding has too few voters to have opened.
    pub(crate) abandon_after: Duration,
    /// The time after which a leader dissolves an incarnation that has not opened, so that the
    /// group is founded again.
    pub(crate) dissolve_after: Duration,
    /// The interval at which requests and proposals are repeated.
    pub(crate) retry: Duration,
    /// The time without a quorum after which an elastic group reforms. A loser waits equally long for
    /// its winner, and an observer for a voter before it leaves for a new founding.
    pub(crate) reform_after: Duration,
    /// True if the commands of a rival are replayed.
    pub(crate) replays: bool,
}

impl Config {
    pub(crate) fn new(strict: Option<usize>, max_voters: usize) -> Self {
        Self {
            group: GroupId::zero(),
            strict,
            needs_majority: false,
            max_voters: max_voters.max(1),
            expected_founders: None,
            observer: false,
            reluctant: false,
            is_on_disk: false,
            has_lost_log: false,
            joins_only: false,
            is_barred: false,
            founds_once: false,
            awaits_restore: false,
            timing: Timing::default(),
            bootstrap_delay: Duration::from_secs(1),
            date_us: 0,
            stagger: Duration::from_millis(500),
            gather_for: Duration::from_secs(1),
            abandon_after: Duration::from_secs(5),
            dissolve_after: Duration::from_secs(10),
            retry: Duration::from_secs(1),
            replays: false,
            reform_after: Duration::from_secs(15),
        }
    }

    /// Returns the number of nodes that must take part in a founding: the n of `Strict(n)`, or a
    /// majority of the expected founders if that is more.
    pub(crate) fn founders_needed(&self) -> usize {
        self.strict.map_or(1, |n| n.max(majority(self.expected_founders.unwrap_or(0))))
    }

    /// A restore needs a new group, also on a node that otherwise only joins.
    pub(super) const fn never_founds(&self) -> bool {
        self.is_barred || self.joins_only && (self.founds_once || !self.awaits_restore)
    }
}

/// Returns the target number of voters among `members`: at most `max_voters`, and odd if it is
/// three or more.
pub(crate) fn wanted_voters(members: usize, max_voters: usize) -> usize {
    let most = members.min(max_voters);
    if most < 3 { most } else { most - (most + 1) % 2 }
}
