//! The tour's replicated struct, with two writers and one reader.

use std::time::Duration;

use anyhow::Context;
use mosaik::{Network, PeerId, collections::TxError};
use tokio::{sync::mpsc, time::sleep};

use crate::report::{Order, Report};

/// The initial stock. Each of the two sellers sells half of it.
pub const APPLES: u64 = 60;
const EACH: u64 = APPLES / 2;
/// The interval between a node's sales.
const PACE: Duration = Duration::from_millis(4);

/// Every field is a replicated collection. A plain value, such as a number, is stored in a cell.
#[mosaik::replicated("tour.fair")]
#[derive(Debug)]
pub struct Fair {
    /// The number of apples in stock.
    pub apples: u64,
    /// The seller of each sold apple.
    pub sold: Vec<PeerId>,
}

/// Opens the fair as a writer or a reader, as ordered.
pub async fn run(network: &Network, mut orders: mpsc::Receiver<Order>) -> anyhow::Result<()> {
    loop {
        // Dropping the last handle leaves the group, so keep it until all nodes have finished.
        match orders.recv().await.context("the order channel closed")? {
            Order::Open => {
                let _open = sell(network, &mut orders).await?;
                wait_for(Order::Close, &mut orders).await?;
            }
            Order::Follow => {
                let _open = follow(network).await;
                wait_for(Order::Close, &mut orders).await?;
            }
            _ => {}
        }
    }
}

async fn wait_for(order: Order, orders: &mut mpsc::Receiver<Order>) -> anyhow::Result<()> {
    while orders.recv().await.context("the order channel closed")? != order {}
    Ok(())
}

/// Opens the fair as a writer, and sells this node's share.
async fn sell(network: &Network, orders: &mut mpsc::Receiver<Order>) -> anyhow::Result<FairWriter> {
    let fair = Fair::writer(network);
    fair.when().online().await;
    // The first writer sets the stock.
    fair.apples().try_exchange(None, Some(APPLES)).await?;
    Report::Opened.send();

    wait_for(Order::Sell, orders).await?;
    let me = network.local().id();
    for _ in 0..EACH {
        while !sell_one(&fair, me).await? {}
        sleep(PACE).await;
    }

    loop {
        let changed = fair.when().updated();
        let (left, sold) = fair.read(snapshot);
        if left == Some(0) {
            Report::Sold(sold).send();
            return Ok(fair);
        }
        changed.await;
    }
}

/// Sells one apple, updating both fields atomically. Returns false if it should be retried.
async fn sell_one(fair: &FairWriter, me: PeerId) -> anyhow::Result<bool> {
    let sold = fair.transaction(|tx| {
        let left = tx.apples().get().unwrap_or(0);
        tx.require(left > 0, "sold out")?;
        tx.apples().set(left - 1);
        tx.sold().push_back(me);
        Ok(())
    });
    match sold.await {
        Ok(()) | Err(TxError::Aborted(_)) => Ok(true),
        // Every attempt conflicted, or there was no leader. After `Timeout` the sale may have
        // committed: the retry then sells one more, and a later sale aborts as sold out.
        Err(TxError::Conflict | TxError::Offline(_) | TxError::Timeout) => Ok(false),
        Err(error) => Err(error).context("failed to sell an apple"),
    }
}

/// Opens the fair as a reader, and checks its consistency after every change.
async fn follow(network: &Network) -> FairReader {
    let fair = Fair::reader(network);
    let (mut reads, mut torn) = (0, 0);
    loop {
        let changed = fair.when().updated();
        if let (Some(left), sold) = fair.read(snapshot) {
            if reads == 0 {
                Report::Opened.send();
            }
            reads += 1;
            torn += u64::from(left + sold.len() as u64 != APPLES);
            if left == 0 {
                Report::Followed { reads, torn }.send();
                Report::Sold(sold).send();
                return fair;
            }
        }
        changed.await;
    }
}

/// Returns both fields from one consistent state.
fn snapshot(fair: &Fair) -> (Option<u64>, Vec<PeerId>) {
    (fair.apples.get(), fair.sold.iter().copied().collect())
}
