//! Keeps a starting member from founding or reforming while its group may run out of its sight.

use std::fmt;

use tokio::time::Instant;

use super::{context::WorkerContext, peers::KnownPeers, spec};
use crate::{
    discovery::{ExpectedPeer, SEARCH_LIMIT},
    groups::Access,
    id::PeerId,
    tickets,
};

/// The number of bootstrap delays that the first attempts to bond may take.
const BOND_DELAYS: u32 = 3;

/// The evidence that the group has a member which this one has not met.
#[derive(Clone, Debug, PartialEq, Eq)]
enum ExpectedMember {
    Peer(ExpectedPeer),
    /// The data directory remembers other members.
    Remembered,
    /// This peer announces the group, and the first attempt to bond has not ended or was refused.
    Candidate(PeerId),
}

impl fmt::Display for ExpectedMember {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Peer(peer) => peer.fmt(f),
            Self::Remembered => f.write_str("the members of its previous run"),
            Self::Candidate(peer) => write!(f, "its member {}", peer.fmt_short()),
        }
    }
}

/// The wait for other members, which ends for good when this one is first online.
#[derive(Debug, Default)]
pub(super) struct StartupWait {
    is_over: bool,
    first_candidate_at: Option<Instant>,
    expected: Option<ExpectedMember>,
    /// True while the group runs under a key that may be later than this node's. It has no time limit.
    lacks_key: bool,
    /// The reason while an earlier node has the group's zone with another policy. It has no limit either.
    other_policy: Option<String>,
}

impl StartupWait {
    pub(super) fn is_waiting(&self) -> bool {
        self.expected.is_some() || self.lacks_key || self.other_policy.is_some()
    }

    /// Returns the reason to show in the node's readiness.
    pub(super) fn reason(&self, cx: &WorkerContext) -> Option<String> {
        let name = cx.name();
        if let Some(reason) = &self.other_policy {
            return Some(format!("{name} is not founded, since {reason}"));
        }

        let limit = SEARCH_LIMIT.as_secs();
        let expected = self.expected.as_ref()?;
        Some(format!("{name} waits up to {limit} s for {expected}, since it may run elsewhere"))
    }

    pub(super) fn update(&mut self, cx: &WorkerContext, peers: &KnownPeers) {
        self.is_over = self.is_over || cx.core.serves(Access::Call);
        self.other_policy = cx.config().zone.filter(|_| !self.is_over).and_then(|zone| {
            tickets::other_policy(zone, cx.config().auth(), &cx.discovery.catalog())
        });

        // Too few nodes can neither found nor reform a strict group.
        if self.is_over || cx.core.is_observer() || spec::strict(cx.config()) > Some(1) {
            self.expected = None;
            self.lacks_key = false;
            return;
        }

        let has_rotated_key = cx.config().keyring.is_rotated();
        let conflict = peers.key_conflict(Instant::now());
        self.lacks_key = conflict.is_some_and(|conflict| conflict.may_be_outdated(has_rotated_key));

        let mut expected = expected_by_discovery(cx, peers);
        if cx.discovery.search().is_over()
            && let Some(missing) = expected.take()
            && self.expected.as_ref() == Some(&missing)
        {
            let outcome = if cx.config().replays() {
                "the two sides merge when they meet"
            } else {
                "only one side can keep its commands"
            };
            tracing::warn!(group = %cx.group(), "{} goes on without {missing}: if it runs elsewhere, \
                {outcome}; check --bootstrap and the network", cx.name());
        }

        self.expected = expected.or_else(|| self.unbonded_candidate(cx, peers));
    }

    fn unbonded_candidate(
        &mut self,
        cx: &WorkerContext,
        peers: &KnownPeers,
    ) -> Option<ExpectedMember> {
        let is_awaited = |peer: &&PeerId| {
            // Only its own dial shows if a peer that refuses this node has a rotated key.
            let is_open = cx.bonds.last_end(peer).is_none() || cx.bonds.was_refused_by(peer);
            is_open && !peers.statuses().contains_key(*peer)
        };
        let peer = peers.candidates().iter().find(is_awaited)?;

        let since = self.first_candidate_at.get_or_insert_with(Instant::now);
        let limit = cx.config().consensus().bootstrap_delay.saturating_mul(BOND_DELAYS);
        (since.elapsed() < limit).then_some(ExpectedMember::Candidate(*peer))
    }
}

fn expected_by_discovery(cx: &WorkerContext, peers: &KnownPeers) -> Option<ExpectedMember> {
    let search = cx.discovery.search();
    if let Some(peer) = search.expected_peer() {
        return Some(ExpectedMember::Peer(peer));
    }

    let is_alone = peers.statuses().values().all(|status| status.observer);
    (is_alone && search.remembers(cx.config().group_id())).then_some(ExpectedMember::Remembered)
}
