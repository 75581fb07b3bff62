//! One run from its start to its verdict.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::{Arc, Mutex},
    time::Duration,
};

use anyhow::{Context, Result, ensure};
use futures::{StreamExt, TryStreamExt, future::join_all};
use mosaik::{
    Network,
    groups::Offset,
    testing::{DiskCondition, DiskFaults, Faults, Simulation},
};
use tokio::{
    task::JoinSet,
    time::{Instant, sleep, timeout},
};

use super::{
    ClockOutcome, ClockPlan,
    load::{ClockHistory, OfficeWriter, PERIOD, ServiceHandles, TillHandle},
    plan::{ClockStep, YEAR},
};
use crate::secs;

const LIMIT: Duration = Duration::from_secs(120);

struct ClockRun {
    plan: ClockPlan,
    nodes: Vec<Network>,
    handles: Vec<Arc<ServiceHandles>>,
    loads: BTreeMap<usize, JoinSet<()>>,
    wrong_clocks: BTreeSet<usize>,
    history: Arc<Mutex<ClockHistory>>,
}

pub(super) async fn run(simulation: Simulation, plan: ClockPlan) -> ClockOutcome {
    let nodes = simulation.nodes_with_disks(plan.members + 1).await;
    let open = |(at, node)| Arc::new(ServiceHandles::open(node, at < plan.members));
    let handles = nodes.iter().enumerate().map(open).collect();
    let mut run = ClockRun {
        plan,
        nodes,
        handles,
        loads: BTreeMap::new(),
        wrong_clocks: BTreeSet::new(),
        history: Arc::default(),
    };
    let healed = run.play().await;
    let mut history = std::mem::take(&mut *run.history.lock().expect("no task panics"));
    history.findings.extend(healed.as_ref().err().map(|error| format!("{error:#}")));
    ClockOutcome {
        findings: history.findings,
        payments: history.payments.len(),
        holders: history.tokens.len(),
        healed: healed.unwrap_or_default(),
    }
}

impl ClockRun {
    async fn play(&mut self) -> Result<Duration> {
        let started = Instant::now();
        let all = 0..self.nodes.len();
        sleep(secs(15)).await;
        let leader = self.member().0.leader();
        let leader = self
            .nodes
            .iter()
            .position(|it| Some(it.local().id()) == leader)
            .context("the group was not founded")?;
        self.nodes.swap(0, leader);
        self.handles.swap(0, leader);
        for (at, node) in self.nodes.iter().enumerate() {
            tracing::info!(at, id = %node.local().id().fmt_short(), "node");
        }
        if self.plan.begins_ahead {
            all.clone().for_each(|node| self.set_clock(node, YEAR));
            sleep(secs(15)).await;
            all.clone().for_each(|node| self.set_clock(node, 0));
        }
        all.clone().for_each(|node| self.start_load(node));
        for (step, pause) in self.plan.steps.clone() {
            tracing::info!(?step, "step");
            self.execute(step).await;
            sleep(pause).await;
        }

        tracing::info!("the faults end");
        self.nodes.heal();
        for node in all.clone() {
            self.nodes.set_disk(node, DiskCondition::Sound);
            if self.plan.corrects_clocks {
                self.set_clock(node, 0);
            }
        }
        let ended = Instant::now();
        for node in all.filter(|it| !self.wrong_clocks.contains(it)) {
            timeout(LIMIT, self.handles[node].pay_next(&self.history))
                .await
                .with_context(|| format!("node {node} cannot pay"))?;
        }
        let healed = ended.elapsed();
        timeout(LIMIT, self.await_progress())
            .await
            .context("the timer or the lock stands still")?;
        self.loads.clear();
        timeout(LIMIT, self.check(started)).await.context("the check has no end")??;
        Ok(healed)
    }

    async fn execute(&mut self, step: ClockStep) {
        match step {
            ClockStep::SetClock { node, seconds } => self.set_clock(node, seconds),
            ClockStep::SlowDisk(node, sync) => self.nodes.set_disk(node, DiskCondition::Slow(sync)),
            ClockStep::Cut(one, other) => self.nodes.partition(&[&[one], &[other]]),
            ClockStep::Heal => self.nodes.heal(),
            ClockStep::CutPower(node) => {
                self.nodes.cut_power(node);
                self.loads.remove(&node);
                self.nodes.restart(node).await;
                self.handles[node] = Arc::new(ServiceHandles::open(&self.nodes[node], true));
                self.start_load(node);
            }
            // It fails while there is no leader.
            ClockStep::ResetTime => drop(self.member().0.reset_time().await),
        }
    }

    fn set_clock(&mut self, node: usize, seconds: i64) {
        match seconds {
            0.. => self.nodes.set_clock_ahead(node, secs(seconds.unsigned_abs())),
            _ => self.nodes.set_clock_behind(node, secs(seconds.unsigned_abs())),
        }
        self.wrong_clocks.remove(&node);
        self.wrong_clocks.extend((seconds != 0).then_some(node));
    }

    fn start_load(&mut self, node: usize) {
        self.loads
            .entry(node)
            .or_default()
            .spawn(self.handles[node].clone().work(self.history.clone()));
    }

    /// Returns the handles of a member whose clock is always right.
    fn member(&self) -> (&TillHandle, &OfficeWriter) {
        match &*self.handles[self.plan.members - 1] {
            ServiceHandles::Member(till, office) => (till, office),
            ServiceHandles::Client(..) => unreachable!("the client is the last node"),
        }
    }

    async fn await_progress(&self) {
        let counts = || {
            (
                self.member().0.read(|it| it.ticks),
                self.history.lock().expect("no task panics").tokens.len(),
            )
        };
        let (ticks, holders) = counts();
        while counts().0 < ticks + 2 || counts().1 == holders {
            sleep(secs(1)).await;
        }
    }

    async fn check(&self, started: Instant) -> Result<()> {
        let acknowledged = self.history.lock().expect("no task panics").payments.clone();
        let member = &self.handles[self.plan.members - 1];
        let repeated = join_all(acknowledged.keys().map(|id| member.pay(*id))).await;
        ensure!(repeated.iter().eq(acknowledged.values()), "a key has got another response");

        let (till, office) = self.member();
        let state = till.read(Clone::clone);
        let count = office.read(|it| it.receipts.len());
        let receipts = office
            .receipts()
            .after(Offset::START)
            .take(count)
            .map_ok(|it| *it)
            .try_collect()
            .await?;
        for (name, ids) in [("payment", &state.payments), ("receipt", &receipts)] {
            let distinct = BTreeSet::from_iter(ids);
            ensure!(distinct.len() == ids.len(), "a {name} is applied twice");
            ensure!(acknowledged.keys().all(|id| distinct.contains(id)), "a {name} is lost");
        }
        ensure!(!state.has_closed, "a deadline has fired early");
        // The founding, a jump and a reset each begin a period.
        ensure!(
            PERIOD * state.ticks <= started.elapsed() + PERIOD * 3,
            "the timer has run too often"
        );
        ensure!(
            self.history.lock().expect("no task panics").tokens.is_sorted_by(|a, b| a < b),
            "a token has not grown"
        );
        Ok(())
    }
}
