//! Linearizable reads on any member.

use std::{sync::Arc, time::Duration};

use tokio::time::sleep;

use crate::groups::{
    Access,
    member::state::MemberState,
    types::{
        ids::{IncarnationId, MemberId},
        index::Index,
    },
};

/// The pause before a retry, if the leader was unknown or not ready.
const RETRY_PAUSE: Duration = Duration::from_millis(10);

/// The member id and the applied index with which this node caught up for a read.
#[derive(Clone, Copy, Debug)]
pub(crate) struct ReadBarrier {
    member: MemberId,
    applied: Index,
}

impl ReadBarrier {
    /// Returns a barrier for a weak read, if this member is online and has applied that index.
    pub(crate) fn reached(
        core: &MemberState,
        incarnation: IncarnationId,
        applied: Index,
    ) -> Option<Self> {
        let node = core.node().filter(|node| node.incarnation() == incarnation)?;
        (node.applied().cursor.index() >= applied && core.serves(Access::StrongRead))
            .then(|| Self { member: node.me(), applied })
    }

    /// Returns true if the state at `index` may serve the read: it is recent enough, and the member
    /// id is unchanged. Call it during or after the read; a member that restarts drops its
    /// Raft node before it replaces its state.
    pub(crate) fn covers(&self, core: &MemberState, index: Index) -> bool {
        index >= self.applied && core.node().is_some_and(|node| node.me() == self.member)
    }
}

/// Like [`catch_up_with_log`], and also waits for an awaited restore. Every read of the state uses it.
pub(crate) async fn catch_up(core: &Arc<MemberState>) -> Option<ReadBarrier> {
    if !core.serves(Access::WeakRead) {
        core.tasks().until_cancelled(Box::pin(core.until_served(Access::WeakRead))).await?;
    }

    catch_up_with_log(core).await
}

/// Waits until this member has applied every command that was answered on any node before this
/// call. Retries until a leader responds; returns `None` if the group has ended on this node.
pub(super) async fn catch_up_with_log(core: &Arc<MemberState>) -> Option<ReadBarrier> {
    let ended = core.tasks().token().clone();
    let caught_up = async {
        loop {
            if core.serves(Access::Call)
                && let Some(node) = core.node()
                && let Some(point) = node.read_index().await
                && let Ok(cursor) = node.wait_applied(point).await
            {
                return ReadBarrier { member: node.me(), applied: cursor.index() };
            }

            if core.node().is_none() {
                core.reader().require_raft();
            }
            sleep(RETRY_PAUSE).await;
        }
    };
    ended.run_until_cancelled(caught_up).await
}
