//! A network of many nodes in one process, with a console: the fixture of `tests/console/`.
//!
//! It prints the console's URL, and then answers each line of its input with one line: `join`,
//! `leave`, `step-down` and `score`.
//!
//! The node with the console has a thread of its own, so that its cost can be measured. The others
//! stand for other machines, and get only the processor time that it and the browser leave.

use std::time::Duration;

use anyhow::{Context, bail};
use clap::Parser;
use futures::StreamExt;
use mosaik::{
    Group, Network,
    collections::Map,
    console::{Config, Console},
    groups::{GroupKey, Quorum},
};
use mosaik_examples::input;
use mosaik_tests::{eventually, lone, secs, unique_name};
use tokio::{
    runtime::{Builder, Handle},
    time::{MissedTickBehavior, interval},
};

/// Beside the first stream, each tenth node produces one of these for its two successors.
const STREAMS: [&str; 6] =
    ["orders.placed", "orders.filled", "prices.spot", "alerts", "audit.events", "logs.errors"];

#[derive(Parser)]
struct Args {
    /// The number of nodes, at least three.
    #[arg(long, default_value_t = 3, value_parser = clap::value_parser!(u16).range(3..))]
    peers: u16,
}

#[mosaik::data]
#[derive(Debug)]
struct Reading {
    sensor: String,
    celsius: f64,
}

#[mosaik::group_state("bank.ledger", quorum = 3)]
#[derive(Clone, Default)]
struct Ledger(u64);

#[mosaik::group_state]
impl Ledger {
    pub fn deposit(&mut self, amount: u64) {
        self.0 += amount;
    }
}

#[mosaik::function("math.add")]
async fn add(one: u64, other: u64) -> u64 {
    one + other
}

fn main() -> anyhow::Result<()> {
    let count = usize::from(Args::parse().peers);
    let runtime = || {
        let mut builder = Builder::new_multi_thread();
        builder.enable_all();
        builder
    };
    let first = runtime().worker_threads(1).thread_name("console-node").build()?;
    // On Linux, each thread has a priority of its own.
    let others = runtime().on_thread_start(|| _ = rustix::process::nice(19)).build()?;
    others.block_on(run(count, first.handle()))
}

async fn run(count: usize, first: &Handle) -> anyhow::Result<()> {
    let name = unique_name();
    let own = name.clone();
    let mut nodes = vec![first.spawn(async move { start(&own, 0, None).await }).await??];
    for number in 1..count {
        nodes.push(start(&name, number, nodes.get((number - 1) / 8)).await?);
    }
    let is_known = || nodes[0].discovery().catalog().peers_count() + 1 == count;
    eventually(secs(300), "all nodes in the catalog", is_known).await;

    stream(&nodes[1], [&nodes[0], &nodes[2]], "sensors.temperature")?;
    for (at, three) in nodes[3..].chunks(10).filter(|ten| ten.len() >= 3).enumerate() {
        stream(&three[0], [&three[1], &three[2]], STREAMS[at % STREAMS.len()])?;
    }
    let join = |node| Ledger::join(node, GroupKey::from_secret("fixture"));
    let ledgers: Vec<_> = nodes[..3].iter().map(join).collect();
    let scores = Map::<String, u64>::new(&nodes[1], "game.scores");
    let _reader = Map::<String, u64>::reader(&nodes[2], "game.scores");
    let _locks: Vec<_> = nodes[3..].iter().rev().take(5).map(lock).collect();
    let (_serving, _caller) = (add::serve(&nodes[2])?, add::caller(&nodes[0]));
    scores.when().online().await;
    scores.insert("alice".into(), 3).await?;
    ledgers[0].when().online().await;
    ledgers[0].deposit(1).await?;

    let console = {
        let _entered = first.enter();
        Console::serve(&nodes[0], Config::default().with_address("127.0.0.1:0".parse()?))?
    };
    println!("{}", console.url());
    let (mut orders, mut guest) = (input::lines(), None);
    while let Some(order) = orders.recv().await {
        match order.as_str() {
            "join" => {
                println!(
                    "{}",
                    guest.insert(start(&name, count, nodes.first()).await?).local().id()
                );
            }
            "leave" => {
                let guest = guest.take().context("no node has joined")?;
                let id = guest.local().id();
                guest.shutdown().await;
                println!("{id}");
            }
            "step-down" => {
                let leader = ledgers.iter().find(|it| it.is_leader()).context("nobody leads")?;
                leader.step_down().await?;
                let next = || ledgers.iter().position(|it| it.is_leader());
                eventually(secs(60), "the next leader", || next().is_some()).await;
                println!("{}", nodes[next().context("nobody has taken over")?].local().id());
            }
            "score" => println!("{}", scores.insert("bob".into(), 7).await.map(|_| "ok")?),
            other => bail!("`{other}` is no command"),
        }
    }
    Ok(())
}

async fn start(name: &str, number: usize, known: Option<&Network>) -> anyhow::Result<Network> {
    let label = match number {
        2 => "<img src=x onerror=alert(1)>".to_owned(),
        _ => format!("node-{number}"),
    };
    let zone = ["eu", "us", "ap"][number % 3];
    let builder = lone(name);
    let discovery = builder.config().discovery.clone();
    let discovery = discovery.with_labels([("name", label.as_str()), ("zone", zone)]);
    let node = builder.with_discovery(discovery).build().await?;
    if let Some(known) = known {
        node.discovery().dial(known.local().addr()).await;
    }
    Ok(node)
}

fn stream(from: &Network, to: [&Network; 2], name: &str) -> anyhow::Result<()> {
    let producer = from.streams().producer::<Reading>().with_stream_id(name).build()?;
    tokio::spawn(async move {
        let mut clock = interval(Duration::from_millis(250));
        clock.set_missed_tick_behavior(MissedTickBehavior::Delay);
        while producer.send(Reading { sensor: "<b>roof</b>".into(), celsius: 21.5 }).await.is_ok() {
            clock.tick().await;
        }
    });
    let from = from.local().id();
    for node in to {
        let consumer = node.streams().consumer::<Reading>().with_stream_id(name);
        tokio::spawn(consumer.require(move |peer| *peer.id() == from).build().count());
    }
    Ok(())
}

/// Joins a group without a name.
fn lock(node: &Network) -> Group<mosaik::groups::NoOp> {
    node.groups().with_key(GroupKey::from_secret("lock")).with_quorum(Quorum::Elastic).join()
}
