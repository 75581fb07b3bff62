//! Handles members whose tickets have expired.
//!
//! The leader removes them (see `members.rs`), which ends their bonds. If the leader's own ticket
//! expires, its autopilot transfers leadership. The followers check the leader too: if it stays,
//! they close their bonds with it, so that a new leader is elected and removes it.
//!
//! If the voters with tickets are not a quorum, no member can be removed. The group then refuses
//! commands and keeps its bonds until enough voters have new tickets. In a trust zone the bonds
//! with peers without tickets end, since those may not know of a revocation and carry on.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use tokio::{sync::watch, time::Instant};

use super::{Worker, spec};
use crate::{
    discovery::{Catalog, SignedPeerEntry, ticket::Verdict},
    groups::{MemberState, event::GroupEvent, formation::Input, member::MemberId, raft::Role},
    id::PeerId,
    system::clock::to_delta,
    transport::CloseReason,
};

/// The time that the leader has to remove voters without tickets when the rest is not a quorum.
/// Beyond it the group goes offline with `TicketsExpired`.
const TAKE_OUT: Duration = Duration::from_secs(1);
/// The time that a leader without a ticket has to transfer leadership. Beyond it the others close
/// their bonds with it.
const HAND_ON: Duration = Duration::from_secs(5);

/// A peer whose tickets or record are missing for this long counts as having no ticket.
const UNCLEAR: Duration = Duration::from_secs(10);

/// Watches this node's own record, whose tickets the group's peer deltas leave out.
pub(super) struct OwnRecordWatch(Option<(watch::Receiver<Catalog>, SignedPeerEntry)>);

impl OwnRecordWatch {
    pub(super) fn new(core: &MemberState) -> Self {
        let watched = || (core.discovery().catalog_watch(), core.discovery().me());
        Self((!core.config().auth().is_empty()).then(watched))
    }

    /// Waits for a new version. Returns `None` if the group requires no tickets. Cancel safe.
    pub(super) async fn changed(&mut self) -> Option<()> {
        let (catalog, known) = self.0.as_mut()?;
        let is_new = |catalog: &Catalog| catalog.local().update_version() != known.update_version();
        let current = catalog.wait_for(is_new).await.ok()?.local().clone();
        *known = current;
        Some(())
    }
}

impl Worker {
    /// Returns true if the tickets of this node and of all bonded peers stay valid for `span`.
    pub(super) fn do_tickets_outlast(&self, span: Duration) -> bool {
        let (auth, date) = (self.core.config().auth(), self.discovery.date() + to_delta(span));
        let peers = self.bonds.bonds().into_iter().map(|bond| bond.peer());
        peers.chain([self.core.local()]).all(|peer| {
            let verdict = spec::verdict(auth, &self.discovery, &peer);
            matches!(verdict, Some(Verdict::Valid(until)) if !until.is_expired_at(date))
        })
    }

    /// Keeps a member that was shut out for its tickets from going on alone.
    pub(super) async fn judge_own_tickets(&mut self) {
        if !self.core.config().auth().is_empty() {
            self.tell(Input::Ticket(!self.has_no_ticket(&self.core.local()))).await;
        }
    }

    /// Checks the tickets of all peers, and closes the bonds that are no longer allowed.
    pub(super) fn judge_tickets(&mut self) {
        if self.core.config().auth().is_empty() {
            return;
        }
        self.see_who_is_unclear();
        self.judge_quorum();
        if self.tickets_expired {
            self.leader_without_ticket = None;
            if self.core.config().zone.is_some() {
                let outside =
                    self.bonds.bonds().into_iter().filter(|it| self.has_no_ticket(&it.peer()));
                outside.for_each(|bond| bond.close(CloseReason::GroupRefused));
            }
            return;
        }
        self.judge_leader();
        let members = self.running.as_ref().map(|it| it.view.borrow().members.clone());
        for bond in self.bonds.bonds() {
            let is_member = members.as_ref().is_some_and(|members| {
                let member = bond.member();
                members.voters.contains(&member) || members.learners.contains(&member)
            });
            // The leader removes members; they keep their bonds, since the removal may need them.
            if !is_member && self.has_no_ticket(&bond.peer()) {
                bond.close(CloseReason::GroupRefused);
            }
        }
    }

    fn has_no_ticket(&self, peer: &PeerId) -> bool {
        let auth = self.core.config().auth();
        match spec::verdict_with_leeway(auth, &self.discovery, peer) {
            Some(Verdict::Valid(_)) => false,
            Some(Verdict::Invalid) => true,
            Some(Verdict::Pending) | None => {
                self.unclear.get(peer).is_some_and(|since| since.elapsed() >= UNCLEAR)
            }
        }
    }

    /// Tracks since when a peer's announced tickets or its record have been missing, so that it
    /// does not count as valid indefinitely.
    fn see_who_is_unclear(&mut self) {
        let auth = self.core.config().auth();
        let members = self.running.as_ref().map(|it| it.view.borrow().members.clone());
        let members = members.into_iter().flat_map(|it| it.voters.into_iter().chain(it.learners));
        let local = self.core.local();
        let members = members.filter_map(|member| self.core.peer_of(&member));
        let peers: BTreeSet<PeerId> =
            members.chain(self.bonds.bonds().iter().map(|bond| bond.peer())).collect();
        let now = Instant::now();
        let mut unclear = BTreeMap::new();
        for peer in peers.into_iter().filter(|peer| *peer != local) {
            match spec::verdict_with_leeway(auth, &self.discovery, &peer) {
                Some(Verdict::Valid(_) | Verdict::Invalid) => continue,
                Some(Verdict::Pending) => self.discovery.want_tickets(peer),
                None => {}
            }
            unclear.insert(peer, self.unclear.get(&peer).copied().unwrap_or(now));
        }
        self.unclear = unclear;
    }

    fn judge_leader(&mut self) {
        let Some(running) = &self.running else { return };
        let (role, leader) = {
            let view = running.view.borrow();
            (view.role, view.leader.and_then(|leader| leader.peer()))
        };
        let without =
            leader.filter(|_| role != Role::Leader).filter(|leader| self.has_no_ticket(leader));
        let now = Instant::now();
        match (without, self.leader_without_ticket) {
            (None, _) => self.leader_without_ticket = None,
            (Some(leader), Some((known, since))) if known == leader => {
                if since + HAND_ON <= now
                    && let Some(bond) = self.bonds.get(&leader)
                {
                    bond.close(CloseReason::GroupRefused);
                }
            }
            (Some(leader), _) => self.leader_without_ticket = Some((leader, now)),
        }
    }

    /// Returns true if a member's tickets have expired, allowing for clock drift.
    pub(super) fn is_expired(&self, member: &MemberId) -> bool {
        if self.core.config().auth().is_empty() {
            return false;
        }
        self.core.peer_of(member).is_none_or(|peer| self.has_no_ticket(&peer))
    }

    /// Updates `tickets_expired` by checking that the voters with tickets form a quorum.
    fn judge_quorum(&mut self) {
        let configs = self.running.as_ref().map(|it| it.view.borrow().members.configs.clone());
        let is_lost = |voters: &BTreeSet<MemberId>| {
            let with = voters.iter().filter(|member| !self.is_expired(member)).count();
            // A sole voter does not check its own tickets.
            voters.len() > 1 && with <= voters.len() / 2
        };
        let now = Instant::now();
        let since = match configs.is_some_and(|configs| configs.iter().any(is_lost)) {
            true => Some(self.quorum_lost_since.unwrap_or(now)),
            false => None,
        };
        self.quorum_lost_since = since;
        let expired = since.is_some_and(|since| since + TAKE_OUT <= now);
        if std::mem::replace(&mut self.tickets_expired, expired) == expired {
            return;
        }
        let group = self.core.config().group_id();
        if expired {
            tracing::error!(group = %group.fmt_short(), "no quorum of a group's voters has valid tickets");
            self.core.tell(GroupEvent::TicketsExpired);
        } else {
            tracing::info!(group = %group.fmt_short(), "a quorum of a group's voters has valid tickets again");
        }
        self.update_seen();
    }
}
