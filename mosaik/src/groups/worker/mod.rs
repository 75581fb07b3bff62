//! The task that drives a member: it passes events to the formation and the autopilot, and executes
//! their decisions.

mod applier;
mod barred_voters;
mod changes;
mod checkpoints;
mod dead_peers;
mod departure;
mod effects;
mod evictions;
#[cfg(any(test, feature = "fuzzing"))]
pub(crate) mod fuzzing;
mod handover;
mod lag;
mod lifecycle;
mod members;
mod messages;
mod node;
mod opening;
mod operations;
mod outages;
mod proposer;
mod reads;
mod refusals;
mod reports;
mod resume;
mod rollback;
mod service;
mod sessions;
mod spec;
mod supervisor;
mod tickets;
mod views;

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};

use futures::future::OptionFuture;
use tokio::{
    sync::{mpsc, watch},
    time::{Instant, sleep_until},
};
use tokio_util::sync::CancellationToken;

use self::{
    applier::{IncarnationFlags, SessionOwners},
    checkpoints::Digests,
    dead_peers::{DeadPeerStartTimes, DeadPeerTracker},
    departure::Departure,
    lag::LagWatch,
    members::{MemberTracker, MembershipChangeResult},
    messages::CheckpointId,
    opening::LocalInitialState,
    refusals::Refusals,
    sessions::OrphanedSessions,
    tickets::OwnRecordWatch,
};
pub(crate) use self::{
    proposer::log_backup_part,
    reads::{ReadBarrier, catch_up},
    spec::agreement,
    supervisor::{WorkerParts, WorkerSuccession, run},
};
use super::{
    autopilot::Autopilot,
    bonds::{BondEvent, GroupBonds},
    formation::{Effect, Formation, Input},
    grid::TickGrid,
    group::{MemberState, OperationRequest},
    member::{IncarnationId, MemberId},
    outage::OutageWatch,
    raft::{RaftNode, RaftView},
    state::Replica,
    storage::{DiskMark, DiskStore, MemberDisk, StorageError},
};
use crate::{
    discovery::{Discovery, PeerDelta, PeerDeltas},
    id::{Digest, PeerId},
    system::{clock::Clock, random::Random},
};

/// The tick interval of a group that is not quiet. At each tick the leader checks the membership,
/// and each member updates its status.
const TICK: Duration = Duration::from_millis(250);
/// The tick interval while a leader has not opened its group yet, while a new member catches up,
/// and while a member leaves.
const OPENING: Duration = Duration::from_millis(20);
/// The tick interval of a follower, which Raft notifies of all important changes.
const FOLLOWING: Duration = Duration::from_secs(1);
/// The tick interval without a Raft node, at a lone leader, and while only client sessions are left
/// to expire.
const REST: Duration = Duration::from_secs(10);
/// The interval at which a quiet group validates its tickets again, since no event announces a
/// revocation. All groups of a node share the wake-up.
const REVOCATION: Duration = Duration::from_secs(30);
/// The most task reports queued for the worker; further senders wait.
const INNER: usize = 8;
/// The pause before retrying to register the group's bonds, or to read the leader's index.
const AGAIN: Duration = Duration::from_millis(10);

/// Creates a replica in the initial state, with nothing applied.
pub(crate) type MakeReplica = Arc<dyn Fn() -> Replica + Send + Sync>;

/// The Raft node of this member's current incarnation, and the channels that report its state.
struct ActiveIncarnation {
    node: RaftNode,
    view: watch::Receiver<RaftView>,
    flags: watch::Receiver<IncarnationFlags>,
    /// The open client sessions.
    callers: watch::Receiver<SessionOwners>,
    failed: watch::Receiver<Option<String>>,
    start: LocalInitialState,
    /// The group's command count at the time of joining; the member applies that many before it is
    /// online.
    reach: u64,
    is_founder: bool,
    /// True once `GroupEvent::Entered` has been emitted.
    entered: bool,
    /// False while a member that has resumed or fallen behind catches up.
    is_current: watch::Receiver<bool>,
    lag: LagWatch,
}

struct Worker {
    core: Arc<MemberState>,
    make_replica: MakeReplica,
    bonds: GroupBonds,
    discovery: Discovery,
    clock: Clock,
    grid: TickGrid,
    random: Random,
    formation: Formation,
    autopilot: Autopilot,
    running: Option<ActiveIncarnation>,
    /// Closes when the last replica is dropped, even if its Raft node never started.
    replica_flags: Option<watch::Receiver<IncarnationFlags>>,
    store: Option<DiskStore>,
    disk: Option<Arc<MemberDisk>>,
    /// The mark that was last sent to all peers.
    mark: Option<DiskMark>,
    /// The incarnation that this node's client session belongs to.
    session_of: Option<IncarnationId>,
    /// The next incarnation, if the client session was carried over to it.
    session_continues_in: Option<IncarnationId>,
    retained: Option<Arc<handover::RetainedState>>,
    /// True while the event `Left` waits for the handover, because `Merged` comes first.
    owes_left: bool,
    /// The incarnations that this node has left with unanswered calls.
    left_waiting: BTreeSet<IncarnationId>,
    candidates: BTreeSet<PeerId>,
    members: MemberTracker,
    /// The open client sessions, for the request handler.
    callers: watch::Sender<SessionOwners>,
    digests: Digests,
    strangers: OrphanedSessions,
    leader_without_ticket: Option<(PeerId, Instant)>,
    /// The peers whose tickets or records are missing, and since when.
    unclear: BTreeMap<PeerId, Instant>,
    /// The time since which the voters with valid tickets have not formed a quorum.
    quorum_lost_since: Option<Instant>,
    /// True while the group refuses commands for lack of such a quorum.
    tickets_expired: bool,
    outages: OutageWatch,
    deaths: DeadPeerTracker,
    refusals: Refusals,
    departure: Option<Departure>,
    /// The voters for which `GroupEvent::VoterBarred` has been emitted.
    barred_told: BTreeSet<MemberId>,
    /// Barred members whose bonds were closed without `Bonded`, and so need no `Unbonded` event.
    turned_away: BTreeSet<MemberId>,
    inner: mpsc::Sender<WorkerTaskReport>,
    /// `None` while the group is quiet: only an event wakes the worker.
    next_tick: Option<Instant>,
    exit: Option<WorkerExit>,
}

/// The reason why a worker ends.
enum WorkerExit {
    Left,
    /// The member must start again from its disk.
    Failed(StorageError),
}

/// A report from one of the member's tasks to its worker.
#[derive(Debug)]
enum WorkerTaskReport {
    /// A membership change has succeeded or failed.
    Changed(Box<MembershipChangeResult>),
    /// A checkpoint's digest.
    Digest {
        incarnation: IncarnationId,
        mark: CheckpointId,
        digest: Digest,
    },
    /// A member has announced that it leaves.
    Leaving(MemberId),
    /// A member has acknowledged that this one leaves.
    DepartureAcknowledged(MemberId),
    /// Nodes that have died on this machine.
    Died(DeadPeerStartTimes),
    /// A peer has seen a later state of this member's disk.
    RolledBack(MemberId),
    HandedOver(handover::HandoverResult),
}

/// The worker's input channels, apart from those of its Raft node.
struct GroupWorkerInputs {
    events: mpsc::Receiver<BondEvent>,
    peers: PeerDeltas,
    inner: mpsc::Receiver<WorkerTaskReport>,
    leave: CancellationToken,
}

impl Worker {
    async fn run(
        &mut self,
        mut inputs: GroupWorkerInputs,
        asked: &mut mpsc::Receiver<OperationRequest>,
    ) -> WorkerExit {
        let leave = inputs.leave.clone();
        let mut applied = self.core.applied_watch().subscribe();
        let mut own_record = OwnRecordWatch::new(&self.core);
        loop {
            if let Some(exit) = self.exit.take() {
                return exit;
            }
            let is_resting = (self.members.is_leading() || self.disk.is_some())
                && self.next_tick.is_none_or(|at| at > Instant::now() + TICK);
            let next_wakeup = self.next_wakeup();
            let mut heard = true;
            tokio::select! {
                // Fixed priority: bond events are handled in order, ahead of the inputs below.
                biased;
                () = leave.cancelled(), if self.departure.is_none() => {
                    self.begin_departure(self.store.is_none());
                }
                Some(event) = inputs.events.recv() => Box::pin(self.heard(event)).await,
                Some(deltas) = inputs.peers.next() => Box::pin(self.seek(deltas)).await,
                Some(asked) = asked.recv(), if self.departure.is_none() => Box::pin(self.operate(asked)).await,
                Some(inner) = inputs.inner.recv() => Box::pin(self.hear(inner)).await,
                () = running_changed(&mut self.running) => Box::pin(self.look()).await,
                // Commands make a checkpoint, a new status and a new mark due.
                Ok(()) = applied.changed(), if is_resting => {}
                Some(()) = own_record.changed() => {}
                Some(()) = OptionFuture::from(next_wakeup.map(sleep_until)) => {
                    heard = false;
                    Box::pin(self.tick()).await;
                }
            }
            if let Some(departure) = &self.departure {
                // A renewed bond is reported as down, then up: in between, its peer seems gone.
                if inputs.events.is_empty() || Instant::now() >= departure.deadline {
                    Box::pin(self.depart()).await;
                }
                continue;
            }
            let outage = self.watch_for_outages();
            self.update_health(outage);
            if heard {
                // The event may have made periodic work necessary.
                let within = if self.is_about_to_open() { OPENING } else { TICK };
                self.tick_within(within);
            }
        }
    }

    async fn hear(&mut self, inner: WorkerTaskReport) {
        match inner {
            WorkerTaskReport::Changed(changed) => self.changed(*changed).await,
            WorkerTaskReport::Digest { incarnation, mark, digest } => {
                self.digested(incarnation, mark, digest);
            }
            WorkerTaskReport::Leaving(member) => {
                if self.is_member(&member) {
                    self.members.leaving.insert(member);
                    self.look_after_members().await;
                }
            }
            WorkerTaskReport::DepartureAcknowledged(member) => {
                self.departure.iter_mut().for_each(|it| it.acknowledged.extend([member]));
            }
            WorkerTaskReport::HandedOver(result) => self.handed_over(result).await,
            WorkerTaskReport::Died(lives) => self.died(lives).await,
            WorkerTaskReport::RolledBack(member) => self.rolled_back(member).await,
        }
    }

    fn next_wakeup(&self) -> Option<Instant> {
        [self.next_tick, self.formation.next_wakeup(), self.outages.due()]
            .into_iter()
            .flatten()
            .min()
    }

    fn tick_soon(&mut self) {
        self.tick_within(TICK / 10);
    }

    fn tick_within(&mut self, span: Duration) {
        let at = Instant::now() + span;
        self.next_tick = Some(self.next_tick.map_or(at, |next| next.min(at)));
    }

    /// Returns the pause until the next tick, or `None` if nothing can become due without an event.
    fn pause(&self) -> Option<Duration> {
        let has_tickets = !self.core.config().auth().is_empty();
        // A trust zone keeps ticking, so that it cuts a revoked peer off at once.
        let may_rest = || self.core.config().zone.is_none() && self.do_tickets_outlast(REVOCATION);
        match self.wants_ticks() {
            _ if self.is_about_to_open() => Some(OPENING),
            _ if !has_tickets && self.is_settled() => self.strangers.are_waiting().then_some(REST),
            _ if self.is_settled() && may_rest() => Some(REVOCATION),
            _ if !has_tickets && self.is_following() => Some(FOLLOWING),
            // A leader notices soon after its lease that it has lost its quorum.
            true => Some(TICK.min(self.core.config().consensus().lease() / 4)),
            false => Some(REST),
        }
    }

    async fn tick(&mut self) {
        let now = Instant::now();
        if self.next_tick.take_if(|at| *at <= now).is_some() {
            self.look().await;
            self.look_after_members().await;
            self.checkpoint().await;
            self.judge_tickets();
            self.judge_own_tickets().await;
            self.relent();
            self.exchange_marks();
            self.look_for_the_dead();
            self.end_sessions().await;
            let regular = self.pause().map(|pause| self.grid.after(now, pause));
            self.next_tick = self.next_tick.into_iter().chain(regular).min();
        }
        if self.formation.next_wakeup().is_some_and(|wakeup| wakeup <= now) {
            self.tell(Input::Tick).await;
        }
    }

    /// Passes an input to the formation, and executes its effects. The current Raft view goes
    /// first, because it decides which of two rival incarnations survives.
    async fn tell(&mut self, input: Input) {
        let history = self.contest_summary().await;
        self.formation.set_history(history);
        self.formation.set_veto(self.refusals.veto(&self.candidates, self.formation.incarnation()));
        if let Some(running) = self.running.as_ref().filter(|_| !matches!(input, Input::Raft(_))) {
            let view = views::formation_view(running);
            let effects = self.formation.on(Input::Raft(view), Instant::now());
            self.do_all(effects).await;
        }
        let effects = self.formation.on(input, Instant::now());
        self.do_all(effects).await;
    }

    /// Executes effects. They are rare and their future is large, so it is boxed.
    async fn do_all(&mut self, effects: Vec<Effect>) {
        if !effects.is_empty() {
            Box::pin(self.carry_out(effects)).await;
        }
    }

    /// Handles changes to the group's peers in the catalog.
    async fn seek(&mut self, deltas: Vec<PeerDelta>) {
        for delta in deltas {
            match delta {
                PeerDelta::Added(entry) => {
                    self.candidates.insert(*entry.id());
                }
                PeerDelta::Updated(entry) => {
                    self.candidates.insert(*entry.id());
                    // It may have a ticket now.
                    self.bonds.nudge(entry.id());
                }
                PeerDelta::Removed(peer) => {
                    self.candidates.remove(&peer);
                    self.refusals.remove(&peer);
                }
            }
        }
        self.bonds.seek(&self.candidates);
        if self.core.bonds().borrow().iter().any(|bonded| bonded.entry.is_none()) {
            // The missing record of a bonded peer may have arrived.
            self.publish_bonds();
        }
        self.tell(Input::Candidates(self.candidates.clone())).await;
        self.look_for_the_dead();
        // A dead peer may have restarted.
        self.count_the_dead().await;
    }
}

/// Waits until the state of the Raft node changes; never returns without a node.
async fn running_changed(running: &mut Option<ActiveIncarnation>) {
    let Some(running) = running else { return std::future::pending().await };
    tokio::select! {
        Ok(()) = running.view.changed() => {}
        Ok(()) = running.flags.changed() => {}
        Ok(()) = running.callers.changed() => {}
        Ok(()) = running.failed.changed() => {}
        Ok(()) = running.is_current.changed() => {}
        else => std::future::pending().await,
    }
}
