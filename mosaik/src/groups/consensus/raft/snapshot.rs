//! Builds snapshots, and stores the latest one.

use std::{convert::Infallible, io, sync::Arc};

use openraft::RaftSnapshotBuilder;
use tokio::sync::oneshot;

use super::{
    log::RaftLog,
    replicated::{SnapshotSource, StateError},
    type_config::{CommittedLeader, RaftMembership, SnapshotMeta, Types},
};
use crate::{
    groups::{
        storage::SpoolPurpose,
        types::{error::storage::StorageError, index::Index},
    },
    system::tasks::Tasks,
    util::{blob::Blob, sync::Mutex},
};

/// The content of a snapshot. It is kept encoded, for members that need it: in its file, if the log is on
/// disk. In memory it shares hashed keys, and a collection's long values, with the state.
#[derive(Clone, Debug)]
pub(super) struct SnapshotBody {
    pub(super) bytes: Blob,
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
    pub(super) fn replace_bytes(&self, copy: SnapshotBody) -> Option<Blob> {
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

/// The reason why the maintenance task is to make a snapshot.
pub(super) enum SnapshotCause {
    /// The log has reached its limit, as it has on the other members.
    LongLog,
    /// A part of this member waits for the snapshot, or the state was replaced.
    Request,
    /// A newcomer is to get the state in place of the log. The sender is dropped when it will.
    Newcomer(oneshot::Sender<Infallible>),
}

#[derive(Clone, Copy)]
pub(crate) enum SnapshotPurpose {
    /// Its receiver restores it before it gives anything up.
    Transfer,
    /// It replaces this member's log.
    Compaction,
}

/// The reason why a draft has not become a snapshot.
#[derive(Debug, thiserror::Error)]
pub(crate) enum SnapshotError {
    #[error(transparent)]
    State(#[from] StateError),
    #[error(transparent)]
    Storage(#[from] StorageError),
    #[error("the state has panicked, or the node is ending")]
    Interrupted,
}

impl Draft {
    /// Encodes and hashes the state on blocking threads. If the log is on disk, the bytes go there.
    pub(super) async fn encode(
        self,
        purpose: SnapshotPurpose,
        log: &RaftLog,
        tasks: &Tasks,
    ) -> Result<RaftSnapshot, SnapshotError> {
        let state = self.state.into_inner();
        let (spool, check) = match purpose {
            SnapshotPurpose::Transfer => (SpoolPurpose::Scratch, None),
            SnapshotPurpose::Compaction => {
                (SpoolPurpose::Snapshot(None), Some(state.restore_check()))
            }
        };
        let encoded = log.spool(spool).fill(tasks, |out| state.encode(out)).await;
        let encoded = encoded.ok_or(SnapshotError::Interrupted)??;

        let index = self.index;
        let finish = move || {
            let bytes = match check {
                Some(check) => check(encoded),
                None => encoded,
            };
            bytes.map(|bytes| SnapshotBody { hash: bytes.hash(), bytes, index })
        };
        let snapshot = tasks.blocking("raft-snapshot", finish).await;
        Ok(RaftSnapshot { meta: self.meta, snapshot: snapshot.ok_or(SnapshotError::Interrupted)?? })
    }
}

/// Hands openraft a finished snapshot, or builds one when openraft forces it.
pub(super) enum Builder {
    Ready(Box<RaftSnapshot>),
    Draft { draft: Option<Box<Draft>>, current: LatestSnapshot, log: RaftLog, tasks: Tasks },
}

impl RaftSnapshotBuilder<Types> for Builder {
    type SnapshotData = SnapshotBody;

    async fn build_snapshot(&mut self) -> Result<RaftSnapshot, io::Error> {
        match self {
            Self::Ready(snapshot) => Ok((**snapshot).clone()),
            Self::Draft { draft, current, log, tasks } => {
                let draft = draft.take().ok_or_else(|| io::Error::other("made already"))?;
                let encoded = Box::pin(draft.encode(SnapshotPurpose::Compaction, log, tasks));
                let snapshot = encoded.await.map_err(io::Error::other)?;
                current.offer(snapshot.clone());
                Ok(snapshot)
            }
        }
    }
}
