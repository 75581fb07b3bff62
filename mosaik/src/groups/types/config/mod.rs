//! Group configuration: quorum, storage, consistency and consensus timing.

mod consensus;

use std::{fmt, str::FromStr, time::Duration};

use serde::{Deserialize, Serialize};

use crate::util::config::config_error;

pub(crate) use self::consensus::MAX_TRANSFER_BYTES;
pub use self::consensus::{ConsensusConfig, ConsensusConfigBuilder, ConsensusConfigBuilderError};

/// The default maximum number of voters. Further members are learners.
pub(crate) const DEFAULT_MAX_VOTERS: usize = 5;
/// The most members of a group that may vote, which are all but its observers. Further nodes wait
/// to join.
pub(crate) const MAX_MEMBERS: usize = 64;
/// The most observers of a group, in addition to [`MAX_MEMBERS`]. Further ones wait to join.
pub(crate) const MAX_OBSERVERS: usize = 192;
/// The default number of commands, or log entries of any kind, after which a snapshot is taken and
/// the log before it is dropped.
pub(crate) const DEFAULT_SNAPSHOT_EVERY: u64 = 20_000;
/// The maximum number of commands in a batch. More fail with `CommandError::TooMany`.
pub(crate) const MAX_COMMANDS: usize = 65_536;
/// The maximum encoded size of a command or batch, length prefixes included. A larger one fails
/// with `CommandError::TooLarge`.
pub(crate) const MAX_COMMAND_BYTES: usize = 8 * 1024 * 1024;

/// The quorum mode of a group, which sets the number of voters that it needs to accept commands.
///
/// - **`Strict(n)`**: the group opens once it has at least `n` voters, its founders, and from then
///   on needs a majority of the logged voters. It is linearizable across any partition, and stops
///   below a majority. This holds if at most 2n - 1 nodes can ever take part in founding (a node
///   that sees more refuses, with an event;
///   [`with_expected_founders`](crate::groups::GroupBuilder::with_expected_founders) allows more) and no founder restarts during a partition while the
///   group is kept in memory. `n` is odd and at most `max_voters`. The group shrinks below `n`
///   voters only by [`recover`](crate::groups::Group::recover).
/// - **`Majority`**, the default of collections: the group works with one member, grows and shrinks with
///   its members, and stops below a majority of its voters. Only one of two voters in memory goes on
///   alone, once it knows that the other has ended. If two founders have not met yet, both accept
///   commands, and merge like the sides of an elastic group.
/// - **`Elastic`**: like `Majority`, but the group goes on when it has had no majority for
///   [`reform_after`](ConsensusConfig::reform_after). It is linearizable within one incarnation.
///   After a longer split both sides accept commands. When they meet, one yields according to
///   [`OnRivals`], and every lost command is reported.
///
/// `Majority` and `Elastic` members accept each other, so a group changes between them node by node.
/// Neither allows what needs a strict group, such as an outbox or `once`.
///
/// The [guide](crate::guide::quorums) helps to choose.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum Quorum {
    /// The group needs this many voters to open, and keeps as many unless it is recovered by hand.
    Strict(usize),
    /// One voter is enough, and a minority goes on after a while.
    Elastic,
    /// One voter is enough, and a minority waits.
    #[default]
    Majority,
}

impl Quorum {
    /// Returns true for [`Self::Strict`], whose group is never founded twice and replays nothing.
    #[must_use]
    pub const fn is_strict(self) -> bool {
        matches!(self, Self::Strict(_))
    }

    /// Returns the value that peers see. The wire has no `Majority`, which differs from `Elastic` only
    /// in a decision that each member takes alone.
    pub(crate) const fn on_wire(self) -> Self {
        if self.is_strict() { self } else { Self::Elastic }
    }
}

/// The rule for two incarnations that discover each other, unless the group is strict.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[non_exhaustive]
pub enum OnRivals {
    /// The incarnation with the longer log continues unchanged. The members of the other discard
    /// their state, join it, and report the loss by
    /// [`GroupEvent::Merged`](crate::groups::GroupEvent::Merged).
    #[default]
    KeepWinner,
    /// One incarnation continues, and the commands of the other are executed on it.
    /// [`GroupEvent::Replayed`](crate::groups::GroupEvent::Replayed) lists those whose responses differ. It is the
    /// default of collections and of `#[group_state]`, and has no effect on a strict group.
    Replay,
}

/// The storage for a member's log and snapshots.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[non_exhaustive]
pub enum Storage {
    /// In memory: a node that restarts joins as a new member and gets the state from the others.
    #[default]
    Memory,
    /// In the node's data directory: a command is acknowledged once a majority has synced it, and a
    /// node that restarts resumes as the same member. See the [guide](crate::guide::storage).
    Disk,
}

/// `memory` or `disk`.
impl fmt::Display for Storage {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Memory => "memory",
            Self::Disk => "disk",
        })
    }
}

/// Reads `memory` or `disk`, in any case.
impl FromStr for Storage {
    type Err = ConfigBuilderError;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let is_named = |storage: &Self| storage.to_string().eq_ignore_ascii_case(text.trim());
        let found = [Self::Memory, Self::Disk].into_iter().find(is_named);
        found.ok_or_else(|| {
            ConfigBuilderError::ValidationError("the storage is `memory` or `disk`".into())
        })
    }
}

/// The consistency level of a query.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum Consistency {
    /// Reads the local state at once, without contacting other members. It may lag behind the
    /// leader.
    Weak,
    /// Linearizable, on any member: the result reflects every command that was acknowledged on any
    /// member before the query was made.
    #[default]
    Strong,
}

/// The settings shared by all groups of a node. Created by [`Config::builder`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Config {
    /// The timeout for each step of the handshake in which two members authenticate each other. A
    /// step that validates tickets gets 3 s more. A handshake that times out is refused with
    /// `Timeout` and retried. Default 2 s.
    pub handshake_timeout: Duration,
    /// The moment at which the groups and collections that do not say otherwise switch to newer
    /// types. Default: automatically.
    pub upgrade: Upgrade,
}

impl Default for Config {
    fn default() -> Self {
        Self { handshake_timeout: Duration::from_secs(2), upgrade: Upgrade::default() }
    }
}

impl Config {
    /// Starts from the defaults.
    pub fn builder() -> ConfigBuilder {
        ConfigBuilder::default()
    }
}

/// Changes the defaults of a [`Config`].
#[derive(Clone, Debug, Default)]
#[must_use]
pub struct ConfigBuilder(Config);

config_error!(ConfigBuilderError);

impl ConfigBuilder {
    /// Sets [`Config::handshake_timeout`]. Default 2 s.
    pub fn with_handshake_timeout(mut self, timeout: Duration) -> Self {
        self.0.handshake_timeout = timeout;
        self
    }

    /// Sets [`Config::upgrade`].
    pub fn with_upgrade(mut self, upgrade: Upgrade) -> Self {
        self.0.upgrade = upgrade;
        self
    }

    /// Checks the configuration.
    ///
    /// # Errors
    /// [`ConfigBuilderError::ValidationError`] if the timeout is zero.
    pub fn build(self) -> Result<Config, ConfigBuilderError> {
        if self.0.handshake_timeout.is_zero() {
            let text = "handshake_timeout must be more than zero";
            return Err(ConfigBuilderError::ValidationError(text.into()));
        }
        Ok(self.0)
    }
}

/// The moment at which a group [switches](crate::guide::upgrading) to newer, compatible types.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[non_exhaustive]
pub enum Upgrade {
    /// As soon as all members have them.
    #[default]
    Automatic,
    /// Also only on [`Group::upgrade`](crate::groups::Group::upgrade) or `mosaik groups upgrade`.
    /// Until then the previous program may come back. One member with this setting holds the group.
    ByHand,
}

impl FromStr for Upgrade {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        match &*text.to_ascii_lowercase() {
            "automatic" => Ok(Self::Automatic),
            "by-hand" => Ok(Self::ByHand),
            _ => Err("expected `automatic` or `by-hand`"),
        }
    }
}
