//! The handles that the worker and its parts act through.

use std::{fmt::Display, sync::Arc};

use tokio::sync::mpsc;

use super::{ReplicaFactory, WorkerTaskReport};
use crate::{
    discovery::Discovery,
    groups::{
        commands::{notices::WorkerNotice, requests::encode},
        consensus::{bonds::GroupBonds, raft::RaftNode},
        member::state::{MemberState, MemberWriter},
        replica::{
            config::GroupConfig,
            format::Format,
            state::{Control, LogPayload},
        },
        types::ids::MemberId,
    },
    system::random::Random,
};

/// The dependencies of a worker, which stay the same while it runs. Every function of a part that
/// does I/O takes them as an argument.
pub(super) struct WorkerContext {
    pub(super) core: Arc<MemberState>,
    pub(super) writer: MemberWriter,
    pub(super) replica_factory: ReplicaFactory,
    pub(super) bonds: GroupBonds,
    pub(super) discovery: Discovery,
    pub(super) random: Random,
    /// Carries the results of spawned tasks to the worker.
    pub(super) reports: mpsc::Sender<WorkerTaskReport>,
}

impl WorkerContext {
    pub(super) fn config(&self) -> &GroupConfig {
        self.core.config()
    }

    /// Returns the group's short id, for log lines.
    pub(super) fn group(&self) -> impl Display {
        self.config().group_id().fmt_short()
    }

    /// Returns the group's kind and name, for log lines.
    pub(super) fn name(&self) -> &str {
        &self.config().title.name
    }

    /// Returns the format in which the member's log begins.
    pub(super) fn base_format(&self) -> Arc<Format> {
        self.core.formats().log().map_or_else(|| self.config().formats.own.clone(), |log| log.base)
    }

    pub(super) fn is_bonded(&self, member: &MemberId) -> bool {
        self.bonds.member(member).is_some()
    }

    pub(super) fn publish_bonds(&self) {
        self.writer.set_bonds(self.bonds.bonds());
    }

    /// Sends a notice over every bond that can take it.
    pub(super) fn broadcast(&self, notice: &WorkerNotice) {
        let notice = encode(notice);
        for bond in self.bonds.bonds() {
            let _ = bond.send(notice.clone());
        }
    }

    /// Proposes a control entry if this node leads. The caller retries if it is not applied.
    pub(super) async fn propose(&self, node: &RaftNode, control: &Control) {
        drop(Box::pin(node.propose(LogPayload::control(self.core.now_us(), control))).await);
    }
}
