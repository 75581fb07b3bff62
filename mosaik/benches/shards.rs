//! Shards: `cargo bench -p mosaik --bench shards [-- NAME] [--quick]`.
//!
//! The cases `growth` and `messages` count in a simulation. For `rate` and `idle`, three hosts
//! and a client are in this process, and talk over loopback.

mod figures;

use std::{
    path::Path,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering::Relaxed},
    },
    time::Duration,
};

use figures::{
    Figures, Goal, Unit,
    process::{of_child, watch},
    rate_of,
};
use futures::future::{join_all, try_join_all};
use mosaik::{
    Network, UniqueId, discovery,
    groups::{Connect, GroupKey},
    imbl::OrdMap,
    shards::{Mail, ShardHost, Sharded},
    testing::{Simulation, simulate},
};
use tokio::{runtime::Runtime, time::sleep};

const CHILD: &str = "--idle-shards";
const ACCOUNTS: u64 = 10_000;
/// The simulated loads: the number of callers, and the calls that each makes one after the other.
const LIGHT: (u64, u64) = (1, 1000);
const HEAVY: (u64, u64) = (256, 40);

macro_rules! wallet {
    ($name:ident, $shards:literal) => {
        #[mosaik::group_state("wallet", quorum = 3, shards = $shards, key = u64)]
        #[derive(Clone, Default)]
        struct $name {
            accounts: OrdMap<u64, i64>,
            mail: Mail<Self>,
        }

        #[mosaik::group_state]
        impl $name {
            #[key(from)]
            pub fn transfer(&mut self, from: u64, to: u64) {
                *self.accounts.entry(from).or_default() -= 1;
                self.mail.credit(to);
            }

            #[key(account)]
            pub fn deposit(&mut self, account: u64) {
                *self.accounts.entry(account).or_default() += 1;
            }

            #[mail(to)]
            fn credit(&mut self, to: u64) {
                self.deposit(to);
            }
        }
    };
}

wallet!(Wallet32, 32);
wallet!(Wallet96, 96);
wallet!(Wallet256, 256);

#[mosaik::group_state("wallet.whole", quorum = 3, storage = "disk")]
#[derive(Clone, Default)]
struct WholeWallet(OrdMap<u64, i64>);

#[mosaik::group_state]
impl WholeWallet {
    pub fn transfer(&mut self, from: u64, to: u64) {
        *self.0.entry(from).or_default() -= 1;
        self.deposit(to);
    }

    pub fn deposit(&mut self, account: u64) {
        *self.0.entry(account).or_default() += 1;
    }
}

fn main() {
    let runtime = || Runtime::new().expect("a runtime");
    if std::env::args().any(|arg| arg == CHILD) {
        return println!("{}", runtime().block_on(idle()));
    }

    let mut figures = Figures::from_args("shards");
    growth(&mut figures);
    for (name, load) in [("light", LIGHT), ("heavy", HEAVY)] {
        for (calls, has_mail) in [("deposits", false), ("transfers", true)] {
            let name = format!("messages/{name}-{calls}");
            if figures.wants(&name) {
                let [ours, twin] = [true, false].map(|is_sharded| {
                    simulate(1, |simulation| messages(simulation, is_sharded, has_mail, load))
                });
                figures.single_pair(&name, Unit::Count, Goal::Ratio(3.0), ours, twin);
            }
        }
    }
    if figures.wants("rate/deposits") || figures.wants("rate/transfers") {
        runtime().block_on(rates(&mut figures));
    }
    if figures.wants("idle") {
        let [bytes, share] = of_child(&[CHILD]);
        figures.single("idle/256-memory-of-a-host", Unit::Bytes, Goal::Itself(150e6), bytes / 3.0);
        figures.single("idle/256-cpu-of-a-host", Unit::Share, Goal::Itself(0.03), share / 3.0);
    }
    figures.finish();
}

fn key() -> GroupKey {
    GroupKey::from_secret("bench")
}

/// Returns the accounts of a call's number, spread over all shards.
const fn accounts(number: u64) -> (u64, u64) {
    (number * 7919 % ACCOUNTS, number * 104_729 % ACCOUNTS)
}

/// Founds a service on all nodes but the first, and waits until the leaders are spread.
async fn found<M: Sharded>(nodes: &[Network]) -> Vec<ShardHost> {
    let hosts = Vec::from_iter(nodes[1..].iter().map(|node| node.shards().host::<M>(key())));
    let founded = nodes[0].shards().found("wallet", key(), hosts.len(), Duration::from_secs(60));
    founded.await.expect("the service is founded");

    let most = (M::SHARDS as usize).div_ceil(hosts.len());
    while hosts.iter().any(|host| host.report().led.len() > most) {
        sleep(Duration::from_millis(100)).await;
    }
    hosts
}

async fn simulated_nodes(simulation: &Simulation, hosts: usize) -> Vec<Network> {
    let mut nodes = simulation.nodes(1).await;
    for _ in 0..hosts {
        let node = simulation.builder_with_disk().join_only().build().await.expect("a node");
        node.discovery().dial(nodes[0].local().addr()).await;
        nodes.push(node);
    }
    nodes
}

/// Runs the load twice, so that all sessions are open. Returns the messages and the bytes that each node has sent
/// in the second run.
async fn traffic_of<E: std::fmt::Debug>(
    simulation: &Simulation,
    nodes: &[Network],
    (callers, transfers): (u64, u64),
    transfer: impl AsyncFn(u64, u64) -> Result<(), E>,
) -> Vec<[u64; 2]> {
    let caller = async |caller| {
        for number in 0..transfers {
            let (from, to) = accounts(caller * transfers + number);
            transfer(from, to).await?;
        }
        Ok::<_, E>(())
    };
    let load = async || {
        try_join_all((0..callers).map(&caller)).await.expect("the wallet is online");
        // The last mail and its acknowledgements.
        sleep(Duration::from_millis(2500)).await;
        Vec::from_iter(nodes.iter().map(|node| simulation.traffic(node)))
    };

    let (before, after) = (load().await, load().await);
    let both = before.iter().zip(after);
    both.map(|(before, after)| [after.messages - before.messages, after.bytes - before.bytes])
        .collect()
}

/// The twin has three hosts.
fn growth(figures: &mut Figures) {
    let mut twin = None;
    for (hosts, goal) in [(12, 0.35), (48, 0.1)] {
        let name = format!("growth/{hosts}-hosts");
        if figures.wants(&name) {
            let busiest_of = |hosts| simulate(1, |simulation| busiest_host(simulation, hosts));
            let (twin, ours) = (*twin.get_or_insert_with(|| busiest_of(3)), busiest_of(hosts));
            for (at, what) in ["sent", "state"].into_iter().enumerate() {
                let name = format!("{name}-{what}");
                figures.single_pair(&name, Unit::Bytes, Goal::Ratio(goal), ours[at], twin[at]);
            }
        }
    }
}

/// Returns the most bytes that a host sends, and the most that one holds.
async fn busiest_host(simulation: Simulation, hosts: usize) -> [f64; 2] {
    let nodes = simulated_nodes(&simulation, hosts).await;
    let _hosts = found::<Wallet96>(&nodes).await;
    let wallet = nodes[0].shards().client::<Wallet96>(key());
    let sent = traffic_of(&simulation, &nodes[1..], HEAVY, async |from, to| {
        wallet.transfer(from, to).await
    })
    .await;

    // Members measure their states some time after a write.
    sleep(Duration::from_secs(15)).await;
    let state_of = async |node: &Network| {
        node.inspector().status(node.local().id()).await.expect("it is local").state_bytes()
    };
    let states = join_all(nodes[1..].iter().map(state_of)).await;
    [sent.iter().map(|[_, bytes]| *bytes).max(), states.into_iter().max()]
        .map(|most| most.unwrap_or(0) as f64)
}

/// Returns the messages of three hosts and the client.
async fn messages(
    simulation: Simulation,
    is_sharded: bool,
    has_mail: bool,
    load: (u64, u64),
) -> f64 {
    macro_rules! call {
        ($wallet:ident) => {
            async |from, to| match has_mail {
                true => $wallet.transfer(from, to).await,
                false => $wallet.deposit(from).await,
            }
        };
    }

    let sent = if is_sharded {
        let nodes = simulated_nodes(&simulation, 3).await;
        let _hosts = found::<Wallet32>(&nodes).await;
        let wallet = nodes[0].shards().client::<Wallet32>(key());
        traffic_of(&simulation, &nodes, load, call!(wallet)).await
    } else {
        let nodes = simulation.nodes_with_disks(4).await;
        let _members = Vec::from_iter(nodes[1..].iter().map(|node| WholeWallet::join(node, key())));
        let wallet = WholeWallet::client(&nodes[0], key());
        wallet.online().await;
        traffic_of(&simulation, &nodes, load, call!(wallet)).await
    };
    sent.iter().map(|[messages, _]| *messages as f64).sum()
}

async fn real_nodes(root: &Path) -> Vec<Network> {
    let name = UniqueId::random();
    let mut nodes: Vec<Network> = Vec::new();
    for number in 0..4 {
        let loopback = "127.0.0.1:0".parse().expect("an address");
        let config = discovery::Config::builder().with_local(false);
        let builder = Network::builder(name).offline().bind(loopback).with_discovery(config);
        let node = builder.data_dir(root.join(number.to_string())).build().await.expect("a node");
        if let Some(first) = nodes.first() {
            node.discovery().dial(first.local().addr()).await;
        }
        nodes.push(node);
    }
    nodes
}

/// The twin is one group on the same nodes.
async fn rates(figures: &mut Figures) {
    let root = tempfile::tempdir().expect("a directory");
    let nodes = real_nodes(root.path()).await;
    let _hosts = found::<Wallet32>(&nodes).await;
    let _members = Vec::from_iter(nodes[1..].iter().map(|node| WholeWallet::join(node, key())));
    let sharded = nodes[0].shards().client::<Wallet32>(key());
    let whole = WholeWallet::client(&nodes[0], key());
    whole.online().await;

    macro_rules! rate {
        ($wallet:ident, |$from:ident, $to:pat_param| $($call:tt)*) => {
            |span| {
                let (wallet, calls) = ($wallet.clone(), Arc::new(AtomicU64::new(0)));
                rate_of(span, 1024, move || {
                    let ($from, $to) = accounts(calls.fetch_add(1, Relaxed));
                    let call = wallet.$($call)*;
                    async { call.await.expect("the wallet is online") }
                })
            }
        };
    }
    let (ours, twin) =
        (rate!(sharded, |from, _| deposit(from)), rate!(whole, |from, _| deposit(from)));
    figures.compare("rate/deposits", Unit::PerSecond, Goal::Ratio(0.5), ours, twin).await;
    let (ours, twin) = (
        rate!(sharded, |from, to| transfer(from, to)),
        rate!(whole, |from, to| transfer(from, to)),
    );
    figures.compare("rate/transfers", Unit::PerSecond, Goal::Ratio(0.5), ours, twin).await;
}

async fn idle() -> String {
    let root = tempfile::tempdir().expect("a directory");
    let nodes = real_nodes(root.path()).await;
    let _hosts = found::<Wallet256>(&nodes).await;
    watch(Duration::from_secs(15), Duration::from_secs(10)).await
}
