//! Keeps a member whose data directory was rolled back or copied from voting; see
//! `storage/history.rs`.

use std::sync::Arc;

use tokio::sync::mpsc;

use super::WorkerTaskReport;
use crate::{
    groups::{
        MemberState,
        bonds::DiskWitness,
        storage::{DiskStore, Testimony},
    },
    id::PeerId,
};

/// Compares this member's disk with the marks that a peer shows in its handshake.
pub(super) struct RollbackGuard {
    core: Arc<MemberState>,
    store: DiskStore,
    reports: mpsc::Sender<WorkerTaskReport>,
}

impl RollbackGuard {
    pub(super) fn new(
        core: Arc<MemberState>,
        store: DiskStore,
        reports: mpsc::Sender<WorkerTaskReport>,
    ) -> Self {
        Self { core, store, reports }
    }
}

impl DiskWitness for RollbackGuard {
    fn testify(&self, peer: &PeerId) -> Testimony {
        // An operator who puts all directories back does not think of those of readers.
        if self.core.is_observer() {
            return Testimony::default();
        }
        let marks = self.store.read(self.core.config().group_id(), |it| it.history.marks_of(peer));
        let acknowledged = self.core.node().map(|node| node.acknowledged_by(peer));
        Testimony {
            marks: marks.unwrap_or_default(),
            acknowledged: acknowledged.unwrap_or_default(),
        }
    }

    fn accepts(&self, session: u64, testimony: &Testimony) -> bool {
        let refuted = self.store.read(self.core.config().group_id(), |it| {
            (it.id.session() == session && testimony.refutes(it)).then_some(it.id)
        });
        let Some(member) = refuted.flatten() else { return true };
        // If the queue is full, the next handshake reports it.
        let _ = self.reports.try_send(WorkerTaskReport::RolledBack(member));
        false
    }
}

pub(super) fn log_refusal(core: &MemberState) {
    let group = core.config().group_id().fmt_short();
    tracing::error!(%group, "the data directory was rolled back or copied: another member has seen a \
        later state of it; this node does not vote, and rejoins as a new member once the others \
        have a leader");
}
