//! One rollout from its start to its verdict.

use std::{collections::BTreeSet, time::Duration};

use mosaik::{
    Network,
    futures::FutureExt,
    groups::{ConsensusConfig, FailureCause, GroupKey, OnRivals, Quorum, Upgrade},
    testing::{DiskFaults, Faults, Simulation},
};
use tokio::time::{Instant, sleep};

use super::{
    super::{
        Outcome,
        clients::{ClientLoad, Clients, JournalMember, Shared},
        oracle::Place,
    },
    plan::{UpgradePlan, UpgradeStep},
    versions::{TypeChange, with_version},
};
use crate::campaign::fault::Fault;

/// The time allowed for a step, from the end of the last fault.
const STEP_LIMIT: Duration = Duration::from_secs(45);
/// The time without a quorum after which an elastic group reforms.
const REFORM_AFTER: Duration = Duration::from_secs(3);
/// The longest wait of a client in a rollout without faults.
const WAIT_LIMIT: Duration = Duration::from_secs(1);
const POLL_INTERVAL: Duration = Duration::from_millis(20);
const LOAD: ClientLoad = ClientLoad { clients: 1, readers: 0, pause: Duration::from_millis(300) };
/// The id of the client that probes whether a member serves.
const PROBE: u32 = 200;

/// A step has failed, and the oracle has the finding.
struct StepFailure;

struct RolloutMember {
    clients: Box<dyn JournalMember>,
    place: Place,
    is_new: bool,
}

struct Rollout {
    nodes: Vec<Network>,
    members: Vec<RolloutMember>,
    plan: UpgradePlan,
    shared: Shared,
    begun: Instant,
    done: Vec<(Duration, Fault)>,
    /// The faults of the network that are still to come.
    scheduled: Vec<(Instant, Fault)>,
    /// True once the group may have gone on without one of its nodes.
    may_be_split: bool,
    /// True once a node has started without a log while it may have been cut off. It then founds a group
    /// in its own types, whose calls the older types may not hold.
    may_have_twin: bool,
    /// True while a node leaves, after which a group in memory does not wait for it.
    is_leaving: bool,
    is_switch_requested: bool,
    /// True once a member has reported the switch. From then on the rollout only goes forwards.
    has_switched: bool,
}

pub async fn run(simulation: Simulation, seed: u64, plan: UpgradePlan) -> Outcome {
    let nodes = match plan.has_disks {
        true => simulation.nodes_with_disks(plan.nodes).await,
        false => simulation.nodes(plan.nodes).await,
    };
    let shared = Shared::new(seed, true, true);
    shared.oracle().requires_reports = true;
    let mut rollout = Rollout {
        nodes,
        members: Vec::new(),
        plan,
        shared,
        begun: Instant::now(),
        done: Vec::new(),
        scheduled: Vec::new(),
        may_be_split: false,
        may_have_twin: false,
        is_leaving: false,
        is_switch_requested: false,
        has_switched: false,
    };
    let healed = rollout.play().await;
    let mut oracle = std::mem::take(&mut *rollout.shared.oracle());
    if healed.is_ok() {
        oracle.check_final_state(&rollout.members[0].clients.entries());
    }
    if oracle.longest_wait > WAIT_LIMIT {
        oracle.found(format!("a client of a ready node waited {:?}", oracle.longest_wait));
    }
    let UpgradePlan { on_rivals, change, .. } = rollout.plan;
    let replays_all = on_rivals == OnRivals::Replay && change != TypeChange::Migrate;
    if oracle.lost > 0 && replays_all && !rollout.may_have_twin {
        oracle.found(format!(
            "{} commands were dropped, although a switch keeps the journal",
            oracle.lost
        ));
    }
    Outcome {
        done: rollout.done,
        switched: rollout.has_switched,
        healed: healed.unwrap_or_default(),
        ..Outcome::new(oracle, &simulation)
    }
}

impl Rollout {
    /// Returns the time that the group took to be well after the last fault.
    async fn play(&mut self) -> Result<Duration, StepFailure> {
        self.shared.set_busy(false);
        self.members =
            (0..self.plan.nodes).map(|node| self.open(Place { node, run: 0 }, false)).collect();
        self.until(|it| it.unready().or_else(|| it.apart())).await?;
        // Elastic nodes that start together become voters one by one.
        self.pause(Duration::from_secs(2)).await;
        self.shared.set_busy(true);
        self.pause(LOAD.pause).await;
        for step in self.plan.steps.clone() {
            tracing::info!(?step, "step");
            self.execute(step).await?;
        }
        self.until(|it| it.scheduled.first().map(|(_, fault)| format!("{fault:?} is due"))).await?;
        let begun = Instant::now();
        self.finish().await.map(|()| begun.elapsed())
    }

    async fn execute(&mut self, step: UpgradeStep) -> Result<(), StepFailure> {
        match step {
            UpgradeStep::Deploy { node, is_new, is_killed } => {
                self.shared.oracle().serving.remove(&self.members[node].place);
                if !is_killed {
                    self.is_leaving = is_new && !self.plan.has_disks;
                    self.nodes[node].clone().shutdown().await;
                }
                self.restart(node, is_new).await;
            }
            UpgradeStep::Kill { after, nodes } => {
                self.pause(after).await;
                for node in nodes.iter().filter(|_| self.plan.has_disks) {
                    self.nodes.cut_power(*node);
                }
                for node in nodes {
                    self.restart(node, self.members[node].is_new).await;
                }
            }
            UpgradeStep::Disturb { after, fault, lasts } => {
                // One fault at a time, since its end heals all.
                let from = self.scheduled.last().map_or(Instant::now(), |(at, _)| *at) + after;
                let ends = [Fault::Heal, Fault::good_links()].map(|end| (from + lasts, end));
                self.scheduled.extend([(from, fault)].into_iter().chain(ends));
                return Ok(());
            }
            UpgradeStep::Switch => {
                self.pause(Duration::from_secs(2)).await;
                return self.request_switch().await;
            }
        }
        self.until(Self::unready).await?;
        // The clients of a mixed group get some work done.
        self.pause(LOAD.pause).await;
        self.until(Self::unready).await
    }

    fn open(&self, place: Place, is_new: bool) -> RolloutMember {
        let UpgradePlan { change, quorum, on_rivals, snapshot_every, .. } = self.plan;
        let is_held = is_new && change == TypeChange::ByHand;
        // Heartbeats are most of a run's cost, so they keep their default.
        let consensus = ConsensusConfig::builder()
            .with_bootstrap_delay(Duration::from_millis(200))
            .with_stabilization(Duration::from_millis(500))
            .with_reform_after(REFORM_AFTER);
        let consensus = consensus.build().expect("the timing is valid");
        let group = (self.nodes[place.node].groups().with_key(GroupKey::from_secret("upgrades")))
            .with_quorum(quorum)
            .on_rivals(on_rivals)
            .with_consensus_config(consensus)
            .with_upgrade(if is_held { Upgrade::ByHand } else { Upgrade::Automatic })
            .snapshot_every(snapshot_every);
        let clients = with_version!(is_new.then_some(change), |Machine| {
            let group = group.with_state_machine(Machine::default()).join();
            Box::new(Clients::start(group, place, LOAD, &self.shared)) as Box<dyn JournalMember>
        });
        RolloutMember { clients, place, is_new }
    }

    async fn restart(&mut self, node: usize, is_new: bool) {
        self.note_switch();
        self.is_leaving = false;
        self.may_have_twin |= !self.plan.has_disks && !self.scheduled.is_empty();
        tracing::info!(node, id = %self.nodes[node].local().id().fmt_short(), is_new, "restart");
        self.done.push((self.begun.elapsed(), Fault::Restart(node)));
        let place = self.members[node].place;
        self.nodes.crash(node);
        self.shared.oracle().crashed(place);
        self.record_lost_half(node);
        self.nodes.restart(node).await;
        self.members[node] =
            self.open(Place { node, run: place.run + 1 }, is_new || self.has_switched);
    }

    /// Records the loss of the commands that only a stopped node held, in its memory.
    fn record_lost_half(&self, node: usize) {
        if self.plan.has_disks || !self.shared.oracle().has_reformed {
            return;
        }
        let others = self
            .members
            .iter()
            .filter(|it| it.place.node != node && it.clients.failure().is_none());
        let kept = BTreeSet::from_iter(others.flat_map(|it| it.clients.entries()));
        let mut entries = self.members[node].clients.entries();
        entries.retain(|entry| !kept.contains(entry));
        self.shared.oracle().gone(&entries);
    }

    /// Repeats an operator's request for the switch until it succeeds.
    async fn request_switch(&mut self) -> Result<(), StepFailure> {
        self.is_switch_requested = true;
        let deadline = self.deadline();
        while let Err(error) = self.members[0].clients.upgrade().await {
            if Instant::now() > deadline {
                return Err(self.fail(format!("the switch is refused: {error}")));
            }
            self.pause(LOAD.pause).await;
        }
        Ok(())
    }

    /// Waits until all members serve, work in their own types, and are equal.
    async fn finish(&mut self) -> Result<(), StepFailure> {
        self.until(|it| it.unready().or_else(|| it.apart())).await?;
        // A half may have switched, or founded the group anew, while it was cut off.
        while let Some(node) = self.members.iter().position(|it| self.has_switched && !it.is_new) {
            self.execute(UpgradeStep::Deploy { node, is_new: true, is_killed: false }).await?;
        }
        if self.plan.change == TypeChange::ByHand && self.has_switched {
            self.request_switch().await?;
        }
        self.until(Self::outdated).await?;
        self.pause(LOAD.pause).await;
        self.shared.set_busy(false);
        self.until(|it| it.shared.is_asking().then(|| "a client waits for a response".into()))
            .await?;
        for node in 0..self.nodes.len() {
            if !self.members[node].clients.probe(PROBE).await {
                return Err(self.fail(format!("node {node} does not serve")));
            }
        }
        // The leader logs a checkpoint, at which the members compare their states.
        self.pause(Duration::from_millis(1_200)).await;
        self.until(|it| it.apart().or_else(|| it.unequal())).await
    }

    fn deadline(&self) -> Instant {
        self.scheduled.last().map_or(Instant::now(), |(at, _)| *at) + STEP_LIMIT
    }

    async fn pause(&mut self, span: Duration) {
        let end = Instant::now() + span;
        while Instant::now() < end {
            self.poll(POLL_INTERVAL.min(end - Instant::now())).await;
        }
    }

    async fn until(&mut self, complaint: fn(&Self) -> Option<String>) -> Result<(), StepFailure> {
        let deadline = self.deadline();
        while let Some(complaint) = complaint(self) {
            self.replace_ended().await?;
            if Instant::now() > deadline {
                return Err(self.fail(format!("after {STEP_LIMIT:?}: {complaint}")));
            }
            self.poll(POLL_INTERVAL).await;
        }
        Ok(())
    }

    /// Applies the faults that are due, and lets time pass.
    async fn poll(&mut self, span: Duration) {
        for (_, fault) in
            Vec::from_iter(self.scheduled.extract_if(.., |(at, _)| *at <= Instant::now()))
        {
            tracing::info!(?fault, "fault");
            self.done.push((self.begun.elapsed(), fault.clone()));
            // A switch waits for all voters, but of four nodes one does not vote, and a silent voter in
            // memory is removed.
            let UpgradePlan { nodes, quorum, has_disks, .. } = self.plan;
            self.may_be_split |= nodes == 4 || !has_disks && quorum == Quorum::Elastic;
            // A node that starts while it is cut off founds a group, and reports no reforming.
            self.shared.oracle().has_reformed |= quorum == Quorum::Elastic;
            fault.disturb(&self.nodes);
        }
        sleep(span).await;
        self.note_switch();
        for (node, member) in self.nodes.iter().zip(&self.members).filter(|_| self.plan.is_calm) {
            // The new nodes of a migration are ready before they serve.
            let serves = self.plan.change != TypeChange::Migrate || member.clients.is_upgraded();
            if serves && node.readiness().is_ready() {
                self.shared.oracle().serving.insert(member.place);
            }
        }
    }

    /// Checks the first switch: no member may have been left behind by it.
    fn note_switch(&mut self) {
        let is_upgraded = |it: &RolloutMember| it.is_new && it.clients.is_upgraded();
        if self.has_switched || !self.members.iter().any(is_upgraded) {
            return;
        }
        self.has_switched = true;
        let new = self.members.iter().filter(|it| it.is_new).count() + usize::from(self.is_leaving);
        let is_due = match self.plan.change {
            TypeChange::Migrate => new >= self.plan.nodes.div_ceil(2),
            TypeChange::ByHand => self.is_switch_requested,
            _ => new >= self.plan.nodes,
        };
        if !is_due && !self.may_be_split {
            self.fail(format!("the group has switched early, with {new} new nodes"));
        }
    }

    /// Gives the new program to the old members that a switch has ended. No other member may end.
    async fn replace_ended(&mut self) -> Result<(), StepFailure> {
        for node in 0..self.nodes.len() {
            let RolloutMember { clients, is_new, .. } = &self.members[node];
            let is_left_behind = self.has_switched && !is_new;
            match clients.failure() {
                Some(it)
                    if is_left_behind
                        && matches!(
                            it.cause(),
                            FailureCause::Declaration(_) | FailureCause::Storage(_)
                        ) => {}
                Some(failure) => return Err(self.fail(format!("node {node} has ended: {failure}"))),
                // A node that does not hold the group's types stays out, and says so.
                None if is_left_behind
                    && self.nodes[node]
                        .readiness()
                        .wait()
                        .now_or_never()
                        .is_some_and(|it| it.is_err()) => {}
                None => continue,
            }
            self.restart(node, true).await;
        }
        Ok(())
    }

    fn unready(&self) -> Option<String> {
        let node = self.nodes.iter().position(|node| !node.readiness().is_ready())?;
        Some(format!("node {node} is not ready"))
    }

    fn apart(&self) -> Option<String> {
        let leader = self.members[0].clients.leader();
        let node =
            self.members.iter().position(|it| leader.is_none() || it.clients.leader() != leader)?;
        Some(format!("node {node} has another leader, or none"))
    }

    fn outdated(&self) -> Option<String> {
        let node = self.members.iter().position(|it| !it.clients.is_upgraded())?;
        Some(format!("node {node} does not work in its own types"))
    }

    fn unequal(&self) -> Option<String> {
        let first = self.members[0].clients.entries();
        let node = self.members.iter().position(|it| it.clients.entries() != first)?;
        Some(format!("the state of node {node} differs"))
    }

    /// Records a finding, with the state of each node.
    fn fail(&self, finding: String) -> StepFailure {
        let describe = |(node, member): (&Network, &RolloutMember)| {
            let (id, program) = (node.local().id(), if member.is_new { "new" } else { "old" });
            let (entries, reasons) = (member.clients.entries().len(), node.readiness().reasons());
            let holds = member.clients.holds();
            format!(
                "\n      {} is {program}: {entries} entries, {reasons:?}, held by {holds:?}",
                id.fmt_short()
            )
        };
        let state = String::from_iter(self.nodes.iter().zip(&self.members).map(describe));
        self.shared.oracle().found(finding + &state);
        StepFailure
    }
}
