//! Lifecycle events of a collection, as opposed to changes of its contents.

use std::fmt;

use tokio::sync::broadcast::{
    self,
    error::{RecvError, TryRecvError},
};

use crate::{
    groups::{ChangedCommand, DroppedCalls, GroupEvent, LeaveReason, Overwrite, StorageError},
    id::PeerId,
};

/// A lifecycle event of a collection, as seen by this node. See [`CollectionEvents`].
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum CollectionEvent {
    /// This node can write the collection, and its replica is kept up to date.
    Online,
    /// The collection is temporarily not online, for example during a leader election.
    Offline,
    /// Too few voting writers are reachable. Nothing can be written until more return, or the
    /// collection is [reformed](Self::Reformed).
    ///
    /// Emitted about 2 s after their connections time out, both on remaining writers and on nodes
    /// that try to join; after 10 s or more if no writer remains. It is not repeated until the
    /// collection has been online again, and is logged as a warning that says how to recover. Reads
    /// keep returning the last state.
    #[non_exhaustive]
    QuorumLost {
        /// The number of reachable voters, including this node if it votes.
        left: usize,
        /// The total number of voting writers.
        writers: usize,
        /// The number of voters needed for a quorum.
        needed: usize,
    },
    /// This node only reads and has found no writer for 10 s. Logged as a warning.
    NoWriters,
    /// A collection with [`Quorum::Strict`](crate::groups::Quorum::Strict) has not been founded,
    /// because it has had too few writers for 10 s. Logged as a warning.
    #[non_exhaustive]
    TooFewWriters {
        /// The number of writers found, including this node.
        writers: usize,
        /// The number of writers needed.
        needed: usize,
    },
    /// A strict collection is not founded, because there are enough writers for two halves to found
    /// it separately. Logged as a warning.
    #[non_exhaustive]
    TooManyWriters {
        /// The number of writers found.
        writers: usize,
        /// The maximum number of writers at founding.
        limit: usize,
    },
    /// This node waits, because the collection has as many writers or readers as it may. See
    /// [`GroupEvent::NotAdmitted`].
    #[non_exhaustive]
    NotAdmitted {
        /// A writer that has no capacity for this node.
        by: PeerId,
    },
    /// So many voting writers lack valid tickets that the rest cannot write.
    TicketsExpired,
    /// A peer has opened the collection with a different value of a setting that all members must
    /// share, so the two nodes refuse each other. Logged as a warning.
    #[non_exhaustive]
    ConfigMismatch {
        /// The other node.
        peer: PeerId,
        /// The setting that differs; `"schema"` means the element types. See
        /// [`GroupEvent::ConfigMismatch`].
        field: &'static str,
        /// This node's value.
        ours: String,
        /// The peer's value.
        theirs: String,
    },
    /// This node adopts the state of other members. Writes made only on this side are
    /// [replayed](Self::Replayed), or their loss is logged.
    Replaced,
    /// The collection had no quorum, and goes on from this node's copy. See [`GroupEvent::Reformed`].
    Reformed,
    /// The writes of another half were replayed. See [`GroupEvent::Replayed`].
    Replayed {
        /// The number of writes that have the same result as before.
        same: u64,
        /// The writes whose results differ now.
        changed: Vec<ChangedCommand>,
        /// The writes that could not be replayed.
        dropped: Vec<DroppedCalls>,
    },
    /// Replayed writes have overwritten values. See [`GroupEvent::Overwritten`].
    #[non_exhaustive]
    Overwritten {
        /// The writes, in the order of the replay.
        writes: Vec<Overwrite>,
    },
    /// This node's copy had writes that the collection no longer has. See [`GroupEvent::Merged`].
    #[non_exhaustive]
    WritesLost {
        /// The number of writes.
        writes: u64,
    },
    /// This node's entries of `insert_while_member` were removed while it was cut off. It has inserted
    /// them again, except where the key was written since, or a transaction or `execute_many` had
    /// inserted the entry.
    #[non_exhaustive]
    MemberEntriesExpired {
        /// The number of entries.
        expired: usize,
        /// The number of those that are back.
        restored: usize,
    },
    /// The collection has [switched](crate::guide::upgrading) to this node's types.
    Upgraded,
    /// This node cannot use its disk. See [`GroupEvent::StorageFailed`].
    StorageFailed(StorageError),
}

impl CollectionEvent {
    /// Converts a group event. Most do not concern a collection's user and yield `None`.
    fn of(event: GroupEvent) -> Option<Self> {
        Some(match event {
            GroupEvent::Online => Self::Online,
            GroupEvent::Offline => Self::Offline,
            GroupEvent::QuorumLost { left, voters, needed } => {
                Self::QuorumLost { left, writers: voters, needed }
            }
            GroupEvent::StorageFailed(error) => Self::StorageFailed(error),
            GroupEvent::Reformed { .. } => Self::Reformed,
            GroupEvent::Replayed { same, changed, dropped } => {
                Self::Replayed { same, changed, dropped }
            }
            GroupEvent::Overwritten { writes } => Self::Overwritten { writes },
            GroupEvent::Merged { dropped: writes @ 1.., .. } => Self::WritesLost { writes },
            GroupEvent::Upgraded { .. } => Self::Upgraded,
            GroupEvent::MemberEntriesExpired { expired, restored } => {
                Self::MemberEntriesExpired { expired, restored }
            }
            GroupEvent::NoVoters => Self::NoWriters,
            GroupEvent::NotAdmitted { by } => Self::NotAdmitted { by },
            GroupEvent::TooFewFounders { founders, needed } => {
                Self::TooFewWriters { writers: founders, needed }
            }
            GroupEvent::TooManyFounders { founders, limit } => {
                Self::TooManyWriters { writers: founders, limit }
            }
            GroupEvent::TicketsExpired => Self::TicketsExpired,
            GroupEvent::ConfigMismatch { peer, field, ours, theirs } => {
                Self::ConfigMismatch { peer, field, ours, theirs }
            }
            GroupEvent::Left {
                reason:
                    LeaveReason::Yielded
                    | LeaveReason::Deserted
                    | LeaveReason::Failed
                    | LeaveReason::RolledBack,
            } => Self::Replaced,
            _ => return None,
        })
    }
}

/// Receives the events of a collection, like a [`broadcast::Receiver`]. Returned by `events()` on
/// every collection and replicated struct.
///
/// ```
/// use mosaik::collections::{CollectionEvent, Map};
///
/// async fn watch(scores: Map<String, u64>) {
///     let mut events = scores.events();
///     while let Ok(event) = events.recv().await {
///         if let CollectionEvent::QuorumLost { left, needed, .. } = event {
///             eprintln!("{left} writers are left, {needed} are needed");
///         }
///     }
/// }
/// ```
pub struct CollectionEvents(broadcast::Receiver<GroupEvent>);

impl CollectionEvents {
    pub(crate) fn new(events: broadcast::Receiver<GroupEvent>) -> Self {
        Self(events)
    }

    /// Waits for the next event. Cancel safe.
    ///
    /// # Errors
    /// [`RecvError::Lagged`] if the receiver is more than 64 group events behind: the oldest are
    /// lost, and the next call continues with the rest. [`RecvError::Closed`] once the collection
    /// has ended on this node.
    pub async fn recv(&mut self) -> Result<CollectionEvent, RecvError> {
        loop {
            if let Some(event) = CollectionEvent::of(self.0.recv().await?) {
                return Ok(event);
            }
        }
    }

    /// Returns the next event without waiting.
    ///
    /// # Errors
    /// [`TryRecvError::Empty`] if no event is ready; otherwise as [`CollectionEvents::recv`].
    pub fn try_recv(&mut self) -> Result<CollectionEvent, TryRecvError> {
        loop {
            if let Some(event) = CollectionEvent::of(self.0.try_recv()?) {
                return Ok(event);
            }
        }
    }
}

impl fmt::Debug for CollectionEvents {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("CollectionEvents").field("waiting", &self.0.len()).finish_non_exhaustive()
    }
}
