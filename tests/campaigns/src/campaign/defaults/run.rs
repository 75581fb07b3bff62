//! The machines, and the events of a seed. Each event begins on a healthy deployment.

use std::{sync::Arc, time::Duration};

use anyhow::{Context, Result, bail, ensure};
use mosaik::{
    Network,
    testing::{Faults, Simulation},
};
use rand::{RngExt, SeedableRng, rngs::StdRng, seq::SliceRandom};
use tokio::{
    task::JoinSet,
    time::{Instant, sleep},
};

use super::program::{Journal, Writer, read};
use crate::{campaign::deployment::DeploymentOutcome, secs};

const EVENTS: usize = 4;
/// The time in which the deployment must be healthy after an event.
const HEALING: Duration = secs(120);

struct Machines {
    simulation: Simulation,
    /// The writers, and last the reader.
    nodes: Vec<Network>,
    programs: Vec<(Arc<Writer>, JoinSet<()>)>,
    /// The nodes that are cut off from the others.
    minority: Vec<usize>,
    journal: Journal,
    random: StdRng,
}

pub(super) async fn run(simulation: Simulation, seed: u64) -> DeploymentOutcome {
    let writers = if seed.is_multiple_of(4) { 5 } else { 3 };
    let nodes = simulation.nodes(writers + 1).await;
    let journal = Journal::default();
    tokio::spawn(read(nodes[writers].clone(), journal.clone()));

    let mut machines = Machines {
        programs: nodes[..writers].iter().map(|node| Writer::start(node, &journal)).collect(),
        simulation,
        nodes,
        minority: Vec::new(),
        journal: journal.clone(),
        random: StdRng::seed_from_u64(seed),
    };
    let played = machines.play().await;

    let mut results = journal.lock();
    let mut findings = std::mem::take(&mut results.findings);
    findings.extend(played.err().map(|error| format!("healing: {error:#}")));
    DeploymentOutcome { findings, payments: results.increments as usize }
}

impl Machines {
    async fn play(&mut self) -> Result<()> {
        self.await_health().await.context("at the start")?;
        for number in 0..EVENTS {
            let mut order = Vec::from_iter(0..self.programs.len());
            order.shuffle(&mut self.random);

            let event = match self.random.random_range(0..5) {
                0 => self.roll_out(&order).await.map(|()| "a rollout")?,
                1 => self.kill_minority(&order).await.map(|()| "kills")?,
                2 => self.kill_majority(&order).await.map(|()| "a recovery")?,
                _ => self.split(&order).await.map(|()| "a split")?,
            };
            self.await_health().await.with_context(|| format!("after {event}, event {number}"))?;
        }

        self.journal.lock().is_paused = true;
        sleep(secs(30)).await;
        for (program, _) in &self.programs {
            program.check_copies().await;
        }
        self.journal.lock().check_deliveries();
        Ok(())
    }

    /// Restarts the writers one by one, and waits only for the readiness of each.
    async fn roll_out(&mut self, order: &[usize]) -> Result<()> {
        for node in order {
            self.stop(*node).await;
            self.start(*node).await?;
            let ready = tokio::time::timeout(HEALING, self.nodes[*node].readiness().wait()).await;
            ready.with_context(|| format!("{:?}", self.nodes[*node].readiness().reasons()))??;
        }
        Ok(())
    }

    async fn kill_minority(&mut self, order: &[usize]) -> Result<()> {
        let killed = &order[..self.random.random_range(1..=order.len() / 2)];
        killed.iter().for_each(|node| self.kill(*node));
        self.pause(0, 30).await;

        for node in killed {
            self.start(*node).await?;
        }
        Ok(())
    }

    /// Kills most writers while nothing is under way, so that the recovery loses nothing.
    async fn kill_majority(&mut self, order: &[usize]) -> Result<()> {
        self.journal.lock().is_paused = true;
        sleep(secs(5)).await;
        let (survivors, killed) = order.split_at(order.len() / 2);
        killed.iter().for_each(|node| self.kill(*node));
        for node in killed {
            self.start(*node).await?;
        }

        let before = self.journal.lock().increments;
        self.journal.lock().is_paused = false;
        self.pause(20, 50).await;
        ensure!(self.journal.lock().increments == before, "a minority has gone on");
        self.programs[survivors[0]].0.recover().await.context("the recovery")
    }

    /// Cuts a minority off, often with the reader. A writer of the majority may restart meanwhile.
    async fn split(&mut self, order: &[usize]) -> Result<()> {
        self.minority = order[..self.random.random_range(1..=order.len() / 2)].to_vec();
        if self.random.random_bool(0.5) {
            self.minority.push(self.programs.len());
        }
        self.partition();
        self.pause(3, 60).await;

        // A producer that stops takes along what an absent consumer lacks.
        if !self.minority.contains(&self.programs.len()) && self.random.random_bool(0.5) {
            let node = order[order.len() - 1];
            self.stop(node).await;
            self.start(node).await?;
            self.pause(3, 30).await;
        }

        self.minority.clear();
        self.nodes.heal();
        Ok(())
    }

    fn partition(&self) {
        let is_majority = |node: &usize| !self.minority.contains(node);
        let majority = Vec::from_iter((0..self.nodes.len()).filter(is_majority));
        self.nodes.partition(&[&self.minority, &majority]);
    }

    async fn pause(&mut self, least: u64, most: u64) {
        sleep(Duration::from_millis(self.random.random_range(least * 1000..=most * 1000))).await;
    }

    async fn stop(&mut self, node: usize) {
        self.programs[node].1.shutdown().await;
        self.nodes[node].clone().shutdown().await;
    }

    fn kill(&mut self, node: usize) {
        let (program, tasks) = &mut self.programs[node];
        tasks.abort_all();
        self.journal.lock().killed.insert(program.run);
        self.nodes.crash(node);
    }

    /// Starts a machine's program under a new key. It finds the reader, which never stops.
    async fn start(&mut self, node: usize) -> Result<()> {
        self.nodes[node] = self.simulation.builder().build().await?;
        if !self.minority.is_empty() {
            self.partition();
        }

        let reader = self.nodes[self.programs.len()].local().addr();
        self.nodes[node].discovery().dial(reader).await;
        self.programs[node] = Writer::start(&self.nodes[node], &self.journal);
        Ok(())
    }

    /// Waits until each writer has written everything again, and votes in each group.
    async fn await_health(&self) -> Result<()> {
        let since = Instant::now();
        loop {
            let Err(lack) = self.check_health(since).await else { return Ok(()) };
            if since.elapsed() > HEALING {
                return Err(lack);
            }
            sleep(secs(1)).await;
        }
    }

    async fn check_health(&self, since: Instant) -> Result<()> {
        for (node, (program, _)) in self.nodes.iter().zip(&self.programs) {
            let id = node.local().id();
            for member in node.inspector().status(id).await?.members {
                if !member.voters.contains(&id) || member.voters.len() != self.programs.len() {
                    bail!("run {} has other voters in {member:?}", program.run);
                }
            }

            let served_at = self.journal.lock().served_at.get(&program.run).copied();
            ensure!(served_at > Some(since), "run {} cannot write", program.run);
        }
        Ok(())
    }
}
