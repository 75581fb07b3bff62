//! The public order book.

use std::{collections::BTreeMap, process};

use mosaik::{collections::TxError, groups::FencingToken};

use crate::{
    engine::Engine,
    orders::{Fill, Order, OrderId},
};

/// A public view of the engine. The matchers write it, and readers do not vote.
#[mosaik::replicated("examples.orderbook.book", quorum = 3)]
#[derive(Debug)]
pub struct Book {
    /// The open orders, with their remaining quantities.
    pub orders: Map<OrderId, Order>,
    /// The most recent fills.
    pub trades: Vec<Fill>,
    pub edition: Edition,
}

/// Identifies the engine state that the book shows, and its writer. Later editions compare greater.
#[mosaik::data]
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Edition {
    /// The number of instructions that the engine had executed.
    pub revision: u64,
    /// The leader's fencing token.
    pub token: u64,
    /// The leader's process id.
    pub process: u32,
    /// The sequence number of the last fill.
    pub last_fill: u64,
}

/// The full contents of one edition of the book.
#[derive(Debug)]
pub struct Page {
    edition: Edition,
    orders: BTreeMap<OrderId, Order>,
    trades: Vec<Fill>,
}

impl Page {
    /// Captures the engine's state for the leader that holds `token`.
    pub fn of(engine: &Engine, token: FencingToken) -> Self {
        let edition = Edition {
            revision: engine.revision(),
            token: token.get(),
            process: process::id(),
            last_fill: engine.fills().end().sequence(),
        };
        Self { edition, orders: engine.open().collect(), trades: engine.trades().collect() }
    }

    /// Replaces the book's contents with this page, unless the book has a later edition: a deposed
    /// leader may still be writing.
    pub async fn write(&self, book: &BookWriter) -> Result<(), TxError> {
        book.transaction(|tx| {
            if tx.edition().get().is_some_and(|shown| shown >= self.edition) {
                return Ok(());
            }

            let shown: BTreeMap<_, _> = tx.orders().entries().into_iter().collect();
            for id in shown.keys().filter(|id| !self.orders.contains_key(id)) {
                tx.orders().remove(id);
            }
            for (id, order) in self.orders.iter().filter(|(id, order)| shown.get(id) != Some(order))
            {
                tx.orders().insert(*id, *order);
            }

            tx.trades().clear();
            self.trades.iter().for_each(|fill| tx.trades().push_back(*fill));
            tx.edition().set(self.edition);
            Ok(())
        })
        .await
    }
}

#[cfg(test)]
mod tests;
