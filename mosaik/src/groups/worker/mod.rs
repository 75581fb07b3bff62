//! The task that drives a member.
//!
//! [`Worker`] is a loop that connects parts. Each part owns its state, and decides from its inputs
//! alone; a function that does I/O for it takes the [`WorkerContext`]. Only five files have access
//! to all parts:
//!
//! | file | handles |
//! |---|---|
//! | `mod.rs` | the loop, ticks, and changes of the Raft node's state |
//! | `events.rs` | bond events, notices of peers, catalog changes, and reports of tasks |
//! | `effects.rs` | the formation's effects: entering and leaving incarnations |
//! | `members.rs` | the membership: the autopilot, evictions and tickets |
//! | `operations.rs` | requests through the group's handle, and the member's departure |
//!
//! `supervisor.rs` starts and restarts the worker. Commands do not pass through it, but through
//! `commands/`.

mod availability;
mod changes;
mod context;
mod dead_peers;
mod departure;
mod effects;
mod events;
mod evictions;
mod founding_bar;
mod foundings;
#[cfg(any(test, feature = "fuzzing"))]
pub(crate) mod fuzzing;
mod handover;
mod incarnation;
mod lag;
mod members;
mod missed_rotation;
mod missing_voter;
mod node;
mod notes;
mod opening;
mod operations;
mod other_keys;
mod peers;
mod persistence;
mod refusals;
mod results;
mod rollback;
#[cfg(test)]
mod samples;
mod sessions;
mod spec;
mod startup;
mod supervisor;
mod tickets;
mod ticks;
mod upgrades;

use std::time::Duration;

use futures::future::OptionFuture;
use tokio::{
    sync::mpsc,
    time::{Instant, sleep_until},
};
use tokio_util::sync::CancellationToken;

use self::{
    availability::Availability,
    changes::{MembershipChangeResult, MembershipChanges},
    context::WorkerContext,
    dead_peers::DeadPeerTracker,
    departure::MemberDeparture,
    events::OwnRecordWatch,
    evictions::Evictions,
    founding_bar::FoundingBar,
    foundings::PeerFoundings,
    handover::{HandoverResult, HandoverState},
    incarnation::ActiveIncarnation,
    missed_rotation::MissedRotation,
    missing_voter::MissingVoterSearch,
    node::LocalRaft,
    notes::NotesKeeper,
    peers::KnownPeers,
    persistence::Persistence,
    results::{HashedCheckpoint, ResultsInputs, ResultsKeeper},
    sessions::ClientSessions,
    startup::StartupWait,
    tickets::TicketTracker,
    ticks::{FOLLOWING, OPENING, REST, REVOCATION, TICK, TickSchedule},
    upgrades::{UpgradeStep, Upgrades},
};
use super::{
    commands::notices::DeadPeerStartTimes,
    consensus::{
        autopilot::{Autopilot, AutopilotView},
        bonds::BondEvent,
        formation::{DiscardReason, Formation, Input},
        pacing::PACED_GROUPS,
    },
    health::{outage::Outage, reporter::OutageReporter, status::Unready},
    member::state::OperationRequest,
    replica::state::ReplicaFactory,
    types::{
        error::{OperateError, storage::StorageError},
        ids::MemberId,
    },
};
use crate::{
    discovery::PeerDeltas,
    groups::{Access, commands::notices::encode_status},
};

pub(crate) use self::{
    founding_bar::closed_namesake,
    persistence::stored_format,
    spec::{agreement, autopilot as autopilot_settings},
    supervisor::{
        WorkerParts, WorkerSuccession, add_to_record, announce, remove_observer_tag, run, serve,
    },
};

/// The most task reports queued for the worker; further senders wait.
const MAX_REPORTS: usize = 8;
/// The pause before retrying to register the group's bonds, or to read the leader's index.
const RETRY_PAUSE: Duration = Duration::from_millis(10);
/// The time for which a node with many groups does not report founders that it knows and has not reached.
const QUEUED_FOR: Duration = Duration::from_secs(60);

struct Worker {
    cx: WorkerContext,
    formation: Formation,
    raft: LocalRaft,
    persistence: Persistence,
    handover: HandoverState,
    sessions: ClientSessions,
    peers: KnownPeers,
    dead_peers: DeadPeerTracker,
    missing_voter: MissingVoterSearch,
    startup: StartupWait,
    founding_bar: FoundingBar,
    foundings: PeerFoundings,
    missed_rotation: MissedRotation,
    changes: MembershipChanges,
    evictions: Evictions,
    notes: NotesKeeper,
    tickets: TicketTracker,
    results: ResultsKeeper,
    outages: OutageReporter,
    upgrades: Upgrades,
    departure: Option<MemberDeparture>,
    ticks: TickSchedule,
    wrong_clock_since: Option<Instant>,
    /// Ends the loop after the current input.
    exit: Option<WorkerExit>,
}

/// The reason why a worker ends.
enum WorkerExit {
    Left,
    /// The member must start again from its disk.
    Failed(StorageError),
    /// The program does not hold the format of the log, or may not found the group, for this reason.
    Refused(String),
}

impl WorkerExit {
    /// The files of a retained log may be the last copy, and the next attempt may read them.
    fn unreadable_log() -> Self {
        Self::Failed(StorageError::Machine("the retained log cannot be applied".into()))
    }
}

/// A report from one of the member's tasks to its worker.
#[derive(Debug)]
enum WorkerTaskReport {
    /// A membership change has succeeded or failed.
    Changed(Box<MembershipChangeResult>),
    /// The digest of this member's replica.
    Digest(MemberId, Box<HashedCheckpoint>),
    /// Leadership is to go to this voter, which is not confirmed.
    BuildChange(MemberId),
    /// A member has announced that it leaves.
    Leaving(MemberId),
    /// A member has acknowledged that this one leaves.
    DepartureAcknowledged(MemberId),
    /// Nodes that have died on this machine.
    Died(DeadPeerStartTimes),
    /// A peer has seen a later state of this member's disk.
    RolledBack(MemberId),
    HandedOver(Box<HandoverResult>),
}

/// The worker's input channels, apart from those of its Raft node.
struct GroupWorkerInputs {
    events: mpsc::Receiver<Box<BondEvent>>,
    peers: PeerDeltas,
    reports: mpsc::Receiver<WorkerTaskReport>,
    leave: CancellationToken,
}

impl Worker {
    fn new(
        cx: WorkerContext,
        formation: Formation,
        raft: LocalRaft,
        persistence: Persistence,
        sessions: ClientSessions,
        parts: &WorkerParts,
    ) -> Self {
        Self {
            changes: MembershipChanges::new(Autopilot::new(spec::autopilot(cx.config()))),
            foundings: PeerFoundings::new(&cx),
            cx,
            formation,
            raft,
            persistence,
            handover: HandoverState::default(),
            sessions,
            peers: KnownPeers::default(),
            dead_peers: DeadPeerTracker::default(),
            missing_voter: MissingVoterSearch::default(),
            startup: StartupWait::default(),
            founding_bar: FoundingBar::new(parts),
            missed_rotation: MissedRotation::new(parts.node_store.clone()),
            evictions: Evictions::default(),
            notes: NotesKeeper::default(),
            tickets: TicketTracker::default(),
            results: ResultsKeeper::default(),
            outages: OutageReporter::default(),
            upgrades: Upgrades::default(),
            departure: None,
            ticks: TickSchedule::new(parts.grid),
            wrong_clock_since: None,
            exit: None,
        }
    }

    async fn run(
        &mut self,
        mut inputs: GroupWorkerInputs,
        operations: &mut mpsc::Receiver<OperationRequest>,
    ) -> WorkerExit {
        let leave = inputs.leave.clone();
        let mut applied = self.cx.core.applied_watch().subscribe();
        let mut results = self.cx.core.results().subscribe();
        let mut own_record = OwnRecordWatch::new(&self.cx.core);

        loop {
            if let Some(exit) = self.exit.take() {
                return exit;
            }

            let is_resting = (self.changes.is_leading() || self.persistence.log().is_some())
                && self.ticks.is_resting();
            let next_wakeup = self.next_wakeup();
            let mut is_event = true;
            tokio::select! {
                            // Fixed priority: bond events are handled in order, ahead of the inputs below.
                            biased;
                            () = leave.cancelled(), if self.departure.is_none() => {
                                self.begin_departure(!self.persistence.is_on_disk());
                            }
                            Some(event) = inputs.events.recv() => Box::pin(self.on_bond_event(*event)).await,
                            Some(deltas) = inputs.peers.next() => Box::pin(self.on_peer_deltas(deltas)).await,
                            Some(request) = operations.recv(), if self.departure.is_none() => Box::pin(self.operate(request)).await,
                            Some(report) = inputs.reports.recv() => Box::pin(self.on_task_report(report)).await,
                            () = self.raft.changed() => Box::pin(self.poll_raft()).await,
                            Ok(()) = results.changed() => {}
            // Commands make a checkpoint, a new status and a new mark due.
                            Ok(()) = applied.changed(), if is_resting => {}
                            Some(()) = own_record.changed() => {}
                            Some(()) = OptionFuture::from(next_wakeup.map(sleep_until)) => {
                                is_event = false;
                                Box::pin(self.tick()).await;
                            }
                        }

            Box::pin(self.keep_results()).await;
            self.publish_notes().await;

            if let Some(departure) = &self.departure {
                // A renewed bond is reported as down, then up: in between, its peer seems gone.
                if inputs.events.is_empty() || departure.is_overdue(Instant::now()) {
                    Box::pin(self.depart()).await;
                }
                continue;
            }

            self.publish_changes();
            if is_event {
                self.schedule_tick_after_event();
            }
        }
    }

    /// Publishes a changed claim of formats to the peers, and the member's health to the node.
    fn publish_changes(&mut self) {
        if self.upgrades.take_change(&self.cx) {
            let status = encode_status(&self.cx.core, self.formation.status());
            self.cx.bonds.publish_status(status);
        }

        if let Some(reason) = self.foundings.report(&self.cx, &self.peers) {
            self.outages.clear();
            return self.cx.core.set_unready(Some(Unready::Refused(reason)));
        }
        if self.foundings.is_report_pending() {
            self.ticks.within(TICK);
        }

        let outage = self.report_outage();
        if self.availability().publish_health(outage) {
            self.ticks.within(TICK);
        }
    }

    /// The event may have made periodic work necessary.
    fn schedule_tick_after_event(&mut self) {
        let within = match self.raft.active() {
            _ if self.is_about_to_open() => self.opening_interval(),
            Some(active) if active.leads() && !active.view().is_healthy => {
                self.lease_check_interval()
            }
            _ => TICK,
        };
        self.ticks.within(within);
    }

    async fn keep_results(&mut self) {
        let Some(active) = self.raft.active() else { return };
        let inputs = ResultsInputs {
            cx: &self.cx,
            active,
            peers: &self.peers,
            changes: &self.changes,
            store: self.persistence.store(),
        };

        if let Some(pause) = self.results.step(inputs).await {
            self.ticks.within(pause);
        }

        if self.results.take_change(&self.cx) {
            self.cx.bonds.publish_status(encode_status(&self.cx.core, self.formation.status()));
            self.publish_status();
        }
    }

    fn next_wakeup(&self) -> Option<Instant> {
        let upgrade = if self.departure.is_none() { self.upgrades.due() } else { None };
        [self.ticks.next(), self.formation.next_wakeup(), self.outages.due(), upgrade]
            .into_iter()
            .flatten()
            .min()
    }

    async fn tick(&mut self) {
        let now = Instant::now();
        if self.ticks.take_due(now) {
            self.poll_raft().await;
            self.manage_members().await;

            if let Some(active) = self.raft.active()
                && let Some(due) = self.results.checkpoints.tick(&self.cx, active).await
            {
                self.ticks.within(due - now);
            }

            self.check_own_clock();
            self.check_tickets();
            self.check_own_tickets().await;
            self.readmit_without_leader();
            self.persistence.exchange_marks(&self.cx);

            self.probe_missing_peers();
            self.check_missing_voter().await;
            if self.formation.has_too_many_founders() {
                self.update_non_founders().await;
                self.update_dead_peers().await;
            } else if self.cx.core.is_observer() && !self.cx.core.serves(Access::LogEntry) {
                // It keeps others from founding until it has given its voters up.
                self.update_dead_peers().await;
            }
            if self.startup.is_waiting()
                || self.founding_bar.reason().is_some()
                || self.missed_rotation.unreadable_reason().is_some()
            {
                self.drive(Input::Tick).await;
            }

            if let Some(active) = self.raft.active() {
                for end in self.sessions.expire(active, self.cx.config().replays(), Instant::now())
                {
                    self.cx.propose(active.node(), &end).await;
                }
            }

            if let Some(interval) = self.tick_interval() {
                self.ticks.regular(now, interval);
            }
        }

        if self.formation.next_wakeup().is_some_and(|wakeup| wakeup <= now) {
            self.drive(Input::Tick).await;
        }
    }

    /// Returns the pause until the next tick, or `None` if nothing can become due without an event.
    fn tick_interval(&self) -> Option<Duration> {
        let has_tickets = !self.cx.config().auth().is_empty();
        // A trust zone keeps ticking, so that it cuts a revoked peer off at once.
        let may_rest = || self.cx.config().zone.is_none() && self.are_tickets_valid_for(REVOCATION);
        match self.wants_ticks() {
            _ if self.is_about_to_open() => Some(self.opening_interval()),
            _ if !has_tickets && self.is_stable() => self.sessions.has_orphans().then_some(REST),
            _ if self.is_stable() && may_rest() => Some(REVOCATION),
            _ if !has_tickets && self.is_following() => Some(FOLLOWING),
            true => Some(self.lease_check_interval()),
            false => Some(REST),
        }
    }

    /// Returns the tick interval at which a leader notices soon after its lease that it has lost its
    /// quorum.
    fn lease_check_interval(&self) -> Duration {
        TICK.min(self.cx.config().consensus().lease() / 4)
    }

    /// Returns true if the membership needs periodic checks, now or soon.
    fn wants_ticks(&self) -> bool {
        match self.autopilot_view() {
            Some(view) => Autopilot::wants_ticks(&view) || view.alive.len() > 1,
            None => self.raft.active().is_some(),
        }
    }

    /// Returns true if the group is online, its members are in contact, and no change is due.
    fn is_stable(&self) -> bool {
        let Some(active) = self.raft.active() else { return false };
        let is_healthy = active.view().is_healthy;
        let is_final =
            |view: AutopilotView| self.changes.autopilot().is_stable(&view, Instant::now());
        is_healthy
            && self.cx.core.serves(Access::Call)
            && !self.evictions.has_callers()
            && !self.results.checkpoints.is_pending(&self.cx, active)
            && (active.is_following() || self.autopilot_view().is_some_and(is_final))
    }

    fn is_following(&self) -> bool {
        self.raft.active().is_some_and(ActiveIncarnation::is_following)
    }

    /// Hundreds of groups that open together would spend the node's time on their ticks.
    fn opening_interval(&self) -> Duration {
        TICK.min(OPENING * (1 + self.cx.bonds.group_count() / PACED_GROUPS) as u32)
    }

    fn is_about_to_open(&self) -> bool {
        self.raft.active().is_some_and(|active| active.is_about_to_open(&self.peers))
    }

    /// Passes the Raft node's state to the formation and the application, and replaces a node that
    /// has failed.
    async fn poll_raft(&mut self) {
        let Some(active) = self.raft.active_mut() else { return self.publish_status() };
        let failure = active.mark_seen();
        if let Some(leader) = active.view().leader {
            self.changes.set_returned(leader, false);
        }
        if let Some(pause) = active.check_lag(&self.cx, &self.peers) {
            self.ticks.within(pause);
        }

        self.publish_status();
        if let Some(failure) = failure {
            return self.on_raft_failure(failure).await;
        }

        let Some(active) = self.raft.active() else { return };
        let is_online = self.cx.core.serves(Access::Call);
        match Box::pin(self.upgrades.step(&self.cx, active, &self.peers)).await {
            UpgradeStep::Wait(None) => {}
            UpgradeStep::Wait(Some(until)) => self.ticks.within(until - Instant::now()),
            UpgradeStep::Transfer(ready, done) => {
                let is_ready = |voter: &MemberId| ready.iter().any(|peer| voter.is_of(peer));
                self.transfer_leadership(
                    active.node().clone(),
                    is_ready,
                    OperateError::Timeout,
                    done,
                );
                self.ticks.within(OPENING);
            }
        }

        if is_online && !self.persistence.on_online(&self.cx, active.node()).await {
            self.ticks.within(REST);
        }

        let view = active.formation_view();
        self.report_changes();
        self.resolve_evictions();
        self.drive(Input::Raft(view)).await;
    }

    /// Ends the worker, or replaces the failed Raft node of a member in memory.
    async fn on_raft_failure(&mut self, failure: String) {
        if let Some(reason) = self.cx.core.formats().refusal() {
            self.exit = Some(WorkerExit::Refused(reason));
            return;
        }
        if let Some(log) = self.persistence.log() {
            let error = log.failure().unwrap_or(StorageError::Machine(failure));
            self.exit = Some(WorkerExit::Failed(error));
            return;
        }

        tracing::error!(%failure, "a group's Raft node has failed; rejoining as a new member; \
            fix the failure if it repeats");
        let renewed = self.discard(DiscardReason::Failed).await;
        self.drive(renewed).await;
    }

    fn availability(&self) -> Availability<'_> {
        Availability {
            cx: &self.cx,
            active: self.raft.active(),
            peers: &self.peers,
            foundings: &self.foundings,
            missed_rotation: &self.missed_rotation,
            has_log_on_disk: self.persistence.log().is_some(),
            tickets_expired: self.tickets.is_expired(),
            was_member: self.sessions.has_begun(),
            awaits_build_change: self.results.awaits_build_change(),
        }
    }

    fn publish_status(&self) {
        self.availability().publish_status();
    }

    /// Reports the current outage, if a report is due. Returns its warning for as long as it lasts.
    fn report_outage(&mut self) -> Option<String> {
        if self.cx.core.serves(Access::Call) {
            // Observers leave the warning to the others.
            if !self.cx.core.is_observer()
                && let Some(state) = self.cx.core.redundancy()
                && let Some(pause) = self.outages.check_redundancy(self.cx.config(), &state)
            {
                self.ticks.within(pause);
            }
            self.outages.clear();
            return None;
        }

        if self.raft.active().is_none()
            && let Some(damage) = self.persistence.damage()
        {
            self.outages.clear();
            return Some(format!(
                "{} waits for a leader among its other members: {damage}",
                self.cx.name()
            ));
        }

        if let Some(reason) = self.report_founding_bar() {
            return Some(reason);
        }

        let founds = self.raft.active().is_none() && !self.cx.core.is_observer();
        let outage = self
            .availability()
            .outage(&self.formation)
            .filter(|outage| !self.awaits_handshakes(outage));

        let cx = &self.cx;
        let is_closed = results::awaits_other_state(cx);
        let warning = self
            .outages
            .report(cx.config(), outage, founds, is_closed, |event| cx.core.emit(event));

        if self.formation.has_too_many_founders() {
            let advice = self.founder_limit_advice();
            return Some(format!("{}: too many nodes would found it; {advice}", self.cx.name()));
        }

        let has_leader = self.peers.statuses().values().any(|status| status.leading);
        if has_leader { warning } else { self.startup.reason(&self.cx).or(warning) }
    }

    /// Returns the reason why this node does not found the group. Ends a new member that finds none to join.
    fn report_founding_bar(&mut self) -> Option<String> {
        let reason = self.founding_bar.reason()?.to_owned();
        let outage = self.availability().outage(&self.formation);
        if self.founding_bar.gives_up(&self.cx, outage) && !self.sessions.has_begun() {
            self.exit = Some(WorkerExit::Refused(format!("it is not founded, since {reason}")));
        }

        self.ticks.within(TICK);
        if outage.is_some_and(|outage| outage != Outage::NothingToJoin) {
            return None;
        }
        self.outages.clear();
        Some(format!(
            "{} has no member to join, and is not founded, since {reason}",
            self.cx.name()
        ))
    }

    /// Returns true if the missing founders are known, and may only be queued: the handshakes of a node
    /// with many groups wait for their turn.
    fn awaits_handshakes(&self, outage: &Outage) -> bool {
        let Outage::TooFewFounders { needed, .. } = outage else { return false };

        self.peers.candidates().len() + 1 >= *needed
            && self.cx.bonds.group_count() >= PACED_GROUPS
            && self.cx.core.health().age() < QUEUED_FOR
    }
}
