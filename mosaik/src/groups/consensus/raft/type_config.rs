//! Openraft's type configuration, and aliases for the types derived from it.

use std::{fmt, sync::Arc};

use bytes::Bytes;
use openraft::{
    ChangeMembers, EntryPayload, LogId, OptionalSend, RaftTypeConfig,
    impls::{BoxedErrorSource, InlineBatch},
    raft::{ClientWriteResult, responder::Responder},
    vote::leader_id_std,
};
use serde::{Deserialize, Serialize};
use tokio::sync::oneshot;

use super::runtime::Runtime;
use crate::groups::{
    replica::state::LogPayload,
    storage::{EntryContent, EvictableContent},
    types::{
        ids::MemberId,
        index::{Cursor, Term},
    },
};

/// The type configuration of all groups, whatever they replicate, so openraft is compiled once.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Types;

impl RaftTypeConfig for Types {
    type D = EntryData;
    type R = ();
    type NodeId = MemberId;
    // A member's address is looked up by its id at each attempt.
    type Node = ();
    type Term = u64;
    // At most one leader in a term, so that a log id is 16 bytes.
    type LeaderId = LeaderId;
    type Vote = Vote;
    type Membership = RaftMembership;
    type MembershipEdit = ChangeMembers<MemberId, ()>;
    type Payload = RaftPayload;
    type Entry = Entry;
    type AsyncRuntime = Runtime;
    type Responder<T>
        = Callback<T>
    where
        T: OptionalSend + 'static;
    type Batch<T>
        = InlineBatch<T>
    where
        T: OptionalSend + 'static;
    type ErrorSource = BoxedErrorSource;
}

pub(super) type LeaderId = leader_id_std::LeaderId<u64, MemberId>;
pub(super) type CommittedLeader = leader_id_std::CommittedLeaderId<u64>;
pub(super) type Vote = openraft::Vote<LeaderId>;
pub(super) type EntryId = LogId<CommittedLeader>;
pub(super) type RaftPayload = EntryPayload<EntryData, RaftMembership>;
pub(super) type Entry = openraft::Entry<CommittedLeader, RaftPayload>;
pub(super) type RaftMembership = openraft::Membership<MemberId, ()>;
pub(super) type StoredMembership = openraft::StoredMembership<CommittedLeader, RaftMembership>;
pub(super) type SnapshotMeta = openraft::SnapshotMeta<CommittedLeader, RaftMembership>;
pub(super) type AppendRequest = openraft::raft::AppendEntriesRequest<Types>;
pub(super) type AppendResult = openraft::raft::AppendResult<Types>;
pub(super) type RpcError = openraft::errors::RPCError<Types>;
pub(super) type WriteResult = ClientWriteResult<Types>;

pub(super) fn entry_id(term: u64, index: u64) -> EntryId {
    EntryId::new_term_index(term, index)
}

pub(super) fn term_of(id: &EntryId) -> Term {
    Term(id.committed_leader_id().term)
}

/// Returns the term and the item of an entry, or `None` for one of Raft itself.
pub(super) fn into_item(entry: Entry) -> Option<(Term, LogPayload)> {
    match entry.payload {
        EntryPayload::Normal(logged) => {
            debug_assert!(logged.evicted.is_none(), "the entry was not loaded");
            Some((term_of(&entry.log_id), logged.item))
        }
        EntryPayload::Blank | EntryPayload::Membership(_) => None,
    }
}

/// Returns the content that an entry lacks, and that [`RaftLog::load`](super::log::RaftLog::load) reads.
pub(super) fn evicted_content(entry: &Entry) -> Option<&Arc<EvictableContent>> {
    let EntryPayload::Normal(logged) = &entry.payload else { return None };
    logged.evicted.as_ref()
}

/// The application data of a log entry. On the leader, `appended` reports the entry's position to
/// the proposer. Clones, such as entries read from the log, have no such sender.
#[derive(derive_more::Debug, Serialize, Deserialize)]
#[debug("{item:?}")]
pub(super) struct EntryData {
    pub(super) item: LogPayload,
    #[serde(skip)]
    pub(super) appended: Option<oneshot::Sender<Cursor>>,
    /// If present, it stands for `item`, which is empty. Such entries never leave the member.
    #[serde(skip)]
    pub(super) evicted: Option<Arc<EvictableContent>>,
}

impl EntryData {
    pub(super) fn new(item: LogPayload) -> Self {
        Self { item, appended: None, evicted: None }
    }

    pub(super) fn of_stored(content: EntryContent) -> Self {
        match content {
            EntryContent::Kept(bytes) => Self::new(LogPayload(bytes)),
            EntryContent::Evictable(content) => {
                Self { evicted: Some(content), ..Self::new(LogPayload(Bytes::new())) }
            }
        }
    }

    pub(super) fn len(&self) -> usize {
        self.evicted.as_ref().map_or(self.item.0.len(), |content| content.len)
    }

    /// See [`LogPayload::indices`].
    pub(super) fn indices(&self) -> u64 {
        self.evicted.as_ref().map_or_else(|| self.item.indices(), |content| content.indices)
    }

    /// See [`LogPayload::time_us`].
    pub(super) fn time_us(&self) -> u64 {
        self.evicted.as_ref().map_or_else(|| self.item.time_us(), |content| content.time_us)
    }
}

impl Clone for EntryData {
    fn clone(&self) -> Self {
        Self { evicted: self.evicted.clone(), ..Self::new(self.item.clone()) }
    }
}

impl fmt::Display for EntryData {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(&self.item, f)
    }
}

/// Receives the outcome of a proposal, once it is applied on this member or refused.
pub(super) struct Callback<T>(pub(super) Box<dyn FnOnce(T) + Send>);

impl<T: OptionalSend + 'static> Responder<Types, T> for Callback<T> {
    fn on_complete(self, result: T) {
        (self.0)(result);
    }
}
