//! Ends the client sessions of peers that are no longer members.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use tokio::time::Instant;

use super::{Worker, views};
use crate::{groups::state::Control, id::PeerId};

/// The time for which a former member keeps its client session, since it may return for the results
/// of its calls. Then the session ends; at once if the member has left gracefully. In a group that
/// replays, only a graceful leave ends it.
const KEPT: Duration = Duration::from_secs(600);

/// The peers that have a client session but are not members, as seen by this node while it leads.
#[derive(Debug, Default)]
pub(super) struct OrphanedSessions {
    since: BTreeMap<PeerId, Instant>,
    /// The peers that have left gracefully.
    left: BTreeSet<PeerId>,
}

impl OrphanedSessions {
    /// Returns true if a session is waiting to expire.
    pub(super) fn are_waiting(&self) -> bool {
        !self.since.is_empty()
    }

    /// Records that a member has left for good.
    pub(super) fn leave(&mut self, peer: PeerId) {
        self.left.insert(peer);
    }

    /// Returns the peers in `open` whose sessions are due to end.
    fn due(
        &mut self,
        open: &BTreeSet<PeerId>,
        members: &BTreeSet<PeerId>,
        now: Instant,
    ) -> Vec<PeerId> {
        let strangers: BTreeSet<PeerId> = open.difference(members).copied().collect();
        self.since.retain(|peer, _| strangers.contains(peer));
        self.left.retain(|peer| strangers.contains(peer));
        for peer in &strangers {
            self.since.entry(*peer).or_insert(now);
        }
        let is_due = |(peer, since): (&PeerId, &Instant)| {
            (self.left.contains(peer) || *since + KEPT <= now).then_some(*peer)
        };
        self.since.iter().filter_map(is_due).collect()
    }
}

impl Worker {
    /// At the leader: ends the expired sessions of former members.
    pub(super) async fn end_sessions(&mut self) {
        let Some(running) = &self.running else { return };
        let leads = views::is_leading(running, &running.view.borrow());
        if !leads {
            self.strangers = OrphanedSessions::default();
            return;
        }
        let node = running.node.clone();
        let members = running.view.borrow().members.clone();
        let members = members.voters.iter().chain(&members.learners);
        let members = members.filter_map(|member| member.peer()).collect();
        let mut open: BTreeSet<PeerId> = running.callers.borrow().values().copied().collect();
        if self.core.config().replays() {
            // A silent peer may go on in another half, whose responses are compared with these.
            open.retain(|peer| self.strangers.left.contains(peer));
        }
        for peer in self.strangers.due(&open, &members, Instant::now()) {
            // If the entry is not logged, the next tick retries.
            self.log(&node, &Control::EndSessions { peer }).await;
        }
    }
}

#[cfg(test)]
mod tests {
    use iroh::SecretKey;

    use super::*;

    #[test]
    fn a_stranger_keeps_its_session_for_a_while_and_one_that_has_left_does_not() {
        let [a, b, c] = [1, 2, 3].map(|seed| SecretKey::from_bytes(&[seed; 32]).public());
        let (open, members) = (BTreeSet::from([a, b, c]), BTreeSet::from([a]));
        let (mut strangers, now) = (OrphanedSessions::default(), Instant::now());
        assert!(strangers.due(&open, &members, now).is_empty());
        strangers.leave(b);
        assert_eq!(strangers.due(&open, &members, now), [b]);
        // A peer that returns in time gets the full period when it goes again.
        let back = BTreeSet::from([a, c]);
        assert!(strangers.due(&BTreeSet::from([a, c]), &back, now + KEPT).is_empty());
        assert!(strangers.due(&open, &BTreeSet::from([a, b]), now + KEPT).is_empty());
        assert_eq!(strangers.due(&open, &BTreeSet::from([a, b]), now + KEPT * 2), [c]);
    }
}
