//! A trader's record of its own orders.

use std::collections::BTreeMap;

use mosaik::PeerId;

use crate::orders::{Action, Fill, Order, OrderId, Outcome, Side};

/// A trader's own books, built from outcomes and fills. The auditor receives them as a stream.
#[mosaik::stream(
    "examples.orderbook.accounts",
    retain = 1,
    producer(online_when = |consumers| consumers.minimum_of(0)),
)]
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Account {
    pub trader: PeerId,
    pub orders: BTreeMap<OrderId, Entry>,
    /// The quantity bought minus the quantity sold.
    pub stock: i64,
    /// The money received minus the money paid.
    pub cash: i128,
    /// The number of instructions that were executed.
    pub instructions: u64,
    /// The sequence number of the last fill received.
    pub last_fill: u64,
}

/// The state of one order.
#[mosaik::data]
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Entry {
    /// The order as placed.
    pub order: Order,
    pub filled: u64,
    pub cancelled: u64,
}

impl Account {
    pub fn new(trader: PeerId) -> Self {
        Self { trader, orders: BTreeMap::new(), stock: 0, cash: 0, instructions: 0, last_fill: 0 }
    }

    /// Records an instruction that the engine has executed.
    pub fn record(&mut self, action: Action, outcome: Outcome) {
        self.instructions += 1;
        if let (Action::Place(order), Outcome::Placed { id, .. }) = (action, outcome) {
            self.orders.insert(id, Entry { order, filled: 0, cancelled: 0 });
        } else if let (Action::Cancel(id), Outcome::Cancelled { quantity }) = (action, outcome)
            && let Some(entry) = self.orders.get_mut(&id)
        {
            entry.cancelled += u64::from(quantity);
        }
    }

    /// Records a fill. Returns true if it involves this trader.
    pub fn record_fill(&mut self, fill: &Fill) -> bool {
        let quantity = i64::from(fill.quantity);
        let value = i128::from(fill.value());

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
        let own = self.orders.get_mut(&id);
        let Some(entry) = own.filter(|entry| entry.order.side == side) else { return false };
        entry.filled += u64::from(quantity);
        true
    }
}
