//! Executes the operations requested through a group's handle (leave, enlist, step down, transfer,
//! evict, recover), and the member's departure.

use std::{collections::BTreeMap, time::Duration};

use tokio::{
    sync::oneshot,
    time::{Instant, sleep, timeout},
};

use super::{
    Worker, WorkerExit, WorkerTaskReport,
    context::WorkerContext,
    departure::{DepartingRole, DepartureView, MemberDeparture},
    incarnation::ActiveIncarnation,
    results::{needs_comparison, snapshot_at_stop},
    spec,
    ticks::{OPENING, TICK},
};
use crate::{
    groups::{
        Access,
        commands::{
            notices::encode_status,
            requests::{MemberRequest, encode},
        },
        consensus::{
            autopilot::VotingPreference,
            formation::{Input, RECOVERY, Stage},
            raft::{ChangeError, RaftNode, Role},
        },
        member::{
            condition::MemberCondition,
            state::{MemberState, Operation, OperationRequest},
        },
        replica::format::HoldReason,
        types::{error::OperateError, ids::MemberId, majority::majority},
    },
    schema::declaration::{Declarations, SchemaChoice},
};

/// The time for which a leader's clock is wrong before it steps down. The others may be set alike meanwhile.
const WRONG_CLOCK_DELAY: Duration = Duration::from_secs(2);

impl Worker {
    pub(super) async fn operate(&mut self, (operation, done): OperationRequest) {
        let local = self.cx.core.local();
        let leading = self.raft.active().filter(|active| active.leads());

        // Here and below, the caller may have stopped waiting.
        match (operation, leading.map(|active| active.node().clone())) {
            (Operation::Leave, _) if self.is_needed_on_disk() => {
                let _ = done
                    .send(Err(OperateError::Unsuitable(local, "without it there is no quorum")));
            }
            (Operation::Leave, _) => {
                self.cx.core.set_leaving();
                self.begin_departure(true).set_caller(done);
            }
            (Operation::Withdraw, _) if !self.may_withdraw() => {}
            (Operation::Withdraw, _) => _ = self.begin_departure(true),
            (Operation::Recover, _) => self.recover(done).await,
            (Operation::Upgrade, _) => self.upgrade(done),
            (Operation::AcceptResults, Some(_)) => self.results.accept(&self.cx, done),
            (Operation::Enlist, _) => {
                self.enlist().await;
                let _ = done.send(Ok(()));
            }
            (Operation::StepDown, Some(node)) => {
                let unsuitable = OperateError::Unsuitable(local, "no other voter can lead");
                self.transfer_leadership(node, |_| true, unsuitable, done);
            }
            (Operation::TransferTo(peer), Some(node)) => {
                let unsuitable =
                    OperateError::Unsuitable(peer, "it is no voter that has answered lately");
                self.transfer_leadership(node, |voter| voter.is_of(&peer), unsuitable, done);
            }
            (Operation::Evict(peer), Some(node)) => self.evict(&node, peer, done).await,
            (_, None) => drop(done.send(Err(OperateError::NotLeader))),
        }
    }

    fn upgrade(&mut self, done: oneshot::Sender<Result<(), OperateError>>) {
        let core = self.cx.core.clone();
        if let Some(hold) =
            core.formats().holds().iter().find(|hold| !hold.reason.yields_to_operator())
        {
            let reason = match hold.reason {
                HoldReason::Unreachable => "it votes, and is not connected",
                HoldReason::MigrationFails => "its migration fails; its log says why",
                _ => "it runs other types",
            };
            let _ = done.send(Err(OperateError::Unsuitable(hold.peer, reason)));
            return;
        }

        self.upgrades.request(&self.cx);
        self.cx.core.tasks().spawn("groups.upgrade", async move {
            let mut seen = core.conditions().subscribe();
            let upgraded = timeout(core.limit(), seen.wait_for(|seen| seen.is_upgraded)).await;
            let _ = done.send(upgraded.map(drop).map_err(|_| OperateError::Timeout));
        });
    }

    async fn recover(&mut self, done: oneshot::Sender<Result<(), OperateError>>) {
        self.poll_raft().await;
        if !self.formation.is_recoverable() {
            let reason = match self.raft.active() {
                Some(_) => "its group has a quorum",
                None => "it has no log to go on from",
            };
            let _ = done.send(Err(OperateError::Unsuitable(self.cx.core.local(), reason)));
            return;
        }

        let name = self.cx.name();
        tracing::warn!(group = %self.cx.group(), "{name} is recovered by hand: acknowledged commands that only the missing \
            members hold can be lost, and so can new ones if those members still run; \
            keep them stopped");
        let before = self.raft.active().map(|active| active.id());
        self.drive(Input::Recover).await;

        let core = self.cx.core.clone();
        self.cx.core.tasks().spawn("groups.recover", async move {
            // A follower that has lost its leader counts as online for another lease.
            let is_online = |seen: &MemberCondition| {
                let Some(node) = core.node() else { return false };
                let view = node.current_view();
                seen.serves(Access::Call) && (view.role == Role::Leader || view.is_healthy)
            };
            let is_recovered = async {
                core.conditions().subscribe().wait_for(is_online).await.ok()?;
                let node = core.node()?;
                // A late append from the dead leader also makes a member online, and withdraws the request.
                while Some(node.incarnation()) == before
                    && node.read_index().await.is_none()
                    && core.operate(Operation::Recover).await.is_err()
                {
                    sleep(TICK).await;
                }
                Some(())
            };
            let recovered = timeout(RECOVERY, is_recovered).await.ok().flatten();
            let _ = done.send(recovered.ok_or(OperateError::Timeout));
        });
    }

    /// Returns true if this reader is sure that the group does not need its log. One that has resumed
    /// a writer's log may still vote.
    fn may_withdraw(&self) -> bool {
        let votes = |active: &ActiveIncarnation| {
            active.members().configs.iter().any(|voters| voters.contains(&active.node().me()))
        };

        let has_stored_log = self.persistence.log().is_some() || self.handover.is_retaining();
        !self.cx.core.reader().requires_raft()
            && !self.raft.active().is_some_and(votes)
            && (!has_stored_log || self.cx.core.serves(Access::Call))
    }

    /// Returns true if the other voters that are bonded could not go on without this member's log.
    fn is_needed_on_disk(&self) -> bool {
        if self.persistence.is_on_disk()
            && self.handover.is_retaining()
            && !self.cx.core.is_observer()
        {
            return true;
        }

        let (Some(node), Some(_)) = (self.cx.core.node(), self.persistence.log()) else {
            return false;
        };

        let voters = node.current_view().members.voters.clone();
        let bonded = voters.iter().filter(|voter| self.cx.is_bonded(voter)).count();
        voters.contains(&node.me()) && bonded + 1 < voters.len() && bonded < majority(voters.len())
    }

    /// Turns this observer into a member that may vote and found the group, and announces that.
    async fn enlist(&mut self) {
        self.formation.enlist();
        let session = self.formation.me().session();
        self.cx.bonds.renew(session, false, encode_status(&self.cx.core, self.formation.status()));

        for peer in self.peers.candidates() {
            // Other observers have refused a bond so far.
            self.cx.bonds.nudge(peer);
        }
        self.drive(Input::Tick).await;
    }

    /// Steps down if this leader's clock is so wrong that discovery hides it from its clients.
    pub(super) fn check_own_clock(&mut self) {
        let core = &self.cx.core;
        let Some(active) = self.raft.active().filter(|active| active.leads()) else {
            self.wrong_clock_since = None;
            return;
        };

        let mut skewed = core.clock().report(core).unwrap_or_default().skewed;
        skewed.retain(|_, seconds| {
            seconds.unsigned_abs() > core.discovery().max_time_drift().as_secs()
        });
        if !skewed.contains_key(&core.local()) {
            self.wrong_clock_since = None;
            return;
        }

        if self.wrong_clock_since.get_or_insert_with(Instant::now).elapsed() >= WRONG_CLOCK_DELAY {
            self.wrong_clock_since = None;
            let is_right = |voter: &MemberId| !skewed.keys().any(|peer| voter.is_of(peer));
            // After a failure, a later check tries again.
            self.transfer_leadership(
                active.node().clone(),
                is_right,
                OperateError::Timeout,
                oneshot::channel().0,
            );
        }

        self.ticks.within(WRONG_CLOCK_DELAY);
    }

    /// Transfers leadership to a voter for which `is_eligible` returns true, and sends the result to
    /// `done`. If only one voter qualifies, the transfer succeeds only if that voter becomes
    /// leader.
    pub(super) fn transfer_leadership(
        &self,
        node: RaftNode,
        is_eligible: impl Fn(&MemberId) -> bool,
        unsuitable: OperateError,
        done: oneshot::Sender<Result<(), OperateError>>,
    ) {
        let members = node.view().borrow().members.clone();
        let me = node.me();
        let voters = members.voters.into_iter().filter(|voter| *voter != me && is_eligible(voter));
        let voters = voters.filter(|voter| self.cx.is_bonded(voter));
        let mut voters: BTreeMap<_, _> =
            voters.map(|voter| (voter, self.successor_rank(&voter))).collect();

        let worker = self.cx.reports.clone();
        let limit = self.cx.core.limit();
        let core = self.cx.core.clone();
        let mut seen = core.conditions().subscribe();
        let local = core.local();
        self.cx.core.tasks().spawn("groups.transfer", async move {
            let mut chosen = successor(&node, &voters).await;
            while let Some(to) = chosen
                && !responds(&core, &node, to).await
            {
                voters.remove(&to);
                chosen = successor(&node, &voters).await;
            }

            let result = match chosen {
                Some(to) if voters[&to].is_confirmed => {
                    transfer(&node, to, voters.len() == 1).await
                }
                Some(to) => {
                    // Fails only if the worker has ended.
                    let _ = worker.send(WorkerTaskReport::BuildChange(to)).await;
                    let has_taken_over = |seen: &MemberCondition| {
                        seen.leader.is_some_and(|leader| to.is_of(&leader))
                    };
                    timeout(limit, seen.wait_for(has_taken_over))
                        .await
                        .map(drop)
                        .or(Err(OperateError::Timeout))
                }
                None if node.view().borrow().role != Role::Leader => Err(OperateError::NotLeader),
                None => Err(unsuitable),
            };

            if result.is_ok() {
                // `Group::leader` lags behind the Raft node, and callers read it next.
                let is_named =
                    |seen: &MemberCondition| seen.leader.is_some_and(|leader| leader != local);
                let _ = timeout(node.timing().election_max, seen.wait_for(is_named)).await;
            }

            // The caller may have stopped waiting.
            let _ = done.send(result);
        });
    }

    fn successor_rank(&self, voter: &MemberId) -> SuccessorRank {
        SuccessorRank {
            is_confirmed: !needs_comparison(&self.cx, &self.peers, voter),
            is_willing: self.peers.preference(voter).unwrap_or_default()
                == VotingPreference::Normal,
        }
    }

    /// Begins to leave the group, or to stop as a member that stays in it.
    pub(super) fn begin_departure(&mut self, is_for_good: bool) -> &mut MemberDeparture {
        // Outages are no longer reported, so a report that is due would wake the worker without end.
        self.outages.clear();
        let lease = self.cx.config().consensus().lease();
        let deadline = self.cx.core.shutdown().leave_by();
        self.departure.insert(MemberDeparture::new(is_for_good, deadline, lease, Instant::now()))
    }

    /// Takes the next step of the departure, and ends the worker after the last.
    pub(super) async fn depart(&mut self) {
        let view = self.departure_view();
        let node = self.cx.core.node();
        let now = Instant::now();
        let Some(departure) = &mut self.departure else { return };

        let is_needed = departure.is_needed(&view, now);
        let retry = || self.cx.core.shutdown().has_started() && self.cx.discovery.search().retry();
        if !is_needed && !departure.is_overdue(now) && departure.is_searching(&view, now, retry) {
            return self.ticks.within(OPENING);
        }
        if !is_needed || departure.is_overdue(now) {
            return self.end_departure(&view, is_needed).await;
        }

        if let Some(node) = &node {
            node.silence();
            let term = node.current_view().term;
            if departure.announces((term, view.leader), now) {
                self.announce_departure(node, &view);
            }
            if view.role == DepartingRole::Leader && self.changes.request_leave(node.me()) {
                self.manage_members().await;
            }
        }

        let is_last = view.has_only_copy && view.bonded_voters == 0;
        if is_last && view.reforms && self.formation.is_recoverable() {
            self.drive(Input::Recover).await;
        }

        self.ticks.within(OPENING);
    }

    fn departure_view(&self) -> DepartureView {
        let node = self.cx.core.node();
        let raft = node.as_ref().map(|node| node.current_view().clone()).unwrap_or_default();
        let role = match &node {
            Some(_) if raft.role == Role::Leader => DepartingRole::Leader,
            Some(node) if raft.members.voters.contains(&node.me()) => DepartingRole::Voter,
            Some(node) if raft.members.contains(&node.me()) && !self.cx.core.is_observer() => {
                DepartingRole::Learner
            }
            _ => DepartingRole::Bystander,
        };

        let mut view = DepartureView {
            role,
            strict: spec::strict(self.cx.config()),
            leader: raft.leader.filter(|leader| self.cx.is_bonded(leader)),
            is_in_touch: node.as_ref().is_some_and(|node| node.is_in_touch()),
            voters: raft.members.voters.len(),
            notifies_all: !self.persistence.is_on_disk() && role != DepartingRole::Bystander,
            has_only_copy: !self.persistence.is_on_disk()
                && !self.cx.core.is_observer()
                && (self.handover.is_retaining() || self.cx.core.applied().index().0 > 0),
            reforms: self.formation.reforms_for_spares(),
            ..DepartureView::default()
        };

        for status in self.peers.statuses().values() {
            let votes = raft.members.voters.contains(&status.member);
            if status.observer && !votes || !self.cx.is_bonded(&status.member) {
                continue;
            }

            view.bonded_voters += usize::from(votes);
            if self.changes.is_leaving(&status.member) {
                continue;
            }
            if votes {
                view.staying_voters += 1;
            } else {
                view.spares += 1;
            }

            let is_silent = |own: &MemberDeparture| own.is_silent(&status.member, Instant::now());
            if view.notifies_all
                && !view.is_in_touch
                && self.departure.as_ref().is_some_and(is_silent)
            {
                continue;
            }

            // A leader's learner may still be catching up.
            let is_fellow = status.stage == Stage::Member
                && status.incarnation.is_some_and(|incarnation| self.raft.is_in(incarnation));
            view.has_only_copy &= !(votes || is_fellow && role != DepartingRole::Leader);
        }

        view
    }

    /// Requests this member's removal from the leader. A writer in memory also notifies the other writers, any
    /// of which may lead next or be leaving too.
    fn announce_departure(&self, node: &RaftNode, view: &DepartureView) {
        let request = encode(&(node.incarnation(), MemberRequest::Leave));
        let statuses = self.peers.statuses().values();
        let writers = statuses
            .filter(|status| view.notifies_all && !status.observer)
            .map(|status| status.member);
        let receivers = writers.filter(|writer| Some(*writer) != view.leader).chain(view.leader);

        for bond in receivers.filter_map(|member| self.cx.bonds.member(&member)) {
            let request = request.clone();
            let reports = self.cx.reports.clone();
            let limit = node.timing().election_max;
            self.cx.core.tasks().spawn("groups.departure", async move {
                // After a failure the departure is announced again.
                if bond.request(request, limit).await.is_ok() {
                    drop(
                        reports.send(WorkerTaskReport::DepartureAcknowledged(bond.member())).await,
                    );
                }
            });
        }
    }

    /// Stops the member. `is_cut_short` is true if the group still needs it.
    async fn end_departure(&mut self, view: &DepartureView, is_cut_short: bool) {
        let Some(departure) = self.departure.take() else { return };
        let lost_copy = if departure.loses_state(view) { describe_copy(&self.cx) } else { None };
        warn_of_departure(&self.cx, view, lost_copy, is_cut_short);

        let is_known = departure.is_known(view, self.persistence.log().is_some());
        // A reader that withdraws would later resume a log that is older than its state.
        let is_removed = departure.is_for_good() && (is_known || !self.cx.core.is_leaving());

        // A write that fails ends this worker, perhaps before it has queued the removal.
        if !is_removed && let Some(log) = self.persistence.log() {
            log.flush();
        }
        if let Some(node) = self.cx.core.node() {
            if !is_removed && let Some(store) = self.persistence.store() {
                Box::pin(snapshot_at_stop(&self.cx, &node, store)).await;
            }
            node.shutdown().await;
        }
        self.persistence.close_log(&self.cx, is_removed, self.handover.is_retaining()).await;

        self.exit = Some(WorkerExit::Left);
        departure.finish(is_known);
    }
}

/// Warns of a departure that loses the last copy of the state, or that ends before its time.
fn warn_of_departure(
    cx: &WorkerContext,
    view: &DepartureView,
    lost_copy: Option<String>,
    is_cut_short: bool,
) {
    let group = cx.group();
    let name = cx.name();
    match (lost_copy, is_cut_short) {
        (Some(copy), false) if view.spares > 0 => {
            tracing::warn!(%group, "{name} loses {copy}: a group without its quorum \
            hands nothing over; run `mosaik groups recover` before you stop its last voter")
        }
        (Some(copy), false) => {
            tracing::warn!(%group, "{name} loses {copy}: this node leaves with the \
            only copy in sight, which is in memory; keep it on disk, or start another writer first")
        }
        (Some(copy), true) => {
            tracing::warn!(%group, "{name} loses {copy}: no other writer has taken the \
            only copy over in time; raise --shutdown-timeout")
        }
        (None, true) => {
            tracing::warn!(%group, "{name} is left before the others could take over, and \
            may pause until they notice; raise --shutdown-timeout")
        }
        (None, false) => {}
    }
}

/// Describes the size of this member's state; `None` for a collection without entries.
fn describe_copy(cx: &WorkerContext) -> Option<String> {
    // The entries of a collection that waits for its migration are hidden.
    let collection = match cx.core.collection() {
        Some(collection) if !cx.core.formats().claim().migrates => collection,
        _ => return Some(format!("its state after {} commands", cx.core.applied().index().0)),
    };

    let fields = collection.fields(cx.config().id, &mut Declarations::new(SchemaChoice::None));
    let entries: u64 = fields.iter().map(|field| field.len).sum();
    (entries > 0).then(|| format!("its {entries} entries"))
}

#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct SuccessorRank {
    is_confirmed: bool,
    is_willing: bool,
}

/// Returns the most suitable of these voters that has responded recently. A newly elected leader
/// waits for responses, at most for a lease.
async fn successor(
    node: &RaftNode,
    voters: &BTreeMap<MemberId, SuccessorRank>,
) -> Option<MemberId> {
    let timing = *node.timing();
    loop {
        let progress = node.progress().into_iter();
        let fit = progress.filter(|other| {
            let lately = other.acknowledged.is_some_and(|age| age <= timing.election_max);
            lately && voters.contains_key(&other.member)
        });
        let best = fit.max_by_key(|other| (voters.get(&other.member), other.matched));

        let led_since = node.view().borrow().led_since?;
        if best.is_some() || voters.is_empty() || led_since.elapsed() > timing.election_max {
            return best.map(|other| other.member);
        }
        sleep(timing.heartbeat / 4).await;
    }
}

/// Returns true if a voter still runs. Writes go on during this request, but not during a transfer that
/// waits for a voter which has just stopped.
async fn responds(core: &MemberState, node: &RaftNode, voter: MemberId) -> bool {
    let Some(bond) = core.bond_with(&voter) else { return false };
    let request = encode(&(node.incarnation(), MemberRequest::ScrubProgress));
    bond.request(request, node.timing().election_max).await.is_ok()
}

async fn transfer(node: &RaftNode, to: MemberId, must_be: bool) -> Result<(), OperateError> {
    node.transfer_to(to).await.map_err(|error| match error {
        ChangeError::NotLeader { .. } => OperateError::NotLeader,
        ChangeError::Stopped => OperateError::GroupTerminated,
        ChangeError::Busy | ChangeError::Impossible(_) | ChangeError::Discarded => {
            OperateError::Timeout
        }
    })?;

    let other = must_be && node.view().borrow().leader != Some(to);
    if other { Err(OperateError::Timeout) } else { Ok(()) }
}
