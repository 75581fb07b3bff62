//! Client sessions: renews this node's own, and ends those of peers that are no longer members.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use tokio::time::Instant;

use super::{context::WorkerContext, incarnation::ActiveIncarnation};
use crate::{
    groups::{
        replica::{encoding::session_id::SessionId, state::Control},
        types::ids::IncarnationId,
    },
    id::PeerId,
};

/// The time for which a former member keeps its client session, since it may return for the results
/// of its calls. Then the session ends; at once if the member has left gracefully. In a group that
/// replays, only a graceful leave ends it.
const KEPT: Duration = Duration::from_secs(600);
/// The most incarnations remembered as left with outstanding calls. Beyond it the oldest is
/// forgotten, and calls that were sent in it may be applied there again.
const MAX_LEFT: usize = 64;

/// The lifetimes of the client sessions.
#[derive(Debug, Default)]
pub(super) struct ClientSessions {
    /// The incarnation that this node's client session belongs to.
    incarnation: Option<IncarnationId>,
    /// The next incarnation, if the client session was carried over to it.
    continues_in: Option<IncarnationId>,
    /// The incarnations that this node has left with outstanding calls.
    left_waiting: BTreeSet<IncarnationId>,
    orphans: OrphanedSessions,
}

/// The fate of this node's client session when the node enters an incarnation.
#[derive(Debug, PartialEq, Eq)]
enum SessionRenewal {
    Keep,
    Renew,
    /// The calls that were sent have an unknown outcome, and fail as lost.
    RenewAndLoseCalls,
}

impl ClientSessions {
    /// Returns the part that outlasts the suspension of a member.
    pub(super) fn take_for_restart(&mut self) -> Self {
        let left_waiting = std::mem::take(&mut self.left_waiting);
        Self { incarnation: self.incarnation, left_waiting, ..Self::default() }
    }

    /// Returns true if this node has been in an incarnation.
    pub(super) fn has_begun(&self) -> bool {
        self.incarnation.is_some()
    }

    /// Records that the next incarnation knows this node's session.
    pub(super) fn continue_in(&mut self, incarnation: IncarnationId) {
        self.continues_in = Some(incarnation);
    }

    /// Prepares this node's client session for an incarnation.
    pub(super) fn begin(&mut self, cx: &WorkerContext, incarnation: IncarnationId) {
        let queue = cx.core.queue();
        match self.enter(incarnation, queue.is_under_way(), cx.config().replays()) {
            SessionRenewal::Keep => return,
            SessionRenewal::Renew => {}
            SessionRenewal::RenewAndLoseCalls => {
                let fed = queue.update(|calls, notifications| calls.lose_all_sent(notifications));
                tracing::warn!(group = %cx.group(), fed, "rejoined an incarnation that was left with unanswered calls; their outcome is unknown, \
                    so check the state before you submit them again");
            }
        }

        queue.close_session();
        cx.core.set_session(SessionId(u64::from_le_bytes(cx.random.bytes())));
    }

    /// Keeps the session if calls are in progress and the incarnation knows their session or may
    /// learn of it by a replay: that keeps them from being applied twice. If this member returns to
    /// an incarnation without it, their outcome is unknown.
    fn enter(
        &mut self,
        incarnation: IncarnationId,
        has_calls: bool,
        replays: bool,
    ) -> SessionRenewal {
        let before = self.incarnation.replace(incarnation);
        let is_another = before != Some(incarnation);
        let continues = self.continues_in == Some(incarnation) || replays;
        if (!is_another || continues) && has_calls {
            return SessionRenewal::Keep;
        }

        if is_another && has_calls {
            self.left_waiting.extend(before);
        }
        if self.left_waiting.len() > MAX_LEFT {
            self.left_waiting.pop_first();
        }

        match self.left_waiting.contains(&incarnation) {
            true => SessionRenewal::RenewAndLoseCalls,
            false => SessionRenewal::Renew,
        }
    }

    /// Returns true if the session of a former member is waiting to expire.
    pub(super) fn has_orphans(&self) -> bool {
        !self.orphans.since.is_empty()
    }

    /// Records that a member has left for good.
    pub(super) fn on_left(&mut self, peer: PeerId) {
        self.orphans.leave(peer);
    }

    pub(super) fn forget_orphans(&mut self) {
        self.orphans = OrphanedSessions::default();
    }

    /// At the leader: returns the entries that end the expired sessions of former members. One that
    /// is not logged is returned again at the next tick.
    pub(super) fn expire(
        &mut self,
        active: &ActiveIncarnation,
        replays: bool,
        now: Instant,
    ) -> Vec<Control> {
        if !active.is_established_leader(&active.view()) {
            self.forget_orphans();
            return Vec::new();
        }

        let members = active.members().iter().filter_map(|member| member.peer()).collect();
        let mut open = active.session_owners();
        if replays {
            // A silent peer may go on in another half, whose responses are compared with these.
            open.retain(|peer| self.orphans.left.contains(peer));
        }

        self.orphans
            .due(&open, &members, now)
            .into_iter()
            .map(|peer| Control::EndSessions { peer })
            .collect()
    }
}

/// The peers that have a client session but are not members, as seen by this node while it leads.
#[derive(Debug, Default)]
struct OrphanedSessions {
    since: BTreeMap<PeerId, Instant>,
    /// The peers that have left gracefully.
    left: BTreeSet<PeerId>,
}

impl OrphanedSessions {
    fn leave(&mut self, peer: PeerId) {
        self.left.insert(peer);
    }

    /// Returns the peers in `open` whose sessions are due to end.
    fn due(
        &mut self,
        open: &BTreeSet<PeerId>,
        members: &BTreeSet<PeerId>,
        now: Instant,
    ) -> Vec<PeerId> {
        let orphans: BTreeSet<PeerId> = open.difference(members).copied().collect();
        self.since.retain(|peer, _| orphans.contains(peer));
        self.left.retain(|peer| orphans.contains(peer));
        for peer in &orphans {
            self.since.entry(*peer).or_insert(now);
        }

        let is_due = |(peer, since): (&PeerId, &Instant)| {
            (self.left.contains(peer) || *since + KEPT <= now).then_some(*peer)
        };
        self.since.iter().filter_map(is_due).collect()
    }
}

#[cfg(test)]
mod tests {
    use iroh::SecretKey;

    use super::{SessionRenewal::*, *};
    use crate::groups::worker::samples::incarnation;

    #[test]
    fn orphaned_session_expires_late_unless_its_member_left_gracefully() {
        let [a, b, c] = [1, 2, 3].map(|seed| SecretKey::from_bytes(&[seed; 32]).public());
        let open = BTreeSet::from([a, b, c]);
        let members = BTreeSet::from([a]);
        let mut orphans = OrphanedSessions::default();
        let now = Instant::now();
        assert!(orphans.due(&open, &members, now).is_empty());
        orphans.leave(b);
        assert_eq!(orphans.due(&open, &members, now), [b]);
        // A peer that returns in time gets the full period when it goes again.
        let back = BTreeSet::from([a, c]);
        assert!(orphans.due(&BTreeSet::from([a, c]), &back, now + KEPT).is_empty());
        assert!(orphans.due(&open, &BTreeSet::from([a, b]), now + KEPT).is_empty());
        assert_eq!(orphans.due(&open, &BTreeSet::from([a, b]), now + KEPT * 2), [c]);
    }

    #[test]
    fn session_is_kept_only_for_calls_that_the_incarnation_knows() {
        let mut sessions = ClientSessions::default();
        assert_eq!(sessions.enter(incarnation(1), false, false), Renew);
        assert_eq!(sessions.enter(incarnation(1), true, false), Keep);
        assert_eq!(sessions.enter(incarnation(1), false, false), Renew);
        sessions.continue_in(incarnation(2));
        assert_eq!(sessions.enter(incarnation(2), true, false), Keep);
        assert_eq!(sessions.enter(incarnation(3), true, true), Keep);
        assert_eq!(sessions.enter(incarnation(4), true, false), Renew);
    }

    #[test]
    fn return_to_an_incarnation_left_with_calls_loses_them_even_after_a_restart() {
        let mut sessions = ClientSessions::default();
        sessions.enter(incarnation(1), false, false);
        assert_eq!(sessions.enter(incarnation(2), true, false), Renew);
        sessions.continue_in(incarnation(1));
        let mut sessions = sessions.take_for_restart();
        assert_eq!(sessions.enter(incarnation(1), true, false), RenewAndLoseCalls);
    }
}
