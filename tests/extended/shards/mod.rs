//! Sharded services on the simulated network.

mod backup;
mod calls;
mod faults;
mod founding;
mod goals;
mod mail;
mod placement;
mod split;
mod stored;
mod types;

use std::{collections::BTreeSet, time::Duration};

use futures::future::try_join_all;
use mosaik::{
    GroupId, Network,
    groups::{ConsensusConfig, GroupKey, Outbox, WithTimeout},
    imbl::OrdMap,
    network::NetworkBuilder,
    private::DeliberateFault,
    shards::{HostReport, Mail, MailFull, ShardHost, Sharded, ShardedClientOf},
    testing::{Faults, Simulation},
};
use mosaik_tests::secs;
use rand::{SeedableRng, rngs::StdRng, seq::IndexedRandom};
use tokio::time::{sleep, timeout};

const SHARDS: u32 = 6;
const REPLACE_AFTER: Duration = Duration::from_secs(40);
/// A credit of this many coins panics while `PANICS` is set.
const POISON: u64 = 13;

thread_local! {
    static PANICS: std::cell::Cell<bool> = const { std::cell::Cell::new(false) };
}

fn consensus() -> ConsensusConfig {
    ConsensusConfig::builder().with_replace_after(REPLACE_AFTER).build().unwrap()
}

#[mosaik::group_state("bank", quorum = 3, shards = SHARDS, key = u32, consensus = consensus())]
#[derive(Clone, Debug, Default)]
pub struct Bank {
    accounts: OrdMap<u32, u64>,
    /// The number of transfers between two accounts, as sent and as received.
    sent: OrdMap<(u32, u32), u64>,
    received: OrdMap<(u32, u32), u64>,
    /// The credits that did not follow the previous one of their pair.
    disordered: u64,
    mail: Mail<Self>,
    #[outbox(keep = 1000)]
    deposits: Outbox<u32>,
}

#[mosaik::group_state]
impl Bank {
    #[key(account)]
    pub fn deposit(&mut self, account: u32, coins: u64) -> u64 {
        self.deposits.push(account);
        let balance = self.accounts.entry(account).or_default();
        *balance += coins;
        *balance
    }

    /// Returns false if the account has too few coins.
    #[key(from)]
    pub fn transfer(&mut self, from: u32, to: u32, coins: u64) -> Result<bool, MailFull> {
        self.mail.check_capacity(&to)?;
        let Some(balance) = self.accounts.get_mut(&from).filter(|balance| **balance >= coins)
        else {
            return Ok(false);
        };

        *balance -= coins;
        let number = self.sent.entry((from, to)).or_default();
        *number += 1;
        self.mail.credit(from, to, *number, coins);
        Ok(true)
    }

    #[mail(to)]
    fn credit(&mut self, from: u32, to: u32, number: u64, coins: u64) {
        assert!(coins != POISON || !PANICS.get(), "on purpose");
        let last = self.received.insert((from, to), number).unwrap_or(0);
        self.disordered += u64::from(number != last + 1);
        *self.accounts.entry(to).or_default() += coins;
    }

    pub fn close_all(&mut self) -> usize {
        std::mem::take(&mut self.accounts).len()
    }

    #[key(account)]
    pub fn balance(&self, account: u32) -> u64 {
        self.accounts.get(&account).copied().unwrap_or(0)
    }

    pub fn total(&self) -> u64 {
        self.accounts.values().sum()
    }

    /// Returns the number of disordered credits, and true if no mail waits.
    pub fn mail_state(&self) -> (u64, bool) {
        (self.disordered, format!("{:?}", self.mail) == "Mail(0 waiting)")
    }
}

fn key() -> GroupKey {
    GroupKey::from_secret("shards")
}

#[track_caller]
fn assert_fails<T: std::fmt::Debug>(outcome: Result<T, mosaik::shards::Error>, words: &str) {
    let error = outcome.unwrap_err().to_string();
    assert!(error.contains(words), "{error}");
}

async fn within<T>(what: impl IntoFuture<Output = T>) -> T {
    timeout(secs(120), what).await.expect("it takes too long")
}

/// Node 0 is no host. A host that is stopped is `None`.
struct Cluster {
    simulation: Simulation,
    nodes: Vec<Network>,
    hosts: Vec<Option<ShardHost>>,
    open: fn(&Network) -> ShardHost,
}

impl Cluster {
    async fn empty<M: Sharded>(simulation: Simulation) -> Self {
        let nodes = simulation.nodes(1).await;
        Self { simulation, nodes, hosts: vec![None], open: |node| node.shards().host::<M>(key()) }
    }

    /// Starts hosts that leave the founding to an operator.
    async fn unfounded<M: Sharded>(simulation: Simulation, hosts: usize) -> Self {
        let mut cluster = Self::empty::<M>(simulation).await;
        cluster.add(hosts).await;
        cluster
    }

    async fn founded<M: Sharded>(simulation: Simulation, hosts: usize) -> Self {
        let cluster = Self::unfounded::<M>(simulation, hosts).await;
        cluster.found(M::INTENT, hosts).await.unwrap();
        cluster.until_settled(M::SHARDS).await;
        cluster
    }

    async fn found(&self, name: &str, hosts: usize) -> Result<(), mosaik::shards::Error> {
        self.nodes[0].shards().found(name, key(), hosts, secs(5)).await
    }

    async fn retire(&self, node: usize) -> Result<(), mosaik::shards::Error> {
        self.nodes[0].shards().retire("bank", key(), self.nodes[node].local().id(), secs(120)).await
    }

    async fn add(&mut self, hosts: usize) {
        for _ in 0..hosts {
            self.add_with(|builder| builder).await;
        }
    }

    async fn add_with(&mut self, change: impl FnOnce(NetworkBuilder) -> NetworkBuilder) {
        let node = self.add_node(change).await;
        self.hosts[node] = Some((self.open)(&self.nodes[node]));
    }

    /// Adds a node that is no host yet.
    async fn add_node(&mut self, change: impl FnOnce(NetworkBuilder) -> NetworkBuilder) -> usize {
        let node = change(self.simulation.builder_with_disk().join_only()).build().await.unwrap();
        node.discovery().dial(self.nodes[0].local().addr()).await;
        self.nodes.push(node);
        self.hosts.push(None);
        self.nodes.len() - 1
    }

    fn kill(&mut self, node: usize) {
        self.nodes.crash(node);
        self.hosts[node] = None;
    }

    async fn restart(&mut self, node: usize) {
        self.nodes.restart(node).await;
        self.hosts[node] = Some((self.open)(&self.nodes[node]));
    }

    /// Kills all hosts, and starts three empty ones with this program.
    async fn replace_hosts<M: Sharded>(&mut self) {
        for node in 1..self.hosts.len() {
            self.kill(node);
        }
        self.open = |node| node.shards().host::<M>(key());
        self.add(3).await;
    }

    fn report(&self, node: usize) -> HostReport {
        self.hosts[node].as_ref().unwrap().report()
    }

    fn reports(&self) -> Vec<HostReport> {
        self.hosts.iter().flatten().map(ShardHost::report).collect()
    }

    /// Returns the running hosts of a shard.
    fn holders(&self, shard: u32) -> Vec<usize> {
        let holds =
            |node: &usize| self.hosts[*node].is_some() && self.report(*node).held.contains(&shard);
        (0..self.hosts.len()).filter(holds).collect()
    }

    /// Returns the host that leads a shard once there is one, and the shard's group.
    async fn leader(&self, shard: u32) -> (usize, GroupId) {
        self.until("led", |hosts| hosts.iter().any(|host| host.led.contains(&shard))).await;
        let leads = |node: &usize| self.report(*node).led.contains(&shard);
        let leader = self.holders(shard).into_iter().find(leads).unwrap();
        let HostReport { held, groups, .. } = self.report(leader);
        (leader, groups[held.binary_search(&shard).unwrap()])
    }

    /// Waits until nothing moves, and the running hosts have equal shares, except those that have none.
    async fn until_settled(&self, shards: u32) {
        let is_even = |counts: BTreeSet<usize>| {
            counts.last() <= counts.first().map(|least| least + 1).as_ref()
        };
        let is_settled = |reports: &[HostReport]| {
            let holding = || reports.iter().filter(|report| !report.held.is_empty());
            reports.iter().any(|report| report.moving == Some(0))
                && holding().map(|report| report.held.len()).sum::<usize>() == 3 * shards as usize
                && holding().map(|report| report.led.len()).sum::<usize>() == shards as usize
                && is_even(holding().map(|report| report.held.len()).collect())
                && is_even(holding().map(|report| report.led.len()).collect())
        };
        self.until("settled", is_settled).await;
    }

    /// Like [`Self::until_settled`], once this many hosts have a share.
    async fn until_spread(&self, shards: u32, hosts: usize) {
        let holding = |reports: &[HostReport]| {
            reports.iter().filter(|report| !report.held.is_empty()).count()
        };
        self.until("spread", |reports| holding(reports) == hosts).await;
        self.until_settled(shards).await;
    }

    async fn until(&self, what: &str, holds: impl Fn(&[HostReport]) -> bool) {
        for _ in 0..2400 {
            if holds(&self.reports()) {
                return;
            }
            sleep(Duration::from_millis(50)).await;
        }
        panic!("not {what}: {:?}", self.reports());
    }

    /// Returns a client that waits outages out.
    fn bank(&self) -> ShardedClientOf<Bank> {
        self.nodes[0].shards().client::<Bank>(key()).with_timeout(secs(60))
    }
}

/// Returns the first account of each shard.
fn accounts(bank: &ShardedClientOf<Bank>) -> Vec<u32> {
    let of = |shard| (0..).find(|account| bank.shard_of(account) == Ok(shard)).unwrap();
    (0..SHARDS).map(of).collect()
}

/// Gives each of those accounts 1,000 coins.
async fn fund(bank: &ShardedClientOf<Bank>) -> Vec<u32> {
    let accounts = accounts(bank);
    try_join_all(accounts.iter().map(|account| bank.deposit(*account, 1000))).await.unwrap();
    accounts
}

/// Waits until no mail is under way, and checks that all has come once and in order.
async fn assert_funds_are_whole(bank: &ShardedClientOf<Bank>) {
    let quiet = async {
        loop {
            let states = bank.mail_state().await.unwrap();
            assert!(
                states.iter().all(|(disordered, _)| *disordered == 0),
                "mail is lost or repeated: {states:?}"
            );
            if states.iter().all(|(_, is_empty)| *is_empty) {
                return;
            }
            sleep(Duration::from_millis(200)).await;
        }
    };
    within(quiet).await;
    let total: u64 = bank.total().await.unwrap().iter().sum();
    assert_eq!(total, 1000 * u64::from(SHARDS), "mail is lost or repeated");
}

async fn transfer_for_ever(bank: &ShardedClientOf<Bank>, accounts: &[u32], seed: u64) {
    let mut random = StdRng::seed_from_u64(seed);
    let bank = bank.with_timeout(secs(2));
    loop {
        let [from, to] = [(); 2].map(|()| *accounts.choose(&mut random).unwrap());
        // An empty copy would have too few coins. Whether an interrupted transfer counts does not matter.
        assert!(!matches!(bank.transfer(from, to, 1).await, Ok(Ok(false))));
        sleep(Duration::from_millis(100)).await;
    }
}
