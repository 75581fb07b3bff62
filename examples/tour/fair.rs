//! What the nodes of the tour share: a struct of collections, which two of them write and one reads.

use std::time::Duration;

use anyhow::Context;
use mosaik::{Network, PeerId, collections::TxError};
use tokio::{sync::mpsc, time::sleep};

use crate::report::{Order, Report};

/// How many apples there are, and how many each of the two sellers sells.
pub const APPLES: u64 = 60;
const EACH: u64 = APPLES / 2;
/// Between two sales of a node.
const PACE: Duration = Duration::from_millis(4);

/// Every field is a collection that all who open the struct have; one that is none, such as a number,
/// is kept in a cell.
#[mosaik::replicated("tour.fair")]
#[derive(Debug)]
pub struct Fair {
    /// How many apples are left.
    pub apples: u64,
    /// Who has sold each of the others.
    pub sold: Vec<PeerId>,
}

/// Opens the fair when it is told to, and does as the parent orders.
pub async fn run(network: &Network, mut orders: mpsc::Receiver<Order>) -> anyhow::Result<()> {
    loop {
        // Who drops the last handle leaves: not before all others have seen the end, too.
        match orders.recv().await.context("nobody gives orders")? {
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
    while orders.recv().await.context("nobody gives orders")? != order {}
    Ok(())
}

/// Writes.
async fn sell(network: &Network, orders: &mut mpsc::Receiver<Order>) -> anyhow::Result<FairWriter> {
    let fair = Fair::writer(network);
    fair.when().online().await;
    // Whoever comes first brings the apples.
    fair.apples().try_exchange(None, Some(APPLES)).await?;
    Report::Opened.say();
    wait_for(Order::Sell, orders).await?;
    let me = network.local().id();
    for _ in 0..EACH {
        while !sell_one(&fair, me).await? {}
        sleep(PACE).await;
    }
    loop {
        let changed = fair.when().updated();
        let (left, sold) = fair.read(look);
        if left == Some(0) {
            Report::Sold(sold).say();
            return Ok(fair);
        }
        changed.await;
    }
}

/// Both fields change, or none does; `false` if it is to be tried again.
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
        // The other one was faster each time, or there was no leader. With `Timeout` the apple may be
        // sold: then another one is, and the last that the other wants is not there.
        Err(TxError::Conflict | TxError::Offline | TxError::Timeout) => Ok(false),
        Err(error) => Err(error).context("an apple could not be sold"),
    }
}

/// Reads only, and looks whenever something has changed.
async fn follow(network: &Network) -> FairReader {
    let fair = Fair::reader(network);
    let (mut looks, mut torn) = (0, 0);
    loop {
        let changed = fair.when().updated();
        if let (Some(left), sold) = fair.read(look) {
            if looks == 0 {
                Report::Opened.say();
            }
            looks += 1;
            torn += u64::from(left + sold.len() as u64 != APPLES);
            if left == 0 {
                Report::Followed { looks, torn }.say();
                Report::Sold(sold).say();
                return fair;
            }
        }
        changed.await;
    }
}

/// Both fields, at one moment.
fn look(fair: &Fair) -> (Option<u64>, Vec<PeerId>) {
    (fair.apples.get(), fair.sold.iter().copied().collect())
}
