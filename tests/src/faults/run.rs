//! One run: executes a plan, lets the group heal, and judges the history.

use std::time::Duration;

use anyhow::{Result, ensure};

use super::{
    cluster::{ProcessCluster, RUN_LIMIT},
    forwarder::{ForwardingRules, UdpForwarder},
    model::WorkloadKind,
    options::MemberStorage,
    plan::{FaultRunPlan, FaultScenario, FaultStep, links},
    protocol::{FaultRunSpec, HarnessRequest, now_us},
    verdict::FaultRunVerdict,
};
use crate::{scaled, secs};

/// The fewest operations with a response in a run that passes.
const MIN_OPERATIONS: usize = 1_000;
/// The longest wait for progress during a fault, which may rightly prevent it.
const STEP_LIMIT: Duration = secs(2);

pub fn run(spec: &FaultRunSpec) -> Result<FaultRunVerdict> {
    let plan = FaultRunPlan::new(spec.seed, spec.storage);
    let mut executor = FaultPlanExecutor {
        spec,
        nodes: plan.nodes,
        forwarder: UdpForwarder::start(plan.nodes, spec.seed)?,
        cluster: ProcessCluster::new(spec, plan.nodes)?,
        last_kill: None,
    };
    let ended = executor.execute(&plan).and_then(|()| executor.finish());
    // The history is complete only once no member can add to it.
    executor.cluster.kill(&Vec::from_iter(0..plan.nodes))?;
    let mut verdict = executor.cluster.history.judge();
    if let Err(error) = ended {
        verdict.undecided.insert(0, format!("{error:#}"));
    }
    Ok(verdict)
}

struct FaultPlanExecutor<'a> {
    spec: &'a FaultRunSpec,
    nodes: usize,
    forwarder: UdpForwarder,
    cluster: ProcessCluster,
    /// The node that last lost its log, and the time in microseconds.
    last_kill: Option<(usize, u64)>,
}

impl FaultPlanExecutor<'_> {
    fn execute(&mut self, plan: &FaultRunPlan) -> Result<()> {
        self.cluster.revive()?;
        for (scenario, steps) in &plan.scenarios {
            if *scenario != FaultScenario::SplitFounding {
                self.cluster.require_service()?;
            }
            let kills = steps.iter().any(|step| matches!(step, FaultStep::Kill(_)));
            let may_kill = kills && self.await_replacement()?;
            let leader = self.cluster.history.leader().unwrap_or(0);
            let ranks: Vec<_> = (0..self.nodes).map(|rank| (leader + rank) % self.nodes).collect();
            self.cluster.note(format!("{scenario:?}, nodes by rank: {ranks:?}"))?;
            for step in steps {
                match step {
                    FaultStep::Kill(it) if !may_kill => self.step(&FaultStep::Pause(it[0]), &ranks),
                    step => self.step(step, &ranks),
                }?;
            }
            self.cluster.note("all faults lift")?;
            self.forwarder.change(|rules| *rules = ForwardingRules::default());
            self.cluster.revive()?;
        }
        self.cluster.require_service()
    }

    /// Returns true once no voter is without its log, so that the group survives another kill.
    fn await_replacement(&mut self) -> Result<bool> {
        let Some((node, killed_us)) = self.last_kill else { return Ok(true) };
        // A collection does not report its membership changes.
        Ok(self.spec.workload != WorkloadKind::Map
            && self.cluster.wait(STEP_LIMIT, |it| it.members[&node].replaced_us > killed_us)?)
    }

    fn step(&mut self, step: &FaultStep, ranks: &[usize]) -> Result<()> {
        self.cluster.note(format!("{step:?}"))?;
        let (now, limit) = (now_us(), scaled(STEP_LIMIT));
        let nodes = |(from, to): (usize, usize)| (ranks[from], ranks[to]);
        match step {
            FaultStep::Partition(side) => {
                let cuts = links(self.nodes).filter(|(a, b)| side.contains(a) != side.contains(b));
                self.forwarder.change(|rules| rules.cuts = cuts.map(nodes).collect());
            }
            FaultStep::Cut(cuts) => {
                self.forwarder
                    .change(|rules| rules.cuts = cuts.iter().copied().map(nodes).collect());
            }
            FaultStep::Noise(noise) => self.forwarder.change(|rules| rules.noise = *noise),
            FaultStep::Pause(rank) => self.cluster.process(ranks[*rank])?.pause()?,
            FaultStep::Kill(killed) => {
                let killed: Vec<_> = killed.iter().map(|rank| ranks[*rank]).collect();
                self.cluster.kill(&killed)?;
                if self.spec.storage == MemberStorage::Memory {
                    self.last_kill = Some((killed[0], now));
                }
            }
            FaultStep::Revive => self.cluster.revive()?,
            FaultStep::WaitMs(span) => self.cluster.sleep(Duration::from_millis(*span))?,
            FaultStep::AwaitWrite(writers) => {
                self.cluster.wait(limit, |history| {
                    writers.iter().any(|rank| history.members[&ranks[*rank]].group_write_us > now)
                })?;
            }
            FaultStep::FillLog => {
                self.cluster.request(ranks[0], HarnessRequest::FillLog)?;
                self.cluster.wait(limit * 2, |it| it.members[&ranks[0]].log_filled_us > now)?;
            }
        }
        Ok(())
    }

    /// Ends the workload, and collects the state of each member.
    fn finish(&mut self) -> Result<()> {
        let cluster = &mut self.cluster;
        cluster.note("all members serve")?;
        let has_enough = cluster.wait(scaled(RUN_LIMIT), |it| it.responses >= MIN_OPERATIONS)?;
        ensure!(has_enough, "fewer than {MIN_OPERATIONS} operations within the run's time limit");
        (0..self.nodes).try_for_each(|node| cluster.request(node, HarnessRequest::StopClients))?;
        cluster.require("complete their calls", |member| member.are_clients_stopped)?;
        (0..self.nodes).try_for_each(|node| cluster.request(node, HarnessRequest::ReportState))?;
        cluster.require("serve the final reads", |member| member.state.is_some())
    }
}
