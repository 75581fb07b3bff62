//! Derives whether a member can serve, and why not, and publishes that to the application.

use tokio::time::Instant;

use super::{
    context::WorkerContext, foundings::PeerFoundings, incarnation::ActiveIncarnation,
    missed_rotation::MissedRotation, other_keys::KeyConflict, peers::KnownPeers, spec,
};
use crate::{
    groups::{
        Access,
        consensus::{
            formation::{Formation, wanted_voters},
            raft::{RaftView, Role},
        },
        health::{
            diagnosis::{OutsiderView, outside_incarnation, quorum_lost},
            outage::Outage,
            status::Unready,
        },
        member::{
            condition::{LeaderStatus, Presence},
            results::{CLOSED, ResultsState},
            staleness::was_current,
        },
    },
    id::PeerId,
    lifecycle::STARTUP_LIMIT,
};

/// A read-only view of the worker's parts that decide whether the member can serve.
pub(super) struct Availability<'a> {
    pub(super) cx: &'a WorkerContext,
    pub(super) active: Option<&'a ActiveIncarnation>,
    pub(super) peers: &'a KnownPeers,
    pub(super) foundings: &'a PeerFoundings,
    pub(super) missed_rotation: &'a MissedRotation,
    pub(super) has_log_on_disk: bool,
    /// True while too few voters have valid tickets.
    pub(super) tickets_expired: bool,
    /// True if this node is or has been in an incarnation.
    pub(super) was_member: bool,
    /// True while the leader is not confirmed, or is about to change to this member's build.
    pub(super) awaits_build_change: bool,
}

impl Availability<'_> {
    /// Publishes the state that the application sees, and emits events for its changes.
    pub(super) fn publish_status(&self) {
        let now = self.active.map_or_else(LeaderStatus::default, |active| self.status(active));
        if let Some(active) = self.active.filter(|_| now.presence != Presence::Offline) {
            self.foundings.record(active);
        }
        self.cx.writer.set_leader_status(now);
    }

    fn status(&self, active: &ActiveIncarnation) -> LeaderStatus {
        let in_touch = active.node().is_in_touch();
        let is_twin = self.is_twin(active);
        let view = active.view();
        let flags = active.flags();

        // A leader without contact to a quorum does not report itself as leader.
        let leader = match view.leader {
            Some(leader) if in_touch || view.role != Role::Leader => self.cx.core.peer_of(&leader),
            _ => None,
        };

        let allowed = flags.takes_commands()
            && !self.tickets_expired
            && !is_twin
            && !self.has_missed_rotation()
            && !view.is_stalled
            && active.is_current()
            && !self.cx.core.results().read(ResultsState::is_closed)
            && self.missing_voters(&view).is_none();
        let is_present = in_touch && leader.is_some() && allowed && !active.is_behind(self.peers);
        let presence = match (is_present, flags.outdated) {
            (false, _) => Presence::Offline,
            (true, true) => Presence::Outdated,
            (true, false) => Presence::Online,
        };
        let is_upgraded = presence == Presence::Online && self.cx.core.formats().is_upgraded();

        let founded_ms = active.id().founded_ms();
        LeaderStatus { leader, term: view.term, founded_ms, presence, is_upgraded }
    }

    /// Publishes the reason why this member cannot serve. Returns true if that reason can end
    /// without an event, and so must be checked again.
    pub(super) fn publish_health(&self, outage: Option<String>) -> bool {
        // A member that waits for a migration must be ready, or no further node would be upgraded.
        let health = self.cx.core.health();
        let follows_log = self.cx.core.serves(Access::LogEntry);
        let name = self.cx.name();
        let is_awaited = health.is_awaited();
        let is_new = health.age() < STARTUP_LIMIT;
        let conflict = self.peers.key_conflict(Instant::now());

        let lags = self.active.is_some_and(|active| self.lags(active));

        let mut unready = match self.active {
            _ if lags => Some(Unready::Lagging(format!(
                "{name} lags behind its leader by more than `query_timeout`; give this node a faster link, disk or processor"
            ))),
            Some(active) if follows_log && is_awaited => self
                .waiting_reason(active, is_new)
                .map(|reason| Unready::Waiting(format!("{name} {reason}"))),
            _ if follows_log => None,
            _ if conflict.is_some_and(KeyConflict::lacks_majority) => {
                Some(Unready::OutdatedKey(self.outdated_key_reason()))
            }
            _ => Some(self.offline_reason(outage)),
        };

        if let Some(Unready::Waiting(reason)) = &mut unready
            && let Some(peer) = conflict.and_then(|conflict| conflict.peer)
        {
            let peer = peer.fmt_short();
            *reason += &format!(
                ". But {peer} runs it under another key, so this may last until you restart the outdated one of the two with the current --rotated-keys"
            );
        }

        self.cx.core.set_unready(unready);

        lags || is_awaited && is_new && health.unready().is_some()
    }

    /// Returns true if a strong read would time out while it waits for the commands that this member lacks.
    fn lags(&self, active: &ActiveIncarnation) -> bool {
        // A lost leader or a long command hits all members at once, and must not make them all unready.
        let is_own_fault =
            || active.is_following() && active.node().is_in_touch() && !active.view().is_stalled;

        active.node().lag() > self.cx.config().consensus().query_timeout
            && is_own_fault()
            && !self.cx.core.is_observer()
            && was_current(&self.cx.core)
    }

    fn outdated_key_reason(&self) -> String {
        if let Some(reason) = self.missed_rotation.unreadable_reason() {
            return reason.to_owned();
        }

        let name = self.cx.name();
        let node = self.cx.core.local().fmt_short();
        format!(
            "{name} has missed a rotation of keys; restart this node with the current --rotated-keys. If it may hold the only copy, first run `mosaik backup` with `--local --node {node}` and the old key"
        )
    }

    /// Returns what a member that is online lacks before another node may stop.
    fn waiting_reason(&self, active: &ActiveIncarnation, is_new: bool) -> Option<&'static str> {
        let node = active.node();

        let mut statuses = self.peers.statuses().values();
        let is_unreached =
            |peer: &PeerId| *peer != self.cx.core.local() && !self.peers.refusals().contains(peer);
        if is_new && statuses.len() == 0 && self.peers.candidates().iter().any(is_unreached) {
            return Some("has not reached its other members yet");
        }

        let is_refusing = |peer: &PeerId| self.cx.bonds.was_refused_by(peer);
        if statuses.len() == 0
            && active.is_founder()
            && self.peers.candidates().iter().any(is_refusing)
        {
            return Some(
                "runs apart from its other members: rotated keys differ, or one side lacks the other's tickets",
            );
        }

        if statuses.any(|status| {
            status.leading && status.open && status.incarnation != Some(node.incarnation())
        }) {
            return Some("has two incarnations, which have not merged yet");
        }
        if self.awaits_build_change {
            return Some("waits for the change to this node's build");
        }

        let members = active.view().committed.clone();
        let votes = !members.joint && members.voters.contains(&node.me());
        if votes
            && self.peers.has_other_quorum()
            && Some(members.voters.len()) < spec::strict(self.cx.config())
        {
            return Some("has fewer voters than this node's quorum; start more members first");
        }

        let bonded = members.voters.iter().filter(|voter| self.cx.is_bonded(voter)).count();
        let wanted =
            wanted_voters(members.voters.len().max(bonded + 1), self.cx.config().max_voters());
        let is_needed = members.joint || bonded < wanted;
        (is_needed && !votes && !self.cx.core.is_observer())
            .then_some("needs this node as a voter, which it is not yet")
    }

    /// Returns the reason why this member is offline.
    fn offline_reason(&self, outage: Option<String>) -> Unready {
        let name = self.cx.name();
        if self.active.is_some_and(|active| active.view().is_stalled) {
            return Unready::Waiting(format!(
                "{name} waits for `apply` to return, a query, or memory"
            ));
        }
        if self.cx.core.results().read(ResultsState::is_closed) {
            return Unready::Waiting(format!("{name} {CLOSED}"));
        }

        let has_leader = self.peers.statuses().values().any(|status| status.leading);
        let is_twin = self.active.is_some_and(|active| self.is_twin(active));
        let refusals = self.peers.refusals();
        let candidates = self.peers.candidates();
        if (!has_leader || is_twin)
            && let Some(refusal) = refusals.describe(candidates)
        {
            let refusal = format!("{name} {refusal}");
            // A member that has merely lost its quorum or its writers fits its group.
            let fits = !is_twin && (self.active.is_some() || self.was_member);
            return if fits { Unready::Waiting(refusal) } else { Unready::Refused(refusal) };
        }

        let is_refused = candidates.iter().any(|peer| self.cx.bonds.was_refused_by(peer))
            && self.peers.statuses().is_empty()
            && !self.cx.core.is_observer();
        let refusal = format!(
            "{name} is refused by its other members: rotated keys differ, or one side lacks the other's tickets"
        );

        Unready::Waiting(match outage {
            // A member that is leaving refuses bonds too.
            Some(outage) if is_refused => {
                format!("{refusal}. If they have stopped since: {outage}")
            }
            Some(outage) => outage,
            None if is_refused => refusal,
            None if self.active.is_some_and(|active| {
                active.flags().open && self.missing_voters(&active.view()).is_some()
            }) =>
            {
                format!("{name} has fewer voters than this node's quorum; start more members")
            }
            None if has_leader => format!("{name} has not caught up with its leader yet"),
            None if self.active.is_some_and(|active| active.leads() && active.flags().open) => {
                format!(
                    "{name} is led by this node, but its voters have not responded in time; check the load and the links of all"
                )
            }
            None if self.meets_only_readers() => format!(
                "{name} is not founded anew while a reader has its state; start its members with \
                 their data directories, or restart the readers to begin empty"
            ),
            None => format!("{name} has no leader yet"),
        })
    }

    /// Returns true if this node is new to the group, and all that are inside it are observers.
    fn meets_only_readers(&self) -> bool {
        let statuses = self.peers.statuses().values();
        let mut inside = statuses.filter(|status| status.inside().is_some()).peekable();
        let is_new = !self.was_member && !self.cx.core.is_observer();
        is_new && inside.peek().is_some() && inside.all(|status| status.observer)
    }

    /// Returns true if half of the writers have left for a later key. This one may have a quorum without them.
    fn has_missed_rotation(&self) -> bool {
        self.peers.key_conflict(Instant::now()).is_some_and(KeyConflict::lacks_majority)
            && spec::strict(self.cx.config()).is_none()
    }

    /// Returns true if this member's incarnation was founded beside an older one that refuses it.
    fn is_twin(&self, active: &ActiveIncarnation) -> bool {
        let is_reformed = || active.flags().lineage.root().is_some();
        self.peers.refusals().is_twin(self.peers.candidates(), active.id()) && !is_reformed()
    }

    /// Returns the outage of a member that is not online, if one is evident.
    pub(super) fn outage(&self, formation: &Formation) -> Option<Outage> {
        if self.tickets_expired {
            return None;
        }

        let lost_quorum = self.active.and_then(|active| self.lost_quorum(active));
        if self.active.is_some_and(|active| !active.view().members.voters.is_empty()) {
            return lost_quorum.or_else(|| self.missing_voters(&self.active?.view()));
        }

        let view = OutsiderView {
            awaits_leader: self.active.is_some_and(|active| active.view().term.is_zero()),
            is_observer: self.cx.core.is_observer(),
            joins_only: self.cx.config().joins_only || formation.is_barred(),
            strict: spec::strict(self.cx.config()),
            founding_quorum: formation.founding_quorum(),
        };
        outside_incarnation(&self.peers.summary(Instant::now()), view)
    }

    /// Returns an outage if a group on disk has resumed with a higher strict quorum than it has voters.
    fn missing_voters(&self, view: &RaftView) -> Option<Outage> {
        let needed = spec::strict(self.cx.config())?;
        if !self.has_log_on_disk || self.peers.has_other_quorum() {
            return None;
        }

        // A group that was recovered by hand serves with the voters that it has, until its quorum is raised.
        let active = self.active?;
        let reformed_with = self.cx.core.membership().notes.lock().reformed_with;
        let is_raised =
            reformed_with.is_some_and(|(id, quorum)| id == active.id() && quorum < needed);
        if active.flags().lineage.root().is_some() && !is_raised {
            return None;
        }

        let founders = view.members.configs.iter().map(|voters| voters.len()).min().unwrap_or(0);
        (founders < needed).then_some(Outage::TooFewFounders { founders, needed })
    }

    /// At a member: returns an outage if no majority of some voter set is reachable.
    fn lost_quorum(&self, active: &ActiveIncarnation) -> Option<Outage> {
        let flags = active.flags();
        if flags.dissolved || flags.yielded_to.is_some() {
            return None;
        }

        let me = active.node().me();
        let configs = active.view().members.configs.clone();
        configs.iter().find_map(|voters| {
            let is_reachable = |voter: &&_| **voter == me || self.cx.is_bonded(voter);
            quorum_lost(voters.iter().filter(is_reachable).count(), voters.len())
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::groups::{
        consensus::formation::{FormationStatus, FoundingQuorum, NO_CAPACITY},
        worker::samples::{incarnation, peer, status},
    };

    #[test]
    fn strict_group_reports_missing_and_disagreeing_founders() {
        let mut peers = KnownPeers::default();
        let now = Instant::now();
        let view = OutsiderView { strict: Some(3), ..OutsiderView::default() };
        peers.on_status(peer(1), status(1, None));
        assert_eq!(outside_incarnation(&peers.summary(now), OutsiderView::default()), None);
        let too_few = Outage::TooFewFounders { founders: 2, needed: 3 };
        assert_eq!(outside_incarnation(&peers.summary(now), view), Some(too_few));
        let founding_quorum = FoundingQuorum::Members(4);
        peers.on_status(peer(2), FormationStatus { founding_quorum, ..status(2, None) });
        let disagree = Outage::FoundersDisagree { founders: 2, needed: 3, others: 1 };
        assert_eq!(outside_incarnation(&peers.summary(now), view), Some(disagree));
        peers.on_status(peer(2), status(2, None));
        assert_eq!(outside_incarnation(&peers.summary(now), view), None);
    }

    #[test]
    fn recent_lack_of_capacity_takes_precedence_over_a_lost_quorum() {
        let mut peers = KnownPeers::default();
        let now = Instant::now();
        let view = OutsiderView::default();
        peers.on_status(peer(1), status(1, Some(incarnation(1))));
        peers.on_no_capacity(peer(2), now);
        assert_eq!(
            outside_incarnation(&peers.summary(now), view),
            Some(Outage::NotAdmitted { by: peer(2) })
        );
        let lost = Outage::QuorumLost { left: 1, voters: 3, needed: 2 };
        assert_eq!(outside_incarnation(&peers.summary(now + NO_CAPACITY), view), Some(lost));
    }
}
