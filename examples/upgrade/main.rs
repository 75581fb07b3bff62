//! Three processes go from one version of a service to the next, one by one, while they take orders.
//!
//! `cargo run --example upgrade` succeeds if each acknowledged order is there in the end.
//!
//! `versions.rs` has the change, and `node.rs` the service. This file does what an orchestrator does:
//! it stops a process, starts another, and waits until that is ready.

mod node;
mod versions;

use std::{collections::BTreeSet, env, process::Stdio, time::Duration};

use anyhow::{Context, Result, ensure};
use mosaik::{Network, clap};
use tokio::{
    io::{AsyncBufReadExt, BufReader},
    process::{Child, ChildStdout, Command},
    sync::watch,
    time::timeout,
};

use versions::v2;

/// The longest wait for a process.
const TIMEOUT: Duration = Duration::from_secs(60);

#[derive(clap::Parser)]
struct Args {
    /// Runs this version of the service, instead of starting processes.
    #[arg(long, hide = true)]
    serve: Option<u8>,
    /// The number of the service's first order.
    #[arg(long, hide = true, default_value_t = 0)]
    first_order: u64,
}

#[mosaik::main("upgrade", offline = true, log = "warn,openraft=error")]
async fn main(network: Network, args: Args) -> Result<()> {
    match args.serve {
        Some(1) => node::serve_v1(&network, args.first_order).await,
        Some(_) => node::serve_v2(&network, args.first_order).await,
        None => roll_out(&network).await,
    }
}

async fn roll_out(network: &Network) -> Result<()> {
    let mut fleet = Fleet::default();
    let mut processes = [fleet.start(1)?, fleet.start(1)?, fleet.start(1)?];
    fleet.until_serving().await?;
    println!("three processes run version 1");

    // Until the last process is new, any of them can go back.
    for (number, version) in [(0, 2), (1, 2), (1, 1), (1, 2), (2, 2)] {
        stop(&mut processes[number]).await?;
        processes[number] = fleet.start(version)?;
        let orders = fleet.until_serving().await?;
        let step = if version == 1 { "is rolled back to" } else { "runs" };
        println!("process {number} {step} version {version}; {orders} orders so far");
    }
    fleet.until(|orders| orders.iter().any(|(_, has_note)| *has_note)).await?;
    println!("the group has switched, and takes orders with a note");

    let acknowledged = fleet.orders.borrow().clone();
    let shop = network.join::<v2::Shop>();
    timeout(TIMEOUT, shop.when().online()).await.context("the shop is offline")?;
    let stored = shop.all().await?.into_iter();
    let stored = stored.map(|order| (order.number, order.note.is_some())).collect();
    let lost = Vec::from_iter(acknowledged.difference(&stored));
    ensure!(lost.is_empty(), "orders are lost: {lost:?}");

    shop.leave().await?;
    println!("{} orders, nothing lost", acknowledged.len());
    Ok(())
}

/// The number of each order, and true if it has a note.
type Orders = BTreeSet<(u64, bool)>;

/// Starts processes, and collects the orders that they acknowledge.
#[derive(Default)]
struct Fleet {
    orders: watch::Sender<Orders>,
    /// The first order of the process that was started last.
    first_order: u64,
}

impl Fleet {
    fn start(&mut self, version: u8) -> Result<Child> {
        self.first_order += 1_000_000;
        let mut process = Command::new(env::current_exe()?)
            .args(env::args_os().skip(1))
            .args([format!("--serve={version}"), format!("--first-order={}", self.first_order)])
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .kill_on_drop(true)
            .spawn()?;

        let output = process.stdout.take().context("no output")?;
        tokio::spawn(record_orders(output, self.orders.clone()));
        Ok(process)
    }

    /// Waits until the last process has taken some orders, which it does once it is ready.
    async fn until_serving(&self) -> Result<usize> {
        let enough = self.first_order + 20;
        self.until(|orders| orders.last().is_some_and(|(number, _)| *number >= enough)).await
    }

    /// Waits for a condition, and returns the number of orders.
    async fn until(&self, holds: impl FnMut(&Orders) -> bool) -> Result<usize> {
        let mut orders = self.orders.subscribe();
        let waited = timeout(TIMEOUT, orders.wait_for(holds)).await;
        let count = waited.context("the rollout is stuck")??.len();
        Ok(count)
    }
}

/// Records the orders that a process acknowledges, and prints its other lines.
async fn record_orders(output: ChildStdout, orders: watch::Sender<Orders>) {
    let mut lines = BufReader::new(output).lines();
    while let Ok(Some(line)) = lines.next_line().await {
        match line.split_once(' ').map(|(number, note)| (number.parse(), note.parse())) {
            Some((Ok(number), Ok(note))) => {
                orders.send_modify(|orders| _ = orders.insert((number, note)))
            }
            _ => println!("  {line}"),
        }
    }
}

/// Closes the input of a process, and waits until it has left.
async fn stop(process: &mut Child) -> Result<()> {
    let status = timeout(TIMEOUT, process.wait()).await.context("a process does not stop")??;
    ensure!(status.success(), "a process ended with {status}");
    Ok(())
}
