//! The steps of a rollout that changes behaviour.

use std::{
    collections::BTreeSet,
    time::{Duration, Instant},
};

use anyhow::{Result, ensure};

use super::{CHECKPOINT_TIME, RolloutDriver, progress};
use crate::faults::rollout::{
    behaviour::{
        plan::{BehaviourPlan, RolloutWay},
        shop::ShopBuild,
    },
    node::{ClientTarget, NodeRequest, now},
    plan::{RolloutStep, StepFault},
    processes::probe,
};

/// The pause of each process between orders, times their number: up to 60 orders a second in all.
const PAUSE_PER_PROCESS: Duration = Duration::from_millis(16);
/// The time for which all processes order after each step.
const STEP_PAUSE: Duration = Duration::from_millis(250);

impl RolloutDriver<'_> {
    pub(super) fn change_behaviour(&mut self, behaviour: &BehaviourPlan) -> Result<()> {
        let plan = self.plan;
        self.processes.start(self.client(), self.build(false))?;
        self.start_members(&plan.order, false)?;
        let (megabytes, target) = plan.fill;
        self.until_idle(plan.order[0], NodeRequest::Fill { target, bytes: megabytes * 1_000_000 })?;
        self.start_orders(&[&plan.order[..], &[self.client()]].concat())?;
        self.processes.checker.began = Some(now());

        let together = if behaviour.way == RolloutWay::AllAtOnce { plan.order.len() } else { 1 };
        for (number, steps) in plan.steps.chunks(together).enumerate() {
            if behaviour.awaits_checkpoint && number == usize::from(!plan.has_outage()) {
                self.require_orders(CHECKPOINT_TIME)?;
            }
            let RolloutStep { is_new, fault, .. } = steps[0];
            if let Some(StepFault::Crash(node)) = fault {
                self.deploy(&[node], self.new.contains(&node), true)?;
            }
            if plan.has_only_copy() {
                let successor = [(number + 1) % 2];
                self.start_members(&successor, is_new)?;
                self.start_orders(&successor)?;
                self.stop_members(&[number % 2])?;
            } else {
                let nodes = Vec::from_iter(steps.iter().map(|step| step.node));
                self.deploy(&nodes, is_new, fault == Some(StepFault::Killed))?;
            }
        }
        self.require_behaviour(ShopBuild::new(behaviour.way != RolloutWay::AndBack))?;
        self.check_final_states()
    }

    fn client(&self) -> usize {
        self.plan.guests().start
    }

    /// Returns the members that run.
    fn members(&self) -> Vec<usize> {
        (0..self.client()).filter(|node| self.processes.number(*node) != 0).collect()
    }

    /// Replaces these members together, and opens the group if that closes it.
    fn deploy(&mut self, nodes: &[usize], is_new: bool, kills: bool) -> Result<()> {
        if kills {
            nodes.iter().try_for_each(|node| self.processes.kill(*node))?;
        } else {
            self.stop_members(nodes)?;
        }
        if !self.start_members(nodes, is_new)? {
            for is_new in [!is_new, is_new] {
                self.stop_members(nodes)?;
                ensure!(self.start_members(nodes, is_new)?, "the group stays closed");
            }
        }
        self.start_orders(nodes)
    }

    /// Starts members, and waits until all are ready. Returns false if the group is closed instead,
    /// and the plan does not accept the new results.
    fn start_members(&mut self, nodes: &[usize], is_new: bool) -> Result<bool> {
        let start = Instant::now();
        for node in nodes {
            _ = if is_new { self.new.insert(*node) } else { self.new.remove(node) };
            self.processes.start(*node, self.build(is_new))?;
        }
        let accepts = self.plan.behaviour.as_ref().is_some_and(|it| it.accepts_results);
        let members = self.members();
        let mut is_open = true;
        self.require(|Self { processes, .. }| {
            for node in &members {
                let report = processes.shop.reports.get(&processes.number(*node));
                match report.is_some_and(|it| it.is_closed) {
                    true if accepts => processes.request(*node, NodeRequest::Upgrade)?,
                    true => is_open = false,
                    false => {}
                }
            }
            Ok(members.iter().filter(|_| is_open).try_for_each(|node| {
                probe(*node).map_err(|reason| format!("node {node} is not ready: {reason}"))
            }))
        })?;
        self.times.start = self.times.start.max(start.elapsed());
        self.processes.note(if is_open { "all are ready" } else { "the group is closed" })?;
        Ok(is_open)
    }

    fn start_orders(&mut self, nodes: &[usize]) -> Result<()> {
        let pause = PAUSE_PER_PROCESS * (self.plan.order.len() as u32 + 1);
        for node in nodes {
            self.processes.request(*node, NodeRequest::StartClients { pause })?;
        }
        self.require_orders(STEP_PAUSE)
    }

    /// Waits until each process has completed an order after this delay.
    fn require_orders(&mut self, delay: Duration) -> Result<()> {
        let since = now() + delay;
        self.members().into_iter().chain([self.client()]).try_for_each(|node| {
            let process = self.processes.number(node);
            self.require(|Self { processes, .. }| {
                let has_ordered =
                    processes.checker.has_written(process, ClientTarget::Group, since);
                Ok(progress(has_ordered, || format!("node {node} completes no order")))
            })
        })
    }

    /// Waits until the group behaves as this build, and each member is confirmed.
    fn require_behaviour(&mut self, build: ShopBuild) -> Result<()> {
        let builds = BTreeSet::from_iter(self.processes.shop.reports.values().map(|it| &it.build));
        ensure!(builds.len() == 2, "the two programs have the builds {builds:?}");
        self.require(|driver| {
            let last = driver.processes.shop.computed_by.values().next_back();
            Ok(progress(last == Some(&build), || format!("the results are not those of {build:?}")))
        })?;
        for node in self.members() {
            self.require(|Self { processes, .. }| {
                let report = processes.shop.reports.get(&processes.number(node));
                let is_confirmed = report.is_some_and(|it| it.is_confirmed);
                Ok(progress(is_confirmed, || format!("node {node} is not confirmed: {report:?}")))
            })?;
        }
        self.require_orders(Duration::ZERO)
    }

    /// Ends the orders, and compares the members' states with each other and with all results.
    fn check_final_states(&mut self) -> Result<()> {
        let members = self.members();
        let all = [&members[..], &[self.client()]].concat();
        all.iter().try_for_each(|node| self.until_idle(*node, NodeRequest::StopClients))?;
        let are_equal = self.require(|driver| {
            driver.collect_contents(&members)?;
            let shop = &driver.processes.shop;
            let first = &shop.contents[&driver.processes.number(members[0])];
            let end = first.items.last().map(|(offset, _)| offset);
            Ok(all.iter().try_for_each(|node| {
                let process = driver.processes.number(*node);
                let is_equal = shop.contents.get(&process).is_none_or(|it| it == first);
                progress(is_equal, || format!("nodes {} and {node} differ", members[0]))?;
                progress(shop.positions.get(&process) == end, || format!("node {node} lacks items"))
            }))
        });
        for (process, contents) in std::mem::take(&mut self.processes.shop.contents) {
            self.processes.shop.add_final_state(process, &contents);
            if contents.ballast_bytes != self.plan.fill.0 * 1_000_000 {
                self.violation(format!("process {process} has lost a part of the large state"));
            }
        }
        if let Err(difference) = are_equal {
            self.violation(format!("{difference:#}"));
        }
        Ok(())
    }

    fn collect_contents(&mut self, members: &[usize]) -> Result<()> {
        self.processes.shop.contents.clear();
        for node in members {
            self.processes.request(*node, NodeRequest::ReportState)?;
        }
        self.require(|driver| {
            let has_all = driver.processes.shop.contents.len() == members.len();
            Ok(progress(has_all, || "a member does not report its state".into()))
        })
    }

    pub(super) fn changed_results(&self) -> Vec<String> {
        let deployments = self.plan.steps.chunk_by(|a, b| a.is_new == b.is_new).count();
        self.processes.shop.violations(self.plan.has_faults, deployments)
    }
}
