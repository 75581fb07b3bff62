//! Builds snapshots, and stores the latest one.

use std::{convert::Infallible, io, sync::Arc};

use openraft::RaftSnapshotBuilder;
use tokio::sync::oneshot;

use super::{
    replicated::{SnapshotSource, StateError},
    type_config::{CommittedLeader, RaftMembership, SnapshotMeta, Types},
};
use crate::{
    groups::types::index::Index,
    system::tasks::Tasks,
    util::{rope::Rope, sync::Mutex},
};

/// The content of a snapshot. It is kept encoded, for members that need it. It shares hashed keys, and a
/// collection's long values, with the state.
#[derive(Clone, Debug)]
pub(super) struct SnapshotBody {
    pub(super) bytes: Rope,
    /// The blake3 hash of the bytes.
    pub(super) hash: [u8; 32],
    /// The index of the last command in the snapshot.
    pub(super) index: Index,
}

pub(super) type RaftSnapshot = openraft::Snapshot<CommittedLeader, RaftMembership, SnapshotBody>;

/// The last snapshot, made here or received.
#[derive(Clone, Default)]
pub(super) struct LatestSnapshot(Arc<Mutex<Option<RaftSnapshot>>>);

impl LatestSnapshot {
    pub(super) fn get(&self) -> Option<RaftSnapshot> {
        self.0.lock().clone()
    }

    /// Returns its size in bytes; 0 if there is none.
    pub(super) fn len(&self) -> usize {
        self.0.lock().as_ref().map_or(0, |kept| kept.snapshot.bytes.len())
    }

    /// Keeps the bytes of `copy` in place of its own, if they are equal. Returns its own, which take
    /// long to free.
    pub(super) fn replace_bytes(&self, copy: SnapshotBody) -> Option<Rope> {
        let mut current = self.0.lock();
        let kept = current.as_mut().filter(|kept| kept.snapshot.hash == copy.hash)?;
        Some(std::mem::replace(&mut kept.snapshot.bytes, copy.bytes))
    }

    /// Keeps a snapshot, unless there is a later one.
    pub(super) fn offer(&self, snapshot: RaftSnapshot) {
        let mut current = self.0.lock();
        if current.as_ref().is_none_or(|kept| kept.meta.last_log_id <= snapshot.meta.last_log_id) {
            *current = Some(snapshot);
        }
    }
}

/// A frozen state that waits to be encoded as a snapshot.
pub(super) struct Draft {
    pub(super) meta: SnapshotMeta,
    pub(super) index: Index,
    /// True if the state was replaced or converted since the previous snapshot.
    pub(super) is_replaced: bool,
    pub(super) provenance: bytes::Bytes,
    /// The lock only makes the draft `Sync`, which openraft requires.
    pub(super) state: Mutex<Box<dyn SnapshotSource>>,
}

/// The reason why a draft is queued.
pub(super) enum SnapshotCause {
    /// The log has reached its limit, as it has on the other members.
    LongLog,
    /// A part of this member waits for the snapshot, or the state was replaced.
    Request,
    /// A newcomer is to get the state in place of the log. The sender is dropped when it will.
    Newcomer(oneshot::Sender<Infallible>),
}

/// A draft in the queue of the maintenance task.
pub(super) type QueuedDraft = Box<(Draft, SnapshotCause)>;

#[derive(Clone, Copy)]
pub(crate) enum SnapshotPurpose {
    /// Its receiver restores it before it gives anything up.
    Transfer,
    /// It replaces this member's log.
    Compaction,
}

impl Draft {
    /// Encodes and hashes the state. Call it on a blocking thread.
    pub(super) fn encode(self, purpose: SnapshotPurpose) -> Result<RaftSnapshot, StateError> {
        let bytes = match purpose {
            SnapshotPurpose::Transfer => self.state.into_inner().encode()?,
            SnapshotPurpose::Compaction => self.state.into_inner().encode_restorable()?,
        };
        let hash = bytes.hash();
        let snapshot = SnapshotBody { bytes, hash, index: self.index };
        Ok(RaftSnapshot { meta: self.meta, snapshot })
    }
}

/// Hands openraft a finished snapshot, or builds one when openraft forces it.
pub(super) enum Builder {
    Ready(Box<RaftSnapshot>),
    Draft { draft: Option<Box<Draft>>, current: LatestSnapshot, tasks: Tasks },
}

impl RaftSnapshotBuilder<Types> for Builder {
    type SnapshotData = SnapshotBody;

    async fn build_snapshot(&mut self) -> Result<RaftSnapshot, io::Error> {
        match self {
            Self::Ready(snapshot) => Ok((**snapshot).clone()),
            Self::Draft { draft, current, tasks } => {
                let draft = draft.take().ok_or_else(|| io::Error::other("made already"))?;
                let encoded = tasks
                    .blocking("raft-snapshot", || draft.encode(SnapshotPurpose::Compaction))
                    .await;
                let snapshot = encoded
                    .unwrap_or_else(|| Err(StateError("the state panicked".into())))
                    .map_err(io::Error::other)?;
                current.offer(snapshot.clone());
                Ok(snapshot)
            }
        }
    }
}
