//! The time at which a member's or a reader's state was last known to be current.

use std::{sync::Arc, time::Duration};

use tokio::time::{Instant, sleep};

use super::{condition::Access, state::MemberState};
use crate::util::sync::Mutex;

/// Keeps that time while the member is offline, and for a tailing reader, which has no Raft node.
#[derive(Default)]
struct LastCurrent(Mutex<Option<Instant>>);

/// Records the time at which an online member was last current. Call it before it goes offline or loses its node.
pub(super) fn record_freshness(core: &MemberState) {
    if core.serves(Access::StrongRead)
        && let Some(at) = core.node().and_then(|node| node.current_at())
    {
        record_current(core, at);
    }
}

pub(crate) fn record_current(core: &MemberState, at: Instant) {
    let mut last = core.service::<LastCurrent>().0.lock();
    *last = last.max(Some(at));
}

/// Returns true once the state has been current.
pub(crate) fn was_current(core: &MemberState) -> bool {
    core.serves(Access::StrongRead) || core.service::<LastCurrent>().0.lock().is_some()
}

/// Returns the time since the state was last current; `Duration::MAX` if it has never been.
pub(crate) fn staleness(core: &MemberState) -> Duration {
    record_freshness(core);
    core.service::<LastCurrent>().0.lock().map_or(Duration::MAX, |at| at.elapsed())
}

/// The limit that a program has set for the staleness.
#[derive(Default)]
struct MaxStaleness(Mutex<Option<Duration>>);

impl MemberState {
    /// Keeps the node unready whenever the state is older than the latest limit, until the member ends.
    pub(crate) fn limit_staleness(self: &Arc<Self>, limit: Duration) {
        if self.service::<MaxStaleness>().0.lock().replace(limit).is_some() {
            return;
        }

        let core = self.clone();
        let guard = self.health().readiness().guard_of(&self.config().title.name, self.config().id);
        self.tasks().spawn("groups.staleness", async move {
            loop {
                let limit = core.service::<MaxStaleness>().0.lock().unwrap_or(limit);
                let name = &core.config().title.name;
                guard.set((staleness(&core) > limit).then(|| format!(
                    "{name} is staler than its limit of {limit:?}; check the group, and this node's link to it"
                )));
                sleep(core.config().consensus().heartbeat_interval).await;
            }
        });
    }
}
