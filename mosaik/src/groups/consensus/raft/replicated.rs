//! The interface between a Raft node and the state that it replicates.

use std::sync::Arc;

use bytes::Bytes;
use futures::future::BoxFuture;
use tokio::sync::RwLock;

use super::view::MembershipConfig;
use crate::{
    groups::{
        replica::{
            machine::MachinePanic,
            state::{LogPayload, Step},
        },
        types::index::{Index, Term},
    },
    system::memory::MemoryReport,
    util::{
        blob::{Blob, BlobSlice, PartSource},
        state_writer::StateWriter,
    },
};

/// The state that the log is applied to, in the order of the log, by one task.
pub(crate) trait ReplicatedState: std::any::Any + Send + Sync {
    /// Returns the lock that is held for writing while an item is applied.
    fn gate(&self) -> Arc<RwLock<()>> {
        Arc::default()
    }

    /// Returns the memory of the process, if it is known.
    fn memory(&self) -> Option<MemoryReport> {
        None
    }

    /// Returns a wait that must precede the next item. Its end depends on no call of this trait.
    fn wait_for_memory(&mut self) -> Option<BoxFuture<'static, ()>> {
        None
    }

    /// Precedes [`Self::apply`]. Returns true if [`Self::save`] must run in between.
    fn prepare(&mut self, _item: &LogPayload) -> bool {
        false
    }

    /// Makes a savepoint. Runs on a blocking thread.
    fn save(&mut self) {}

    /// Like [`Self::rebuild`], from a savepoint. Returns false if there is no usable one.
    fn rewind(&mut self, _panicked: &MachinePanic) -> Result<bool, StateError> {
        Ok(false)
    }

    /// Applies an item.
    fn apply(&mut self, term: Term, item: &LogPayload) -> Step;

    /// Follows [`Self::apply`] for a part of a backup that is on disk. `stored` has the item's bytes.
    fn evict_backup_part(&mut self, _item: &LogPayload, _stored: Arc<dyn PartSource>) {}

    /// Publishes the changes and outcomes of the entries applied since the last call.
    fn publish(&mut self);

    /// Returns the last published state. Must be cheap, since it runs between two entries.
    fn freeze(&self) -> Box<dyn SnapshotSource>;

    /// Replaces the state with an encoded snapshot.
    fn restore(&mut self, bytes: BlobSlice<'_>) -> Result<(), StateError>;

    /// Recovers from the panic of a [`Step::Rebuild`]: restores the snapshot, or the start value,
    /// and applies `items`, the last of which has panicked.
    fn rebuild(
        &mut self,
        panicked: MachinePanic,
        snapshot: Option<BlobSlice<'_>>,
        items: &[(Term, LogPayload)],
    ) -> Result<(), StateError>;

    /// Replaces the state after [`Step::Begin`] or [`Step::Replace`]. Runs on a blocking thread.
    fn begin(&mut self) -> Result<(), StateError> {
        Ok(())
    }

    /// Returns the least number of commands, or of KiB of log, between two snapshots.
    fn snapshot_spacing(&self) -> u64 {
        0
    }

    /// Returns the bytes of the state, if it knows them without being encoded.
    fn size(&self) -> Option<usize> {
        None
    }

    /// Returns true if a snapshot that is made here shares most of its memory with the state.
    fn shares_snapshots(&self) -> bool {
        false
    }

    /// Returns true while no snapshot may be made.
    fn defers_snapshot(&self) -> bool {
        false
    }

    /// Returns the bytes that are stored beside a snapshot of the current state, and not sent with it.
    fn provenance(&self) -> Bytes {
        Bytes::new()
    }

    /// Receives the voters and learners of each applied membership.
    fn set_members(&mut self, _: &MembershipConfig) {}

    /// Returns the index of the last applied command.
    fn index(&self) -> Index;
}

/// An immutable copy of the replicated state.
pub(crate) trait SnapshotSource: Send {
    /// Encodes the state as a snapshot. Runs on a blocking thread.
    fn encode(self: Box<Self>, out: &mut dyn StateWriter) -> Result<(), StateError>;

    /// Returns the check for a snapshot that replaces the log. It does not keep the state.
    fn restore_check(&self) -> RestoreCheck {
        Box::new(|snapshot| snapshot)
    }
}

/// Gets the result of an encoding, and fails unless that can be restored. Runs on a blocking thread.
pub(crate) type RestoreCheck =
    Box<dyn FnOnce(Result<Blob, StateError>) -> Result<Blob, StateError> + Send>;

/// A state could not be encoded, restored or rebuilt.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub(crate) struct StateError(pub(crate) String);
