//! Rollouts of new keys, tickets, quorums and failure domains, and moves, among power cuts and partitions.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::{Arc, Mutex},
    time::Duration,
};

use anyhow::{Context, Result, ensure};
use mosaik::{
    Group, Network, PeerId,
    groups::{BackupError, GroupKey},
    inspect::Inspector,
    network::{NetworkBuilder, RotatedKeys},
    testing::{DiskFaults, Faults, Simulation, reconfigure},
};
use mosaik_extended_tests::ledger::{KEY, Ledger, LedgerSettings, TicketStage};
use rand::{prelude::*, rngs::StdRng, seq::IteratorRandom};
use tokio::{
    task::JoinSet,
    time::{sleep, timeout},
};

use super::{Verdict, on_all_cores, play};
use crate::secs;

const LIMIT: Duration = Duration::from_secs(120);

/// The first node is a client.
const CLIENT: usize = 0;

/// The failure domain of each node. The first five members have the votes at first.
const DOMAINS: [&str; 8] = ["a", "a", "a", "a", "a", "b", "b", "c"];

/// The change that one rollout makes.
#[derive(Clone, Copy, Debug)]
enum SettingChange {
    Keys(RotatedKeys),
    Tickets(TicketStage),
    Quorum(usize),
    Domains,
}

/// The result of one seed.
#[derive(Clone, Debug, Default)]
pub struct SettingsOutcome {
    /// The violations found.
    pub findings: Vec<String>,
    /// The position of each acknowledged payment.
    pub payments: BTreeMap<u64, usize>,
    /// The founding times in the leaders' tokens.
    foundings: BTreeSet<u64>,
}

impl Verdict for SettingsOutcome {
    fn findings(&mut self) -> &mut Vec<String> {
        &mut self.findings
    }
}

/// Runs `runs` seeds from `first` on, on all cores, and hands each outcome over when it is there.
pub fn run_seeds(first: u64, runs: u64, each: impl FnMut(u64, SettingsOutcome) + Send) {
    on_all_cores(first, runs, |seed| play(seed, move |simulation| run(simulation, seed)), each);
}

async fn run(simulation: Simulation, seed: u64) -> SettingsOutcome {
    use SettingChange::{Domains, Keys, Quorum, Tickets};
    let new = RotatedKeys::new("new");
    let (count, changes) = match seed % 5 {
        0 => (4, vec![Keys(new.with_original()), Keys(new)]),
        1 => (4, vec![Tickets(TicketStage::DryRun), Tickets(TicketStage::Required)]),
        2 => (6, vec![Quorum(5), Quorum(3)]),
        3 => (DOMAINS.len(), vec![Domains]),
        _ => (7, Vec::new()),
    };
    let mut run = SettingsRun {
        nodes: simulation.nodes_with_disks(count).await,
        settings: vec![LedgerSettings::FIRST; count],
        members: BTreeMap::new(),
        tasks: BTreeMap::new(),
        random: StdRng::seed_from_u64(seed),
        outcome: Arc::default(),
    };
    let error = match changes.is_empty() {
        true => timeout(LIMIT * 5, run.move_group())
            .await
            .context("the move does not end")
            .flatten()
            .err(),
        false => run.play(&changes).await.err(),
    };
    let mut outcome = run.outcome();
    outcome.findings.extend(error.map(|error| format!("{changes:?}: {error:#}")));
    outcome
}

struct SettingsRun {
    nodes: Vec<Network>,
    settings: Vec<LedgerSettings>,
    members: BTreeMap<usize, Group<Ledger>>,
    tasks: BTreeMap<usize, JoinSet<()>>,
    random: StdRng,
    outcome: Arc<Mutex<SettingsOutcome>>,
}

impl SettingsRun {
    fn outcome(&self) -> SettingsOutcome {
        self.outcome.lock().expect("no task panics").clone()
    }

    async fn play(&mut self, changes: &[SettingChange]) -> Result<()> {
        let mut order = Vec::from_iter(0..self.nodes.len());
        for nodes in order.chunks(6) {
            nodes.iter().for_each(|node| self.open(*node));
            sleep(secs(5)).await;
        }
        for change in changes {
            order.shuffle(&mut self.random);
            for &node in &order {
                let is_faulty = self.random.random_bool(0.4);
                if is_faulty {
                    self.inject_fault().await;
                }
                self.apply(node, *change).await;
                if is_faulty {
                    sleep(Duration::from_millis(self.random.random_range(0..12_000))).await;
                    self.nodes.heal();
                }
                let readiness = self.nodes[node].readiness();
                timeout(LIMIT, readiness.wait())
                    .await
                    .with_context(|| format!("{:?}", readiness.reasons()))??;
            }
        }
        timeout(LIMIT, self.check())
            .await
            .context("payments stand still, or the votes do not spread")?
    }

    /// Moves the group from the nodes 1 to 3 to the nodes 4 to 6, by a final backup.
    async fn move_group(&mut self) -> Result<()> {
        (0..4).for_each(|node| self.open(node));
        self.check().await?;
        self.among_faults(async |inspector, peer, member| {
            Ok(inspector.set_frozen(peer, *member.id(), &GroupKey::from_secret(KEY), true).await?)
        })
        .await;
        let backup = self
            .among_faults(async |_, _, member| {
                let mut backup = Vec::new();
                member.backup(&mut backup).await?;
                Ok(backup)
            })
            .await;
        for node in 1..4 {
            self.nodes[node].clone().shutdown().await;
            self.members.remove(&node);
            self.tasks.remove(&node);
        }
        let foundings = std::mem::take(&mut self.outcome.lock().expect("no task panics").foundings);
        ensure!(foundings.len() == 1, "the old group was founded {} times", foundings.len());
        for node in 4..7 {
            reconfigure(&mut self.nodes, node, |it| it.await_restore("bank.ledger")).await;
            self.open(node);
        }
        sleep(Duration::from_millis(self.random.random_range(0..5000))).await;
        ensure!(
            self.nodes[4..].iter().all(|it| !it.readiness().is_ready()),
            "an empty member is ready"
        );
        self.among_faults(async |_, _, member| match member.restore(&backup[..]).await {
            // An interrupted attempt has taken effect, or else the check finds the loss.
            Err(BackupError::NotNew) => Ok(()),
            restored => Ok(restored?),
        })
        .await;
        self.check().await
    }

    /// Repeats an operator's step at random members until it succeeds. A fault hits the first attempts.
    async fn among_faults<T>(
        &mut self,
        step: impl AsyncFn(Inspector, PeerId, Group<Ledger>) -> Result<T>,
    ) -> T {
        let mut faults = 0..3;
        loop {
            let (node, member) = self.members.iter().choose(&mut self.random).expect("members run");
            let node = &self.nodes[*node];
            let attempt = timeout(
                secs(30),
                step(node.inspector().clone(), node.local().id(), member.clone()),
            );
            let fault = async {
                sleep(Duration::from_micros(1 << self.random.random_range(8..17))).await;
                if faults.next().is_some() {
                    self.inject_fault().await;
                }
                sleep(Duration::from_millis(self.random.random_range(0..12_000))).await;
                self.nodes.heal();
            };
            match tokio::join!(attempt, fault).0.context("no response").flatten() {
                Ok(output) => return output,
                Err(error) => tracing::info!(%error, "a step of the move is repeated"),
            }
        }
    }

    async fn inject_fault(&mut self) {
        let mut all = Vec::from_iter(self.tasks.keys().copied());
        all.shuffle(&mut self.random);
        let (some, others) = all.split_at(self.random.random_range(1..all.len()));
        if self.random.random() {
            return self.nodes.partition(&[some, others]);
        }
        some.iter().for_each(|node| self.nodes.cut_power(*node));
        for &node in some {
            self.nodes.restart(node).await;
            self.open(node);
        }
    }

    async fn apply(&mut self, node: usize, change: SettingChange) {
        let settings = &mut self.settings[node];
        let configure = |builder: NetworkBuilder| {
            match change {
                SettingChange::Keys(keys) => {
                    return builder
                        .with_rotated_secrets(keys)
                        .with_rotated_keys("bank.ledger", keys);
                }
                SettingChange::Domains => {
                    let discovery = builder.config().discovery.clone();
                    return builder.with_discovery(discovery.with_failure_domain(DOMAINS[node]));
                }
                SettingChange::Tickets(tickets) => settings.tickets = tickets,
                SettingChange::Quorum(quorum) => settings.quorum = quorum,
            }
            builder
        };
        reconfigure(&mut self.nodes, node, configure).await;
        self.open(node);
    }

    fn open(&mut self, node: usize) {
        let builder = self.settings[node].builder(&self.nodes[node]);
        let outcome = self.outcome.clone();
        let mut tasks = JoinSet::new();
        if node == CLIENT {
            let client = builder.client();
            tasks.spawn(async move {
                loop {
                    // After an error or a restart, the same payment is repeated.
                    let id = outcome.lock().expect("no task panics").payments.len() as u64;
                    let position = client.once(id).pay(id).await;
                    outcome
                        .lock()
                        .expect("no task panics")
                        .payments
                        .extend(position.map(|it| (id, it)));
                    sleep(Duration::from_millis(700)).await;
                }
            });
        } else {
            let member = builder.join();
            self.members.insert(node, member.clone());
            tasks.spawn(async move {
                member
                    .while_leader(|token| {
                        // The lower bits are the term.
                        outcome.lock().expect("no task panics").foundings.insert(token.get() >> 22);
                        std::future::pending::<()>()
                    })
                    .await;
            });
        }
        self.tasks.insert(node, tasks);
    }

    /// Returns true unless a failure domain has three of the votes.
    async fn are_votes_spread(&self) -> Result<bool> {
        if self.nodes.len() < DOMAINS.len() {
            return Ok(true);
        }
        let report = self.nodes[1].inspector().status(self.nodes[1].local().id()).await?;
        let catalog = self.nodes[1].discovery().catalog();
        let domains = Vec::from_iter(
            report.members[0]
                .voters
                .iter()
                .filter_map(|it| catalog.get(it)?.label("failure-domain")),
        );
        Ok(domains.len() == 5
            && DOMAINS.iter().all(|domain| domains.iter().filter(|it| *it == domain).count() < 3))
    }

    async fn check(&self) -> Result<()> {
        let before = self.outcome().payments.len();
        while self.outcome().payments.len() < before + 2 || !self.are_votes_spread().await? {
            sleep(secs(1)).await;
        }
        let SettingsOutcome { payments, foundings, .. } = self.outcome();
        ensure!(foundings.len() == 1, "the group was founded {} times", foundings.len());
        ensure!(
            payments.iter().all(|(id, at)| *id == *at as u64),
            "a payment is lost or applied twice"
        );
        for member in self.members.values() {
            while member.read(|it| it.payments.len()) < payments.len() {
                sleep(secs(1)).await;
            }
            ensure!(
                member.read(|it| it.payments.iter().zip(0..).all(|(id, at)| *id == at)),
                "a member has other payments"
            );
        }
        Ok(())
    }
}
