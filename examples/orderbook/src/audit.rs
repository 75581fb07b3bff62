//! Checks from outside the matchers that no order was lost or filled twice.

use std::collections::{BTreeMap, BTreeSet};

use mosaik::PeerId;

use crate::{
    account::Account,
    orders::{Fill, Order, OrderId, Side},
};

/// The state of a settled market, as reported by independent sources.
#[derive(Debug, Clone, Default)]
pub struct Evidence {
    /// Each trader's own books.
    pub accounts: BTreeMap<PeerId, Account>,
    /// All fills, as the outbox delivered them.
    pub fills: Vec<Fill>,
    /// The orders that remain in the book.
    pub open: BTreeMap<OrderId, Order>,
    /// The number of instructions that the engine has executed.
    pub revision: u64,
}

/// The total ordered quantity, broken down by outcome.
#[derive(Debug, Default, Clone, Copy, PartialEq, Eq)]
pub struct Sums {
    pub ordered: u64,
    pub filled: u64,
    pub open: u64,
    pub cancelled: u64,
}

impl Evidence {
    /// Returns a description of each inconsistency.
    pub fn errors(&self) -> Vec<String> {
        let mut errors = Vec::new();
        let mut check = |holds: bool, otherwise: String| {
            if !holds {
                errors.push(otherwise);
            }
        };

        let submitted: u64 = self.accounts.values().map(|account| account.instructions).sum();
        let revision = self.revision;
        check(
            submitted == revision,
            format!("{submitted} instructions were submitted, {revision} executed"),
        );

        self.check_fills(&mut check);
        self.check_orders(&mut check);

        let stock: i64 = self.accounts.values().map(|account| account.stock).sum();
        check(stock == 0, format!("the traders' stock sums to {stock}, not 0"));
        let cash: i128 = self.accounts.values().map(|account| account.cash).sum();
        check(cash == 0, format!("the traders' cash sums to {cash}, not 0"));

        errors
    }

    fn check_fills(&self, check: &mut impl FnMut(bool, String)) {
        for (fill, number) in self.fills.iter().zip(1..) {
            for (id, side) in [(fill.buy, Side::Buy), (fill.sell, Side::Sell)] {
                let fits = self.order(id).is_some_and(|order| {
                    order.side == side && order.accepts(fill.price) && fill.quantity > 0
                });
                check(fits, format!("fill {number} matches no order: {fill:?}"));
            }
        }
    }

    /// Checks that each order's quantity equals its filled, open and cancelled parts.
    fn check_orders(&self, check: &mut impl FnMut(bool, String)) {
        let mut filled = BTreeMap::<OrderId, u64>::new();
        for fill in &self.fills {
            *filled.entry(fill.buy).or_default() += u64::from(fill.quantity);
            *filled.entry(fill.sell).or_default() += u64::from(fill.quantity);
        }

        let mut known = BTreeSet::new();
        for account in self.accounts.values() {
            for (&id, entry) in &account.orders {
                check(known.insert(id), format!("two traders have an order {id}"));

                let filled = filled.get(&id).copied().unwrap_or_default();
                let open = self.open.get(&id).map_or(0, |order| u64::from(order.quantity));
                let name = format!("order {id} of {}, to {},", account.trader, entry.order);
                check(
                    filled + open + entry.cancelled == u64::from(entry.order.quantity),
                    format!(
                        "{name} has {filled} filled, {open} open, {} cancelled",
                        entry.cancelled
                    ),
                );
                check(
                    filled == entry.filled,
                    format!("{name} has {filled} filled, but its trader recorded {}", entry.filled),
                );
            }
        }

        let unknown = self.open.keys().filter(|id| !known.contains(id)).count();
        check(unknown == 0, format!("the book has {unknown} orders that no trader placed"));
    }

    /// Returns an order as its trader placed it.
    fn order(&self, id: OrderId) -> Option<Order> {
        Some(self.accounts.values().find_map(|account| account.orders.get(&id))?.order)
    }

    /// Returns the total ordered quantity, broken down by outcome.
    pub fn sums(&self) -> Sums {
        let entries = self.accounts.values().flat_map(|account| account.orders.values());
        let mut sums = Sums::default();
        for entry in entries {
            sums.ordered += u64::from(entry.order.quantity);
            sums.cancelled += entry.cancelled;
        }

        // Each fill counts for both the buy order and the sell order.
        sums.filled = 2 * self.fills.iter().map(|fill| u64::from(fill.quantity)).sum::<u64>();
        sums.open = self.open.values().map(|order| u64::from(order.quantity)).sum();
        sums
    }
}

#[cfg(test)]
mod tests;
