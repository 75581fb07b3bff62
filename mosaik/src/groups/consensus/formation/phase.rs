//! The phases of a formation and their state.

use std::collections::{BTreeMap, BTreeSet};

use tokio::time::Instant;

use super::effect::FormationProposal;
use crate::groups::types::ids::{IncarnationId, MemberId};

/// The phase of a formation. Each variant names the files that hold its rules.
#[derive(Debug)]
#[expect(clippy::large_enum_variant, reason = "there is one, and it is mostly `Member`")]
pub(super) enum Phase {
    /// In no incarnation since this time (`founding.rs`).
    Idle(Instant),
    /// Has a Raft node with an empty log, as a founder or to join (`joining.rs`).
    Entering(EnteringPhase),
    /// Has a log that is not empty (`member_phase.rs`, `rivals.rs`).
    Member(MemberPhase),
    /// Waits for the worker to drop the log.
    Parting(PartingPhase),
}

/// The state of a founder or joiner whose log is still empty.
#[derive(Debug)]
pub(super) struct EnteringPhase {
    pub(super) incarnation: IncarnationId,
    /// The incarnation was not open when this node chose it.
    pub(super) founds: bool,
    /// The time at which a leader was last seen.
    pub(super) leader_seen_at: Instant,
    /// The time of the next `Join` request.
    pub(super) request_at: Instant,
}

/// The timers of a member that has no quorum.
#[derive(Clone, Copy, Debug)]
pub(super) struct QuorumLoss {
    pub(super) since: Instant,
    /// The time since which enough voters are bonded to elect a leader.
    pub(super) electable_since: Option<Instant>,
    /// The time since which the leader of another incarnation is bonded.
    pub(super) rival_since: Option<Instant>,
    /// True while a peer is expected to reform first.
    pub(super) is_deferring: bool,
    /// That peer is briefly unbonded when it takes its new session.
    pub(super) defers_until: Instant,
}

/// The state of a member of an incarnation.
#[derive(Debug)]
pub(super) struct MemberPhase {
    pub(super) incarnation: IncarnationId,
    /// True once a membership has included this node. From then on, absence means removal.
    pub(super) enrolled: bool,
    pub(super) leading_since: Option<Instant>,
    /// The last proposal and its time. Cleared when leadership ends.
    pub(super) proposed: Option<(FormationProposal, Instant)>,
    /// The time since which an incarnation that is not open has had no leader.
    pub(super) leaderless_since: Option<Instant>,
    /// True once this leader has proposed `Open`. It then no longer proposes `Dissolve`.
    pub(super) opening: bool,
    pub(super) challenge: Option<Challenge>,
    pub(super) reported_rivals: BTreeSet<IncarnationId>,
    /// The last winner that was reported with `YieldRefused`.
    pub(super) refused_winner: Option<IncarnationId>,
    /// The time at which `Removed` was last sent to each removed member.
    pub(super) removal_sent_at: BTreeMap<MemberId, Instant>,
    /// The start of the wait for the winner to which this incarnation has yielded.
    pub(super) winner_wait_since: Option<Instant>,
    /// The winner of a committed yield that a peer reported with `Gone`.
    pub(super) reported_winner: Option<IncarnationId>,
    pub(super) loss_reported: bool,
    /// The time since which this elastic founding has had no leader while a rival is open.
    pub(super) stuck_since: Option<Instant>,
    /// The time since which this observer has seen no voter while other nodes wait to found.
    pub(super) deserted_since: Option<Instant>,
    pub(super) quorum_loss: Option<QuorumLoss>,
}

/// A challenge that waits for its response.
#[derive(Debug)]
pub(super) struct Challenge {
    pub(super) nonce: u64,
    pub(super) rival: IncarnationId,
    pub(super) again_at: Instant,
}

impl MemberPhase {
    pub(super) fn new(incarnation: IncarnationId) -> Self {
        Self {
            incarnation,
            enrolled: false,
            leading_since: None,
            proposed: None,
            leaderless_since: None,
            opening: false,
            challenge: None,
            reported_rivals: BTreeSet::new(),
            refused_winner: None,
            removal_sent_at: BTreeMap::new(),
            winner_wait_since: None,
            reported_winner: None,
            loss_reported: false,
            stuck_since: None,
            deserted_since: None,
            quorum_loss: None,
        }
    }
}

/// The state of a node that waits for its log to be dropped and for a new session.
#[derive(Debug)]
pub(super) struct PartingPhase {
    pub(super) incarnation: IncarnationId,
}
