//! One node of the tour: it produces readings and consumes those of all other nodes.
//!
//! No peer address appears here. The parent sends orders on standard input, one per line, and reads
//! reports from standard output.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use anyhow::Context;
use futures::StreamExt;
use mosaik::{
    Network, PeerId, discovery,
    groups::Storage,
    streams::{Consumer, Producer},
};
use mosaik_examples::{
    input,
    peers::{Change, Peers},
};
use tokio::{
    sync::mpsc,
    time::{MissedTickBehavior, interval},
};

use crate::{
    counting, fair,
    report::{Order, Report, Tally},
    work,
};

/// The number of readings in a burst.
pub const BURST: u64 = 2_000;
/// The number of consumers to wait for before a burst.
const OTHERS: usize = 2;
/// The interval between readings at the steady rate.
pub const PACE: Duration = Duration::from_millis(20);
/// The interval between reports of received readings.
const REPORT_INTERVAL: Duration = Duration::from_millis(50);

/// The stream's item type. The attribute names the stream and derives the serialization.
#[mosaik::stream("tour.readings")]
#[derive(Debug, Clone)]
struct Reading {
    sensor: PeerId,
    number: u64,
    celsius: f64,
}

/// Runs until the parent orders it to leave or closes standard input.
pub async fn run(network: &str, name: &str, data_dir: Option<&str>) -> anyhow::Result<()> {
    let named = discovery::Config::builder().with_labels(("name", name));
    let mut builder = Network::builder(network).offline().with_discovery(named);
    if let Some(data_dir) = data_dir {
        builder = builder.data_dir(data_dir).with_storage(Storage::Disk);
    }
    let network = builder.build().await?;
    Report::Up(network.local().id()).send();

    let producer = Reading::producer(&network);
    let consumer = Reading::consumer(&network);
    let (group_tx, group_rx) = mpsc::channel(8);
    let (fair_tx, fair_rx) = mpsc::channel(8);
    let (work_tx, work_rx) = mpsc::channel(8);

    tokio::select! {
        ended = run_orders(network.local().id(), producer, [fair_tx, work_tx, group_tx]) => ended?,
        ended = fair::run(&network, fair_rx) => ended?,
        ended = work::run(&network, work_rx) => ended?,
        ended = counting::run(&network, group_rx) => ended?,
        ended = watch_catalog(&network) => ended?,
        () = watch_channels(Peers::of_consumer(&consumer)) => {}
        () = consume(consumer) => {}
    }

    network.shutdown().await;
    Ok(())
}

/// Sends readings as ordered, and forwards all other orders to their tasks.
async fn run_orders(
    me: PeerId,
    producer: Producer<Reading>,
    [fair_tx, work_tx, group_tx]: [mpsc::Sender<Order>; 3],
) -> anyhow::Result<()> {
    let mut orders = input::lines();
    let mut clock = interval(PACE);
    clock.set_missed_tick_behavior(MissedTickBehavior::Delay);
    let mut sent = 0;
    let mut steady = false;

    loop {
        let burst = tokio::select! {
            line = orders.recv() => match line.as_deref().map(Order::parse).transpose()? {
                Some(Order::Burst) => {
                    producer.when().subscribed().minimum_of(OTHERS).await;
                    BURST
                }
                Some(Order::Steady) => {
                    steady = true;
                    continue;
                }
                Some(Order::Pause) => {
                    steady = false;
                    0
                }
                Some(Order::Leave) | None => return Ok(()),
                Some(order @ (Order::Open | Order::Follow | Order::Sell | Order::Close)) => {
                    fair_tx.send(order).await?;
                    continue;
                }
                Some(
                    order @ (Order::Serve
                    | Order::Call
                    | Order::ServeSafe
                    | Order::CallSafe
                    | Order::AddTicket
                    | Order::RemoveTicket),
                ) => {
                    work_tx.send(order).await?;
                    continue;
                }
                // The remaining orders are for the group.
                Some(order) => {
                    group_tx.send(order).await?;
                    continue;
                }
            },
            _ = clock.tick(), if steady => 1,
        };

        for _ in 0..burst {
            sent += 1;
            // Simulate an oscillating temperature.
            let celsius = 20.0 + (sent as f64 / 100.0).sin();
            // Waits while the slowest consumer is too far behind.
            producer.send(Reading { sensor: me, number: sent, celsius }).await?;
        }
        if !steady {
            Report::Sent(sent).send();
        }
    }
}

/// Consumes all readings, and reports their count and any gaps per producer.
async fn consume(mut consumer: Consumer<Reading>) {
    let mut tallies = BTreeMap::<PeerId, Tally>::new();
    let mut updated = BTreeSet::new();
    let mut clock = interval(REPORT_INTERVAL);
    loop {
        tokio::select! {
            reading = consumer.next() => {
                let Some(reading) = reading else { return };
                tallies.entry(reading.sensor).or_default().count(reading.number, reading.celsius);
                updated.insert(reading.sensor);
            }
            _ = clock.tick() => {
                for sensor in std::mem::take(&mut updated) {
                    Report::Received(sensor, tallies[&sensor].clone()).send();
                }
            }
        }
    }
}

/// Reports peers as they enter and leave the catalog.
async fn watch_catalog(network: &Network) -> anyhow::Result<()> {
    let mut catalog = network.discovery().catalog_watch();
    let mut known = BTreeSet::new();
    loop {
        let now: BTreeSet<PeerId> =
            catalog.borrow_and_update().peers().map(|peer| *peer.id()).collect();
        now.difference(&known).for_each(|peer| Report::Discovered(*peer).send());
        known.difference(&now).for_each(|peer| Report::Departed(*peer).send());
        known = now;
        catalog.changed().await.context("the network has shut down")?;
    }
}

/// Reports producers as they connect and disconnect.
async fn watch_channels(mut producers: Peers) {
    loop {
        match producers.next().await {
            Change::Joined(peer) => Report::Connected(*peer.id()).send(),
            Change::Left(peer) => Report::Lost(peer).send(),
        }
    }
}
