use mosaik::SecretKey;
use proptest::prelude::*;

use super::*;

pub fn trader(number: u8) -> PeerId {
    SecretKey::from_bytes(&[number; 32]).public()
}

impl Engine {
    fn buy(&mut self, quantity: u32, price: u32) -> Outcome {
        self.execute(trader(1), Action::Place(Order { side: Side::Buy, quantity, price }))
    }

    fn sell(&mut self, quantity: u32, price: u32) -> Outcome {
        self.execute(trader(2), Action::Place(Order { side: Side::Sell, quantity, price }))
    }

    /// Returns the buy order, sell order, quantity and price of each fill.
    fn matches(&self) -> Vec<(OrderId, OrderId, u32, u32)> {
        self.fills
            .iter()
            .map(|(_, fill)| (fill.buy, fill.sell, fill.quantity, fill.price))
            .collect()
    }

    /// Returns the id and remaining quantity of each open order.
    fn remainders(&self) -> Vec<(OrderId, u32)> {
        self.open().map(|(id, order)| (id, order.quantity)).collect()
    }
}

const fn placed(id: OrderId, filled: u32) -> Outcome {
    Outcome::Placed { id, filled }
}

#[test]
fn orders_match_by_price_then_time() {
    let mut engine = Engine::default();
    for (id, price) in [(1, 12), (2, 11), (3, 11), (4, 10)] {
        assert_eq!(engine.sell(5, price), placed(id, 0));
    }
    // The resting order sets the price.
    assert_eq!(engine.buy(13, 11), placed(5, 13));
    assert_eq!(engine.matches(), [(5, 4, 5, 10), (5, 2, 5, 11), (5, 3, 3, 11)]);
    assert_eq!(engine.remainders(), [(3, 2), (1, 5)]);
}

#[test]
fn remainder_rests_at_its_own_price() {
    let mut engine = Engine::default();
    engine.buy(5, 10);
    assert_eq!(engine.sell(8, 9), placed(2, 5));
    assert_eq!(engine.remainders(), [(2, 3)]);
    assert_eq!(engine.buy(1, 8), placed(3, 0));
    assert_eq!(engine.buy(1, 9), placed(4, 1));
    assert_eq!(engine.matches().last(), Some(&(4, 2, 1, 9)));
}

#[test]
fn remainder_is_cancelled_once_and_only_by_its_trader() {
    let mut engine = Engine::default();
    engine.buy(5, 10);
    engine.sell(2, 10);
    for (by, quantity) in [(2, 0), (1, 3), (1, 0)] {
        assert_eq!(engine.execute(trader(by), Action::Cancel(1)), Outcome::Cancelled { quantity });
    }
    assert_eq!(engine.sell(2, 10), placed(6, 0));
}

#[test]
fn zero_quantity_or_price_is_refused() {
    let mut engine = Engine::default();
    assert_eq!(engine.buy(0, 10), Outcome::Refused);
    assert_eq!(engine.sell(10, 0), Outcome::Refused);
    assert_eq!(engine.remainders(), []);
    // All other values are valid.
    assert_eq!(engine.buy(u32::MAX, u32::MAX), placed(3, 0));
    assert_eq!(engine.sell(u32::MAX, 1), placed(4, u32::MAX));
}

#[test]
fn trades_are_the_most_recent_fills() {
    let mut engine = Engine::default();
    engine.sell(100, 1);
    (1..=7).for_each(|quantity| _ = engine.buy(quantity, 1));
    assert_eq!(Vec::from_iter(engine.trades().map(|fill| fill.quantity)), [3, 4, 5, 6, 7]);
}

/// A reference model that scans all orders for each match.
#[derive(Default)]
struct Simple {
    open: Vec<(OrderId, Order)>,
    fills: Vec<(OrderId, OrderId, u32, u32)>,
}

impl Simple {
    fn place(&mut self, id: OrderId, mut order: Order) {
        while order.quantity > 0 {
            let meets = |(_, other): &&mut (OrderId, Order)| {
                other.side != order.side && other.quantity > 0 && order.accepts(other.price)
            };
            // On a tie, `min_by_key` returns the first, which is the oldest.
            let best =
                self.open.iter_mut().filter(meets).min_by_key(|(_, other)| match other.side {
                    Side::Sell => i64::from(other.price),
                    Side::Buy => -i64::from(other.price),
                });
            let Some((other_id, other)) = best else { break };
            let quantity = order.quantity.min(other.quantity);
            order.quantity -= quantity;
            other.quantity -= quantity;
            let pair = if order.side == Side::Buy { (id, *other_id) } else { (*other_id, id) };
            self.fills.push((pair.0, pair.1, quantity, other.price));
        }
        self.open.push((id, order));
    }
}

fn any_action() -> impl Strategy<Value = Action> {
    let side = prop_oneof![Just(Side::Buy), Just(Side::Sell)];
    let order = (side, 1..9_u32, 1..7_u32);
    let order = order.prop_map(|(side, quantity, price)| Order { side, quantity, price });
    prop_oneof![4 => order.prop_map(Action::Place), 1 => (1..30_u64).prop_map(Action::Cancel)]
}

proptest! {
    #[test]
    fn engine_matches_reference_model(
        submitted in prop::collection::vec((0..4_usize, any_action()), 1..120),
    ) {
        let traders = [1, 2, 3, 4].map(trader);
        let mut engine = Engine::default();
        let mut simple = Simple::default();
        let mut owners = BTreeMap::new();
        let (mut ordered, mut cancelled) = (0, 0);
        for ((by, action), id) in submitted.into_iter().zip(1..) {
            let outcome = engine.execute(traders[by], action);
            match action {
                Action::Place(order) => {
                    ordered += u64::from(order.quantity);
                    simple.place(id, order);
                    owners.insert(id, by);
                }
                Action::Cancel(id) => {
                    let mut open = simple.open.iter_mut();
                    let order = open.find(|(other, _)| *other == id && owners[&id] == by);
                    let quantity = order.map_or(0, |(_, order)| std::mem::take(&mut order.quantity));
                    prop_assert_eq!(outcome, Outcome::Cancelled { quantity });
                    cancelled += u64::from(quantity);
                }
            }
            prop_assert_eq!(&engine.matches(), &simple.fills);
            let open: BTreeMap<_, _> = engine.open().collect();
            simple.open.retain(|(_, order)| order.quantity > 0);
            prop_assert_eq!(&open, &simple.open.iter().copied().collect());
            let best = |side| open.values().filter(move |order| order.side == side).map(|o| o.price);
            let crossed = best(Side::Buy).max().zip(best(Side::Sell).min());
            prop_assert!(crossed.is_none_or(|(bid, ask)| bid < ask));
            let filled: u64 = engine.fills.iter().map(|(_, fill)| u64::from(fill.quantity)).sum();
            let open: u64 = open.values().map(|order| u64::from(order.quantity)).sum();
            prop_assert_eq!(ordered, 2 * filled + open + cancelled);
            prop_assert_eq!(engine.places.len(), engine.open().count());
        }
    }
}
