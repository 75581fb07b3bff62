//! The shop's replicated state.

use mosaik::groups::{ApplyContext, Offset, Outbox};
use mosaik::jiff::{SignedDuration, Timestamp};
use mosaik::{imbl::OrdMap, primitives::json::Json};
use rust_decimal::Decimal;
use uuid::Uuid;

#[mosaik::data]
#[derive(Clone, Debug)]
pub struct Seat {
    pub number: u32,
    pub price: Json<Decimal>,
    pub buyer: Option<String>,
    pub is_sold: bool,
}

#[mosaik::data]
#[derive(Clone, Debug)]
pub struct Choice {
    pub seat: u32,
    pub buyer: String,
}

#[mosaik::data]
#[derive(Clone, Debug, PartialEq)]
pub struct Order {
    pub id: Uuid,
    pub seat: u32,
    pub total: Json<Decimal>,
}

#[mosaik::group_state("shop.seats", quorum = 3, storage = "disk")]
#[derive(Clone, Default)]
pub struct Shop {
    seats: OrdMap<u32, Seat>,
    orders: OrdMap<u32, Order>,
    holds: mosaik::imbl::OrdSet<(Timestamp, u32)>,
    #[outbox(keep = 100_000)]
    changes: Outbox<Seat>,
    #[outbox(until_done = "mailer")]
    sales: Outbox<(String, Order)>,
}

#[mosaik::group_state]
impl Shop {
    /// Adds seats until there are `count`.
    pub fn open(&mut self, count: u32, price: Json<Decimal>) {
        for number in self.seats.len() as u32 + 1..=count {
            self.store(Seat { number, price, buyer: None, is_sold: false });
        }
    }

    /// Returns `None` if the seat is not available to this buyer.
    pub fn buy(&mut self, choice: Choice, ctx: &ApplyContext) -> Option<Order> {
        let mut seat = self.seats.get(&choice.seat)?.clone();
        if seat.is_sold || *seat.buyer.get_or_insert(choice.buyer.clone()) != choice.buyer {
            return None;
        }

        let id = uuid::Builder::from_random_bytes(ctx.rng().bytes()).into_uuid();
        let with_tax = *seat.price * Decimal::new(1075, 3);
        let order = Order { id, seat: seat.number, total: Json(with_tax.round_dp(2)) };

        self.orders.insert(seat.number, order.clone());
        self.sales.push((choice.buyer, order.clone()));
        self.store(Seat { is_sold: true, ..seat });
        Some(order)
    }

    /// Returns a page of orders, from this seat on.
    pub fn orders(&self, from: u32) -> Vec<Order> {
        self.orders.range(from..).take(20).map(|(_, order)| order.clone()).collect()
    }

    /// Keeps a free seat for the buyer, and returns the deadline.
    pub fn hold(&mut self, choice: Choice, ctx: &ApplyContext) -> Option<Timestamp> {
        let seat = self.seats.get(&choice.seat).filter(|seat| seat.buyer.is_none())?;
        self.store(Seat { buyer: Some(choice.buyer), ..*seat });
        let deadline = ctx.timestamp() + SignedDuration::from_secs(20);
        self.holds.insert((deadline, choice.seat));
        Some(deadline)
    }

    #[timer(at = self.holds.get_min().map(|(deadline, _)| *deadline))]
    fn end_hold(&mut self) {
        let Some((_, number)) = self.holds.remove_min() else { return };
        if !self.seats[&number].is_sold {
            self.store(Seat { buyer: None, ..self.seats[&number] });
        }
    }

    pub fn seat_map(&self) -> (Vec<Seat>, Offset) {
        (self.seats.values().cloned().collect(), self.changes.end())
    }

    fn store(&mut self, seat: Seat) {
        self.changes.push(seat.clone());
        self.seats.insert(seat.number, seat);
    }
}
