//! The maintenance task of a Raft node: publishes its view, starts elections, makes snapshots, purges
//! the log, and detects when openraft stops or the state machine stalls.

use std::{sync::Arc, time::Duration};

use futures::{
    FutureExt,
    future::{BoxFuture, OptionFuture},
};
use openraft::{
    ServerState, alias::WatchReceiverOf, async_runtime::WatchReceiver, metrics::RaftServerMetrics,
};
use tokio::{
    sync::{mpsc, watch},
    time::{Instant, sleep, sleep_until, timeout},
};

use super::{
    contact::Contact,
    limits::{RaftLimits, Timing},
    log::{PurgePlan, RaftLog},
    node::Raft,
    shutdown::RaftShutdown,
    snapshot::{
        Draft, LatestSnapshot, RaftSnapshot, SnapshotCause, SnapshotError, SnapshotPurpose,
    },
    stall::StallDetector,
    type_config::{EntryData, EntryId, Types, Vote},
    view::{AppliedPosition, RaftView, Role},
    wire::Wire,
};
use crate::{
    groups::{
        replica::state::LogPayload,
        types::{ids::MemberId, log_end::LogEndTracker},
    },
    system::{random::Random, tasks::Tasks},
};

/// The longest wait for openraft to register a snapshot, which queues behind entries to apply.
/// After it, the purge is left to the next snapshot.
const SNAPSHOT_KNOWN: Duration = Duration::from_secs(10);
/// The interval at which a purge is tried again while a member needs the entries.
const PURGE_RETRY: Duration = Duration::from_secs(1);

/// Members take this many turns to make a large snapshot, so those that are busy with one are a minority.
const SNAPSHOT_TURNS: usize = 3;
/// A turn lasts for this time per MiB of the previous snapshot, up to [`MAX_TURN`].
const TURN_PER_MIB: Duration = Duration::from_millis(10);
const MAX_TURN: Duration = Duration::from_secs(2);

/// The time at which a member stands for election.
#[derive(Clone, Copy, PartialEq, Eq)]
enum ElectionPlan {
    Never,
    /// At this time, if the leader stays silent.
    At(Instant),
    /// At once, and then whenever openraft's timer expires.
    Due,
    /// Whenever openraft's timer expires.
    Retry,
    /// Like `Due`, without a pre-vote: the only voter need not wait for the member that it has voted for.
    Alone,
}

impl ElectionPlan {
    fn uses_timer(self) -> bool {
        matches!(self, Self::Due | Self::Retry | Self::Alone)
    }
}

pub(super) struct MaintenanceTask {
    pub(super) me: MemberId,
    pub(super) raft: Raft,
    pub(super) log: RaftLog,
    pub(super) current: LatestSnapshot,
    pub(super) limits: RaftLimits,
    pub(super) timing: Timing,
    pub(super) contact: Arc<Contact>,
    pub(super) wire: Arc<dyn Wire>,
    /// The number of election timeouts that this member waits before it stands for election.
    pub(super) election_factor: u32,
    pub(super) random: Random,
    pub(super) view: watch::Sender<RaftView>,
    pub(super) applied: watch::Receiver<AppliedPosition>,
    pub(super) failed: watch::Sender<Option<String>>,
    pub(super) tasks: Tasks,
    pub(super) ending: RaftShutdown,
}

impl MaintenanceTask {
    pub(super) async fn run(
        self,
        mut snapshots: mpsc::Receiver<SnapshotCause>,
        mut appended: watch::Receiver<LogEndTracker>,
        mut stall: StallDetector,
    ) {
        let token = self.tasks.token().clone();
        let mut metrics = self.raft.server_metrics();
        let mut published: Option<ViewSource> = None;
        let mut snapshotting: Option<BoxFuture<'_, Option<PurgePlan>>> = None;
        let mut delayed_purge: Option<(PurgePlan, Instant)> = None;
        let mut election_delay = self.draw_election_delay();
        let mut plan = ElectionPlan::Never;
        let mut damage = self.log.disk().map(|disk| disk.damage());

        loop {
            let before = std::mem::replace(&mut plan, self.plan_election(election_delay));
            if matches!(plan, ElectionPlan::Due | ElectionPlan::Alone) && before != plan {
                // Openraft's timer would wait a whole election timeout beyond the lease. This fails
                // only when the core has stopped, which the metrics branch detects.
                let _ = Box::pin(self.raft.trigger().elect(plan == ElectionPlan::Due)).await;
            }
            if plan.uses_timer() != before.uses_timer() {
                self.raft.runtime_config().elect(plan.uses_timer());
            }

            let due = if let ElectionPlan::At(due) = plan { Some(due) } else { None };
            tokio::select! {
                () = token.cancelled() => break,
                source = next_source(&mut metrics, published) => {
                    published = source;
                    if source.is_none() {
                        // A requested shutdown is not a failure.
                        if !token.is_cancelled() {
                            self.fail("the consensus core has stopped");
                        }
                        break;
                    }
                    self.publish();
                    election_delay = self.draw_election_delay();
                }
                () = self.contact.changed.notified() => {
                    self.publish();
                    if self.contact.has_refusals(&self.view.borrow()) {
                        // It fails only when the core has stopped, which the metrics branch
                        // detects.
                        let _ = Box::pin(self.raft.trigger().heartbeat()).await;
                    }
                }
                () = sleep_until(due.unwrap_or_else(Instant::now)), if due.is_some() => {}
                Ok(()) = appended.changed(), if stall.due().is_none() => self.check_stall(&mut stall),
                Some(()) = OptionFuture::from(stall.due().map(sleep_until)) => self.check_stall(&mut stall),
                Some(cause) = snapshots.recv(), if snapshotting.is_none() => {
                    snapshotting = Some(Box::pin(self.make_snapshot(cause)));
                }
                Some(Ok(())) = OptionFuture::from(damage.as_mut().map(watch::Receiver::changed)), if snapshotting.is_none() && delayed_purge.is_none_or(|(_, at)| at > Instant::now()) => {
                    snapshotting = Some(Box::pin(self.replace_damaged_files().map(|_| None)));
                }
                Some(plan) = OptionFuture::from(snapshotting.as_mut()) => {
                    snapshotting = None;
                    delayed_purge = plan.map(|plan| (plan, Instant::now())).or(delayed_purge);
                }
                Some(plan) = purge_due(delayed_purge) => {
                    delayed_purge = Box::pin(self.purge(plan)).await;
                }
            }
        }

        drop(snapshotting);
        Box::pin(self.ending.end(&self.raft)).await;
        self.view.send_modify(|view| view.role = Role::Stopped);
        self.wire.view_changed();
    }

    fn check_stall(&self, stall: &mut StallDetector) {
        let has_unapplied = self.applied.borrow().entry < self.log.last_entry();
        let is_stalled = stall.check(has_unapplied, Instant::now());
        if self.contact.set_stalled(is_stalled) {
            if is_stalled && stall.waits_for_memory() {
                tracing::error!(
                    "the member is offline while its commands wait for a snapshot or a digest to free \
                    memory; give the process more memory"
                );
            } else if is_stalled {
                let limit = self.timing.stall_limit();
                tracing::error!(
                    ?limit,
                    "`apply` has not returned, and the member is offline until it does; \
                    move slow or blocking work out of the state machine, its queries and `read`"
                );
            }
            self.publish();
        }
    }

    /// Draws the time without contact to the leader after which this member stands for election.
    fn draw_election_delay(&self) -> Duration {
        self.timing.election_delay(self.election_factor, self.random.below(1000) as f64 / 1000.0)
    }

    fn plan_election(&self, election_delay: Duration) -> ElectionPlan {
        let view = self.view.borrow();
        match view.role {
            Role::Leader | Role::Stopped => ElectionPlan::Never,
            _ if view.is_stalled => ElectionPlan::Never,
            Role::Candidate => ElectionPlan::Retry,
            _ if view.members.is_quorum(|voter| *voter == self.me) => match self.log.vote() {
                Some(vote)
                    if vote.leader_id.voted_for != self.me
                        && !(view.changing && view.is_healthy) =>
                {
                    ElectionPlan::Alone
                }
                _ => ElectionPlan::Retry,
            },
            _ if view.is_healthy => ElectionPlan::Never,
            _ => match self.contact.end_promise_after(election_delay) {
                // Without a leader an election is under way, which this member must not overrule.
                Ok(()) if view.leader.is_none() => ElectionPlan::Retry,
                Ok(()) => ElectionPlan::Due,
                Err(due) => ElectionPlan::At(due),
            },
        }
    }

    /// Records the cause of a failure, unless the state machine has recorded one.
    fn fail(&self, why: &str) {
        self.failed.send_if_modified(|failed| {
            let first = failed.is_none();
            failed.get_or_insert_with(|| why.to_owned());
            first
        });
    }

    pub(super) fn publish(&self) {
        let metrics = self.raft.server_metrics();
        let mut view = RaftView::new(&metrics.borrow_watched(), &self.view.borrow());
        view.is_stalled = self.contact.is_stalled();
        view.is_healthy = self.contact.is_healthy(&view, Instant::now());
        self.contact.forget_former_members(&view);

        if *self.view.borrow() != view {
            self.view.send_replace(view);
            self.wire.view_changed();
        }
    }

    /// Returns `None` if the core has stopped.
    async fn replace_damaged_files(&self) -> Option<()> {
        let needs_entry = self.raft.with_state_machine(|machine| {
            Box::pin(std::future::ready(machine.replace_damaged_files()))
        });
        if needs_entry.await.ok()? {
            // Replicas skip it. A follower refuses it, and waits for its leader's next entry.
            let blank = EntryData::new(LogPayload::results(&[]));
            self.raft.client_write_ff(blank, None).await.ok()?;
        }
        Some(())
    }

    /// Returns the purge that is left to do.
    async fn make_snapshot(&self, cause: SnapshotCause) -> Option<PurgePlan> {
        let is_for_long_log = matches!(cause, SnapshotCause::LongLog);
        if is_for_long_log {
            self.wait_for_turn().await;
        }

        let draft = self.raft.with_state_machine(move |machine| {
            Box::pin(std::future::ready(machine.take_draft(is_for_long_log)))
        });
        let draft = draft.await.ok()??;
        let is_replaced = draft.is_replaced;
        let (last, length) = self.take_snapshot(draft).await?;
        let SnapshotCause::Newcomer(_waiting) = cause else {
            return self.log.plan_purge(last.index, length, &self.limits, is_replaced, false);
        };

        let can_be_sent = length as u64 <= self.limits.sent_snapshot;
        let plan =
            self.log.plan_purge(last.index, length, &self.limits, is_replaced, can_be_sent)?;
        self.purge(plan).await.map(|(rest, _)| rest)
    }

    /// All members find the log too long at the same entry. If they all wrote a large state at once, no
    /// majority would be quick to commit.
    async fn wait_for_turn(&self) {
        let rank = self.view.borrow().members.iter().position(|member| *member == self.me);
        let turn = rank.unwrap_or_default() % SNAPSHOT_TURNS;
        let mib = u32::try_from(self.current.len() >> 20).unwrap_or(u32::MAX);

        let delay = MAX_TURN.min(TURN_PER_MIB * mib) * turn as u32;
        if !delay.is_zero() {
            sleep(delay).await;
        }
    }

    /// Encodes and stores a snapshot, and passes it to openraft. Returns its last entry and its size.
    async fn take_snapshot(&self, draft: Draft) -> Option<(EntryId, usize)> {
        let snapshot = match self.store_snapshot(draft).await {
            Ok(snapshot) => snapshot,
            Err(SnapshotError::State(error)) => {
                tracing::error!(
                    %error,
                    "cannot snapshot a group's state; its log keeps growing; fix the value that \
                     cannot be encoded or read back"
                );
                return None;
            }
            Err(SnapshotError::Storage(error)) if !self.tasks.token().is_cancelled() => {
                tracing::error!(
                    %error,
                    "cannot snapshot a group's state; its log keeps growing; free space, or \
                     repair the disk"
                );
                return None;
            }
            Err(_) => return None,
        };

        let length = snapshot.snapshot.bytes.len();
        let limit = self.limits.sent_snapshot;
        if length as u64 > limit {
            tracing::error!(
                length,
                limit,
                "a group's state is too large to be sent: nobody new can be taken in, and no \
                 member that falls behind can catch up; raise `state_limit` on the members that are to receive it"
            );
        }

        let last = snapshot.meta.last_log_id?;
        self.current.offer(snapshot);
        self.raft.trigger().snapshot().await.ok()?;
        let mut known = self.raft.watch_snapshot_progress();
        let is_known =
            matches!(timeout(SNAPSHOT_KNOWN, known.wait_until_ge(&Some(last))).await, Ok(Ok(_)));
        is_known.then_some((last, length))
    }

    async fn store_snapshot(&self, draft: Draft) -> Result<RaftSnapshot, SnapshotError> {
        let provenance = draft.provenance.clone();
        let mut snapshot =
            draft.encode(SnapshotPurpose::Compaction, &self.log, &self.tasks).await?;
        self.log.save_snapshot(&mut snapshot, provenance).await?;
        Ok(snapshot)
    }

    /// Purges as much of the plan as no member needs. Returns the time to try again for the rest.
    async fn purge(&self, plan: PurgePlan) -> Option<(PurgePlan, Instant)> {
        let plan = plan.at(Instant::now());
        let first = self.first_needed(&plan).unwrap_or(u64::MAX).min(plan.target);
        if self.log.give_up_before(first) {
            self.raft.trigger().purge_log(first - 1).await.ok()?;
        }

        let retry = (first < plan.target).then(|| Instant::now() + PURGE_RETRY);
        Some((plan, retry.or(plan.expiry.map(|(due, _)| due))?))
    }

    /// At a leader: returns the first entry that a member needs within the limits of the plan.
    fn first_needed(&self, plan: &PurgePlan) -> Option<u64> {
        let view = self.view.borrow();
        if view.role != Role::Leader {
            return None;
        }

        let kept = self.log.first_kept();
        let others = view.members.iter().filter(|member| **member != self.me);
        let needed = others.filter_map(|member| {
            let follower = self.contact.follower(view.term.0, member);
            let next = follower.matched.max(follower.snapshot).map_or(kept, |index| index + 1);
            let responds =
                follower.responded.is_some_and(|at| at.elapsed() < self.limits.snapshot_progress);
            let limit = if responds { plan.for_responsive } else { plan.for_silent };
            (next >= limit.max(kept)).then_some(next)
        });
        needed.min()
    }
}

/// Waits until a purge is due. Returns `None` at once if there is none.
async fn purge_due(purge: Option<(PurgePlan, Instant)>) -> Option<PurgePlan> {
    let (plan, at) = purge?;
    if at > Instant::now() {
        sleep_until(at).await;
    }
    Some(plan)
}

/// The parts of openraft's metrics that make a view: role, vote, leader, and both memberships.
type ViewSource = (ServerState, Vote, Option<MemberId>, [Option<EntryId>; 2]);

/// Waits until the view has to change, while the metrics change with each append. Returns `None` once the
/// core has stopped. Cancel safe.
async fn next_source(
    metrics: &mut WatchReceiverOf<Types, RaftServerMetrics<Types>>,
    known: Option<ViewSource>,
) -> Option<ViewSource> {
    loop {
        metrics.changed().await.ok()?;
        let now = metrics.borrow_watched();
        let memberships = [&now.membership_config, &now.committed_membership_config]
            .map(|stored| *stored.log_id());
        let source = Some((now.state, now.vote, now.current_leader, memberships));
        if source != known {
            return source;
        }
    }
}
