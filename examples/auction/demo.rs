//! Runs the auction's nodes as processes, bids, kills some, and checks what the mailer has sent.

use std::{env, path::Path, process::Stdio, time::Duration};

use anyhow::{Context, Result, bail, ensure};
use chrono::Utc;
use mosaik::{
    Network,
    functions::{Caller, ErrorText},
    groups::Connect,
};
use tokio::{
    io::{AsyncBufReadExt, BufReader},
    process::{Child, Command},
    sync::watch,
    time::{sleep, timeout},
};

use crate::service::{Bid, House, key};

const LOTS: u64 = 8;
/// The time between the deadlines of two lots.
const INTERVAL: Duration = Duration::from_secs(1);
/// The longest wait for the processes.
const TIMEOUT: Duration = Duration::from_secs(60);

pub async fn run(network: &Network) -> Result<()> {
    let (folder, mut fleet) = (tempfile::tempdir()?, Fleet::new(network));
    for role in ["server", "server", "server", "api", "api", "mailer"] {
        fleet.start(role, folder.path())?;
    }
    let house = House::client(network, key());
    timeout(TIMEOUT, house.online()).await.context("the servers have founded no group")?;
    for lot in 0..LOTS {
        house.offer(lot, Utc::now() + INTERVAL * (lot as u32 + 2)).await?;
    }
    println!("three servers offer {LOTS} lots");

    let caller = network.functions().caller().with_function_id("auction.bid").idempotent().build();
    let bidding =
        timeout(TIMEOUT, futures::future::join_all((0..LOTS).map(|lot| bid(&caller, lot))));
    let (accepted, killed) = tokio::join!(bidding, kill_in_turn(&mut fleet, folder.path()));
    let accepted = killed.and(accepted.context("a lot does not close"))?;

    let mut sales =
        fleet.until(|output| output.sales.iter().any(|sale| sale.sequence == LOTS)).await?.sales;
    // The mailer repeats what it had not marked done when it was killed.
    let mut last = 0;
    sales.retain(|sale| sale.sequence > last && std::mem::replace(&mut last, sale.sequence) < last);
    let expected = (0..).zip(&accepted).map(|(lot, bids)| Sale {
        sequence: lot + 1,
        lot,
        bids: *bids,
        is_early: false,
    });
    let expected = Vec::from_iter(expected);
    ensure!(sales == expected, "the mailer has sent {sales:?}, and not {expected:?}");
    let bids: u64 = accepted.iter().sum();
    println!(
        "{bids} bids counted once, {LOTS} lots closed once and not early, each sale mailed in order"
    );
    Ok(())
}

/// Raises the bid until the lot is closed, and returns the number of accepted bids.
async fn bid(caller: &Caller<Bid, bool, ErrorText>, lot: u64) -> u64 {
    let mut accepted = 0;
    loop {
        let bid = Bid { id: accepted * LOTS + lot, lot, amount: accepted + 1 };
        // After an error the same bid is sent again: its id makes that safe.
        match caller.call_with_timeout(bid, INTERVAL).await {
            Ok(false) => return accepted,
            outcome => accepted += u64::from(outcome.is_ok()),
        }
        sleep(Duration::from_millis(20)).await;
    }
}

async fn kill_in_turn(fleet: &mut Fleet, folder: &Path) -> Result<()> {
    for (sales, name) in [(1, "the leader"), (3, "an API node"), (5, "the mailer")] {
        let leader = fleet.until(|output| output.sales.len() >= sales).await?.leader;
        let process = if sales == 1 { leader } else { sales };
        fleet.processes[process].kill().await?;
        println!("killed {name}");
    }
    fleet.start("mailer", folder)
}

#[derive(Clone, Debug, PartialEq)]
struct Sale {
    sequence: u64,
    lot: u64,
    bids: u64,
    is_early: bool,
}

/// The lines that the processes have printed.
#[derive(Clone, Default)]
struct FleetOutput {
    /// The process that has led last.
    leader: usize,
    sales: Vec<Sale>,
}

struct Fleet {
    network: String,
    processes: Vec<Child>,
    output: watch::Sender<FleetOutput>,
}

impl Fleet {
    fn new(network: &Network) -> Self {
        let network = network.network_id().to_string();
        Self { network, processes: Vec::new(), output: watch::Sender::default() }
    }

    fn start(&mut self, role: &str, folder: &Path) -> Result<()> {
        let (number, output) = (self.processes.len(), self.output.clone());
        let mut process = Command::new(env::current_exe()?)
            .args(["--role", role, "--network", &self.network, "--data-dir"])
            .arg(folder.join(number.to_string()))
            .stdout(Stdio::piped())
            .kill_on_drop(true)
            .spawn()?;
        let mut lines = BufReader::new(process.stdout.take().context("no output")?).lines();
        tokio::spawn(async move {
            while let Ok(Some(line)) = lines.next_line().await {
                output.send_modify(|output| match parse_sale(&line) {
                    Ok(sale) => output.sales.push(sale),
                    Err(_) if line == "leading" => output.leader = number,
                    Err(_) => println!("  {line}"),
                });
            }
        });
        self.processes.push(process);
        Ok(())
    }

    async fn until(&self, holds: impl FnMut(&FleetOutput) -> bool) -> Result<FleetOutput> {
        let mut output = self.output.subscribe();
        Ok(timeout(TIMEOUT, output.wait_for(holds))
            .await
            .context("the mailer gets no sale")??
            .clone())
    }
}

fn parse_sale(line: &str) -> Result<Sale> {
    let ["sale", sequence, lot, bids, is_early] = line.split(' ').collect::<Vec<_>>()[..] else {
        bail!("not a sale");
    };
    Ok(Sale {
        sequence: sequence.parse()?,
        lot: lot.parse()?,
        bids: bids.parse()?,
        is_early: is_early.parse()?,
    })
}
