//! The matching engine: a plain type that is replicated on every matcher.

use std::collections::{BTreeMap, VecDeque};

use mosaik::UniqueId;

use crate::orders::{
    Action, FILLS_KEPT, Fill, Instruction, Order, OrderId, Outcome, Receipt, Side, WINDOW,
};

/// Three matchers found the group. After that, each command needs two of them to commit.
#[mosaik::group_state("examples.orderbook.engine", quorum = 3)]
#[derive(Debug, Clone, Default)]
pub struct Engine {
    buys: BTreeMap<Place, Waiting>,
    sells: BTreeMap<Place, Waiting>,
    /// The queue position of each open order.
    places: BTreeMap<OrderId, (Side, Place)>,
    /// The most recent receipts of each trader.
    receipts: BTreeMap<UniqueId, VecDeque<Receipt>>,
    /// The most recent fills.
    fills: VecDeque<Fill>,
    filled: u64,
    revision: u64,
}

/// An order's position in its queue: best price first, then oldest first.
#[mosaik::data]
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Place {
    rank: u32,
    arrival: u64,
}

/// An open order, with its remaining quantity.
#[mosaik::data]
#[derive(Debug, Clone)]
struct Waiting {
    id: OrderId,
    order: Order,
}

#[mosaik::group_state]
impl Engine {
    /// Executes an instruction exactly once. A duplicate gets the original receipt.
    ///
    /// Each trader's instructions execute in sequence. Returns `None` for an instruction whose
    /// predecessor is missing, and for one older than the trader's last [`WINDOW`] instructions.
    pub fn submit(&mut self, instruction: Instruction) -> Option<Receipt> {
        let Instruction { id, action } = instruction;
        let known = self.receipts.get(&id.trader);
        let next = known.and_then(VecDeque::back).map_or(1, |last| last.id.number + 1);
        if id.number != next {
            return known?.iter().find(|receipt| receipt.id == id).copied();
        }
        self.revision += 1;
        let outcome = match action {
            Action::Place(order) => self.place(id, order),
            Action::Cancel(number) => self.cancel(OrderId { number, ..id }),
        };
        let receipt = Receipt { id, outcome };
        push(self.receipts.entry(id.trader).or_default(), receipt, WINDOW);
        Some(receipt)
    }

    /// Matches an order against resting orders, at their prices, and queues the remainder.
    fn place(&mut self, id: OrderId, mut order: Order) -> Outcome {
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
            let other = first.get_mut();
            let quantity = order.quantity.min(other.order.quantity);
            order.quantity -= quantity;
            other.order.quantity -= quantity;
            self.filled += 1;
            let (buy, sell) = match order.side {
                Side::Buy => (id, other.id),
                Side::Sell => (other.id, id),
            };
            let price = other.order.price;
            let fill = Fill { number: self.filled, buy, sell, quantity, price };
            push(&mut self.fills, fill, FILLS_KEPT);
            if other.order.quantity == 0 {
                self.places.remove(&first.remove().id);
            }
        }
        if order.quantity > 0 {
            let rank = match order.side {
                Side::Buy => u32::MAX - order.price,
                Side::Sell => order.price,
            };
            let place = Place { rank, arrival: self.revision };
            own.insert(place, Waiting { id, order });
            self.places.insert(id, (order.side, place));
        }
        Outcome::Placed { filled: wanted - order.quantity }
    }

    fn cancel(&mut self, id: OrderId) -> Outcome {
        let waiting = self.places.remove(&id).and_then(|(side, place)| match side {
            Side::Buy => self.buys.remove(&place),
            Side::Sell => self.sells.remove(&place),
        });
        Outcome::Cancelled { quantity: waiting.map_or(0, |waiting| waiting.order.quantity) }
    }
}

/// Reads of the local replica. In the block above, these methods would be queries to the group.
impl Engine {
    /// Returns the number of instructions executed.
    pub fn revision(&self) -> u64 {
        self.revision
    }

    /// Returns the total number of fills.
    pub fn filled(&self) -> u64 {
        self.filled
    }

    /// Returns the open orders, with their remaining quantities.
    pub fn open(&self) -> impl Iterator<Item = (OrderId, Order)> {
        self.buys.values().chain(self.sells.values()).map(|waiting| (waiting.id, waiting.order))
    }

    /// Returns the retained fills, starting at `number`.
    pub fn fills_from(&self, number: u64) -> impl Iterator<Item = Fill> {
        let first = self.fills.front().map_or(0, |fill| fill.number);
        let skipped = usize::try_from(number.saturating_sub(first)).unwrap_or(usize::MAX);
        self.fills.iter().skip(skipped).copied()
    }
}

/// Appends to a bounded queue, dropping the oldest item if it is full.
fn push<T>(queue: &mut VecDeque<T>, item: T, most: usize) {
    if queue.len() >= most {
        queue.pop_front();
    }
    queue.push_back(item);
}

#[cfg(test)]
mod tests;
