//! The messages: traders' instructions, their receipts, and fills.

use std::fmt;

use mosaik::UniqueId;

/// The maximum number of a trader's instructions in flight. The engine retains as many receipts per
/// trader.
pub const WINDOW: usize = 64;

/// The number of fills retained for late joiners and for the next leader.
pub const FILLS_KEPT: usize = 10_000;

/// Identifies an instruction, and the order that it places, by trader and sequence number.
#[mosaik::data]
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct OrderId {
    /// Chosen at random on each start. A restarted trader counts from 1 again, so it must not be
    /// confused with its previous run.
    pub trader: UniqueId,
    /// Counted from 1, without gaps.
    pub number: u64,
}

/// The side of the book that an order is on.
#[mosaik::data]
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Side {
    Buy,
    Sell,
}

/// A limit order: a quantity, at this price or better. Both are integers in the smallest traded
/// unit, because rounding could make replicas diverge.
#[mosaik::data]
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Order {
    pub side: Side,
    pub quantity: u32,
    pub price: u32,
}

/// A request from a trader to the leading matcher. Traders resend lost instructions, so the stream
/// never waits for a slow or dead matcher.
#[mosaik::stream("examples.orderbook.instructions", on_lag = "drop-oldest")]
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Instruction {
    pub id: OrderId,
    pub action: Action,
}

/// The operation that an instruction requests.
#[mosaik::data]
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Action {
    /// Places an order, which takes the instruction's id.
    Place(Order),
    /// Cancels the remainder of the trader's order with this number.
    Cancel(u64),
}

/// The leading matcher's response. A trader that misses it resends the instruction.
#[mosaik::stream("examples.orderbook.receipts", on_lag = "drop-oldest")]
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Receipt {
    pub id: OrderId,
    pub outcome: Outcome,
}

/// The result of an instruction.
#[mosaik::data]
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Outcome {
    /// This quantity was filled immediately. The remainder rests in the book.
    Placed { filled: u32 },
    /// This quantity was cancelled: zero if the order was already filled or does not exist.
    Cancelled { quantity: u32 },
    /// The order's quantity or price was zero.
    Refused,
}

/// A trade between two orders, broadcast by the leading matcher.
#[mosaik::stream("examples.orderbook.fills")]
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Fill {
    /// Counted from 1, without gaps, by the engine.
    pub number: u64,
    pub buy: OrderId,
    pub sell: OrderId,
    pub quantity: u32,
    pub price: u32,
}

impl Order {
    /// Returns true if the order may be filled at this price.
    pub fn accepts(&self, price: u32) -> bool {
        match self.side {
            Side::Buy => price <= self.price,
            Side::Sell => price >= self.price,
        }
    }
}

impl Fill {
    /// Returns the value of the trade. Both factors have 32 bits, so it cannot overflow.
    pub fn value(&self) -> u64 {
        u64::from(self.quantity) * u64::from(self.price)
    }
}

impl fmt::Display for Order {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let side = match self.side {
            Side::Buy => "buy",
            Side::Sell => "sell",
        };
        write!(f, "{side} {} at {}", self.quantity, self.price)
    }
}
