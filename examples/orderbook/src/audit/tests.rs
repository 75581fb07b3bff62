use super::*;
use crate::{
    engine::{Engine, tests::trader},
    orders::Action,
};

/// Returns consistent evidence of two traders, with filled, open and cancelled quantities.
fn honest() -> Evidence {
    let mut engine = Engine::default();
    let mut accounts = [1, 2].map(trader).map(Account::new);
    let order = |side, quantity, price| Action::Place(Order { side, quantity, price });
    let submitted = [
        (0, order(Side::Buy, 10, 100)),
        (1, order(Side::Sell, 4, 99)),
        (1, order(Side::Sell, 5, 101)),
        (0, Action::Cancel(1)),
        (0, order(Side::Buy, 2, 101)),
        (0, order(Side::Buy, 0, 101)),
    ];
    for (by, action) in submitted {
        let account = &mut accounts[by];
        account.record(action, engine.execute(account.trader, action));
    }
    let fills: Vec<_> = engine.fills().iter().map(|(_, fill)| *fill).collect();
    for account in &mut accounts {
        assert!(fills.iter().all(|fill| account.record_fill(fill)));
    }
    Evidence {
        accounts: accounts.into_iter().map(|account| (account.trader, account)).collect(),
        fills,
        open: engine.open().collect(),
        revision: engine.revision(),
    }
}

#[test]
fn consistent_market_passes_the_audit() {
    let evidence = honest();
    assert_eq!(evidence.errors(), [""; 0]);
    assert_eq!(evidence.sums(), Sums { ordered: 21, filled: 12, open: 3, cancelled: 6 });
    let accounts: Vec<_> = [1, 2]
        .map(|by| &evidence.accounts[&trader(by)])
        .iter()
        .map(|a| (a.stock, a.cash))
        .collect();
    assert_eq!(accounts, [(6, -602), (-6, 602)]);
}

#[test]
fn audit_detects_each_inconsistency() {
    type Fraud = fn(&mut Evidence);
    let frauds: [(&str, Fraud); 9] = [
        ("a fill is missing", |e| e.fills.truncate(1)),
        ("a fill came twice", |e| e.fills.push(e.fills[1])),
        ("an id was assigned twice", |e| {
            let orders = e.accounts[&trader(1)].orders.clone();
            e.accounts.insert(trader(3), Account { orders, ..Account::new(trader(3)) });
        }),
        ("a price is too high", |e| e.fills[0].price = 1_000),
        ("the sides are swapped", |e| e.fills[0].buy = e.fills[0].sell),
        ("an order is missing", |e| e.open.clear()),
        ("an order is larger", |e| e.open.values_mut().for_each(|order| order.quantity += 1)),
        ("an instruction was executed twice", |e| e.revision += 1),
        ("a trader missed a fill", |e| {
            let account = e.accounts.values_mut().next().unwrap();
            account.orders.values_mut().for_each(|entry| entry.filled = 0);
        }),
    ];
    for (what, commit) in frauds {
        let mut evidence = honest();
        commit(&mut evidence);
        assert!(!evidence.errors().is_empty(), "{what}");
    }
}
