use proptest::prelude::*;

use super::*;

fn trader(number: u8) -> UniqueId {
    UniqueId::from_bytes([number; 32])
}

fn id(by: u8, number: u64) -> OrderId {
    OrderId { trader: trader(by), number }
}

/// An engine, with a sequence number for each trader.
#[derive(Default)]
struct Floor {
    engine: Engine,
    submitted: BTreeMap<u8, u64>,
}

impl Floor {
    fn submit(&mut self, by: u8, action: Action) -> Outcome {
        let number = self.submitted.entry(by).or_default();
        *number += 1;
        let id = id(by, *number);
        let receipt =
            self.engine.submit(Instruction { id, action }).expect("the instruction is in sequence");
        assert_eq!(receipt.id, id);
        receipt.outcome
    }

    fn buy(&mut self, by: u8, quantity: u32, price: u32) -> Outcome {
        self.submit(by, Action::Place(Order { side: Side::Buy, quantity, price }))
    }

    fn sell(&mut self, by: u8, quantity: u32, price: u32) -> Outcome {
        self.submit(by, Action::Place(Order { side: Side::Sell, quantity, price }))
    }

    /// Buyer, seller, quantity and price of all fills.
    fn fills(&self) -> Vec<(OrderId, OrderId, u32, u32)> {
        let fills = self.engine.fills_from(1);
        fills.map(|fill| (fill.buy, fill.sell, fill.quantity, fill.price)).collect()
    }

    fn left_of(&self, id: OrderId) -> Option<u32> {
        let mut open = self.engine.open();
        open.find(|(other, _)| *other == id).map(|(_, order)| order.quantity)
    }
}

const fn filled(filled: u32) -> Outcome {
    Outcome::Placed { filled }
}

#[test]
fn orders_match_by_price_then_time() {
    let mut floor = Floor::default();
    assert_eq!(floor.sell(1, 5, 12), filled(0));
    assert_eq!(floor.sell(2, 5, 11), filled(0));
    assert_eq!(floor.sell(3, 5, 11), filled(0));
    assert_eq!(floor.sell(4, 5, 10), filled(0));
    // The resting order sets the price.
    assert_eq!(floor.buy(5, 13, 11), filled(13));
    let buy = id(5, 1);
    assert_eq!(
        floor.fills(),
        [(buy, id(4, 1), 5, 10), (buy, id(2, 1), 5, 11), (buy, id(3, 1), 3, 11)]
    );
    assert_eq!((floor.left_of(id(3, 1)), floor.left_of(id(1, 1))), (Some(2), Some(5)));
}

#[test]
fn remainder_rests_at_its_own_price() {
    let mut floor = Floor::default();
    assert_eq!(floor.buy(1, 5, 10), filled(0));
    assert_eq!(floor.sell(2, 8, 9), filled(5));
    assert_eq!(floor.left_of(id(2, 1)), Some(3));
    assert_eq!(floor.buy(3, 1, 8), filled(0));
    assert_eq!(floor.buy(3, 1, 9), filled(1));
    assert_eq!(floor.fills().last(), Some(&(id(3, 2), id(2, 1), 1, 9)));
}

#[test]
fn duplicate_instruction_returns_the_original_receipt() {
    let mut floor = Floor::default();
    floor.sell(1, 5, 10);
    assert_eq!(floor.buy(2, 3, 10), filled(3));
    let order = Order { side: Side::Buy, quantity: 3, price: 10 };
    let again = Instruction { id: id(2, 1), action: Action::Place(order) };
    for _ in 0..3 {
        let receipt = floor.engine.submit(again);
        assert_eq!(receipt, Some(Receipt { id: id(2, 1), outcome: filled(3) }));
    }
    assert_eq!((floor.fills().len(), floor.engine.revision()), (1, 2));
}

#[test]
fn instructions_execute_in_sequence() {
    let mut engine = Engine::default();
    let action = Action::Cancel(1);
    assert_eq!(engine.submit(Instruction { id: id(1, 2), action }), None);
    assert!(engine.submit(Instruction { id: id(1, 1), action }).is_some());
    assert!(engine.submit(Instruction { id: id(1, 2), action }).is_some());
    assert_eq!(engine.submit(Instruction { id: id(1, 0), action }), None);
    assert_eq!(engine.revision(), 2);
}

#[test]
fn receipts_are_retained_for_one_window() {
    let mut floor = Floor::default();
    let last = WINDOW as u64 + 1;
    assert!((0..last).all(|_| floor.buy(1, 1, 1) == filled(0)));
    let again = |number| Instruction { id: id(1, number), action: Action::Cancel(0) };
    assert_eq!(floor.engine.submit(again(1)), None);
    assert!((2..=last).all(|number| floor.engine.submit(again(number)).is_some()));
}

#[test]
fn remainder_is_cancelled_once_and_only_by_its_trader() {
    let mut floor = Floor::default();
    floor.buy(1, 5, 10);
    floor.sell(2, 2, 10);
    assert_eq!(floor.submit(2, Action::Cancel(1)), Outcome::Cancelled { quantity: 0 });
    assert_eq!(floor.submit(1, Action::Cancel(1)), Outcome::Cancelled { quantity: 3 });
    assert_eq!(floor.submit(1, Action::Cancel(1)), Outcome::Cancelled { quantity: 0 });
    assert_eq!(floor.sell(2, 2, 10), filled(0));
}

#[test]
fn zero_quantity_or_price_is_refused() {
    let mut floor = Floor::default();
    assert_eq!(floor.buy(1, 0, 10), Outcome::Refused);
    assert_eq!(floor.sell(1, 10, 0), Outcome::Refused);
    assert_eq!(floor.engine.open().count(), 0);
    // All other values are valid.
    assert_eq!(floor.buy(1, u32::MAX, u32::MAX), filled(0));
    assert_eq!(floor.sell(1, u32::MAX, 1), filled(u32::MAX));
}

#[test]
fn recent_fills_are_retained() {
    let mut floor = Floor::default();
    for _ in 0..=FILLS_KEPT {
        floor.buy(1, 1, 1);
        floor.sell(2, 1, 1);
    }
    let numbers = |from| floor.engine.fills_from(from).map(|fill| fill.number);
    let last = FILLS_KEPT as u64 + 1;
    assert_eq!((numbers(0).next(), numbers(0).count()), (Some(2), FILLS_KEPT));
    assert_eq!(numbers(last).collect::<Vec<_>>(), [last]);
    assert_eq!((numbers(last + 1).next(), floor.engine.filled()), (None, last));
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
        // The trader, the action, and how often it is delivered.
        submitted in prop::collection::vec((0..4_u8, any_action(), 1..3_u8), 1..120),
    ) {
        let mut floor = Floor::default();
        let mut simple = Simple::default();
        let (mut ordered, mut cancelled) = (0, 0);
        for (by, action, times) in submitted {
            let outcome = floor.submit(by, action);
            let id = id(by, floor.submitted[&by]);
            for _ in 1..times {
                let again = floor.engine.submit(Instruction { id, action });
                prop_assert_eq!(again, Some(Receipt { id, outcome }));
            }
            match action {
                Action::Place(order) => {
                    ordered += u64::from(order.quantity);
                    simple.place(id, order);
                }
                Action::Cancel(number) => {
                    let mut open = simple.open.iter_mut();
                    let order = open.find(|(other, _)| *other == OrderId { number, ..id });
                    let quantity = order.map_or(0, |(_, order)| std::mem::take(&mut order.quantity));
                    prop_assert_eq!(outcome, Outcome::Cancelled { quantity });
                    cancelled += u64::from(quantity);
                }
            }
            prop_assert_eq!(&floor.fills(), &simple.fills);
            let open: BTreeMap<_, _> = floor.engine.open().collect();
            simple.open.retain(|(_, order)| order.quantity > 0);
            prop_assert_eq!(&open, &simple.open.iter().copied().collect());
            let best = |side| open.values().filter(move |order| order.side == side).map(|o| o.price);
            let crossed = best(Side::Buy).max().zip(best(Side::Sell).min());
            prop_assert!(crossed.is_none_or(|(bid, ask)| bid < ask));
            let filled: u64 = floor.engine.fills_from(1).map(|fill| u64::from(fill.quantity)).sum();
            let open: u64 = open.values().map(|order| u64::from(order.quantity)).sum();
            prop_assert_eq!(ordered, 2 * filled + open + cancelled);
            prop_assert_eq!(floor.engine.places.len(), floor.engine.open().count());
        }
    }
}
