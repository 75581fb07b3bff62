//! Translates the Raft node's state for the formation and for the application.

use std::{collections::BTreeSet, time::Duration};

use tokio::{sync::watch, time::Instant};

use super::{ActiveIncarnation, TICK, Worker, WorkerExit, applier::IncarnationFlags, lag};
use crate::{
    groups::{
        StorageError,
        event::GroupEvent,
        formation::{self, DiscardReason, Input, LoggedMembership, wanted_voters},
        group::LeaderStatus,
        health::Unready,
        member::MemberId,
        raft::{RaftView, Role},
    },
    id::PeerId,
    lifecycle::STARTUP_LIMIT,
};

impl Worker {
    /// Passes the Raft node's state to the formation and the application, and replaces a node that
    /// has failed.
    pub(super) async fn look(&mut self) {
        let Some(running) = &mut self.running else { return self.update_seen() };
        // Marked before reading, so that any later change wakes the worker again.
        running.flags.mark_unchanged();
        running.view.mark_unchanged();
        let failure = running.failed.borrow_and_update().clone();
        self.check_lag();
        self.update_seen();
        if let Some(failure) = failure {
            if let Some(disk) = &self.disk {
                let error = disk.snapshot_error().unwrap_or(StorageError::Machine(failure));
                self.exit = Some(WorkerExit::Failed(error));
                return;
            }
            tracing::error!(%failure, "a group's Raft node has failed; rejoining as a new member");
            return self.begin_anew().await;
        }
        self.migrate().await;
        let Some(running) = &self.running else { return };
        let view = formation_view(running);
        self.tell_changes();
        self.settle_evictions();
        self.tell(Input::Raft(view)).await;
    }

    async fn begin_anew(&mut self) {
        let renewed = self.discard(DiscardReason::Failed).await;
        self.tell(renewed).await;
    }

    /// Returns true if this member leads a group that is not open yet, or catches up after joining.
    pub(super) fn is_about_to_open(&self) -> bool {
        let Some(running) = &self.running else { return false };
        let opens = || !running.flags.borrow().open && is_leading(running, &running.view.borrow());
        self.is_behind(running) || opens()
    }

    /// Returns true if this member lacks commands that the group had when it joined. Commands that
    /// the current leader lacks too were lost with an earlier leader, and do not count.
    fn is_behind(&self, running: &ActiveIncarnation) -> bool {
        let applied = running.node.applied().cursor.index().0;
        let led = || self.members.commands_of_leader(running.node.incarnation());
        applied < running.reach && led().is_some_and(|commands| applied < commands)
    }

    /// Takes a member that is far behind its leader offline until it has caught up.
    fn check_lag(&mut self) {
        let Some(running) = self.running.as_mut().filter(|it| *it.is_current.borrow()) else {
            return;
        };
        let (node, now) = (running.node.clone(), Instant::now());
        let led = self.members.commands_of_leader(node.incarnation()).unwrap_or(0);
        let is_online = self.core.seen().borrow().online;
        let patience = if is_online { node.timing().election_max } else { Duration::ZERO };
        if running.lag.is_lagging(node.applied().cursor.index().0, led, patience, now) {
            let (caught_up, is_current) = watch::channel(false);
            running.is_current = is_current;
            node.tasks().clone().spawn("groups.catch-up", async move {
                caught_up.send_replace(lag::catch_up(&node).await.is_some());
            });
        } else if let Some(due) = running.lag.due() {
            self.tick_within(due - now);
        }
    }

    /// Publishes the reason why this member cannot serve.
    pub(super) fn update_health(&mut self, outage: Option<String>) {
        let (health, is_online) = (self.core.health(), self.core.seen().borrow().online);
        let name = &self.core.config().title.name;
        let (is_awaited, is_new) = (health.is_awaited(), health.age() < STARTUP_LIMIT);
        health.set(match &self.running {
            Some(running) if is_online && is_awaited => {
                self.awaited_by(running, is_new).map(|it| Unready::Waiting(format!("{name} {it}")))
            }
            _ if is_online => None,
            _ => self.offline_reason(outage),
        });
        if is_awaited && is_new && self.core.unready().is_some() {
            self.tick_within(TICK);
        }
    }

    /// Returns what a member that is online lacks before another node may stop.
    fn awaited_by(&self, running: &ActiveIncarnation, is_new: bool) -> Option<&'static str> {
        let (node, mut statuses) = (&running.node, self.members.statuses.values());
        let is_unmet = |peer: &PeerId| *peer != self.core.local() && !self.refusals.contains(peer);
        if is_new && statuses.len() == 0 && self.candidates.iter().any(is_unmet) {
            return Some("has not reached its other members yet");
        }
        let is_refusing = |peer: &PeerId| self.bonds.was_refused_by(peer);
        if statuses.len() == 0 && running.is_founder && self.candidates.iter().any(is_refusing) {
            return Some("runs apart from its other members: one side lacks the other's tickets");
        }
        if statuses.any(|it| it.leading && it.open && it.incarnation != Some(node.incarnation())) {
            return Some("has two incarnations, which have not merged yet");
        }
        let members = running.view.borrow().committed.clone();
        let votes = !members.joint && members.voters.contains(&node.me());
        let bonded = members.voters.iter().filter(|it| self.bonds.member(it).is_some()).count();
        let wanted =
            wanted_voters(members.voters.len().max(bonded + 1), self.core.config().max_voters());
        let is_needed = members.joint || bonded < wanted;
        (is_needed && !votes && !self.core.is_observer())
            .then_some("needs this node as a voter, which it is not yet")
    }

    /// Returns the reason why this member is not online; `None` if it waits for its migration.
    fn offline_reason(&self, outage: Option<String>) -> Option<Unready> {
        let (config, name) = (self.core.config(), &self.core.config().title.name);
        let has_leader = self.members.statuses.values().any(|status| status.leading);
        let is_twin = self.running.as_ref().is_some_and(|running| self.is_twin(running));
        if let Some(refusal) =
            self.refusals.describe(&self.candidates).filter(|_| !has_leader || is_twin)
        {
            // A writer with an empty disk has nothing to migrate.
            let is_placed = self.running.is_some() && !is_twin;
            if (is_placed || self.core.is_observer())
                && self.refusals.are_migrated(&self.candidates, config)
            {
                return None;
            }
            let refusal = format!("{name} {refusal}");
            // A member that has merely lost its quorum or its writers fits its group.
            let fits = is_placed || !is_twin && self.session_of.is_some();
            return Some(if fits { Unready::Waiting(refusal) } else { Unready::Refused(refusal) });
        }
        Some(Unready::Waiting(match outage {
            Some(outage) => outage,
            None if self.candidates.iter().any(|peer| self.bonds.was_refused_by(peer))
                && self.members.statuses.is_empty()
                && !self.core.is_observer() =>
            {
                format!(
                    "{name} is refused by its other members: one side lacks the other's tickets"
                )
            }
            None if has_leader => format!("{name} has not caught up with its leader yet"),
            None => format!("{name} has no leader yet"),
        }))
    }

    /// Returns true if this member's incarnation was founded beside an older one that refuses it.
    fn is_twin(&self, running: &ActiveIncarnation) -> bool {
        let is_reformed = || running.flags.borrow().lineage.root().is_some();
        self.refusals.is_twin(&self.candidates, running.node.incarnation()) && !is_reformed()
    }

    /// Returns true if the group is open and this member does not lead it.
    pub(super) fn is_following(&self) -> bool {
        let Some(running) = &self.running else { return false };
        running.flags.borrow().open && running.view.borrow().role != Role::Leader
    }

    fn seen(&self, running: &ActiveIncarnation) -> LeaderStatus {
        let (in_touch, is_twin) = (running.node.is_in_touch(), self.is_twin(running));
        let (view, flags) = (running.view.borrow(), *running.flags.borrow());
        let leader = view.leader.and_then(|leader| self.core.peer_of(&leader));
        // A leader without contact to a quorum does not report itself as leader.
        let leader = leader.filter(|_| in_touch || view.role != Role::Leader);
        let allowed = takes_commands(&flags)
            && !self.tickets_expired
            && !is_twin
            && *running.is_current.borrow()
            && self.missing_voters(&view).is_none();
        let online = in_touch && leader.is_some() && allowed && !self.is_behind(running);
        let founded_ms = running.node.incarnation().founded_ms();
        LeaderStatus { leader, term: view.term, founded_ms, online }
    }

    /// Publishes the state that the application sees, and emits events for its changes.
    pub(super) fn update_seen(&self) {
        let now = self.running.as_ref().map_or_else(LeaderStatus::default, |it| self.seen(it));
        let before = self.core.seen().send_replace(now);
        self.core.counts().seen(&before, &now);
        if before.leader != now.leader || before.leader.is_some() && before.term != now.term {
            self.core.tell(GroupEvent::LeaderChanged { leader: now.leader, term: now.term });
        }
        match (before.online, now.online) {
            (false, true) => self.core.tell(GroupEvent::Online),
            (true, false) => self.core.tell(GroupEvent::Offline),
            _ => {}
        }
    }
}

fn takes_commands(flags: &IncarnationFlags) -> bool {
    flags.open
        && flags.is_revealed
        && !flags.outdated
        && !flags.dissolved
        && flags.yielded_to.is_none()
}

/// Returns true if this node leads, and has applied the first entry of its own term.
pub(super) fn is_leading(running: &ActiveIncarnation, view: &RaftView) -> bool {
    view.role == Role::Leader && running.node.applied().cursor.term() >= view.term
}

pub(super) fn formation_view(running: &ActiveIncarnation) -> formation::FormationView {
    let in_touch = running.node.is_in_touch();
    let (view, flags) = (running.view.borrow(), *running.flags.borrow());
    let node = &running.node;
    // Only a leader with a quorum can add members, or win against a rival.
    let leading = is_leading(running, &view) && in_touch;
    formation::FormationView {
        member: node.me(),
        incarnation: node.incarnation(),
        leader: view.leader,
        leading,
        term: view.term.0,
        log_end: node.log_end_of(&view),
        last_term: node.last().term().0,
        is_stranded: match view.role {
            Role::Leader => !in_touch,
            _ => !view.is_healthy || view.leader.is_none(),
        },
        lineage: flags.lineage,
        logged: node.last().index().0,
        applied: node.applied().cursor.index().0,
        is_revealed: flags.is_revealed,
        open: flags.open,
        dissolved: flags.dissolved,
        yielded_to: flags.yielded_to,
        membership: LoggedMembership {
            at: view.members.at,
            term: view.members.term.0,
            configs: view.members.configs.clone(),
            learners: view.members.learners.clone(),
            committed: !view.changing,
        },
        stored_by: if leading && !flags.open {
            stored_by(running, view.members.at)
        } else {
            BTreeSet::new()
        },
    }
}

/// Returns the members that have acknowledged the log entry at `index`.
fn stored_by(running: &ActiveIncarnation, index: u64) -> BTreeSet<MemberId> {
    let others = running.node.progress().into_iter();
    let stored = others.filter(|other| other.matched >= Some(index)).map(|other| other.member);
    stored.chain([running.node.me()]).collect()
}
