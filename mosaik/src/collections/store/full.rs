//! Looks up why a write was refused as full.
//!
//! The response cannot name the cursor: members of all releases must compute the same one from the log.

use std::sync::Arc;

use futures::{
    FutureExt,
    future::{BoxFuture, Shared, ready},
};
use tokio::time::timeout;

use super::member::Store;
use crate::groups::{
    MemberState,
    member::full::{BlockingCursor, FullCause},
    services::clients::{ClientAccess, Poller},
};

/// The function that responds with a member's blocking cursors.
const FUNCTION: &str = "blocking cursors";

/// Serves a member's blocking cursors to clients.
pub(super) fn serve(member: &Arc<MemberState>, access: &Arc<ClientAccess>) {
    let member = Arc::downgrade(member);
    access.serve(FUNCTION, move |(), _| {
        ready(member.upgrade().map(|member| FullCause::of(&member).cursors))
    });
}

impl Store {
    /// The future is [`Shared`] only to be `Sync`, as that of a write is.
    pub(super) fn full_cause(self: Arc<Self>) -> Shared<BoxFuture<'static, FullCause>> {
        async move { self.find_cause().await.unwrap_or_default() }.boxed().shared()
    }

    async fn find_cause(&self) -> Option<FullCause> {
        if !self.has_topic {
            return None;
        }
        let Some(client) = self.client() else { return Some(FullCause::of(self.member())) };

        let limit = self.core.limit();
        let members =
            Poller::<(), Vec<BlockingCursor>>::remote_within(client.clone(), FUNCTION, limit);
        let response = async { timeout(limit, members.poll(())).await };
        let Ok(Some(Ok(cursors))) = self.core.tasks().entered(response).await else { return None };
        Some(FullCause { cursors })
    }
}
