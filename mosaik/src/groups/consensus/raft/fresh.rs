//! Snapshots that openraft has not asked for: for a member whose state differs, and for a stop.

use std::{any::Any, sync::atomic::Ordering};

use bytes::Bytes;
use tokio::time::{sleep, timeout};

use super::{
    RaftNode, ReplicatedState, WireError,
    messages::{Address, SnapshotHeader, encode},
    snapshot::{Draft, RaftSnapshot, SnapshotError, SnapshotPurpose},
};
use crate::{
    groups::types::{
        error::storage::StorageError,
        ids::MemberId,
        index::{Index, Term},
    },
    system::tasks::Tasks,
};

/// Keeps a follower's commit index where it is, so that its state does not pass a snapshot on its way.
/// It ends when it is dropped, with the term, or with the next snapshot.
pub(crate) struct CommitHold<'a>(&'a RaftNode);

impl<'a> CommitHold<'a> {
    pub(crate) fn new(node: &'a RaftNode) -> Self {
        Self(node)
    }

    /// Begins the hold, also after a snapshot that came too late.
    pub(crate) fn begin(&self, term: Term) {
        self.0.holds().commit_term.store(term.0, Ordering::SeqCst);
    }

    pub(super) fn release(node: &RaftNode) {
        node.holds().commit_term.store(0, Ordering::SeqCst);
    }
}

impl Drop for CommitHold<'_> {
    fn drop(&mut self) {
        Self::release(self.0);
    }
}

/// The applied state of a Raft node: first frozen, then encoded.
pub(crate) struct FreshSnapshot<S> {
    node: RaftNode,
    provenance: Bytes,
    state: S,
}

pub(crate) struct FrozenSnapshot(Draft);
pub(crate) struct EncodedSnapshot(RaftSnapshot);

impl FreshSnapshot<FrozenSnapshot> {
    /// Freezes the state, and runs `read` on it at the same entry. `None` if the node has stopped, or
    /// may make no snapshot.
    pub(crate) async fn freeze<S: ReplicatedState, R: Send + 'static>(
        node: &RaftNode,
        read: impl FnOnce(&S) -> R + Send + 'static,
    ) -> Option<(Self, R)> {
        let frozen = node.raft().with_state_machine(|machine| {
            let state = machine.replicated().ok().filter(|state| !state.defers_snapshot());
            let read = state.and_then(|state| (state as &dyn Any).downcast_ref()).map(read);
            Box::pin(std::future::ready(machine.draft().zip(read)))
        });
        let Ok(Some((draft, read))) = node.call_infallible(frozen).await else { return None };

        let provenance = draft.provenance.clone();
        Some((Self { node: node.clone(), provenance, state: FrozenSnapshot(draft) }, read))
    }

    /// Returns true if the node's latest snapshot lacks some of its commands.
    pub(crate) fn has_new_commands(&self) -> bool {
        let latest = self.node.latest_snapshot().get();
        self.state.0.index > latest.map_or(Index::zero(), |latest| latest.snapshot.index)
    }

    /// The node may have stopped.
    pub(crate) async fn encode(
        self,
        purpose: SnapshotPurpose,
        tasks: &Tasks,
    ) -> Result<FreshSnapshot<EncodedSnapshot>, SnapshotError> {
        let Self { node, provenance, state: FrozenSnapshot(draft) } = self;
        let snapshot = Box::pin(draft.encode(purpose, node.log(), tasks)).await?;
        Ok(FreshSnapshot { node, provenance, state: EncodedSnapshot(snapshot) })
    }
}

impl FreshSnapshot<EncodedSnapshot> {
    /// Stores it in place of the log. The node may have stopped.
    pub(crate) async fn store(mut self) -> Result<(), StorageError> {
        self.node.log().save_snapshot(&mut self.state.0, self.provenance).await
    }

    /// At a leader: sends it to a member that has a [`CommitHold`], and waits until it is installed.
    pub(crate) async fn send(self, to: MemberId) -> Result<(), WireError> {
        let Self { node, state: EncodedSnapshot(snapshot), .. } = self;
        let vote =
            node.log().vote().filter(|own| own.committed && own.leader_id.voted_for == node.me());
        let vote = vote.ok_or_else(|| WireError::Broken("this member no longer leads".into()))?;
        let limit = node.network().limits.snapshot_progress;

        // Appends go on meanwhile, and must not race with an installation beyond the member's log.
        let last = snapshot.meta.last_log_id.map(|id| id.index);
        let has_log = async {
            while node.contact().follower(vote.leader_id.term, &to).matched < last {
                sleep(node.timing().heartbeat / 10).await;
            }
        };
        timeout(limit, has_log).await.or(Err(WireError::Timeout))?;

        let head =
            SnapshotHeader::new(Address { incarnation: node.incarnation(), to }, &vote, &snapshot);
        node.network()
            .wire
            .snapshot(to, encode(&head), snapshot.snapshot.bytes, limit, Box::new(drop))
            .await
            .map(drop)
    }
}
