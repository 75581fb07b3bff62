//! The types that traders and the engine exchange: instructions, their outcomes, and fills.

use std::fmt;

/// Identifies an order. The engine assigns it, and later orders have greater ids.
pub type OrderId = u64;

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

/// A trader's instruction to the engine.
#[mosaik::data]
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Action {
    /// Places an order.
    Place(Order),
    /// Cancels the remainder of the trader's order with this id.
    Cancel(OrderId),
}

/// The result of an instruction.
#[mosaik::data]
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Outcome {
    /// This quantity was filled immediately. The remainder rests in the book.
    Placed { id: OrderId, filled: u32 },
    /// This quantity was cancelled: zero if the order is not open, or is another trader's.
    Cancelled { quantity: u32 },
    /// The order's quantity or price was zero.
    Refused,
}

/// A trade between two orders.
#[mosaik::data]
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Fill {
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
