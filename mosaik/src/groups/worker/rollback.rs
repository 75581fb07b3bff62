//! Keeps a member whose data directory was rolled back or copied from voting; see
//! `storage/history.rs`.

use std::sync::Arc;

use tokio::sync::mpsc;

use super::WorkerTaskReport;
use crate::{
    groups::{
        GroupConfig, MemberState,
        consensus::bonds::DiskWitness,
        storage::{DiskStore, StoredMember, Testimony},
        types::ids::MemberId,
    },
    id::PeerId,
};

/// Compares this member's disk with the marks that a peer shows in its handshake.
pub(super) struct RollbackGuard {
    pub(super) core: Arc<MemberState>,
    pub(super) store: DiskStore,
    pub(super) reports: mpsc::Sender<WorkerTaskReport>,
}

/// Returns the stored member if it is that of `session`, and a peer has seen a later state of it.
fn rolled_back(stored: &StoredMember, session: u64, testimony: &Testimony) -> Option<MemberId> {
    (stored.id.session() == session && testimony.refutes(stored)).then_some(stored.id)
}

impl DiskWitness for RollbackGuard {
    fn testify(&self, peer: &PeerId) -> Testimony {
        // An operator who puts all directories back does not think of those of readers.
        if self.core.is_observer() {
            return Testimony::default();
        }

        let marks =
            self.store.read(self.core.config().group_id(), |stored| stored.history.marks_of(peer));
        let acknowledged = self.core.node().map(|node| node.acknowledged_by(peer));
        Testimony {
            marks: marks.unwrap_or_default(),
            acknowledged: acknowledged.unwrap_or_default(),
        }
    }

    fn accepts(&self, session: u64, testimony: &Testimony) -> bool {
        let group = self.core.config().group_id();
        let refuted = self.store.read(group, |stored| rolled_back(stored, session, testimony));
        let Some(member) = refuted.flatten() else { return true };

        // If the queue is full, the next handshake reports it.
        let _ = self.reports.try_send(WorkerTaskReport::RolledBack(member));
        false
    }
}

pub(super) fn log_refusal(config: &GroupConfig) {
    let group = config.group_id().fmt_short();
    tracing::error!(%group, "the data directory was rolled back or copied: another member has seen a \
        later state of it; this node does not vote, and rejoins as a new member once the others \
        have a leader. Give each node its own directory, and never restore one from a copy");
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::groups::worker::samples::{member, stored_member};

    #[test]
    fn lost_acknowledgement_exposes_only_the_member_of_the_current_session() {
        let stored = stored_member(1);
        let session = member(1).session();
        let about =
            |number| Testimony { marks: Vec::new(), acknowledged: vec![(member(number), 1, 5)] };
        assert_eq!(rolled_back(&stored, session, &about(1)), Some(member(1)));
        assert_eq!(rolled_back(&stored, session + 1, &about(1)), None);
        assert_eq!(rolled_back(&stored, session, &about(2)), None);
    }
}
