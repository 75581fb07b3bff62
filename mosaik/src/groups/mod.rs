//! Consensus groups: replicated state machines that form themselves.
//!
//! Nodes that join a group with the same [`GroupKey`] and the same [`StateMachine`] find each
//! other, found the group or join it, elect a leader, and apply the same commands in the same
//! order. The core is Raft (Ongaro and Ousterhout, 2014), by the `openraft` crate; mosaik does what
//! Raft leaves open: how a group forms with no operator, who votes, how a call survives the loss
//! of a leader.
//!
//! The guide describes [groups](crate::guide::groups), and what each [quorum](crate::guide::quorums)
//! promises.

mod autopilot;
pub(crate) mod backup;
mod bonds;
mod builder;
mod calls;
pub(crate) mod clients;
mod committed;
mod config;
pub(crate) mod content;
mod divergence;
mod error;
mod event;
pub(crate) mod format;
mod formation;
#[cfg(any(test, feature = "fuzzing"))]
pub(crate) mod fuzzing;
mod grid;
mod group;
mod health;
mod index;
mod key;
mod link;
mod log_end;
mod machine;
pub(crate) mod majority;
mod member;
mod meter;
mod namesakes;
mod outage;
pub(crate) mod outbox;
mod pacing;
mod raft;
mod readers;
mod redundancy;
mod registry;
mod replay;
pub(crate) mod report;
pub(crate) mod results;
mod size;
mod slow_members;
mod state;
mod storage;
#[cfg(test)]
mod tests;
pub(crate) mod time;
pub(crate) mod timers;
pub(crate) mod typed;
mod when;
mod worker;

use std::{collections::BTreeMap, sync::Arc};

use self::registry::Registry;
#[cfg(any(test, feature = "fuzzing"))]
pub(crate) use self::state::{EncodedRun, RunBuilder, SessionId};
pub use self::{
    backup::BackupError,
    bonds::{Bond, Bonds},
    builder::{GroupBuilder, JoinError},
    calls::{OnceKey, Pending, RequestRefusal},
    clients::Client,
    committed::{Committed, CommittedMany, QueryResultAt},
    config::{
        Config, ConfigBuilder, ConfigBuilderError, ConsensusConfig, ConsensusConfigBuilder,
        ConsensusConfigBuilderError, Consistency, GroupConfig, OnRivals, Quorum, Storage,
    },
    error::{CommandError, Error, OnceError, OperateError, QueryError},
    event::{GroupEvent, LeaveReason, MembershipReason},
    format::{HoldReason, NotYet, Upgrade, UpgradeHold, UpgradeStatus},
    group::{FencingToken, Group},
    health::{FailureCause, GroupFailure},
    index::{Cursor, Index, IndexRange, Term},
    key::GroupKey,
    link::{ClientOf, Connect, GroupLink, WithKey},
    machine::{
        ApplyContext, Command, CommandRng, LeadershipPreference, Migration, NoOp, Query,
        QueryResult, Response, StateMachine, StateMachineMessage, decode_state, digest_state,
        encode_state,
    },
    outbox::{
        Delivery, Keep, Offset, Outbox, OutboxError, OutboxHandle, ParseOffsetError, Subscription,
    },
    replay::{ChangedCommand, DropReason, DroppedCalls},
    results::ResultsReport,
    size::StateReport,
    storage::StorageError,
    time::TimeReport,
    when::{CursorWatcher, Position, When},
};
pub(crate) use self::{
    calls::{CallOutcome, EncodedCall, Kind},
    config::MAX_TRANSFER_BYTES,
    config::{DEFAULT_MAX_VOTERS, DEFAULT_SNAPSHOT_EVERY, MAX_COMMAND_BYTES},
    content::{
        ChangeCursor, CollectionContent, EncodedChange, EncodedField, FieldReport, RowFilter,
    },
    divergence::compare_states,
    group::{CallAbort, InvalidCall, MemberState, Operation},
    key::KeyProof,
    log_end::LogEndTracker,
    machine::{
        CallRecorder, EarlierVersion, ErasedMachine, FrozenMachine, MachinePanic, Reply,
        ResponseSink, machine_formats,
    },
    outage::Title,
    raft::SNAPSHOT_LIMIT,
    registry::{MachineFactory, NewMemberParts},
    report::{GroupChange, GroupProfile},
    state::STATE_IS_FULL,
    state::{CallsReader, MachineResponse},
    storage::{DirectoryLock, DiskStore, MachineFormat},
};
use crate::{
    discovery::Discovery,
    functions::Functions,
    id::{NetworkId, PeerId},
    lifecycle::{Readiness, Shutdown},
    system::{clock::Clock, random::Random, tasks::Tasks},
    telemetry::Meters,
    tickets::Zones,
    transport::Transport,
};
pub use crate::{id::GroupId, util::watching::Watching};

/// The dependencies of [`Groups`].
#[derive(Debug)]
pub(crate) struct GroupsParts {
    /// Must not be listening yet, because the bond handlers are still to be registered.
    pub(crate) transport: Transport,
    pub(crate) discovery: Discovery,
    pub(crate) functions: Functions,
    /// Cancelled before the connections are closed.
    pub(crate) tasks: Tasks,
    pub(crate) clock: Clock,
    pub(crate) random: Random,
    pub(crate) config: Config,
    /// The id of the program's build.
    pub(crate) build: Arc<str>,
    /// The storage of groups that name none.
    pub(crate) storage: Storage,
    /// `None` without a data directory.
    pub(crate) store: Option<DiskStore>,
    pub(crate) local: PeerId,
    pub(crate) network_id: NetworkId,
    pub(crate) telemetry: Meters,
    pub(crate) zones: Zones,
    pub(crate) readiness: Readiness,
    pub(crate) shutdown: Shutdown,
}

/// The entry point for joining groups on a node. Cheap to clone.
///
/// It is handed out by the network.
#[derive(Clone, Debug)]
pub struct Groups(Arc<Registry>);

impl Groups {
    /// Starts accepting bonds from other members.
    pub(crate) fn start(parts: GroupsParts) -> Self {
        Self(Arc::new(Registry::start(parts)))
    }

    /// Returns a builder for joining the group with this key.
    pub fn with_key(&self, key: impl Into<GroupKey>) -> GroupBuilder<'_> {
        GroupBuilder::new(self, key.into())
    }

    /// Returns the settings shared by all groups of this node.
    #[must_use]
    pub fn config(&self) -> &Config {
        self.0.config()
    }

    /// Returns the storage that a group names, or else that of the node.
    pub(crate) fn storage_of(&self, named: Option<Storage>, is_in_zone: bool) -> Storage {
        if named.is_none() && is_in_zone && self.0.storage == Storage::Disk {
            tracing::warn!(
                "a group in a trust zone stays in memory, although the node's storage is the disk"
            );
            return Storage::Memory;
        }
        named.unwrap_or(self.0.storage)
    }

    /// The zones that groups can be in.
    pub(crate) fn zones(&self) -> &Zones {
        self.0.zones()
    }

    /// Makes all state machines record their calls. Returns false if one runs already, or a recorder
    /// is set.
    pub(crate) fn set_recorder(&self, recorder: CallRecorder) -> bool {
        self.0.members().iter().all(|member| member.config().is_collection())
            && self.0.recorder.set(recorder).is_ok()
    }

    pub(crate) fn recorder(&self) -> Option<CallRecorder> {
        self.0.recorder.get().cloned()
    }

    pub(crate) fn readiness(&self) -> &Readiness {
        &self.0.readiness
    }

    /// Runs the node's start-up to its end. `may_find_peers_late` is true if a node without peers after
    /// its first second need not be alone.
    pub(crate) async fn run_startup(&self, may_find_peers_late: bool) {
        let expected = |has_opened_all| self.0.expected(has_opened_all, may_find_peers_late);
        self.0.readiness.run_startup(expected).await;
    }

    /// Returns the known leader of each group that this node is in.
    pub(crate) fn leaders(&self) -> BTreeMap<GroupId, PeerId> {
        self.0.leaders()
    }

    /// Leaves all groups gracefully, and sends the clients' last calls.
    /// A member gives up at [`Shutdown::leave_by`], unless its disk hangs.
    pub(crate) async fn depart(&self) {
        self.0.depart().await;
    }

    fn join<M: StateMachine>(
        &self,
        config: GroupConfig,
        machine: M,
    ) -> Result<Group<M>, JoinError> {
        self.0.join(config, machine)
    }

    /// Joins with the handle and the state machine factory that `begin` creates.
    pub(crate) fn join_with<H: AsRef<Arc<MemberState>> + Send + Sync + 'static>(
        &self,
        config: GroupConfig,
        begin: impl FnOnce(NewMemberParts) -> (H, MachineFactory),
    ) -> Result<Arc<H>, JoinError> {
        builder::check(&config)?;
        self.0.join_with(config, begin)
    }

    /// Returns this node's client of a group. Without a key, it relies on its tickets.
    pub(crate) fn client(
        &self,
        config: GroupConfig,
        key: Option<GroupKey>,
    ) -> Arc<clients::ClientHandle> {
        self.0.client(config, key)
    }

    /// Creates a handle, by `begin`, to an already terminated member. Used when joining fails.
    pub(crate) fn ended_with<H>(
        &self,
        config: GroupConfig,
        cause: FailureCause,
        begin: impl FnOnce(NewMemberParts) -> H,
    ) -> Arc<H> {
        Arc::new(self.0.ended_with(config, cause, begin))
    }

    fn ended<M: StateMachine>(
        &self,
        config: GroupConfig,
        cause: FailureCause,
        machine: M,
    ) -> Group<M> {
        self.0.ended(config, cause, machine)
    }
}
