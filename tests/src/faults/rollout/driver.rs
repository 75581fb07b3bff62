//! One rollout: stops a node, starts it, waits for `/readyz`, and goes on to the next.

use std::{
    hint, thread,
    time::{Duration, Instant},
};

use anyhow::{Result, anyhow};

use super::{
    checker::{ClientWait, RolloutTimes},
    node::{Exchange, NodeRequest, ReplicaState, TypeChange, now},
    plan::RolloutPlan,
    processes::{ServiceBuild, ServiceProcesses, TimeOfDay, probe},
};
use crate::{
    faults::{options::QuorumKind, verdict::FaultRunVerdict},
    scaled, secs,
};

/// The longest wait of a client in a run that passes.
const WAIT_LIMIT: Duration = secs(1);
/// The longest time for one step, plus a quarter of a second for each megabyte of the state.
const STEP_LIMIT: Duration = secs(30);
const POLL: Duration = Duration::from_millis(10);
/// The pause of each client, times the number of nodes: up to 1,000 writes a second in all.
const PAUSE_PER_NODE: Duration = Duration::from_millis(4);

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
    let mut driver =
        RolloutDriver { plan, processes, times: RolloutTimes::default(), unchecked: None };
    let ended = driver.execute();
    Ok(driver.verdict(ended))
}

struct RolloutDriver<'a> {
    plan: &'a RolloutPlan,
    processes: ServiceProcesses<'a>,
    times: RolloutTimes,
    /// The node whose state at its readiness is still to be checked, and the time of its start.
    unchecked: Option<(usize, Duration)>,
}

impl RolloutDriver<'_> {
    fn execute(&mut self) -> Result<()> {
        let plan = self.plan;
        let first_build = plan.from.as_deref().map_or(ServiceBuild::Today, ServiceBuild::Released);
        self.found(first_build)?;
        self.processes.checker.began = Some(now());
        if let Some(change) = plan.change {
            self.deploy_misfit(plan.order[0], change)?;
            self.replace(plan.order[0], first_build)?;
            return self.finish();
        }
        for (step, node) in plan.order.iter().copied().enumerate() {
            if plan.from.is_some() && step + 1 == plan.order.len() {
                // A node of the release must also be able to rejoin today's nodes.
                self.replace(node, first_build)?;
            }
            self.replace(node, ServiceBuild::Today)?;
            if plan.from.is_some() && step == 0 {
                self.require_exchanges(node)?;
            }
        }
        self.finish()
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

    fn replace(&mut self, node: usize, build: ServiceBuild<'_>) -> Result<()> {
        self.stop(node)?;
        let (started, start) = (now(), Instant::now());
        self.processes.start(node, build)?;
        self.await_ready(node, build)?;
        if let ServiceBuild::Released(_) = build {
            self.require_writes(node, started)?;
        }
        self.times.start = self.times.start.max(start.elapsed());
        self.processes.note(&format!("node {node} is ready"))?;
        // The response is not awaited here, since that would give the node more time than `/readyz`.
        self.processes.request(node, NodeRequest::ReportState)?;
        self.unchecked = Some((node, started));
        self.start_clients(node)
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
        let stop = Instant::now();
        self.processes.terminate(node)?;
        self.require(Some(node), |driver| {
            let has_ended = driver.processes.number(node) == 0;
            Ok(progress(has_ended, || format!("node {node} does not end after SIGTERM")))
        })?;
        self.times.stop = self.times.stop.max(stop.elapsed());
        self.check_others_are_ready(node);
        self.check_state_at_readiness()
    }

    fn await_ready(&mut self, node: usize, build: ServiceBuild<'_>) -> Result<()> {
        self.require(None, |driver| {
            if let ServiceBuild::Released(_) = build {
                // The `/readyz` of 6512ee7 says only that the socket is bound.
                let (voters, all) = (driver.state(node)?.voters, driver.plan.order.len().min(5));
                return Ok(progress(voters >= all, || format!("node {node} sees {voters} voters")));
            }
            Ok(probe(node).map_err(|reason| format!("node {node} is not ready: {reason}")))
        })
    }

    fn check_others_are_ready(&mut self, node: usize) {
        for other in self.plan.order.iter().filter(|other| **other != node) {
            if let Err(reason) = probe(*other) {
                self.violation(format!("node {other} is no longer ready: {reason}"));
            }
        }
    }

    /// Gives a node an incompatible type. It must say so and stay unready, while the others serve.
    fn deploy_misfit(&mut self, node: usize, change: TypeChange) -> Result<()> {
        self.stop(node)?;
        self.processes.start(node, ServiceBuild::Changed(change))?;
        // An elastic member that stays alone would go on after 15 s.
        let hold = secs(if self.plan.quorum == QuorumKind::Elastic { 17 } else { 3 });
        let (start, [group, part], mut was_ready) = (Instant::now(), change.names(), false);
        self.require(None, |driver| {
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
        self.require(None, |driver| {
            let lacking = all.iter().find(|it| !driver.processes.checker.exchanges.contains(it));
            Ok(lacking.map_or(Ok(()), |(to, what, from)| {
                Err(format!("process {to} gets no {what:?} from process {from}"))
            }))
        })
    }

    /// Ends the workload, and looks for each acknowledged write on each node.
    fn finish(&mut self) -> Result<()> {
        self.check_state_at_readiness()?;
        self.require_service(None)?;
        let order = &self.plan.order;
        order.iter().try_for_each(|node| self.until_idle(*node, NodeRequest::StopClients))?;
        let ended = now();
        if let Err(lost) = order.iter().try_for_each(|node| self.require_writes(*node, ended)) {
            self.processes.checker.violations.insert(0, format!("{lost:#}"));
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
        self.require(None, |Self { plan, processes, .. }| {
            let has_served = |node| processes.checker.has_served(processes.number(node), since);
            let late = plan.order.iter().find(|node| Some(**node) != except && !has_served(**node));
            Ok(late.map_or(Ok(()), |node| Err(format!("node {node} does not serve"))))
        })
    }

    /// Waits until a node has all writes that were acknowledged before this time.
    fn require_writes(&mut self, node: usize, before: Duration) -> Result<()> {
        self.require(None, |driver| {
            let state = driver.state(node)?;
            let missing = driver.processes.checker.missing(&state, before);
            Ok(missing.map_or(Ok(()), |missing| Err(format!("node {node} lacks {missing}"))))
        })
    }

    fn until_idle(&mut self, node: usize, request: NodeRequest) -> Result<()> {
        self.processes.request(node, request)?;
        self.require(None, |Self { processes, .. }| {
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
        self.require(None, |Self { processes, .. }| {
            state = processes.checker.states.remove(&processes.number(node));
            Ok(progress(state.is_some(), || format!("node {node} does not report its state")))
        })?;
        Ok(state.unwrap_or_default())
    }

    /// Collects reports until a condition holds, and fails if the time for a step ends first.
    fn require(
        &mut self,
        stopping: Option<usize>,
        mut condition: impl FnMut(&mut Self) -> Result<Progress>,
    ) -> Result<()> {
        let (start, limit) = (Instant::now(), scaled(STEP_LIMIT + secs(self.plan.fill.0 / 4)));
        loop {
            thread::sleep(POLL);
            self.processes.poll(stopping)?;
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
        let (plan, processes) = (self.plan, &mut self.processes);
        plan.order.iter().for_each(|node| processes.checker.stop(processes.number(*node), now()));
        let checker = &mut processes.checker;
        let mut violations = std::mem::take(&mut checker.violations);
        // A node of 6512ee7 cuts its calls short, and may leave without handing over.
        let is_graceful = plan.from.is_none();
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
            violations,
            ..ended.map_or_else(|error| FaultRunVerdict::undecided(&error), |()| Default::default())
        }
    }
}

fn progress(holds: bool, reason: impl FnOnce() -> String) -> Progress {
    if holds { Ok(()) } else { Err(reason()) }
}
