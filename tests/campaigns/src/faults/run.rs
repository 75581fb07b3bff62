//! One run: executes a plan, lets the group heal, and judges the history.

mod elastic;

use std::time::Duration;

use anyhow::{Result, ensure};

use self::elastic::ElasticExecutor;
use super::{
    cluster::ProcessCluster,
    forwarder::{Forwarder, ForwardingRules},
    model::WorkloadKind,
    options::MemberStorage,
    plan::{FaultRunPlan, FaultScenario, FaultStep, links},
    protocol::{FaultRunSpec, HarnessRequest, RunWorkload, now_us},
    verdict::{FaultRunVerdict, RecoveryTimes},
};
use crate::{Carrier, scaled, secs};

/// The fewest operations with a response in a run that passes.
const MIN_OPERATIONS: usize = 1_000;
/// The longest wait for progress during a fault, which may rightly prevent it.
const STEP_LIMIT: Duration = secs(2);

pub fn run(spec: &FaultRunSpec) -> Result<FaultRunVerdict> {
    let plan = spec.plan();
    let mut executor = FaultPlanExecutor {
        spec,
        nodes: plan.nodes,
        forwarder: Forwarder::start(plan.nodes, spec.seed, spec.carrier)?,
        cluster: ProcessCluster::new(spec, plan.nodes)?,
        last_kill: None,
    };
    let mut times = RecoveryTimes::default();
    let ended = match spec.workload {
        RunWorkload::Strict(_) => executor.execute(&plan).and_then(|()| executor.finish()),
        RunWorkload::Elastic(spec) => {
            ElasticExecutor { base: &mut executor, spec, times: &mut times }.execute(&plan)
        }
    };
    // The history is complete only once no member can add to it.
    executor.cluster.kill(&Vec::from_iter(0..plan.nodes))?;
    let mut verdict = FaultRunVerdict { times, ..executor.cluster.history.evaluate() };
    if let Err(error) = ended {
        verdict.undecided.insert(0, format!("{error:#}"));
    }

    verdict.tcp_bytes = executor.forwarder.tcp_bytes();
    if spec.carrier == Carrier::Tcp && verdict.tcp_bytes == 0 {
        verdict.undecided.push("no lane carried bytes over TCP".into());
    }
    Ok(verdict)
}

struct FaultPlanExecutor<'a> {
    spec: &'a FaultRunSpec,
    nodes: usize,
    forwarder: Forwarder,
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
            let ranks = self.begin(*scenario, self.cluster.history.leader().unwrap_or(0))?;
            for step in steps {
                match step {
                    FaultStep::Kill(it) if !may_kill => self.step(&FaultStep::Pause(it[0]), &ranks),
                    step => self.step(step, &ranks),
                }?;
            }
            self.lift_faults()?;
        }
        self.cluster.require_service()
    }

    /// Notes the start of a scenario, and returns the nodes by rank.
    fn begin(&mut self, scenario: FaultScenario, leader: usize) -> Result<Vec<usize>> {
        let ranks: Vec<_> = (0..self.nodes).map(|rank| (leader + rank) % self.nodes).collect();
        self.cluster.note(format!("{scenario:?}, nodes by rank: {ranks:?}"))?;
        Ok(ranks)
    }

    fn lift_faults(&mut self) -> Result<()> {
        self.cluster.note("all faults lift")?;
        self.forwarder.change(|rules| *rules = ForwardingRules::default());
        self.cluster.revive()
    }

    /// Returns true once no voter is without its log, so that the group survives another kill.
    fn await_replacement(&mut self) -> Result<bool> {
        let Some((node, killed_us)) = self.last_kill else { return Ok(true) };
        // A collection does not report its membership changes.
        Ok(!matches!(
            self.spec.workload,
            RunWorkload::Strict(WorkloadKind::Map | WorkloadKind::Services)
        ) && self.cluster.wait(STEP_LIMIT, |it| it.members[&node].replaced_us > killed_us)?)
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
            FaultStep::RequireWrite(writers) => {
                let has_served = self.cluster.wait(self.cluster.time_left(), |history| {
                    writers.iter().all(|rank| history.members[&ranks[*rank]].group_write_us > now)
                })?;
                ensure!(has_served, "a side did not go on within the run's time limit");
            }
            FaultStep::FillLog => {
                self.cluster.request(ranks[0], HarnessRequest::FillLog)?;
                self.cluster.wait(limit * 2, |it| it.members[&ranks[0]].log_filled_us > now)?;
            }
        }
        Ok(())
    }

    fn stop_clients(&mut self) -> Result<()> {
        let cluster = &mut self.cluster;
        cluster.note("all members serve")?;
        let has_enough = cluster.wait(cluster.time_left(), |it| it.responses >= MIN_OPERATIONS)?;
        ensure!(has_enough, "fewer than {MIN_OPERATIONS} operations within the run's time limit");
        cluster.request_all(HarnessRequest::StopClients)?;
        cluster.require("complete their calls", |member| member.are_clients_stopped)
    }

    /// Ends the workload, and collects the state of each member.
    fn finish(&mut self) -> Result<()> {
        self.stop_clients()?;
        self.cluster.request_all(HarnessRequest::ReportState)?;
        self.cluster.require("serve the final reads", |member| member.state.is_some())
    }
}
