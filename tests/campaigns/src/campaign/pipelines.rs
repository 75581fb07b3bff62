//! A pipeline of two stages whose verdicts vary, among partitions, kills, stops and panics.

use std::{
    collections::BTreeSet,
    sync::{Arc, Mutex},
    time::Duration,
};

use anyhow::{Context, Result, bail, ensure};
use futures::future::join_all;
use mosaik::{
    Network,
    groups::Connect,
    pipelines::{ItemError, ItemFailure, Pipeline, Receipt},
    private::DeliberateFault,
    testing::{DiskFaults, Faults, Simulation, reconfigure},
};
use mosaik_extended_tests::chain::{self, Chain, KEYS, Tx, check};
use rand::{prelude::*, rngs::StdRng};
use tokio::{
    sync::watch,
    task::JoinHandle,
    time::{sleep, timeout},
};

use super::{Verdict, on_all_cores, play};
use crate::secs;

const NODES: usize = 6;
/// The first node has all roles. The last is a source with a client.
const MEMBERS: [usize; 3] = [0, 1, 2];
const HANDLERS: [usize; 3] = [0, 3, 4];
const SOURCES: [usize; 2] = [0, 5];
const FAULTS: usize = 5;

type Position = Result<usize, ()>;
type Receipts = Vec<(Tx, Receipt<Tx, Position>)>;

#[mosaik::function("tests.price", concurrency = 4, timeout = "2s")]
async fn price(tx: Tx) -> Result<Result<Tx, ()>, ()>;

#[mosaik::pipeline("tests.admit", key = tx.1 % KEYS, through(check, price), into = Chain::submit)]
async fn admit(tx: Tx) -> Position;

/// The result of one seed.
#[derive(Clone, Debug, Default)]
pub struct PipelineOutcome {
    /// The violations found.
    pub findings: Vec<String>,
    /// The number of receipts that say applied, refused, failed and unknown.
    pub receipts: [usize; 4],
}

impl Verdict for PipelineOutcome {
    fn findings(&mut self) -> &mut Vec<String> {
        &mut self.findings
    }
}

/// Runs `runs` seeds from `first` on, on all cores, and hands each outcome over when it is there.
pub fn run_seeds(
    first: u64,
    runs: u64,
    deliberate: Option<DeliberateFault>,
    each: impl FnMut(u64, PipelineOutcome) + Send,
) {
    on_all_cores(
        first,
        runs,
        |seed| play(seed, move |simulation| run(simulation, seed, deliberate)),
        each,
    );
}

async fn run(
    simulation: Simulation,
    seed: u64,
    deliberate: Option<DeliberateFault>,
) -> PipelineOutcome {
    let _fault = deliberate.map(DeliberateFault::begin);
    let mut run = PipelineRun {
        nodes: simulation.nodes_with_disks(NODES).await,
        handles: Default::default(),
        sources: Vec::new(),
        running: [None; NODES],
        is_over: watch::Sender::new(false),
        random: StdRng::seed_from_u64(seed),
    };

    (0..NODES).for_each(|node| run.open(node));
    for _ in 0..FAULTS {
        run.pause(4).await;
        run.inject_fault().await;
    }

    match timeout(secs(180), run.check()).await.context("items stay unresolved").flatten() {
        Ok(receipts) => PipelineOutcome { findings: Vec::new(), receipts },
        Err(error) => {
            PipelineOutcome { findings: vec![format!("{error:#}")], ..Default::default() }
        }
    }
}

struct PipelineRun {
    nodes: Vec<Network>,
    /// The handlers and the member of each node.
    handles: [Vec<Box<dyn Send>>; NODES],
    /// All sources so far, by their numbers.
    sources: Vec<JoinHandle<Receipts>>,
    /// The number of each node's present source.
    running: [Option<u64>; NODES],
    is_over: watch::Sender<bool>,
    random: StdRng,
}

impl PipelineRun {
    async fn pause(&mut self, longest_secs: u64) {
        sleep(Duration::from_millis(self.random.random_range(0..longest_secs * 1000))).await;
    }

    fn open(&mut self, at: usize) {
        let node = &self.nodes[at];
        let member = MEMBERS.contains(&at).then(|| Chain::join(node, chain::key()));
        self.handles[at] = vec![Box::new(member.clone())];

        if HANDLERS.contains(&at) {
            let random = Arc::new(Mutex::new(StdRng::from_rng(&mut self.random)));
            let stage =
                move |tx, _| stage(tx, random.lock().expect("no draw panics").random_range(0..100));
            let handlers = [check::serve_with(node, stage.clone()), price::serve_with(node, stage)];
            self.handles[at]
                .push(Box::new(handlers.map(|handler| handler.expect("a new handler"))));
        }

        if SOURCES.contains(&at) {
            let pipeline = match &member {
                Some(member) => admit::open(node, member),
                None => admit::open(node, &Chain::client(node, chain::key())),
            };
            let source = self.sources.len() as u64;
            self.running[at] = Some(source);
            self.sources.push(tokio::spawn(submit(pipeline, source, self.is_over.subscribe())));
        }
    }

    async fn inject_fault(&mut self) {
        let mut order = Vec::from_iter(0..NODES);
        order.shuffle(&mut self.random);
        let node = order[0];

        match self.random.random_range(0..6) {
            0 | 1 => {
                self.nodes.cut_power(node);
                self.pause(8).await;
                self.nodes.restart(node).await;
                return self.open(node);
            }
            2 => {
                self.nodes[node].drain().await;
                reconfigure(&mut self.nodes, node, |builder| builder).await;
                return self.open(node);
            }
            3 => self.nodes.cut(node, order[1]),
            _ => {
                let (one, other) = order.split_at(self.random.random_range(1..=NODES / 2));
                self.nodes.partition(&[one, other]);
            }
        }
        self.pause(12).await;
        self.nodes.heal();
    }

    /// Compares each receipt with the state.
    async fn check(self) -> Result<[usize; 4]> {
        self.is_over.send_replace(true);
        let mut outcomes = Vec::new();
        for receipts in join_all(self.sources).await {
            for (tx, receipt) in receipts? {
                outcomes.push((tx, receipt.await));
            }
        }

        // A command that was wrongly given up gets the time to arrive.
        sleep(secs(5)).await;
        let member = Chain::join(&self.nodes[0], chain::key());
        let state = loop {
            match member.all().await {
                Ok(state) => break state,
                Err(_) => sleep(secs(1)).await,
            }
        };
        if let Some(tx) = chain::find_misplaced(&state) {
            bail!("{tx:?} is applied twice or out of order");
        }

        let applied = BTreeSet::from_iter(&state);
        let mut counts = [0; 4];
        for (tx, outcome) in outcomes {
            let has_stopped = !self.running.contains(&Some(tx.0));
            let (kind, is_true) = match &outcome {
                Ok(Ok(position)) => (0, state.get(*position) == Some(&tx)),
                Ok(Err(())) => (1, !applied.contains(&tx)),
                Err(ItemError::Failed { item, cause }) => {
                    let is_bad = matches!(
                        cause,
                        ItemFailure::Panicked { .. } | ItemFailure::HandlersLost { .. }
                    );
                    (2, *item == tx && !applied.contains(&tx) && (is_bad || has_stopped))
                }
                Err(_) => (3, has_stopped),
            };
            ensure!(is_true, "the receipt of {tx:?} is wrong: {outcome:?}");
            counts[kind] += 1;
        }
        Ok(counts)
    }
}

/// Each attempt has a `draw` of its own, below 100.
async fn stage(tx: Tx, draw: u64) -> Result<Result<Tx, ()>, ()> {
    sleep(Duration::from_millis(draw * 37 % 200)).await;
    match draw {
        0 => std::future::pending().await,
        // It bypasses the hook, for which any panic is a finding.
        1..8 => std::panic::resume_unwind(Box::new("a stage panics")),
        8..15 => Err(()),
        15..22 => Ok(Err(())),
        _ => Ok(Ok(tx)),
    }
}

async fn submit(
    pipeline: Pipeline<Tx, Position>,
    source: u64,
    is_over: watch::Receiver<bool>,
) -> Receipts {
    let mut receipts = Vec::new();
    while !*is_over.borrow() {
        let tx = (source, receipts.len() as u64);
        let Ok(receipt) = pipeline.submit(tx).await else { break };
        receipts.push((tx, receipt));
        sleep(Duration::from_millis(200)).await;
    }
    receipts
}
