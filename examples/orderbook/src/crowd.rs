//! A trader that places random orders.

use std::{collections::VecDeque, time::Duration};

use futures::StreamExt;
use mosaik::Network;
use rand::RngExt;
use tokio::time::{MissedTickBehavior, interval};

use crate::{
    account::Account,
    orders::{Action, Order, Outcome, Side},
    trader::Trader,
};

/// The number of orders that a trader leaves open before it cancels the oldest.
const LEFT_OPEN: usize = 8;

/// Signals that the market is closing. The auditor sends it, and it is retained for late joiners.
#[mosaik::stream(
    "examples.orderbook.bell",
    retain = 1,
    producer(online_when = |consumers| consumers.minimum_of(0)),
)]
#[derive(Debug, Clone)]
pub struct ClosingBell;

/// Submits up to `rate` instructions per second, placing random orders and cancelling old ones.
/// Publishes its account when the market closes, and again after each later fill.
pub async fn trade(network: &Network, rate: u32) -> anyhow::Result<()> {
    let mut trader = Trader::enter(network).await?;
    let accounts = Account::producer(network);

    let mut clock = interval(Duration::from_secs(1) / rate);
    clock.set_missed_tick_behavior(MissedTickBehavior::Delay);
    let mut bell = ClosingBell::consumer(network);

    let mut closed = false;
    let mut placed = VecDeque::new();
    loop {
        tokio::select! {
            // Fills come first, so that a high rate does not leave them unread.
            biased;
            fill = trader.next_fill() => { fill?; }
            Some(ClosingBell) = bell.next() => closed = true,
            _ = clock.tick(), if !closed => {
                if placed.len() < LEFT_OPEN {
                    let outcome = trader.submit(Action::Place(any_order())).await?;
                    if let Some(Outcome::Placed { id, .. }) = outcome {
                        placed.push_back(id);
                    }
                } else if trader.submit(Action::Cancel(placed[0])).await?.is_some() {
                    placed.pop_front();
                }
            }
        }

        if closed {
            accounts.send(trader.account.clone()).await?;
        }
    }
}

/// Returns a random order with a price near 100.
fn any_order() -> Order {
    let mut random = rand::rng();
    let side = if random.random() { Side::Buy } else { Side::Sell };
    Order { side, quantity: random.random_range(1..=20), price: random.random_range(95..=105) }
}
