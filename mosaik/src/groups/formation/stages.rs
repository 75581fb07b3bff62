//! Where a node stands between being alone and being a member.

use std::collections::{BTreeMap, BTreeSet};

use tokio::time::Instant;

use super::effect::Proposal;
use crate::groups::member::{IncarnationId, MemberId};

/// Where a node stands. Each variant has its rules in a file of its own.
#[derive(Debug)]
pub(super) enum Phase {
    /// In no incarnation since this time (`founding.rs`).
    Idle(Instant),
    /// Has a Raft node with an empty log, as a founder or to join (`joining.rs`).
    Entering(Entering),
    /// Has something in its log (`tenure.rs`, `rivals.rs`).
    Member(Tenure),
    /// Has asked for its log to be dropped.
    Parting(Parting),
}

/// Has a Raft node with an empty log.
#[derive(Debug)]
pub(super) struct Entering {
    pub(super) incarnation: IncarnationId,
    /// The incarnation was not open when this node chose it.
    pub(super) founds: bool,
    /// When a leader was last seen.
    pub(super) leader_seen: Instant,
    /// When the leader is asked again to take this node in.
    pub(super) ask_at: Instant,
}

/// Has something in its log.
#[derive(Debug)]
pub(super) struct Tenure {
    pub(super) incarnation: IncarnationId,
    /// It has seen itself in the membership: if it is in it no more, it was removed.
    pub(super) enrolled: bool,
    pub(super) leading_since: Option<Instant>,
    /// What was proposed last, and when; forgotten when leadership ends.
    pub(super) proposed: Option<(Proposal, Instant)>,
    /// The time since which an incarnation that is not open has had no leader.
    pub(super) leaderless_since: Option<Instant>,
    /// `Open` was proposed in this leadership: `Dissolve` is not any more.
    pub(super) opening: bool,
    pub(super) challenge: Option<Challenge>,
    pub(super) rivals_told: BTreeSet<IncarnationId>,
    /// Whom it was told that they are removed, and when.
    pub(super) removals_told: BTreeMap<MemberId, Instant>,
    /// When the winner that this one has yielded to was last seen alive.
    pub(super) winner_seen: Option<Instant>,
    /// Told by others that it has yielded, and committed it.
    pub(super) yielded_told: Option<IncarnationId>,
    pub(super) lost_told: bool,
    /// Since when it could be left for a living rival.
    pub(super) stuck_since: Option<Instant>,
    /// Since when nobody who votes was seen, while somebody waits to found.
    pub(super) deserted_since: Option<Instant>,
}

/// A challenge that waits for its answer.
#[derive(Debug)]
pub(super) struct Challenge {
    pub(super) nonce: u64,
    pub(super) rival: IncarnationId,
    pub(super) again_at: Instant,
}

impl Tenure {
    pub(super) fn new(incarnation: IncarnationId) -> Self {
        Self {
            incarnation,
            enrolled: false,
            leading_since: None,
            proposed: None,
            leaderless_since: None,
            opening: false,
            challenge: None,
            rivals_told: BTreeSet::new(),
            removals_told: BTreeMap::new(),
            winner_seen: None,
            yielded_told: None,
            lost_told: false,
            stuck_since: None,
            deserted_since: None,
        }
    }
}

/// Has asked for its log to be dropped, and waits for a new session.
#[derive(Debug)]
pub(super) struct Parting {
    pub(super) incarnation: IncarnationId,
}
