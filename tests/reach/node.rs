//! A node that reads one command per line and answers each with a line.

use std::{
    cell::RefCell,
    ffi::{OsStr, OsString},
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    thread,
    time::{Duration, Instant},
};

use anyhow::Context;
use mosaik::{
    Group, Network,
    discovery::NodeTicket,
    futures::StreamExt,
    groups::{ConsensusConfig, GroupKey, Quorum},
    streams::{Consumer, Producer},
};
use mosaik_tests::{Counter, Process, execute_with_retry, scaled, secs};
use tokio::io::{AsyncBufReadExt, BufReader};

use crate::hosts::Host;

/// A node in a process of its own, as a case sees it.
#[derive(Debug)]
pub struct Node {
    process: RefCell<Process>,
    ticket: NodeTicket,
}

impl Node {
    /// Starts a node on the host with the flags of every program with `#[mosaik::main]`.
    pub fn start(host: &Host, flags: &[impl AsRef<OsStr>]) -> Self {
        let process = host.start("node", flags);
        let ticket = process.line_within(secs(10)).expect("the node says its ticket");
        Self { process: process.into(), ticket: ticket.parse().unwrap() }
    }

    /// Starts another node that bootstraps from this node's current address.
    pub fn invite(&self, host: &Host, flags: &[impl AsRef<OsStr>]) -> Self {
        let ticket = ["--bootstrap".into(), self.request("ticket").into()];
        let flags: Vec<OsString> = flags.iter().map(Into::into).chain(ticket).collect();
        Self::start(host, &flags)
    }

    pub fn id(&self) -> String {
        self.ticket.address().id.to_string()
    }

    /// Stops the process of the node while this runs.
    pub fn paused(&self, meanwhile: impl FnOnce()) {
        self.process.borrow().pause().unwrap();
        meanwhile();
        self.process.borrow().resume().unwrap();
    }

    /// Tells the node something, and waits for its answer.
    pub fn request(&self, line: &str) -> String {
        let mut process = self.process.borrow_mut();
        process.send_line(line).unwrap();
        process.line_within(secs(30)).unwrap_or_else(|| panic!("no answer to `{line}`"))
    }

    /// Repeats the command `line` until the response matches `is_it`, and returns the time it took.
    pub fn until(&self, line: &str, is_it: impl Fn(&str) -> bool) -> Duration {
        let begun = Instant::now();
        loop {
            let answer = self.request(line);
            if is_it(&answer) {
                return begun.elapsed();
            }
            assert!(begun.elapsed() < scaled(secs(40)), "`{line}` is still answered by `{answer}`");
            thread::sleep(Duration::from_millis(10));
        }
    }

    /// Waits until this node knows `others` peers.
    pub fn knows(&self, others: usize) {
        let others = others.to_string();
        let took = self.until("peers", |answer| answer == others);
        eprintln!("{others} others are known after {took:?}");
    }

    /// Waits until this node can be reached through a relay.
    pub fn has_relay(&self) {
        self.until("relays", |answer| answer == "1");
    }

    /// Waits until the stream to this consumer needs no relay.
    pub fn goes_directly(&self, consumer: &Self) {
        let begun = Instant::now();
        while self.goes_by_relay(consumer) {
            assert!(begun.elapsed() < scaled(secs(90)), "the traffic stays with the relay");
        }
        eprintln!("the traffic is direct after {:?}", begun.elapsed());
    }

    /// Returns true if this producer sends its consumer more than keep-alives through a relay,
    /// based on iroh's byte counters for both paths.
    pub fn goes_by_relay(&self, consumer: &Self) -> bool {
        let sent = || {
            let answer = self.request("sent");
            let (relayed, direct) = answer.split_once(' ').unwrap();
            [relayed, direct].map(|bytes| bytes.parse::<u64>().unwrap())
        };
        let before = sent();
        consumer.receives(200);
        let after = sent();
        10 * (after[0] - before[0]) > after[1] - before[1]
    }

    /// Returns the count of numbers received since the `consume` command.
    pub fn received(&self) -> u64 {
        self.request("received").parse().expect("none is missing and none came twice")
    }

    /// Waits until `more` further numbers have arrived.
    pub fn receives(&self, more: u64) -> Duration {
        let goal = self.received() + more;
        self.until("received", |answer| answer.parse::<u64>().unwrap() >= goal)
    }
}

/// The number twice.
#[mosaik::function("reach.double")]
async fn double(number: u64) -> u64 {
    number * 2
}

/// Executes commands from stdin until it is closed.
#[mosaik::main("reach", open = true)]
pub async fn main(network: Network) -> anyhow::Result<()> {
    println!("{}", network.local().ticket());
    let mut lines = BufReader::new(tokio::io::stdin()).lines();
    let mut serving = None;
    let mut group: Option<Group<Counter>> = None;
    let stream = Arc::new(Received::default());
    while let Some(line) = lines.next_line().await? {
        let words: Vec<_> = line.split(' ').collect();
        let answer = match words[..] {
            ["peers"] => network.discovery().catalog().peers().count().to_string(),
            ["ticket"] => network.local().ticket().to_string(),
            ["relays"] => network.local().addr().relay_urls().count().to_string(),
            ["sent"] => sent(&network),
            ["produce"] => {
                tokio::spawn(produce(network.streams().produce()));
                "producing".to_owned()
            }
            ["consume"] => {
                tokio::spawn(consume(network.streams().consume(), stream.clone()));
                "consuming".to_owned()
            }
            ["received"] => stream.to_string(),
            ["missed"] => stream.missed.load(Ordering::Relaxed).to_string(),
            ["serve"] => {
                serving = Some(double::serve(&network)?);
                "serving".to_owned()
            }
            ["call", number] => match double::caller(&network).call(number.parse()?).await {
                Ok(number) => number.to_string(),
                Err(error) => error.to_string(),
            },
            ["join"] => {
                group = Some(join(&network));
                "joining".to_owned()
            }
            ["add", number] => {
                let group = group.as_ref().context("it has joined no group")?;
                execute_with_retry(group, number.parse()?).await?.to_string()
            }
            _ => anyhow::bail!("`{line}` is not understood"),
        };
        println!("{answer}");
    }
    drop(serving);
    Ok(())
}

fn sent(network: &Network) -> String {
    let sent = &network.local().endpoint().metrics().socket;
    format!("{} {}", sent.send_relay.get(), sent.send_ipv4.get() + sent.send_ipv6.get())
}

fn join(network: &Network) -> Group<Counter> {
    network
        .groups()
        .with_key(GroupKey::from_secret("reach"))
        .with_state_machine(Counter::default())
        .with_quorum(Quorum::Strict(3))
        .with_consensus_config(ConsensusConfig::fast())
        .join()
}

async fn produce(producer: Producer<u64>) -> anyhow::Result<()> {
    for number in 0.. {
        producer.send(number).await?;
        tokio::time::sleep(Duration::from_millis(1)).await;
    }
    Ok(())
}

/// A consumer's progress through the numbers from 0 up.
#[derive(Debug, Default)]
struct Received {
    count: AtomicU64,
    /// The number of items that the consumer reports as missed.
    missed: AtomicU64,
    /// The number of items that arrived out of sequence.
    wrong: AtomicU64,
}

impl std::fmt::Display for Received {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self.wrong.load(Ordering::Relaxed) {
            0 => write!(f, "{}", self.count.load(Ordering::Relaxed)),
            wrong => write!(f, "{wrong} came in the place of another one"),
        }
    }
}

async fn consume(mut consumer: Consumer<u64>, received: Arc<Received>) {
    while let Some(number) = consumer.next().await {
        let missed = consumer.missed();
        received.missed.store(missed, Ordering::Relaxed);
        if received.count.fetch_add(1, Ordering::Relaxed) + missed != number {
            received.wrong.fetch_add(1, Ordering::Relaxed);
        }
    }
}
