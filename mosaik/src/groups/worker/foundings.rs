//! Keeps an observer that has seen its group on disk out of an unrelated founding.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use tokio::time::Instant;

use super::{context::WorkerContext, incarnation::ActiveIncarnation, peers::KnownPeers, spec};
use crate::{
    groups::{
        Access, Storage,
        consensus::formation::{FormationStatus, Stage},
        member::founding::{FOUNDED_ANEW, GroupFounding, REFUSAL_DELAY, SeenFounding},
        types::ids::IncarnationId,
    },
    id::PeerId,
};

/// The foundings that the bonded peers are in.
pub(super) struct PeerFoundings {
    seen: Arc<SeenFounding>,
    /// The storage of each peer that votes or may vote, unless its release does not say.
    storages: BTreeMap<PeerId, Storage>,
    /// True if the voters of this member's incarnation store their logs.
    is_on_disk: bool,
    refused_since: Option<Instant>,
    is_reported: bool,
}

impl PeerFoundings {
    pub(super) fn new(cx: &WorkerContext) -> Self {
        Self {
            seen: cx.core.service::<Arc<SeenFounding>>().clone(),
            storages: BTreeMap::new(),
            is_on_disk: spec::is_on_disk(cx.config()),
            refused_since: None,
            is_reported: false,
        }
    }

    pub(super) fn on_status(
        &mut self,
        peer: PeerId,
        status: &FormationStatus,
        storage: Option<Storage>,
        merged: &[IncarnationId],
    ) {
        if let Some(storage) = storage.filter(|_| !status.observer) {
            self.storages.insert(peer, storage);
        }

        // A joiner does not know the root yet.
        if status.stage == Stage::Member
            && status.open
            && let Some(root) = status.lineage.root().or(status.incarnation)
        {
            self.seen.on_merged(root, merged);
        }
    }

    pub(super) fn on_unbonded(&mut self, peer: &PeerId) {
        self.storages.remove(peer);
    }

    /// Takes the storage of an incarnation from its voters.
    pub(super) fn on_entering(
        &mut self,
        cx: &WorkerContext,
        peers: &KnownPeers,
        incarnation: IncarnationId,
    ) {
        let mut members =
            peers.statuses().iter().filter(|(_, status)| status.incarnation == Some(incarnation));
        let theirs = members.find_map(|(peer, _)| self.storages.get(peer).copied());
        self.is_on_disk = theirs.unwrap_or(cx.config().storage) == Storage::Disk;
    }

    pub(super) fn is_on_disk(&self) -> bool {
        self.is_on_disk
    }

    /// Records the founding of this member's incarnation, once that takes commands.
    pub(super) fn record(&self, active: &ActiveIncarnation) {
        let flags = active.flags();
        let (is_restored, is_on_disk) = (flags.is_restored, self.is_on_disk);
        self.seen.record(GroupFounding {
            root: root_of(active),
            is_restored,
            is_on_disk,
            merged: Vec::new(),
        });
    }

    pub(super) fn on_log_retained(&self, active: &ActiveIncarnation) {
        self.seen.on_log_retained(root_of(active));
    }

    /// Returns true if this node gives its copy up only for a founding that it accepts.
    pub(super) fn keeps_copy(&self, cx: &WorkerContext) -> bool {
        cx.core.is_observer() && self.seen.is_on_disk()
    }

    /// Returns the incarnations of the bonded leaders that this node must not enter.
    pub(super) fn refused(
        &self,
        cx: &WorkerContext,
        peers: &KnownPeers,
    ) -> BTreeSet<IncarnationId> {
        let mut refused = BTreeSet::new();
        if !self.keeps_copy(cx) {
            return refused;
        }

        for status in peers.statuses().values().filter(|status| status.leading && status.open) {
            if let Some(incarnation) = status.incarnation
                && !self
                    .seen
                    .accepts(status.lineage.root().unwrap_or(incarnation), status.is_restored)
            {
                refused.insert(incarnation);
            }
        }
        refused
    }

    /// Returns the reason why this node is not ready, if it is offline beside a founding that it refuses.
    pub(super) fn report(&mut self, cx: &WorkerContext, peers: &KnownPeers) -> Option<String> {
        if cx.core.serves(Access::LogEntry) || self.refused(cx, peers).is_empty() {
            self.refused_since = None;
            self.is_reported = false;
            return None;
        }
        if self.refused_since.get_or_insert_with(Instant::now).elapsed() < REFUSAL_DELAY {
            return None;
        }

        let reason = format!("{} {FOUNDED_ANEW}", cx.name());
        if !std::mem::replace(&mut self.is_reported, true) {
            tracing::error!(group = %cx.group(), "this reader keeps its copy: {reason}");
        }
        Some(reason)
    }

    pub(super) fn is_report_pending(&self) -> bool {
        self.refused_since.is_some() && !self.is_reported
    }
}

fn root_of(active: &ActiveIncarnation) -> IncarnationId {
    active.flags().lineage.root().unwrap_or(active.id())
}
