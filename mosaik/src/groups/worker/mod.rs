//! The task that drives a member: it passes events to the formation and the autopilot, and executes
//! their decisions.

mod applier;
mod barred_voters;
mod changes;
mod checkpoints;
mod dead_peers;
mod effects;
mod evictions;
#[cfg(any(test, feature = "fuzzing"))]
pub(crate) mod fuzzing;
mod lifecycle;
mod members;
mod messages;
mod opening;
mod operations;
mod outages;
mod proposer;
mod reads;
mod service;
mod sessions;
mod spec;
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
    time::{Instant, sleep, sleep_until},
};
use tokio_util::sync::CancellationToken;

use self::{
    applier::{IncarnationFlags, SessionOwners},
    checkpoints::Digests,
    dead_peers::{DeadPeerStartTimes, DeadPeerTracker},
    members::{MemberTracker, MembershipChangeResult},
    messages::CheckpointId,
    opening::LocalInitialState,
    proposer::Proposer,
    sessions::OrphanedSessions,
    tickets::OwnRecordWatch,
};
pub(crate) use self::{
    reads::{ReadBarrier, catch_up},
    spec::agreement,
};
use super::{
    autopilot::Autopilot,
    bonds::{BondEvent, BondRegistry, GroupBonds},
    formation::{Effect, Formation, Input},
    grid::TickGrid,
    group::{MemberState, OperationRequest},
    member::{IncarnationId, MemberId},
    meter::Meter,
    outage::OutageWatch,
    raft::{RaftNode, RaftView},
    state::Replica,
};
use crate::{
    clock::Clock,
    discovery::{Discovery, PeerDelta, PeerDeltas},
    id::{Digest, PeerId},
    random::Random,
    telemetry::Meters,
};

/// The tick interval of a group that is not quiet. At each tick the leader checks the membership,
/// and each member updates its status.
const TICK: Duration = Duration::from_millis(250);
/// The tick interval while a leader has not opened its group yet, and while a new member catches
/// up.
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
/// The timeout for each step of a graceful leave, unless the election timeout is longer. Beyond it
/// the others detect the departure by the member's silence.
const FAREWELL: Duration = Duration::from_millis(400);
/// The time that a leaving member allows for its last acknowledgement to reach the leader.
const LAST_WORDS: Duration = Duration::from_millis(50);
/// The pause before retrying to register the group's bonds, or to transfer leadership.
const AGAIN: Duration = Duration::from_millis(10);

/// Creates a replica in the initial state, with nothing applied.
pub(crate) type MakeReplica = Box<dyn Fn() -> Replica + Send + Sync>;

/// The dependencies of a member's worker.
pub(crate) struct WorkerParts {
    pub(crate) core: Arc<MemberState>,
    pub(crate) make_replica: MakeReplica,
    pub(crate) asked: mpsc::Receiver<OperationRequest>,
    pub(crate) bonds: BondRegistry,
    pub(crate) discovery: Discovery,
    pub(crate) clock: Clock,
    pub(crate) grid: TickGrid,
    pub(crate) random: Random,
    pub(crate) telemetry: Meters,
    /// Cancelled to make the member leave gracefully.
    pub(crate) leave: CancellationToken,
    pub(crate) turn: WorkerSuccession,
}

/// Orders the successive workers of one group on this node: each starts when the previous one has
/// ended.
pub(crate) struct WorkerSuccession {
    /// Cancelled when the previous worker has ended.
    pub(crate) earlier: Option<CancellationToken>,
    /// Cancelled by this worker when it ends.
    pub(crate) gone: CancellationToken,
}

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
    /// True once `GroupEvent::Entered` has been emitted.
    entered: bool,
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
    /// The incarnation that this node's client session belongs to.
    session_of: Option<IncarnationId>,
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
    /// The voters for which `GroupEvent::VoterBarred` has been emitted.
    barred_told: BTreeSet<MemberId>,
    /// Barred members whose bonds were closed without `Bonded`, and so need no `Unbonded` event.
    turned_away: BTreeSet<MemberId>,
    inner: mpsc::Sender<WorkerTaskReport>,
    /// `None` while the group is quiet: only an event wakes the worker.
    next_tick: Option<Instant>,
    left: bool,
}

/// A report from one of the member's tasks to its worker.
#[derive(Debug)]
enum WorkerTaskReport {
    /// A membership change has succeeded or failed.
    Changed(Box<MembershipChangeResult>),
    /// A checkpoint's digest.
    Digest { incarnation: IncarnationId, mark: CheckpointId, digest: Digest },
    /// A member has announced that it leaves.
    Leaving(MemberId),
    /// Nodes that have died on this machine.
    Died(DeadPeerStartTimes),
}

/// The worker's input channels, apart from those of its Raft node.
struct GroupWorkerInputs {
    events: mpsc::Receiver<BondEvent>,
    peers: PeerDeltas,
    asked: mpsc::Receiver<OperationRequest>,
    inner: mpsc::Receiver<WorkerTaskReport>,
    leave: CancellationToken,
}

/// Runs a member until it leaves or its node ends.
pub(crate) async fn run(parts: WorkerParts) {
    let core = parts.core.clone();
    // Signals the end of this worker last, even after a panic.
    let _gone = parts.turn.gone.clone().drop_guard();
    let ended = core.tasks().token().clone();
    ended.run_until_cancelled(Box::pin(serve(parts))).await;
    core.set_node(None);
    core.queue().end();
    core.seen().send_replace(super::group::LeaderStatus::default());
    // A removal cannot make the record too large. If the node has joined again meanwhile, the new
    // worker starts after this, and announces the group itself.
    let _ = core.discovery().remove_group(*core.config().group_id());
    core.tasks().cancel();
}

async fn serve(parts: WorkerParts) {
    let WorkerParts { core, make_replica, asked, bonds, discovery, clock, random, .. } = parts;
    let (grid, telemetry, leave) = (parts.grid, parts.telemetry, parts.leave);
    if let Some(earlier) = parts.turn.earlier {
        earlier.cancelled().await;
        announce(&core);
    }
    let me = MemberId::new(&core.local(), u64::from_le_bytes(random.bytes()));
    let mut formation = Formation::new(
        spec::formation(&core, &clock),
        core.local(),
        me,
        random.bytes(),
        Instant::now(),
    );
    let status = messages::encode(&formation.status());
    let (inner_told, inner) = mpsc::channel(INNER);
    let callers = watch::Sender::default();
    let (bonds, events) = loop {
        let handler =
            service::handler(core.clone(), clock.clone(), callers.subscribe(), inner_told.clone());
        let spec = spec::bonds(&core, &discovery, me.session(), status.clone(), handler);
        match bonds.join(spec) {
            Ok(joined) => break joined,
            // An earlier worker of this group has panicked, and its tasks have not ended yet.
            Err(_) => sleep(AGAIN).await,
        }
    };
    // Sampled until this member ends.
    let meter = Arc::new(Meter { core: core.clone(), traffic: bonds.traffic() });
    telemetry.add(meter.clone());
    let proposer = Proposer { core: core.clone(), clock: clock.clone() };
    core.tasks().spawn("groups.proposer", proposer.run());
    let peers = discovery.group_peers(*core.config().group_id());
    let begin = formation.on(Input::Tick, Instant::now());
    let mut worker = Worker {
        autopilot: Autopilot::new(spec::autopilot(core.config())),
        members: MemberTracker::new(inner_told.clone()),
        core,
        make_replica,
        bonds,
        discovery,
        clock,
        grid,
        random,
        formation,
        running: None,
        session_of: None,
        left_waiting: BTreeSet::new(),
        candidates: BTreeSet::new(),
        callers,
        digests: Digests::default(),
        strangers: OrphanedSessions::default(),
        leader_without_ticket: None,
        unclear: BTreeMap::new(),
        quorum_lost_since: None,
        tickets_expired: false,
        outages: OutageWatch::default(),
        deaths: DeadPeerTracker::default(),
        barred_told: BTreeSet::new(),
        turned_away: BTreeSet::new(),
        inner: inner_told,
        next_tick: Some(Instant::now()),
        left: false,
    };
    worker.do_all(begin).await;
    worker.run(GroupWorkerInputs { events, peers, asked, inner, leave }).await;
    drop(meter);
}

/// Adds the group to this node's record again, after the previous worker has removed it.
fn announce(core: &MemberState) {
    let group = *core.config().group_id();
    if let Err(error) = core.discovery().add_group(group) {
        tracing::error!(group = %group.fmt_short(), %error, "a group cannot be announced: peers will not find this node");
    }
}

impl Worker {
    async fn run(&mut self, mut inputs: GroupWorkerInputs) {
        let leave = inputs.leave.clone();
        let mut applied = self.core.applied_watch().subscribe();
        let mut own_record = OwnRecordWatch::new(&self.core);
        while !self.left {
            let is_resting = self.members.is_leading()
                && self.next_tick.is_none_or(|at| at > Instant::now() + TICK);
            let next_wakeup = self.next_wakeup();
            let mut heard = true;
            tokio::select! {
                // Fixed priority: bond events are handled in order, ahead of the inputs below.
                biased;
                () = leave.cancelled() => {
                    // No caller waits for the result.
                    Box::pin(self.farewell()).await;
                    return;
                }
                Some(event) = inputs.events.recv() => Box::pin(self.heard(event)).await,
                Some(deltas) = inputs.peers.next() => Box::pin(self.seek(deltas)).await,
                Some(asked) = inputs.asked.recv() => Box::pin(self.operate(asked)).await,
                Some(inner) = inputs.inner.recv() => Box::pin(self.hear(inner)).await,
                () = running_changed(&mut self.running) => Box::pin(self.look()).await,
                // Commands make a checkpoint and a new status due.
                Ok(()) = applied.changed(), if is_resting => {}
                Some(()) = own_record.changed() => {}
                Some(()) = OptionFuture::from(next_wakeup.map(sleep_until)) => {
                    heard = false;
                    Box::pin(self.tick()).await;
                }
            }
            self.watch_for_outages();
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
            WorkerTaskReport::Died(lives) => self.died(lives).await,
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
        match self.wants_ticks() {
            _ if self.is_about_to_open() => Some(OPENING),
            _ if !has_tickets && self.is_settled() => self.strangers.are_waiting().then_some(REST),
            _ if self.is_settled() && self.do_tickets_outlast(REVOCATION) => Some(REVOCATION),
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
            self.relent();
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
    /// first, because of two rival incarnations the one with more commands survives.
    async fn tell(&mut self, input: Input) {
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
        else => std::future::pending().await,
    }
}
