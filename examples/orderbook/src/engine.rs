//! The matching engine: a plain type that is replicated on every matcher.

use std::collections::{BTreeMap, VecDeque};

use mosaik::{
    PeerId,
    groups::{ApplyContext, Outbox},
};

use crate::orders::{Action, Fill, Order, OrderId, Outcome, Side};

/// The number of recent trades in the book.
const TRADES_SHOWN: usize = 5;

/// Three matchers found the group. After that, each command needs two of them to commit.
#[mosaik::group_state("examples.orderbook.engine", quorum = 3)]
#[derive(Debug, Clone, Default)]
pub struct Engine {
    buys: BTreeMap<Place, Waiting>,
    sells: BTreeMap<Place, Waiting>,
    /// The queue position of each open order.
    places: BTreeMap<OrderId, (Side, Place)>,
    /// The fills, to which traders subscribe.
    #[outbox(keep = 10_000)]
    fills: Outbox<Fill>,
    /// The last [`TRADES_SHOWN`] fills.
    trades: VecDeque<Fill>,
    revision: u64,
}

/// An order's position in its queue: best price first, then oldest first.
#[mosaik::data]
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Place {
    rank: u32,
    id: OrderId,
}

/// An open order, with its remaining quantity.
#[mosaik::data]
#[derive(Debug, Clone)]
struct Waiting {
    trader: PeerId,
    order: Order,
}

#[mosaik::group_state]
impl Engine {
    /// Executes an instruction for the calling trader.
    pub fn submit(&mut self, action: Action, ctx: &ApplyContext) -> Outcome {
        self.execute(ctx.caller(), action)
    }
}

/// Methods of the local replica. In the block above, the public ones would be calls to the group.
impl Engine {
    /// Executes a trader's instruction. An order's id is the revision at which it is placed.
    pub fn execute(&mut self, trader: PeerId, action: Action) -> Outcome {
        self.revision += 1;
        match action {
            Action::Place(order) => self.place(trader, self.revision, order),
            Action::Cancel(id) => {
                Outcome::Cancelled { quantity: self.cancel(trader, id).unwrap_or(0) }
            }
        }
    }

    /// Matches an order against resting orders, at their prices, and queues the remainder.
    fn place(&mut self, trader: PeerId, id: OrderId, mut order: Order) -> Outcome {
        if order.quantity == 0 || order.price == 0 {
            return Outcome::Refused;
        }

        let wanted = order.quantity;
        let (own, others) = match order.side {
            Side::Buy => (&mut self.buys, &mut self.sells),
            Side::Sell => (&mut self.sells, &mut self.buys),
        };

        while let Some(mut first) = others.first_entry()
            && order.quantity > 0
            && order.accepts(first.get().order.price)
        {
            let other_id = first.key().id;
            let other = first.get_mut();
            let quantity = order.quantity.min(other.order.quantity);
            order.quantity -= quantity;
            other.order.quantity -= quantity;

            let (buy, sell) = match order.side {
                Side::Buy => (id, other_id),
                Side::Sell => (other_id, id),
            };
            let fill = Fill { buy, sell, quantity, price: other.order.price };
            self.fills.push(fill);
            if self.trades.len() == TRADES_SHOWN {
                self.trades.pop_front();
            }
            self.trades.push_back(fill);

            if other.order.quantity == 0 {
                first.remove();
                self.places.remove(&other_id);
            }
        }

        if order.quantity > 0 {
            let rank = match order.side {
                Side::Buy => u32::MAX - order.price,
                Side::Sell => order.price,
            };
            let place = Place { rank, id };
            own.insert(place, Waiting { trader, order });
            self.places.insert(id, (order.side, place));
        }

        Outcome::Placed { id, filled: wanted - order.quantity }
    }

    /// Removes an open order of this trader, and returns its remaining quantity.
    fn cancel(&mut self, trader: PeerId, id: OrderId) -> Option<u32> {
        let (side, place) = *self.places.get(&id)?;
        let queue = match side {
            Side::Buy => &mut self.buys,
            Side::Sell => &mut self.sells,
        };
        let (_, waiting) =
            queue.extract_if(place..=place, |_, open| open.trader == trader).next()?;
        self.places.remove(&id);
        Some(waiting.order.quantity)
    }

    /// Returns the number of instructions executed.
    pub fn revision(&self) -> u64 {
        self.revision
    }

    /// Returns the outbox of fills.
    pub fn fills(&self) -> &Outbox<Fill> {
        &self.fills
    }

    /// Returns the open orders, with their remaining quantities.
    pub fn open(&self) -> impl Iterator<Item = (OrderId, Order)> {
        self.buys.iter().chain(&self.sells).map(|(place, waiting)| (place.id, waiting.order))
    }

    /// Returns the most recent fills, oldest first.
    pub fn trades(&self) -> impl Iterator<Item = Fill> {
        self.trades.iter().copied()
    }
}

#[cfg(test)]
pub mod tests;
