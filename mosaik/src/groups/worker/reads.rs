//! Linearizable reads, from whichever member.

use std::{sync::Arc, time::Duration};

use tokio::time::sleep;

use crate::groups::{group::Core, index::Index, member::MemberId};

/// The pause before a leader is asked again that was not ready, or another is known.
const AGAIN: Duration = Duration::from_millis(10);

/// How far this member was, and as whom.
#[derive(Clone, Copy, Debug)]
pub(crate) struct CaughtUp {
    member: MemberId,
    applied: Index,
}

impl CaughtUp {
    /// Whether a state that has seen this command may be read: it is that of the same member, who
    /// has not begun anew meanwhile. To be asked while the state cannot change: a member that
    /// begins anew is nobody before its state does.
    pub(crate) fn covers(&self, core: &Core, index: Index) -> bool {
        index >= self.applied && core.node().is_some_and(|node| node.me() == self.member)
    }
}

/// Waits until this member has applied all that was answered, anywhere, before this call. `None`:
/// the group has ended here. It goes on for as long as no leader answers.
pub(crate) async fn catch_up(core: &Arc<Core>) -> Option<CaughtUp> {
    let ended = core.tasks().token().clone();
    let caught_up = async {
        loop {
            if core.seen().borrow().online
                && let Some(node) = core.node()
                && let Some(point) = node.read_index().await
                && let Ok(cursor) = node.wait_applied(point).await
            {
                return CaughtUp { member: node.me(), applied: cursor.index() };
            }
            sleep(AGAIN).await;
        }
    };
    ended.run_until_cancelled(caught_up).await
}
