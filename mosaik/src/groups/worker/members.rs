//! Manages the membership: connects the autopilot, the evictions and the tickets with the Raft node
//! and the bonds.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use tokio::{sync::oneshot, time::Instant};

use super::{
    Worker,
    changes::{MemberChangeReport, MemberRoleChange, MembershipChangeResult},
    evictions::EvictionEffect,
    incarnation::ActiveIncarnation,
    peers,
    results::needs_comparison,
    spec,
    tickets::{TicketQuorumChange, lacks_quorum},
};
use crate::{
    discovery::{FAILURE_DOMAIN, credential::Verdict},
    groups::{
        Access,
        consensus::{
            autopilot::{Action, AutopilotView, Member, Reason, VotingPreference},
            formation::Input,
            raft::{MemberProgress, MembershipConfig, RaftNode, Role},
        },
        health::event::{GroupEvent, MembershipReason},
        types::{
            error::OperateError,
            ids::{MemberId, precedence},
        },
    },
    id::{PeerId, UniqueId},
    system::clock,
    transport::CloseReason,
};

impl Worker {
    /// Resets the membership state when a Raft node starts or ends.
    pub(super) fn reset_members(&mut self) {
        self.evictions.reset(self.formation.me());
        self.changes.reset();
    }

    pub(super) async fn publish_notes(&mut self) {
        // Without a Raft node the evictions are reset, and the stored ones must stay.
        if self.raft.active().is_some() {
            self.notes.publish(&self.cx, self.persistence.store(), &self.evictions).await;
        }
    }

    /// At the leader: starts the autopilot's next membership change.
    pub(super) async fn manage_members(&mut self) {
        // A join request ends when its member has joined, or is no longer bonded under that id.
        let members = self.raft.active().map(ActiveIncarnation::members).unwrap_or_default();
        self.changes
            .retain_joining(|member| !members.contains(member) && self.cx.is_bonded(member));
        self.report_changes();

        let (Some(view), Some(active)) = (self.autopilot_view(), self.raft.active()) else {
            return self.changes.stop_leading();
        };
        let node = active.node().clone();

        let is_member =
            |member: &MemberId| view.voters.contains(member) || view.learners.contains(member);
        if self.changes.begin_leading(is_member) {
            self.evictions.begin_leading(is_member);
        }
        self.changes.warn_of_slow_members(&self.cx, &node);

        if self.changes.is_changing() {
            return;
        }
        let action = self.changes.plan(&view, Instant::now());
        if view.open && !view.changing && !view.joint {
            let mut deferred = self.changes.autopilot().deferred_removals().clone();
            if !self.bars_evicted_voters() {
                let evicted = deferred.extract_if(.., |_, why| *why == Reason::Evicted);
                evicted.for_each(|(member, _)| self.evictions.withdraw(&member));
            }
            let effects = self.evictions.block(&deferred);
            self.execute_eviction_effects(effects);
        }

        match action {
            Some(Action::Transfer { to, .. }) if needs_comparison(&self.cx, &self.peers, &to) => {
                self.results.begin_build_change(to)
            }
            // Openraft would refuse these, and log an error at each tick.
            Some(Action::RemoveLearners { .. } | Action::FinishJoint { .. })
                if !node.is_in_touch() => {}
            Some(action) => self.changes.start(&self.cx, node, action),
            None => {}
        }
    }

    /// The owner of an instance may have planned anew since it asked for an eviction, and then adds no member that
    /// could take the vote. So the voter would stay barred for ever. An owner that still wants it asks again.
    fn bars_evicted_voters(&self) -> bool {
        #[cfg(any(test, feature = "faults"))]
        if crate::test_hooks::faults::is_present(crate::test_hooks::faults::Fault::EvictsEarly) {
            return true;
        }
        !self.cx.config().is_instance()
    }

    pub(super) async fn on_change_result(&mut self, result: MembershipChangeResult) {
        if let Some((action, error)) = self.changes.finish(result) {
            // Retried at the next tick, since an immediate retry would fail for the same cause.
            tracing::debug!(group = %self.cx.group(), ?action, %error, "a membership change has failed");
            return;
        }

        self.report_changes();
        self.resolve_evictions();
        self.manage_members().await;
    }

    /// Emits the events of completed membership changes, and counts them in the metrics.
    pub(super) fn report_changes(&mut self) {
        let Some(active) = self.raft.active() else { return };
        let reports = {
            let view = active.view();
            self.changes.take_reports(
                &view,
                active.is_established_leader(&view),
                active.flags().open,
            )
        };

        for MemberChangeReport { change, member, peer, reason } in reports {
            self.cx.core.counts().member_changed(reason);
            self.cx.core.emit(match change {
                MemberRoleChange::LearnerAdded => GroupEvent::LearnerAdded(peer, reason),
                MemberRoleChange::VoterAdded => GroupEvent::VoterAdded(peer, reason),
                MemberRoleChange::VoterRemoved => GroupEvent::VoterRemoved(peer, reason),
                MemberRoleChange::MemberRemoved => GroupEvent::MemberRemoved(peer, reason),
            });

            // A node that has restarted may be a member under another id.
            let has_copy = change == MemberRoleChange::MemberRemoved
                && reason != MembershipReason::Left
                && self.persistence.is_on_disk()
                && !active.view().members.iter().any(|other| other.is_of(&peer));
            self.cx.core.membership().notes.lock().former.set_copy(peer, has_copy);

            if change == MemberRoleChange::MemberRemoved {
                self.evictions.on_removed(&member);
                match reason {
                    MembershipReason::Left => self.sessions.on_left(peer),
                    MembershipReason::TicketEnded => self.close_bond(&member),
                    _ => {}
                }
            }
        }
    }

    /// Returns the autopilot's input, or `None` unless this member is an established leader.
    pub(super) fn autopilot_view(&self) -> Option<AutopilotView> {
        let active = self.raft.active()?;
        let raft = active.view();
        let flags = active.flags();
        let node = active.node();
        if !active.is_established_leader(&raft) {
            return None;
        }

        let MembershipConfig { voters, learners, joint, .. } = raft.members.clone();
        let progress: BTreeMap<_, _> =
            node.progress().into_iter().map(|other| (other.member, other)).collect();
        // Without a learner no vote can move.
        let catalog = (!learners.is_empty()).then(|| self.cx.discovery.catalog());
        let domain = |id: &MemberId| {
            let name = catalog.as_ref()?.get(&self.cx.core.peer_of(id)?)?.label(FAILURE_DOMAIN)?;
            (!name.is_empty()).then(|| UniqueId::hash(name.as_bytes()))
        };

        let joiners = self.changes.joining().iter().map(|id| {
            let preference = self.peers.preference(id).unwrap_or_default();
            (*id, Member { preference, ..Member::default() })
        });
        let known = voters.iter().chain(&learners).map(|id| {
            (*id, self.autopilot_member(id, node.me(), &voters, progress.get(id), domain(id)))
        });
        let members = joiners.chain(known).collect();

        let mut joining = self.changes.joining().clone();
        if !self.cx.core.serves(Access::WeakRead) {
            // An observer would show the empty state, and serve it to clients.
            joining.retain(|id| self.peers.preference(id) != Some(VotingPreference::Observer));
        }

        let bonds = self.cx.bonds.bonds();
        let alive = bonds.iter().map(|bond| (bond.peer(), bond.member()));
        Some(AutopilotView {
            me: node.me(),
            open: flags.open,
            yielded: flags.yielded_to.is_some(),
            members,
            voters,
            learners,
            joint,
            changing: raft.changing,
            log_end: node.log_end().unwrap_or(0),
            joining,
            alive: alive.chain([(self.cx.core.local(), node.me())]).collect(),
        })
    }

    /// Describes a voter or a learner to the autopilot of the leader `me`.
    fn autopilot_member(
        &self,
        id: &MemberId,
        me: MemberId,
        voters: &BTreeSet<MemberId>,
        progress: Option<&MemberProgress>,
        domain: Option<UniqueId>,
    ) -> Member {
        // A sole voter does not check its own tickets.
        let is_sole_voter = *id == me && voters.len() == 1 && voters.contains(&me);
        // A learner that has just stopped still looks healthy, and may have been an observer.
        let unknown = match voters.contains(id) {
            true => VotingPreference::Normal,
            false => VotingPreference::Observer,
        };

        let peer = self.cx.core.peer_of(id);
        Member {
            precedence: peer.map(|peer| precedence(&self.cx.config().id, &peer)),
            led_groups: peer.map_or(0, |peer| self.cx.core.leaders.of(&peer)),
            matched: progress.and_then(|progress| progress.matched),
            acknowledged: progress.and_then(|progress| progress.acknowledged),
            preference: self.preference_of(id).unwrap_or(unknown),
            expired: !is_sole_voter && self.is_expired(id),
            is_unconfirmed: needs_comparison(&self.cx, &self.peers, id),
            leaving: self.changes.is_leaving(id),
            evict: self.evictions.is_requested(id),
            domain,
        }
    }

    fn preference_of(&self, member: &MemberId) -> Option<VotingPreference> {
        match member.is_of(&self.cx.core.local()) {
            true => Some(peers::preference(&self.formation.status())),
            false => self.peers.preference(member),
        }
    }

    pub(super) async fn evict(
        &mut self,
        node: &RaftNode,
        peer: PeerId,
        done: oneshot::Sender<Result<(), OperateError>>,
    ) {
        let member = node.current_view().members.iter().find(|id| id.is_of(&peer)).copied();
        let Some(member) = member else {
            let was_former = self.cx.core.membership().notes.lock().former.set_copy(peer, false);
            self.publish_notes().await;

            // An operator asks all groups of a family, most of which have never had the node.
            let is_done = was_former || self.cx.config().is_instance();
            // The caller may have stopped waiting.
            let _ = done.send(
                is_done.then_some(()).ok_or(OperateError::Unsuitable(peer, "it is no member")),
            );
            return;
        };

        let until = Instant::now() + self.cx.config().consensus().forward_timeout;
        self.evictions.request(peer, member, until, done);
        self.announce_evictions();
        self.publish_notes().await;

        self.manage_members().await;
        // The member may be blocked already.
        self.resolve_evictions();
    }

    pub(super) fn resolve_evictions(&mut self) {
        if self.evictions.has_callers()
            && let Some(active) = self.raft.active()
        {
            let view = active.view().clone();
            let autopilot = self.changes.autopilot();
            self.evictions.resolve(&view, |member| autopilot.is_needed(member), Instant::now());
        }
    }

    fn announce_evictions(&self) {
        if let Some(active) = self.raft.active() {
            // A member that misses the notice gets it with its next bond.
            self.cx.broadcast(&self.evictions.notice(active.id()));
        }
    }

    pub(super) fn on_eviction_notice(
        &mut self,
        from: MemberId,
        evict: Vec<MemberId>,
        blocked: Vec<MemberId>,
    ) {
        let Some(active) = self.raft.active() else { return };
        let view = active.view().clone();
        let effects = self.evictions.on_notice(from, evict, blocked, active.node().me(), &view);
        self.execute_eviction_effects(effects);
    }

    /// At a member that has lost its leader: readmits the blocked voters, since the next leader may
    /// need their votes. Otherwise that leader blocks them again.
    pub(super) fn readmit_without_leader(&mut self) {
        let Some(active) = self.raft.active() else { return };
        if !active.leads() && self.evictions.has_blocked() && !active.node().is_in_touch() {
            let effects = self.evictions.readmit();
            self.execute_eviction_effects(effects);
        }
    }

    fn execute_eviction_effects(&mut self, effects: Vec<EvictionEffect>) {
        for effect in effects {
            match effect {
                EvictionEffect::Report(peer, reason) => {
                    self.cx.core.emit(GroupEvent::VoterBarred(peer, reason.into()))
                }
                EvictionEffect::Publish(blocked) => {
                    self.cx.core.membership().blocked_voters.store(blocked.into())
                }
                EvictionEffect::CloseBond(member) => self.close_bond(&member),
                EvictionEffect::Redial(peer) => self.cx.bonds.nudge(&peer),
                EvictionEffect::Resolve => self.resolve_evictions(),
                EvictionEffect::Announce => self.announce_evictions(),
            }
        }
    }

    fn close_bond(&self, member: &MemberId) {
        if let Some(bond) = self.cx.bonds.member(member) {
            bond.close(CloseReason::GroupRefused);
        }
    }

    /// Returns true if the tickets of this node and of all bonded peers stay valid for `span`.
    pub(super) fn are_tickets_valid_for(&self, span: Duration) -> bool {
        let auth = self.cx.config().auth();
        let date = clock::after(self.cx.discovery.date(), span);
        let peers = self.cx.bonds.bonds().into_iter().map(|bond| bond.peer());
        peers.chain([self.cx.core.local()]).all(|peer| {
            let verdict = spec::verdict(auth, &self.cx.discovery, &peer);
            matches!(verdict, Some(Verdict::Valid(until)) if !until.is_expired_at(date))
        })
    }

    /// Keeps a member that was shut out for its tickets from going on alone.
    pub(super) async fn check_own_tickets(&mut self) {
        if !self.cx.config().auth().is_empty() {
            self.drive(Input::Ticket(!self.lacks_ticket(&self.cx.core.local()))).await;
        }
    }

    /// Checks the tickets of all peers, and closes the bonds that are no longer allowed.
    pub(super) fn check_tickets(&mut self) {
        if self.cx.config().auth().is_empty() {
            return;
        }

        self.fetch_missing_tickets();
        self.check_ticket_quorum();

        let spared = if !self.tickets.is_expired() {
            self.check_leader_ticket();
            // The leader removes members; they keep their bonds, since the removal may need them.
            self.raft.active().map(ActiveIncarnation::members).unwrap_or_default()
        } else if self.cx.config().zone.is_some() {
            MembershipConfig::default()
        } else {
            return;
        };

        for bond in self.cx.bonds.bonds() {
            if !spared.contains(&bond.member()) && self.lacks_ticket(&bond.peer()) {
                bond.close(CloseReason::GroupRefused);
            }
        }
    }

    fn fetch_missing_tickets(&mut self) {
        let cx = &self.cx;
        let members = self.raft.active().map(ActiveIncarnation::members).unwrap_or_default();
        let mut peers: BTreeSet<_> =
            members.iter().filter_map(|member| cx.core.peer_of(member)).collect();
        peers.extend(cx.bonds.bonds().iter().map(|bond| bond.peer()));
        peers.remove(&cx.core.local());

        let verdict =
            |peer| (peer, spec::verdict_with_leeway(cx.config().auth(), &cx.discovery, &peer));
        for peer in self.tickets.track_missing(peers.into_iter().map(verdict), Instant::now()) {
            cx.discovery.want_tickets(peer);
        }
    }

    fn check_ticket_quorum(&mut self) {
        let configs = self.raft.active().map(|active| active.view().members.configs.clone());
        let is_lost = configs
            .iter()
            .flatten()
            .any(|voters| lacks_quorum(voters, |voter| self.is_expired(voter)));

        match self.tickets.check_quorum(is_lost, Instant::now()) {
            Some(TicketQuorumChange::Lost) => {
                tracing::error!(group = %self.cx.group(), "no quorum of a group's voters has valid tickets; \
                    renew them");
                self.cx.core.emit(GroupEvent::TicketsExpired);
            }
            Some(TicketQuorumChange::Restored) => {
                tracing::info!(group = %self.cx.group(), "a quorum of a group's voters has valid tickets again");
            }
            None => return,
        }
        self.publish_status();
    }

    fn check_leader_ticket(&mut self) {
        let Some(active) = self.raft.active() else { return };
        let leader = {
            let view = active.view();
            if view.role == Role::Leader { None } else { view.leader }
        };

        let without_ticket =
            leader.and_then(|member| member.peer()).filter(|peer| self.lacks_ticket(peer));
        if let Some(leader) = self.tickets.check_leader(without_ticket, Instant::now())
            && let Some(bond) = self.cx.bonds.get(&leader)
        {
            bond.close(CloseReason::GroupRefused);
        }
    }

    fn lacks_ticket(&self, peer: &PeerId) -> bool {
        let verdict = spec::verdict_with_leeway(self.cx.config().auth(), &self.cx.discovery, peer);
        self.tickets.lacks_ticket(peer, verdict, Instant::now())
    }

    /// Returns true if a member's tickets have expired, allowing for clock drift.
    fn is_expired(&self, member: &MemberId) -> bool {
        if self.cx.config().auth().is_empty() {
            return false;
        }
        self.cx.core.peer_of(member).is_none_or(|peer| self.lacks_ticket(&peer))
    }
}
