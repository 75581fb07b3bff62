//! Consensus groups: replicated state machines that form themselves.
//!
//! Nodes that join a group with the same [`GroupKey`] and the same [`StateMachine`] find each
//! other, found the group or join it, elect a leader, and apply the same commands in the same
//! order. The core is Raft (Ongaro and Ousterhout, 2014), by the `openraft` crate; mosaik does what
//! Raft leaves open: how a group forms with no operator, who votes, how a call survives the loss
//! of a leader.
//!
//! The guide describes [groups](crate::guide::groups), and what each [quorum](crate::guide::quorums)
//! promises. Most programs begin at [`Network::join`](crate::Network::join).

pub(crate) mod commands;
pub(crate) mod compat;
mod consensus;
#[cfg(any(test, feature = "fuzzing"))]
pub(crate) mod fuzzing;
pub(crate) mod handles;
mod health;
pub(crate) mod member;
pub(crate) mod replica;
pub(crate) mod services;
mod storage;
#[cfg(test)]
pub(crate) mod tests;
pub(crate) mod types;
mod worker;

#[cfg(any(test, feature = "fuzzing"))]
pub(crate) use self::replica::encoding::{
    run::{EncodedRun, RunBuilder},
    session_id::SessionId,
};
pub use self::{
    commands::{
        backup::error::BackupError,
        scrub::{KeptResponses, ScrubReport},
    },
    consensus::bonds::{Bond, Bonds},
    handles::{
        builder::{GroupBuilder, JoinError},
        group::{FencingToken, GroupMembers},
        groups::Groups,
        link::{Configure, Connect, GroupLink, Observe, QueryLink, WithKey},
        pending::Pending,
        reader::ReaderError,
    },
    health::{
        event::{GroupEvent, LeaveReason, MembershipReason},
        size::StateReport,
        status::{FailureCause, GroupFailure},
    },
    member::{
        calls::{OnceKey, RequestRefusal},
        committed::{Committed, CommittedMany, QueryResultAt},
        condition::{MemberRefusal, OfflineCause},
        results::ResultsReport,
        time::TimeReport,
        when::{CursorWatcher, Position, When},
    },
    replica::{
        config::GroupConfig,
        format::{HoldReason, NotYet, UpgradeHold, UpgradeStatus},
        machine::{
            Command, CommandRng, Migration, NoOp, Overwrite, Query, QueryResult, Response,
            SnapshotReader, SnapshotWriter, StateMachine, decode_state, digest_state, encode_state,
        },
        outbox::{Keep, Offset, ParseOffsetError},
        replay::{ChangedCommand, DropReason, DroppedCalls},
    },
    services::{
        clients::GroupHistory,
        outbox::{Delivery, OutboxError, OutboxHandle, Subscription},
    },
    types::{
        config::{
            Config, ConfigBuilder, ConfigBuilderError, ConsensusConfig, ConsensusConfigBuilder,
            ConsensusConfigBuilderError, Consistency, OnRivals, Upgrade,
        },
        error::{OnceError, OperateError, storage::StorageError},
        index::{Cursor, Index, IndexRange, Term},
        preference::LeadershipPreference,
    },
};
pub(crate) use self::{
    consensus::raft::SNAPSHOT_LIMIT,
    handles::{
        divergence::compare_states,
        family::{GroupInstance, ListedMember},
        group::Group,
        named::NamedSettings,
        registry::{GroupsParts, MachineFactory, NewMemberParts},
        report::GroupChange,
    },
    member::{
        caller::{CallAbort, GroupCaller, InvalidCall},
        calls::{CallOutcome, EncodedCall, Kind},
        condition::Access,
        content::{
            ChangeCursor, CollectionContent, EncodedChange, EncodedField, FieldReport, RowFilter,
        },
        state::{MemberState, Operation},
    },
    replica::{
        config::{AwaitedBackup, BackupFilter, GroupProfile, Title},
        encoding::{reply::Reply, response::MachineResponse, run::CallsReader},
        format::{description::MachineFormat, earlier::EarlierVersion},
        machine::{
            CallRecorder, ErasedMachine, FrozenMachine, MachinePanic, ResponseSink,
            StateMachineMessage, machine_formats,
        },
    },
    storage::{DirectoryLock, DiskStore, check_storage_key},
    types::{
        config::{DEFAULT_MAX_VOTERS, MAX_COMMAND_BYTES, MAX_TRANSFER_BYTES},
        encryption::Encryption,
        key::KeyProof,
        log_end::LogEndTracker,
    },
};
pub use self::{
    handles::{
        client::Client,
        error::{CommandError, QueryError},
        link::{ClientOf, GroupReaderOf},
        reader::GroupReader,
        timeout::WithTimeout,
    },
    replica::{machine::ApplyContext, outbox::Outbox},
    types::{
        config::{Quorum, Storage},
        key::GroupKey,
    },
};
pub use crate::util::watching::Watching;
