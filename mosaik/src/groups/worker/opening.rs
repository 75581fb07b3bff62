//! Opens a group: the leader logs the initial state, then `Open`.
//!
//! Members may bring different initial states, for example from their own files. All adopt the one
//! that is logged before the first command: the founder's, or the next leader's if the founder was
//! lost first.

use std::sync::Arc;

use tokio::sync::Semaphore;

use super::context::WorkerContext;
use crate::groups::{
    MemberState,
    consensus::raft::RaftNode,
    replica::{
        machine::FrozenMachine,
        state::{Control, LogPayload, StartState},
    },
};

/// The initial state that this member logs if it opens the group.
pub(super) struct LocalInitialState {
    /// This member's initial state; `None` if all members begin with the same.
    own: Option<Arc<dyn FrozenMachine>>,
    /// Has a permit while the group is not being opened.
    attempt: Arc<Semaphore>,
}

impl LocalInitialState {
    pub(super) fn new(own: Option<Arc<dyn FrozenMachine>>) -> Self {
        Self { own, attempt: Arc::new(Semaphore::new(1)) }
    }

    /// Logs the initial state and then `Open`, after which the group accepts commands. The
    /// formation repeats the proposal until it is applied.
    pub(super) async fn open(&self, cx: &WorkerContext, node: RaftNode, is_start_logged: bool) {
        let start = match &self.own {
            Some(start) if !is_start_logged => start.clone(),
            _ => return cx.propose(&node, &Control::Open).await,
        };

        // One attempt at a time: interleaved parts would not assemble into a state.
        let Ok(permit) = self.attempt.clone().try_acquire_owned() else { return };

        let core = cx.core.clone();
        let version = cx.base_format().version();
        cx.core.tasks().spawn("groups.opening", async move {
            if log_initial_state(&core, &node, start, version).await.is_some() {
                let open = LogPayload::control(core.now_us(), &Control::Open);
                drop(node.propose(open).await);
            }
            drop(permit);
        });
    }
}

/// Logs the initial state and waits for its commit; returns `None` if that fails. A state that
/// is unencodable or too large is skipped with a warning.
async fn log_initial_state(
    core: &MemberState,
    node: &RaftNode,
    start: Arc<dyn FrozenMachine>,
    version: u32,
) -> Option<()> {
    let group = core.config().id.fmt_short();
    let encoded = core.tasks().blocking("groups.start", move || StartState::of(&*start)).await?;
    let mut start = match encoded {
        Ok(start) => start,
        Err(error) => {
            tracing::warn!(%group, %error, "the initial state cannot be \
                encoded: a member with a different initial state keeps it; start all members with \
                the same one");
            return Some(());
        }
    };
    start.version = version;

    let mut last = None;
    for part in start.items(core.now_us()) {
        let mut proposal = node.propose(part).await.ok()?;
        proposal.appended().await.ok()?;
        last = Some(proposal);
    }

    let Some(last) = last else {
        tracing::warn!(%group, "the initial state is larger than 2 TiB: a \
            member with a different initial state keeps it; start all members with the same one");
        return Some(());
    };
    last.committed().await.ok().map(drop)
}
