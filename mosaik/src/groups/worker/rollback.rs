//! Keeps a member whose data directory was rolled back or copied from voting; see
//! `storage/history.rs`.

use std::sync::Arc;

use tokio::sync::mpsc;

use super::{
    Worker, WorkerTaskReport,
    messages::{WorkerNotice, encode},
};
use crate::{
    groups::{
        GroupEvent, LeaveReason, MemberState,
        bonds::{BondHandle, DiskWitness},
        formation::DiscardReason,
        member::MemberId,
        storage::{DiskStore, Testimony},
    },
    id::PeerId,
};

pub(super) struct RollbackGuard {
    pub(super) core: Arc<MemberState>,
    pub(super) store: DiskStore,
    pub(super) worker: mpsc::Sender<WorkerTaskReport>,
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
        let _ = self.worker.try_send(WorkerTaskReport::RolledBack(member));
        false
    }
}

pub(super) fn log_refusal(core: &MemberState) {
    let group = core.config().group_id().fmt_short();
    tracing::error!(%group, "the data directory was rolled back or copied: another member has seen a \
        later state of it; this node does not vote, and rejoins as a new member once the others \
        have a leader");
}

impl Worker {
    pub(super) async fn rolled_back(&mut self, member: MemberId) {
        let Some(store) = self.store.clone().filter(|_| member == self.formation.me()) else {
            return;
        };
        // First, so that it casts no vote while the refusal is synced.
        self.stop_node().await;
        log_refusal(&self.core);
        if let Err(error) = store.refuse(member).await {
            tracing::error!(%error, "cannot store that the member was rolled back");
        }
        self.formation.await_readmission();
        let renewed = self.discard(DiscardReason::RolledBack).await;
        self.core.tell(GroupEvent::Left { reason: LeaveReason::RolledBack });
        self.tell(renewed).await;
    }

    /// Stores the deferred changes, and sends this member's mark to all peers if it has changed.
    pub(super) fn exchange_marks(&mut self) {
        let Some(disk) = &self.disk else { return };
        disk.flush();
        let mark = disk.read(|member| member.history.mark()).flatten();
        if std::mem::replace(&mut self.mark, mark) != mark {
            self.bonds.bonds().iter().for_each(|bond| self.send_mark(bond));
        }
    }

    pub(super) fn send_mark(&self, bond: &BondHandle) {
        if let Some(mark) = self.disk.as_ref().and_then(|disk| disk.read(|it| it.history.mark())?) {
            // If this fails, the peer gets the next mark.
            let _ = bond.send(encode(&WorkerNotice::Mark(mark)));
        }
    }
}
