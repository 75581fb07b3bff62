//! One rollout from its start to its verdict.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use futures::future::join_all;
use mosaik::{
    Network,
    groups::Offset,
    testing::{Deployments, DiskFaults, Faults, Simulation},
};
use tokio::{
    task::{AbortHandle, JoinSet},
    time::{sleep, timeout},
};

use super::{
    BuildPlan, RolloutOutcome,
    load::ShopLoad,
    plan::BuildStep,
    shop::{self, ShopBuild, ShopLink, ShopMember, ShopState},
};

/// The time allowed for a step.
const STEP_LIMIT: Duration = Duration::from_secs(60);
const POLL_INTERVAL: Duration = Duration::from_millis(50);
/// The time for which a closed group may wait for a peer with the state.
const ACCEPT_AFTER: Duration = Duration::from_secs(2);

struct ShopProcess {
    shop: Arc<dyn ShopMember>,
    build: ShopBuild,
    _tasks: JoinSet<()>,
}

struct BuildRollout {
    /// The last one is the client's.
    nodes: Vec<Network>,
    /// The running members, by node.
    members: BTreeMap<usize, ShopProcess>,
    callers: Vec<AbortHandle>,
    load: Arc<ShopLoad>,
    /// The condition that the run waits for, or has last waited for.
    awaited: &'static str,
}

pub async fn run(simulation: Simulation, seed: u64, plan: BuildPlan) -> RolloutOutcome {
    let builder =
        if plan.has_disks { simulation.builder_with_disk() } else { simulation.builder() };
    let builder = builder.with_build_id(ShopBuild::Old.id());
    let mut nodes: Vec<Network> = Vec::new();
    for _ in 0..=plan.members + usize::from(plan.has_spare()) {
        let node = builder.clone().build().await.expect("a simulated node starts");
        if let Some(first) = nodes.first() {
            node.discovery().dial(first.local().addr()).await;
        }
        nodes.push(node);
    }
    let load = Arc::new(ShopLoad::new(plan, nodes.len(), seed));
    let mut rollout = BuildRollout {
        nodes,
        members: BTreeMap::new(),
        callers: Vec::new(),
        load: load.clone(),
        awaited: "",
    };
    let state = rollout.play().await.map_err(|step| load.fail(rollout.describe_timeout(&step)));
    rollout.close(&Vec::from_iter(rollout.members.keys().copied()));
    let oracle = std::mem::take(&mut load.state().oracle);
    RolloutOutcome { elapsed: simulation.elapsed(), ..oracle.finish(&load.plan, state.ok()) }
}

impl BuildRollout {
    /// Returns the final state, or the step that has timed out.
    async fn play(&mut self) -> Result<ShopState, String> {
        let load = self.load.clone();
        for node in 0..load.plan.members {
            self.open(node, ShopBuild::Old);
        }
        let node = self.nodes.len() - 1;
        let client = shop::client(&self.nodes[node], &load.plan);
        let _tasks = self.spawn_load(node, client.clone());
        timeout(STEP_LIMIT, self.ready()).await.map_err(|_| "the founding")?;
        for (number, step) in load.plan.steps.iter().enumerate() {
            tracing::info!(number, ?step, "step");
            let done = timeout(STEP_LIMIT, self.execute(step)).await;
            done.map_err(|_| format!("step {number}, {step:?},"))?;
        }
        timeout(STEP_LIMIT, self.finish(node, &*client)).await.map_err(|_| "the end".into())
    }

    async fn execute(&mut self, step: &BuildStep) {
        match step {
            BuildStep::Pause(span) => sleep(*span).await,
            BuildStep::Stop(nodes) => {
                self.burst().await;
                self.awaited = "the stop";
                join_all(nodes.iter().map(|node| self.nodes[*node].clone().shutdown())).await;
                self.close(nodes);
            }
            BuildStep::Kill(nodes) => self.kill(nodes).await,
            BuildStep::Start(nodes, build) => {
                self.start(nodes.iter().map(|it| (*it, *build))).await
            }
            BuildStep::Restart(nodes) => {
                let builds = Vec::from_iter(nodes.iter().map(|it| (*it, self.members[it].build)));
                self.kill(nodes).await;
                self.start(builds).await;
            }
            BuildStep::CorruptLeader => {
                for (node, member) in self.members.iter().filter(|(_, it)| it.shop.leads()) {
                    member.shop.corrupt();
                    self.load.order(*node, &*member.shop, None, false).await;
                }
                let corrupt = |it: &Self| it.shops().filter(|it| it.state().is_corrupt).count();
                self.until("the cure", |it| corrupt(it) != 1 && it.is_confirmed()).await;
                if corrupt(self) > 0 {
                    self.load.fail("an odd leader has changed the state of the majority".into());
                }
            }
        }
    }

    /// Ends the load, and waits until all members serve, are confirmed and are equal.
    async fn finish(&mut self, node: usize, client: &dyn ShopLink) -> ShopState {
        let load = self.load.clone();
        load.state().is_ending = true;
        self.burst().await;
        self.until("the last responses", |it| it.callers.iter().all(AbortHandle::is_finished))
            .await;
        self.awaited = "an order from the client";
        for change in &load.plan.changes {
            while !load.order(node, client, Some(*change), false).await {
                sleep(POLL_INTERVAL).await;
            }
        }
        self.until("the confirmation", Self::is_confirmed).await;
        // Each member now answers from its own state.
        self.awaited = "an order from each member";
        let keyed = load.state().keyed.clone();
        let repeats = keyed.into_iter().zip(self.members.iter().cycle());
        join_all(repeats.map(|(first, (node, it))| load.repeat(*node, &*it.shop, first))).await;
        for (node, member) in &self.members {
            while !load.order(*node, &*member.shop, None, false).await {
                sleep(POLL_INTERVAL).await;
            }
        }
        self.until("equal states", |it| it.common_state().is_some()).await;
        let state = self.common_state().expect("the states are equal");
        let end = state.items.last().map_or(Offset::START, |(offset, _)| *offset);
        let has_all = |node: &usize| load.state().cursors[*node] == end;
        self.until("the last item", |it| it.members.keys().chain([&node]).all(has_all)).await;
        state
    }

    async fn burst(&self) {
        self.load.burst.notify_waiters();
        sleep(Duration::from_millis(10)).await;
    }

    async fn kill(&mut self, nodes: &[usize]) {
        self.burst().await;
        for node in nodes {
            match self.load.plan.has_disks {
                true => self.nodes.cut_power(*node),
                false => self.nodes.crash(*node),
            }
        }
        self.close(nodes);
    }

    async fn start(&mut self, builds: impl IntoIterator<Item = (usize, ShopBuild)>) {
        for (node, build) in builds {
            self.nodes.deploy(node, build.id()).await;
            self.open(node, build);
        }
        self.ready().await;
    }

    fn open(&mut self, node: usize, build: ShopBuild) {
        tracing::info!(node, id = %self.nodes[node].local().id().fmt_short(), ?build, "start");
        let shop = build.join(&self.nodes[node], &self.load.plan);
        let mut tasks = self.spawn_load(node, shop.clone());
        tasks.spawn(self.load.clone().watch(node, shop.group_events()));
        self.members.insert(node, ShopProcess { shop, build, _tasks: tasks });
    }

    fn spawn_load(&mut self, node: usize, shop: Arc<dyn ShopLink>) -> JoinSet<()> {
        let mut tasks = JoinSet::new();
        self.callers.push(tasks.spawn(self.load.clone().call(node, shop.clone())));
        tasks.spawn(self.load.clone().subscribe(node, shop));
        tasks
    }

    /// Ends the load of these members, and takes their last reports.
    fn close(&mut self, nodes: &[usize]) {
        for member in nodes.iter().filter_map(|node| self.members.remove(node)) {
            let report = member.shop.report();
            let outcome = &mut self.load.state().oracle.outcome;
            outcome.loads += report.loads;
            outcome.recomputed.extend(report.recomputed);
        }
    }

    async fn ready(&mut self) {
        let is_ready = |it: &Self| it.members.keys().all(|at| it.nodes[*at].readiness().is_ready());
        self.until("readiness", is_ready).await;
    }

    /// Waits for a condition, and opens the group if it stays closed meanwhile.
    async fn until(&mut self, awaited: &'static str, condition: impl Fn(&Self) -> bool) {
        self.awaited = awaited;
        while !condition(self) {
            if let Some(leader) = self.shops().find(|it| it.leads() && it.report().is_closed) {
                sleep(ACCEPT_AFTER).await;
                if leader.reopen().await {
                    self.load.state().oracle.outcome.reopened += 1;
                }
            }
            sleep(POLL_INTERVAL).await;
        }
    }

    fn shops(&self) -> impl Iterator<Item = &dyn ShopMember> {
        self.members.values().map(|it| &*it.shop)
    }

    fn is_confirmed(&self) -> bool {
        self.shops().all(|it| it.report().is_confirmed)
    }

    fn common_state(&self) -> Option<ShopState> {
        let mut states = self.shops().map(ShopMember::state);
        states.next().filter(|first| states.all(|it| it == *first))
    }

    /// Describes each member, with its first sale that differs from the first member's.
    fn describe_timeout(&self, step: &str) -> String {
        let first = self.shops().next().map(|it| it.state().sales).unwrap_or_default();
        let members = self.members.iter().map(|(at, ShopProcess { shop, .. })| {
            let sales = shop.state().sales;
            format!(
                "\n      node {at} ({}{}): {} sales, {:?}, unready by {:?}, differs in {:?}",
                self.nodes[*at].local().id().fmt_short(),
                if shop.leads() { ", leader" } else { "" },
                sales.len(),
                shop.report(),
                self.nodes[*at].readiness().reasons(),
                sales.iter().zip(&first).find(|(own, other)| own != other),
            )
        });
        format!(
            "{step} has waited {STEP_LIMIT:?} for {}{}",
            self.awaited,
            String::from_iter(members)
        )
    }
}
