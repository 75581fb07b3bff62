//! A trader's record of its own orders.

use std::collections::BTreeMap;

use mosaik::UniqueId;

use crate::orders::{Fill, Order, OrderId, Outcome, Side};

/// A trader's own books, built from receipts and fills. The auditor receives them as a stream.
#[mosaik::stream(
    "examples.orderbook.accounts",
    retain = 1,
    producer(online_when = |consumers| consumers.minimum_of(0)),
)]
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Account {
    pub trader: UniqueId,
    /// The orders, by number.
    pub orders: BTreeMap<u64, Entry>,
    /// The quantity bought minus the quantity sold.
    pub stock: i64,
    /// The money received minus the money paid.
    pub cash: i128,
    /// The number of distinct instructions submitted.
    pub instructions: u64,
    /// The number of distinct instructions that were resent.
    pub resent: u64,
    /// The number of the last fill received.
    pub last_fill: u64,
}

/// The state of one order.
#[mosaik::data]
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Entry {
    /// The order as placed.
    pub order: Order,
    pub filled: u64,
    /// The quantity that was cancelled or refused.
    pub cancelled: u64,
}

impl Account {
    pub fn new(trader: UniqueId) -> Self {
        Self {
            trader,
            orders: BTreeMap::new(),
            stock: 0,
            cash: 0,
            instructions: 0,
            resent: 0,
            last_fill: 0,
        }
    }

    pub fn placed(&mut self, number: u64, order: Order) {
        self.orders.insert(number, Entry { order, filled: 0, cancelled: 0 });
    }

    /// Records the outcome of placing or cancelling an order.
    pub fn on_receipt(&mut self, number: u64, outcome: Outcome) {
        let Some(entry) = self.orders.get_mut(&number) else { return };
        match outcome {
            // Fills arrive on their own stream.
            Outcome::Placed { .. } => {}
            Outcome::Cancelled { quantity } => entry.cancelled += u64::from(quantity),
            Outcome::Refused => entry.cancelled += u64::from(entry.order.quantity),
        }
    }

    /// Records a fill. Returns true if it involves this trader.
    pub fn filled(&mut self, fill: &Fill) -> bool {
        self.last_fill = fill.number;
        let (quantity, value) = (i64::from(fill.quantity), i128::from(fill.value()));
        let bought = self.count(fill.buy, Side::Buy, fill.quantity);
        if bought {
            self.stock += quantity;
            self.cash -= value;
        }
        let sold = self.count(fill.sell, Side::Sell, fill.quantity);
        if sold {
            self.stock -= quantity;
            self.cash += value;
        }
        bought || sold
    }

    /// Adds to an order's filled quantity. Returns false if the order is not this trader's.
    fn count(&mut self, id: OrderId, side: Side, quantity: u32) -> bool {
        let own = (id.trader == self.trader).then(|| self.orders.get_mut(&id.number)).flatten();
        let Some(entry) = own.filter(|entry| entry.order.side == side) else { return false };
        entry.filled += u64::from(quantity);
        true
    }
}
