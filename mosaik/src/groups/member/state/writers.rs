//! The writing ends of a member's channels. A [`MemberState`] alone can only read and close them.

use std::sync::Arc;

use tokio::sync::watch;

use super::MemberState;
use crate::groups::{
    StorageError,
    consensus::{
        bonds::{BondHandle, BondedPeer},
        raft::RaftNode,
    },
    health::event::GroupEvent,
    member::{
        condition::{Access, Content, LeaderStatus, Presence},
        staleness::record_freshness,
    },
    replica::state::{OperatorMarks, StateOrigin},
    types::log_end::LogEndTracker,
};

/// Publishes a member's place in its group. Only the member's task has one, as a worker or as a tailing
/// reader.
#[derive(Clone)]
pub(crate) struct MemberWriter(pub(super) Arc<MemberState>);

impl MemberWriter {
    pub(crate) fn member(&self) -> &Arc<MemberState> {
        &self.0
    }

    /// Publishes the current bonds. A peer's record is kept as long as its bond lasts.
    pub(crate) fn set_bonds(&self, bonds: Vec<BondHandle>) {
        let catalog = self.0.discovery().catalog();
        let before = self.0.bonds.borrow().clone();
        let kept_record = |bond: &BondHandle| {
            before.iter().find(|known| known.bond.id() == bond.id())?.entry.clone()
        };
        let bonded = bonds.into_iter().map(|bond| {
            let entry = catalog.get_signed(&bond.peer()).cloned();
            BondedPeer { entry: entry.or_else(|| kept_record(&bond)), bond }
        });
        self.0.bonds.send_replace(Arc::new(bonded.collect()));
    }

    pub(crate) fn set_node(&self, node: Option<Arc<RaftNode>>) {
        record_freshness(&self.0);
        self.0.node.store(node);
    }

    /// Publishes the status that the application sees, and emits events for its changes.
    pub(crate) fn set_leader_status(&self, now: LeaderStatus) {
        if now.presence != Presence::Online {
            record_freshness(&self.0);
        }
        let before = self.0.condition();
        self.0.replace_status(now);
        if let Some(previous) = self.0.counts.record_status_change(&before, &now)
            && now.leader == Some(self.0.local())
        {
            let config = self.0.config();
            tracing::info!(group = %config.id.fmt_short(), "{} is now led by this node, in place of {}", config.title.name, previous.fmt_short());
        }

        if before.leader != now.leader || before.leader.is_some() && before.term != now.term {
            self.0.emit(GroupEvent::LeaderChanged { leader: now.leader, term: now.term });
        }
        match (before.serves(Access::Call), self.0.serves(Access::Call)) {
            (false, true) => self.0.emit(GroupEvent::Online),
            (true, false) => self.0.emit(GroupEvent::Offline),
            _ => {}
        }
    }

    /// Returns the channel on which the log publishes its end.
    pub(crate) fn logged_writer(&self) -> watch::Sender<LogEndTracker> {
        self.0.logged.clone()
    }

    /// Returns the writer for the member's next applier, which must start after the last has ended.
    pub(crate) fn applied_writer(&self) -> AppliedWriter {
        AppliedWriter(self.0.clone())
    }

    /// Publishes the state of the member's storage. Returns true, and emits an event, for a new error.
    pub(crate) fn set_storage_error(&self, error: Option<StorageError>) -> bool {
        self.0.set_storage_error(error)
    }
}

/// Publishes the position of a member's replica. Only its applier has one.
pub(crate) struct AppliedWriter(Arc<MemberState>);

impl AppliedWriter {
    pub(crate) fn member(&self) -> &Arc<MemberState> {
        &self.0
    }

    /// Watchers wake if `change` returns true.
    pub(crate) fn update_applied(&self, change: impl FnOnce(&mut LogEndTracker) -> bool) {
        self.0.applied.send_if_modified(change);
    }

    /// Publishes the beginning of the state, and the marks that scrubs and freezes have left in it.
    pub(crate) fn set_content(&self, origin: StateOrigin, marks: OperatorMarks) {
        if self.0.origin() != origin {
            self.0.origin.store(Arc::new(origin));
        }
        self.0.upkeep.marks.send_if_modified(|known| std::mem::replace(known, marks) != marks);

        let before = self.0.condition().content;
        let content = match before {
            Content::AwaitsRestore if origin.is_new() => before,
            _ if marks.is_frozen => Content::Frozen,
            _ => Content::Open,
        };
        if content != before {
            self.0.condition.send_modify(|known| known.content = content);
        }
    }
}
