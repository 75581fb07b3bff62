//! One rollout: stops a node, starts it, waits for `/readyz`, and goes on to the next.

mod behaviour;

use std::{
    collections::BTreeSet,
    hint,
    ops::Range,
    thread,
    time::{Duration, Instant},
};

use anyhow::{Result, anyhow, bail, ensure};

use super::{
    behaviour::shop::ShopBuild,
    checker::{ClientWait, RolloutTimes},
    node::{ClientTarget, Exchange, NodeRequest, ReplicaState, now},
    partitions,
    plan::{RolloutPlan, RolloutStep, StepFault},
    processes::{ServiceBuild, ServiceProcesses, TimeOfDay, has_tcp_lane, probe},
};
use crate::{
    Carrier,
    campaign::groups::TypeChange,
    faults::{options::QuorumKind, verdict::FaultRunVerdict},
    scaled, secs,
};

/// The longest wait of a client in a run that passes.
const WAIT_LIMIT: Duration = secs(1);
/// The largest state, in megabytes, whose change to another build must keep to [`WAIT_LIMIT`].
const BUILD_CHANGE_MEGABYTES: u64 = 10;
/// The longest time for one step, plus a quarter of a second for each megabyte of the state.
const STEP_LIMIT: Duration = secs(30);
/// The time in which a checkpoint follows a write.
const CHECKPOINT_TIME: Duration = secs(9);
const POLL: Duration = Duration::from_millis(10);
/// The pause of each client, times the number of nodes: up to 1,000 writes a second in all.
const PAUSE_PER_NODE: Duration = Duration::from_millis(4);
const GUEST_PAUSE: Duration = Duration::from_millis(100);

/// A condition holds, or this is the reason why it does not yet.
type Progress = Result<(), String>;

pub fn run(plan: &RolloutPlan) -> Result<FaultRunVerdict> {
    for _ in (0..2).filter(|_| plan.is_busy) {
        // The thread ends with this process.
        thread::spawn(|| {
            loop {
                hint::black_box(0);
            }
        });
    }
    let processes = ServiceProcesses::new(plan)?;
    let mut driver = RolloutDriver {
        plan,
        processes,
        new: BTreeSet::new(),
        times: RolloutTimes::default(),
        unchecked: None,
    };
    let ended = driver.execute().and_then(|()| driver.check_carrier());
    Ok(driver.verdict(ended))
}

struct RolloutDriver<'a> {
    plan: &'a RolloutPlan,
    processes: ServiceProcesses<'a>,
    /// The nodes that run the new program.
    new: BTreeSet<usize>,
    times: RolloutTimes,
    /// The node whose state at its readiness is still to be checked, and the time of its start.
    unchecked: Option<(usize, Duration)>,
}

impl<'a> RolloutDriver<'a> {
    fn execute(&mut self) -> Result<()> {
        let plan = self.plan;
        if let Some(behaviour) = &plan.behaviour {
            return self.change_behaviour(behaviour);
        }
        if plan.has_faults {
            partitions::prepare()?;
        }
        self.found(self.build(false))?;
        for (guest, is_new) in self.guests().zip([false, true]) {
            self.processes.start(guest, self.build(is_new))?;
            self.processes.request(guest, NodeRequest::StartClients { pause: GUEST_PAUSE })?;
        }
        self.require_guests(Duration::ZERO)?;
        self.processes.checker.began = Some(now());
        if plan.change == Some(TypeChange::Required) {
            self.deploy_misfit(plan.order[0])?;
            self.replace(plan.order[0], false, None)?;
            return self.finish();
        }
        for (step, RolloutStep { node, is_new, fault }) in plan.steps.iter().copied().enumerate() {
            if plan.from.is_some() && step + 1 == plan.steps.len() {
                // A node of the release must also be able to rejoin today's nodes.
                self.replace(node, false, None)?;
                self.require_guests(CHECKPOINT_TIME)?;
            }
            if let Some(StepFault::Crash(other)) = fault {
                self.replace(other, self.new.contains(&other), Some(StepFault::Killed))?;
            }
            self.replace(node, is_new, fault)?;
            if plan.from.is_some() && step == 0 {
                self.require_exchanges(node)?;
            }
        }
        if plan.change == Some(TypeChange::ByHand) && !self.new.is_empty() {
            self.switch_by_hand()?;
        }
        self.require_guests(CHECKPOINT_TIME)?;
        self.finish()
    }

    fn check_carrier(&self) -> Result<()> {
        let is_used =
            self.plan.carrier == Carrier::Quic || (0..self.plan.guests().end).any(has_tcp_lane);
        ensure!(is_used, "no node has a lane over TCP");
        Ok(())
    }

    fn guests(&self) -> Range<usize> {
        if self.plan.has_guests { self.plan.guests() } else { 0..0 }
    }

    /// Waits until each guest has written after this delay, and has read all writes until then.
    fn require_guests(&mut self, delay: Duration) -> Result<()> {
        let since = now() + delay;
        self.guests().try_for_each(|guest| {
            self.require(|Self { processes, .. }| {
                let has_served = processes.checker.has_served(processes.number(guest), since);
                Ok(progress(has_served, || format!("node {guest} cannot write as a client")))
            })?;
            self.require_writes(guest, since)
        })
    }

    fn build(&self, is_new: bool) -> ServiceBuild<'a> {
        match (self.plan.change, &self.plan.from) {
            (Some(change), _) => ServiceBuild::Versioned(is_new.then_some(change)),
            (None, Some(program)) if !is_new => ServiceBuild::Released(program),
            _ if self.plan.behaviour.is_some() => ServiceBuild::Shop(ShopBuild::new(is_new)),
            _ => ServiceBuild::Today,
        }
    }

    fn migrates(&self) -> bool {
        self.plan.change == Some(TypeChange::Migrate)
    }

    /// Returns true once so many nodes are new that a migration ends the others.
    fn is_migrated(&self) -> bool {
        self.migrates() && self.new.len() > self.plan.order.len() / 2
    }

    /// Starts all nodes together, fills the state, and waits until they serve as one group.
    fn found(&mut self, build: ServiceBuild<'_>) -> Result<()> {
        let (order, (megabytes, target)) = (&self.plan.order, self.plan.fill);
        order.iter().try_for_each(|node| self.processes.start(*node, build))?;
        order.iter().try_for_each(|node| self.await_ready(*node, build))?;
        if megabytes > 0 {
            self.until_idle(order[0], NodeRequest::Fill { target, bytes: megabytes * 1_000_000 })?;
        }
        order.iter().try_for_each(|node| self.start_clients(*node))?;
        // Elastic nodes that start together may have founded several groups.
        self.require_service(None)?;
        let served = now();
        order.iter().try_for_each(|node| self.require_writes(*node, served))
    }

    fn replace(&mut self, node: usize, is_new: bool, fault: Option<StepFault>) -> Result<()> {
        let (build, was_migrated, cut) = (self.build(is_new), self.is_migrated(), Instant::now());
        if let Some(StepFault::Isolate(other, _)) = fault {
            self.processes.note(&format!("node {other} is cut off"))?;
            partitions::isolate(other)?;
        }
        match fault {
            Some(StepFault::Killed) => self.processes.kill(node)?,
            _ => self.stop(node)?,
        }
        _ = if is_new { self.new.insert(node) } else { self.new.remove(&node) };
        if self.is_migrated() {
            let old = self.plan.order.iter().filter(|it| !self.new.contains(it));
            old.for_each(|node| self.processes.abandon(*node));
        }
        let (started, start) = (now(), Instant::now());
        self.processes.start(node, build)?;
        if let Some(StepFault::Isolate(_, span)) = fault {
            self.require(|_| Ok(progress(cut.elapsed() > span, String::new)))?;
            self.processes.note("the network heals")?;
            partitions::heal()?;
        }
        self.await_ready(node, build)?;
        if let ServiceBuild::Released(_) = build {
            self.require_writes(node, started)?;
        }
        self.times.start = self.times.start.max(start.elapsed());
        self.processes.note(&format!("node {node} is ready"))?;
        if self.migrates() && is_new && !was_migrated {
            return if self.is_migrated() { self.start_migrated_clients(node) } else { Ok(()) };
        }
        if !self.plan.has_faults {
            // The response is not awaited here, since that would give the node more time than `/readyz`.
            self.processes.request(node, NodeRequest::ReportState)?;
            self.unchecked = Some((node, started));
        }
        self.start_clients(node)?;
        if fault.is_some() && !self.migrates() {
            // A fault may not find the group still weak from the previous one.
            self.plan.order.iter().try_for_each(|node| self.await_ready(*node, build))?;
            // A node that has gone on alone is ready before its half has merged.
            self.require_writes(node, now())?;
        }
        // A group whose members differ serves on all of them.
        if self.plan.change.is_some() && !self.migrates() {
            self.require_service(None)
        } else {
            Ok(())
        }
    }

    /// Starts the clients of the new nodes, which serve once they are a majority of the voters. A
    /// node that has returned may be a learner for some seconds, in which the old nodes still serve.
    fn start_migrated_clients(&mut self, last: usize) -> Result<()> {
        if !self.plan.has_faults {
            let all = self.plan.order.len().min(5);
            self.require(|driver| {
                let ReplicaState { is_upgraded, voters, .. } = driver.state(last)?;
                Ok(progress(is_upgraded || voters >= all, || format!("{voters} nodes vote")))
            })?;
        }
        self.new.clone().into_iter().try_for_each(|node| self.start_clients(node))
    }

    /// Checks that the group has waited for the operator, and asks for its switch.
    fn switch_by_hand(&mut self) -> Result<()> {
        let node = self.plan.order[0];
        self.check_state_at_readiness()?;
        if self.state(node)?.is_upgraded {
            self.violation("the group has switched, although it is held by hand".into());
        }
        self.require(|driver| {
            driver.processes.request(node, NodeRequest::Upgrade)?;
            Ok(progress(driver.state(node)?.is_upgraded, || "the switch is refused".into()))
        })
    }

    /// Checks that the node that was replaced last had all earlier writes when it was ready.
    fn check_state_at_readiness(&mut self) -> Result<()> {
        let Some((node, started)) = self.unchecked.take() else { return Ok(()) };
        let state = self.reported_state(node)?;
        if let Some(missing) = self.processes.checker.missing(&state, started) {
            self.violation(format!("node {node} was ready without {missing}"));
        }
        Ok(())
    }

    fn stop(&mut self, node: usize) -> Result<()> {
        if self.unchecked.is_some_and(|(unchecked, _)| unchecked == node) {
            self.check_state_at_readiness()?;
        }
        self.stop_members(&[node])?;
        self.check_others_are_ready(node);
        self.check_state_at_readiness()
    }

    fn stop_members(&mut self, nodes: &[usize]) -> Result<()> {
        let stop = Instant::now();
        nodes.iter().try_for_each(|node| self.processes.terminate(*node))?;
        self.require(|driver| {
            let have_ended = nodes.iter().all(|node| driver.processes.number(*node) == 0);
            Ok(progress(have_ended, || format!("nodes {nodes:?} do not end after SIGTERM")))
        })?;
        self.times.stop = self.times.stop.max(stop.elapsed());
        Ok(())
    }

    fn await_ready(&mut self, node: usize, build: ServiceBuild<'_>) -> Result<()> {
        self.require(|driver| {
            if let ServiceBuild::Released(_) = build {
                // The `/readyz` of 6512ee7 says only that the socket is bound.
                let (voters, all) = (driver.state(node)?.voters, driver.plan.order.len().min(5));
                return Ok(progress(voters >= all, || format!("node {node} sees {voters} voters")));
            }
            Ok(probe(node).map_err(|reason| format!("node {node} is not ready: {reason}")))
        })
    }

    fn check_others_are_ready(&mut self, node: usize) {
        // When a voter leaves, another steps back to keep their number odd. So the new nodes may be a
        // majority of the voters one step early.
        let may_have_migrated = self.migrates() && self.new.len() >= self.plan.order.len() / 2;
        if self.plan.has_faults || may_have_migrated {
            return;
        }
        for other in self.plan.order.iter().filter(|other| **other != node) {
            if let Err(reason) = probe(*other) {
                self.violation(format!("node {other} is no longer ready: {reason}"));
            }
        }
    }

    /// Gives a node an incompatible type. It must say so and stay unready, while the others serve.
    fn deploy_misfit(&mut self, node: usize) -> Result<()> {
        self.stop(node)?;
        self.processes.start(node, self.build(true))?;
        let process = self.processes.number(node);
        self.processes.checker.stop(process, now());
        self.start_clients(node)?;
        // An elastic member that stays alone would go on after 15 s.
        let hold = secs(if self.plan.quorum == QuorumKind::Elastic { 17 } else { 3 });
        let (start, [group, part], mut was_ready) =
            (Instant::now(), ["tests.versioned", "is_marked"], false);
        self.require(|driver| {
            let Err(reason) = probe(node) else {
                was_ready = true;
                return Ok(Ok(()));
            };
            let is_named = reason.contains(group) && reason.to_lowercase().contains(part);
            let is_done = reason.starts_with("503") && is_named && start.elapsed() > hold;
            if is_done {
                driver.processes.note(&format!("node {node} stays unready: {reason}"))?;
            }
            Ok(progress(is_done, || format!("`{group}` and `{part}` are not named in: {reason}")))
        })?;
        if was_ready {
            self.violation(format!("node {node} is ready with a changed `{part}`"));
        }
        if self.processes.checker.has_written(process, ClientTarget::Group, Duration::ZERO) {
            self.violation(format!("node {node} does not fit, and has acknowledged a write"));
        }
        self.check_others_are_ready(node);
        self.require_service(Some(node))
    }

    /// Waits until a node and each other one have got items, responses and reports from each other.
    fn require_exchanges(&mut self, node: usize) -> Result<()> {
        let own = self.processes.number(node);
        let others = self.plan.order.iter().map(|other| self.processes.number(*other));
        let pairs = others.filter(|other| *other != own).flat_map(|it| [(own, it), (it, own)]);
        let kinds = [Exchange::Items, Exchange::Response, Exchange::Report];
        let all = Vec::from_iter(pairs.flat_map(|(to, from)| kinds.map(|what| (to, what, from))));
        self.require(|driver| {
            let lacking = all.iter().find(|it| !driver.processes.checker.exchanges.contains(it));
            Ok(lacking.map_or(Ok(()), |(to, what, from)| {
                Err(format!("process {to} gets no {what:?} from process {from}"))
            }))
        })
    }

    /// Ends the workload, and looks for each acknowledged write on each node.
    fn finish(&mut self) -> Result<()> {
        self.check_state_at_readiness()?;
        let order = &self.plan.order;
        for node in order.iter().filter(|_| self.plan.change.is_some()) {
            self.require(|driver| {
                let is_upgraded = driver.state(*node)?.is_upgraded;
                Ok(progress(is_upgraded, || format!("node {node} does not work in its own types")))
            })?;
        }
        self.require_service(None)?;
        order.iter().try_for_each(|node| self.until_idle(*node, NodeRequest::StopClients))?;
        let ended = now();
        if let Err(lost) = order.iter().try_for_each(|node| self.require_writes(*node, ended)) {
            self.processes.checker.violations.insert(0, format!("{lost:#}"));
        }
        for node in order.iter().filter(|_| self.plan.change.is_some()) {
            let entries = self.state(*node)?.keys.remove(&ClientTarget::Group).unwrap_or_default();
            self.processes.checker.check_journal(&entries, self.plan.reforms());
        }
        Ok(())
    }

    fn start_clients(&mut self, node: usize) -> Result<()> {
        let pause = PAUSE_PER_NODE * self.plan.order.len() as u32;
        self.processes.request(node, NodeRequest::StartClients { pause })
    }

    /// Waits until each node but `except` has acknowledged new writes to the group and to the map.
    fn require_service(&mut self, except: Option<usize>) -> Result<()> {
        let since = now();
        self.require(|Self { plan, processes, .. }| {
            let has_served = |node| processes.checker.has_served(processes.number(node), since);
            let late = plan.order.iter().find(|node| Some(**node) != except && !has_served(**node));
            let Some(node) = late else { return Ok(Ok(())) };
            if let Some(reason) = probe(*node).err().filter(|it| it.contains("has ended")) {
                processes.checker.violations.push(format!("node {node} is not ready: {reason}"));
                bail!("the rollout stopped");
            }
            Ok(Err(format!("node {node} does not serve")))
        })
    }

    /// Waits until a node has all writes that were acknowledged before this time.
    fn require_writes(&mut self, node: usize, before: Duration) -> Result<()> {
        self.require(|driver| {
            let state = driver.state(node)?;
            let missing = driver.processes.checker.missing(&state, before);
            Ok(missing.map_or(Ok(()), |missing| Err(format!("node {node} lacks {missing}"))))
        })
    }

    fn until_idle(&mut self, node: usize, request: NodeRequest) -> Result<()> {
        self.processes.request(node, request)?;
        self.require(|Self { processes, .. }| {
            let is_idle = processes.checker.idle.remove(&processes.number(node));
            Ok(progress(is_idle, || format!("node {node} does not finish {request:?}")))
        })
    }

    fn state(&mut self, node: usize) -> Result<ReplicaState> {
        self.processes.request(node, NodeRequest::ReportState)?;
        self.reported_state(node)
    }

    fn reported_state(&mut self, node: usize) -> Result<ReplicaState> {
        let mut state = None;
        self.require(|Self { processes, .. }| {
            state = processes.checker.states.remove(&processes.number(node));
            Ok(progress(state.is_some(), || format!("node {node} does not report its state")))
        })?;
        Ok(state.unwrap_or_default())
    }

    /// Collects reports until a condition holds, and fails if the time for a step ends first.
    fn require(&mut self, mut condition: impl FnMut(&mut Self) -> Result<Progress>) -> Result<()> {
        let (start, limit) = (Instant::now(), scaled(STEP_LIMIT + secs(self.plan.fill.0 / 4)));
        loop {
            thread::sleep(POLL);
            self.processes.poll()?;
            if self.plan.inject.is_some()
                && !(self.processes.checker.violations.is_empty()
                    && self.changed_results().is_empty())
            {
                bail!("the rollout stopped");
            }
            match condition(self)? {
                Ok(()) => return Ok(()),
                Err(reason) if start.elapsed() > limit => {
                    return Err(anyhow!("after {limit:?}, {reason}"));
                }
                Err(_) => {}
            }
        }
    }

    fn violation(&mut self, text: String) {
        self.processes.checker.violations.push(text);
    }

    fn verdict(mut self, ended: Result<()>) -> FaultRunVerdict {
        let mut violations = self.changed_results();
        let (plan, processes) = (self.plan, &mut self.processes);
        (0..plan.guests().end)
            .for_each(|node| processes.checker.stop(processes.number(node), now()));
        let checker = &mut processes.checker;
        violations.append(&mut checker.violations);
        // A node of 6512ee7 cuts its calls short, and may leave without handing over.
        let is_graceful = plan.from.is_none()
            && !plan.has_faults
            && !plan.has_outage()
            && (plan.behaviour.is_none() || plan.fill.0 <= BUILD_CHANGE_MEGABYTES);
        if let Some(ClientWait { span, began, process, target }) = checker.longest_wait {
            self.times.wait = span;
            if span > scaled(WAIT_LIMIT) && is_graceful && !plan.is_busy {
                let began = TimeOfDay(began);
                violations.push(format!(
                    "a client of process {process} waited {span:.2?} for the {target}, from {began}"
                ));
            }
        }
        violations.extend(checker.failed_calls.drain(..).filter(|_| is_graceful));
        if let (Err(error), [first, ..]) = (&ended, &mut violations[..]) {
            *first = format!("{first}; then {error:#}");
        }
        FaultRunVerdict {
            operations: checker.operations,
            rollout: Some(self.times),
            results: plan.behaviour.as_ref().map(|_| processes.shop.summary()),
            violations,
            ..ended.map_or_else(|error| FaultRunVerdict::undecided(&error), |()| Default::default())
        }
    }
}

fn progress(holds: bool, reason: impl FnOnce() -> String) -> Progress {
    if holds { Ok(()) } else { Err(reason()) }
}
