//! Finds out whether the missing one of two voters has died, so that the other may go on under
//! [`Quorum::Majority`].
//!
//! Only a node on the dead voter's machine can know. That is often its successor, which has another key
//! and is no member yet, so every node that is bonded with a waiting voter checks its machine.

use std::collections::BTreeSet;

use tokio::time::Instant;

use super::{
    Worker,
    dead_peers::{self, DeadPeerTracker, PROBE_INTERVAL},
    spec,
};
use crate::groups::{
    Quorum,
    consensus::formation::{Input, QuorumStatus},
    types::ids::MemberId,
};

/// The state of the search for the missing voter's death.
#[derive(Debug, Default)]
pub(super) struct MissingVoterSearch {
    /// The missing voter, and the start of its node's run. Discovery forgets that after a while.
    run: Option<(MemberId, u64)>,
    next_probe: Option<Instant>,
}

impl Worker {
    pub(super) async fn check_missing_voter(&mut self) {
        let config = self.cx.config();
        if config.quorum() != Quorum::Majority || spec::is_on_disk(config) {
            return;
        }

        let missing = self.formation.missing_voter();
        let mut statuses = self.peers.statuses().values();
        let is_peer_waiting =
            statuses.any(|status| status.voters == 2 && status.quorum != QuorumStatus::Intact);
        if missing.is_none() && !is_peer_waiting {
            return self.forget_deaths().await;
        }

        let now = Instant::now();
        self.ticks.within(PROBE_INTERVAL);
        if self.missing_voter.next_probe.is_none_or(|due| due <= now) {
            self.missing_voter.next_probe = Some(now + PROBE_INTERVAL);
            dead_peers::probe(&self.cx, None);
        }

        if let Some(voter) = missing
            && self.has_died(voter)
        {
            self.drive(Input::Ended(voter)).await;
        }
    }

    /// Returns true if the run that held the voter's log has died. The death of an earlier run under the
    /// same key proves nothing.
    fn has_died(&mut self, voter: MemberId) -> bool {
        let Some(peer) = voter.peer() else { return false };
        if let Some(record) = self.cx.discovery.catalog().get(&peer) {
            self.missing_voter.run = Some((voter, record.update_version().start()));
        }

        match self.missing_voter.run {
            Some((member, start)) if member == voter => self.dead_peers.has_died(&peer, start),
            _ => false,
        }
    }

    /// Keeps the deaths of past outages from filling the tracker.
    async fn forget_deaths(&mut self) {
        if !self.dead_peers.is_empty() {
            self.dead_peers = DeadPeerTracker::default();
            self.drive(Input::Dead(BTreeSet::new())).await;
        }
    }
}
