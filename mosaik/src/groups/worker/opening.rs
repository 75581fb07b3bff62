//! What a group begins with, and how its leader opens it.
//!
//! Members may have brought different states, from files of their own for example. What counts is in
//! the log, in front of the first command: the founder's, or that of the next leader if the founder
//! was lost before.

use std::sync::Arc;

use tokio::sync::Semaphore;

use super::{Running, Worker, messages::now_us};
use crate::{
    clock::Clock,
    groups::{
        machine::FrozenMachine,
        raft::Node,
        state::{Control, Item, StartState},
    },
    id::GroupId,
    tasks::Tasks,
};

/// What a member knows of the state that its group began with.
pub(super) struct Start {
    /// What it would have begun the group with itself; none if that is the same at all.
    own: Option<Arc<dyn FrozenMachine>>,
    /// Has a permit while the group is not being opened.
    turn: Arc<Semaphore>,
}

impl Start {
    pub(super) fn new(own: Option<Arc<dyn FrozenMachine>>) -> Self {
        Self { own, turn: Arc::new(Semaphore::new(1)) }
    }
}

impl Worker {
    /// Logs that the group takes commands, behind the state that it begins with. If that does not
    /// show, the formation asks for it again.
    pub(super) async fn open(&self, running: &Running) {
        let node = running.node.clone();
        let Some(start) =
            running.start.own.clone().filter(|_| running.flags.borrow().began.is_none())
        else {
            return self.log(&node, &Control::Open).await;
        };
        // One at a time: the parts of two would make none.
        let Ok(turn) = running.start.turn.clone().try_acquire_owned() else { return };
        let group = *self.core.config().group_id();
        let (clock, tasks) = (self.clock.clone(), self.core.tasks().clone());
        let opening = Opening { group, node, clock, tasks };
        self.core.tasks().spawn("groups.opening", async move {
            if opening.begin_with(start).await.is_some() {
                let open = Item::control(now_us(&opening.clock), &Control::Open);
                drop(opening.node.propose(open).await);
            }
            drop(turn);
        });
    }
}

struct Opening {
    group: GroupId,
    node: Node,
    clock: Clock,
    tasks: Tasks,
}

impl Opening {
    /// Has the group begin with this state; returns when it has, or `None` if it does not.
    async fn begin_with(&self, start: Arc<dyn FrozenMachine>) -> Option<()> {
        let encoded = self.tasks.blocking("groups.start", move || StartState::of(&*start)).await?;
        let start = match encoded {
            Ok(start) => start,
            Err(error) => {
                tracing::warn!(group = %self.group.fmt_short(), %error, "the state to begin with cannot be \
                    encoded: a member that has brought another one keeps it");
                return Some(());
            }
        };
        let mut last = None;
        for part in start.items(now_us(&self.clock)) {
            let mut proposal = self.node.propose(part).await.ok()?;
            proposal.appended().await.ok()?;
            last = Some(proposal);
        }
        let Some(last) = last else {
            tracing::warn!(group = %self.group.fmt_short(), "the state to begin with is larger than 4 GiB: a \
                member that has brought another one keeps it");
            return Some(());
        };
        last.committed().await.ok().map(drop)
    }
}
