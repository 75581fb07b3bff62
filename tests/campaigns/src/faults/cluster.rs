//! The member processes of a run.

use std::{
    fs::File,
    io::Write,
    thread,
    time::{Duration, Instant},
};

use anyhow::{Context, Result, bail, ensure};

use super::{
    history::{MemberProgressReport, RunHistory},
    model::WorkloadKind,
    namespaces::member_command,
    protocol::{
        FaultRunSpec, HarnessRequest, HistoryEvent, HistoryLine, MemberProcessSpec, RunWorkload,
        now_us,
    },
};
use crate::{Process, secs};

/// The interval at which the members' reports are collected. They carry their own times.
const POLL: Duration = Duration::from_millis(10);

#[derive(Debug)]
pub struct ProcessCluster {
    pub history: RunHistory,
    spec: FaultRunSpec,
    /// The process of each node; `None` while it is killed.
    processes: Vec<Option<Process>>,
    started: u64,
    file: File,
    deadline: Instant,
}

impl ProcessCluster {
    /// Makes a cluster whose members [`Self::revive`] starts.
    pub fn new(spec: &FaultRunSpec, nodes: usize) -> Result<Self> {
        let mut history = RunHistory::default();
        history.members.extend((0..nodes).map(|node| (node, MemberProgressReport::default())));
        Ok(Self {
            history,
            spec: spec.clone(),
            processes: (0..nodes).map(|_| None).collect(),
            started: 0,
            file: File::create(spec.dir.join("history.jsonl"))?,
            // The rest of the run's time is for its setup and its checks.
            deadline: Instant::now() + spec.limit() * 14 / 15,
        })
    }

    /// Returns the time for which the members may still run.
    pub fn time_left(&self) -> Duration {
        self.deadline.saturating_duration_since(Instant::now())
    }

    pub fn process(&mut self, node: usize) -> Result<&mut Process> {
        self.processes[node].as_mut().with_context(|| format!("node {node} is not running"))
    }

    /// Continues the paused members, and starts those that have no process.
    pub fn revive(&mut self) -> Result<()> {
        let nodes = self.processes.len();
        for (node, slot) in self.processes.iter_mut().enumerate() {
            if let Some(process) = slot {
                process.resume()?;
                continue;
            }
            self.started += 1;
            let log = self.spec.dir.join(format!("node{node}.log"));
            let log = File::options().create(true).append(true).open(log)?;
            let spec =
                MemberProcessSpec { run: self.spec.clone(), node, nodes, process: self.started };
            *slot = Some(Process::start(member_command(spec)?.stderr(log))?);
            self.history.members.entry(node).or_default().started_us = 0;
        }
        self.require("start", |member| member.started_us > 0)
    }

    /// Kills members at the same moment, and collects their last reports.
    pub fn kill(&mut self, nodes: &[usize]) -> Result<()> {
        self.poll()?;
        // Killing waits for the process to end, during which the others must not go on.
        nodes.iter().flat_map(|node| &self.processes[*node]).try_for_each(Process::pause)?;
        nodes.iter().try_for_each(|node| self.reap(*node))
    }

    fn reap(&mut self, node: usize) -> Result<()> {
        let Some(mut process) = self.processes[node].take() else { return Ok(()) };
        process.kill();
        // The output ends with the process, so the limit is not waited for.
        while let Some(line) = process.line_within(secs(15)) {
            self.add(line)?;
        }
        Ok(())
    }

    pub fn request(&mut self, node: usize, request: HarnessRequest) -> Result<()> {
        Ok(self.process(node)?.send_line(&serde_json::to_string(&request)?)?)
    }

    /// Sends a request to each member that has a process.
    pub fn request_all(&mut self, request: HarnessRequest) -> Result<()> {
        let request = serde_json::to_string(&request)?;
        Ok(self
            .processes
            .iter_mut()
            .flatten()
            .try_for_each(|process| process.send_line(&request))?)
    }

    /// Writes a step of the harness into the history.
    pub fn note(&mut self, step: impl Into<String>) -> Result<()> {
        self.record(None, HistoryEvent::Step(step.into()))
    }

    pub fn record(&mut self, node: Option<usize>, event: HistoryEvent) -> Result<()> {
        self.add(serde_json::to_string(&HistoryLine { at_us: now_us(), node, event })?)
    }

    fn add(&mut self, line: String) -> Result<()> {
        self.history.add(serde_json::from_str(&line).with_context(|| format!("in `{line}`"))?);
        Ok(self.file.write_all((line + "\n").as_bytes())?)
    }

    fn poll(&mut self) -> Result<()> {
        for node in 0..self.processes.len() {
            while let Some(process) = &mut self.processes[node] {
                if let Some(line) = process.line_within(Duration::ZERO) {
                    self.add(line)?;
                } else if let Some(status) = process.end_within(Duration::ZERO)? {
                    self.reap(node)?;
                    let exit = HistoryEvent::Violation(format!("unexpected exit ({status})"));
                    self.record(Some(node), exit)?;
                } else {
                    break;
                }
            }
        }
        Ok(())
    }

    /// Collects reports until `is_done` holds, and returns false if `limit` or the run's time ends
    /// first. Fails once a member has reported a violation.
    pub fn wait(&mut self, limit: Duration, is_done: impl Fn(&RunHistory) -> bool) -> Result<bool> {
        let deadline = self.deadline.min(Instant::now() + limit);
        loop {
            self.poll()?;
            ensure!(self.history.violations.is_empty(), "{}", self.history.violations.join("; "));
            let left = deadline.saturating_duration_since(Instant::now());
            if is_done(&self.history) || left.is_zero() {
                return Ok(is_done(&self.history));
            }
            thread::sleep(POLL.min(left));
        }
    }

    pub fn sleep(&mut self, span: Duration) -> Result<()> {
        self.wait(span, |_| false).map(drop)
    }

    /// Waits until a condition holds for every member, and fails if the run's time ends first.
    pub fn require(
        &mut self,
        verb: &str,
        holds: impl Fn(&MemberProgressReport) -> bool,
    ) -> Result<()> {
        if self.wait(self.time_left(), |history| history.members.values().all(&holds))? {
            return Ok(());
        }
        let late = self.history.members.iter().filter(|(_, member)| !holds(member));
        let late: Vec<_> = late.map(|(node, _)| node).collect();
        bail!("nodes {late:?} did not {verb} within the run's time limit")
    }

    /// Waits until every member has completed a write that begins from now on, in each group.
    pub fn require_service(&mut self) -> Result<()> {
        let (now, has_map) =
            (now_us(), self.spec.workload == RunWorkload::Strict(WorkloadKind::Map));
        self.require("serve", |it| it.group_write_us > now && (!has_map || it.map_write_us > now))
    }
}
