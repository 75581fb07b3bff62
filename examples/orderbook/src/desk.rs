//! Interactive trading.

use mosaik::Network;
use mosaik_examples::{input, screen::Screen};

use crate::{
    orders::{Action, Fill, Order, Outcome, Side},
    trader::Trader,
};

const HELP: &str = "buy QUANTITY PRICE, sell QUANTITY PRICE, cancel ID, quit";

/// Submits the orders read from standard input and prints their outcomes. Returns on `quit`, or at
/// end of input.
pub async fn trade(network: &Network) -> anyhow::Result<()> {
    let screen = Screen::new("order> ".into());
    screen.print("* waiting for the market, which needs three matchers");
    let mut trader = Trader::enter(network).await?;

    let mut input = input::lines();
    screen.print(format!("* {HELP}"));
    screen.prompt();

    loop {
        tokio::select! {
            line = input.recv() => {
                let Some(line) = line else {
                    screen.end_prompt();
                    return Ok(());
                };

                let words: Vec<&str> = line.split_whitespace().collect();
                match words[..] {
                    [] => {}
                    ["quit"] => return Ok(()),
                    _ => match parse(&words) {
                        Some(action) => screen.print(describe(action, trader.submit(action).await?)),
                        None => screen.print(format!("? {HELP}")),
                    },
                }
                screen.prompt();
            }
            fill = trader.next_fill() => if let Some(Fill { quantity, price, .. }) = fill? {
                let (stock, cash) = (trader.account.stock, trader.account.cash);
                screen.print(format!(
                    "* {quantity} traded at {price}: you have {stock} units and {cash} in cash"
                ));
            },
        }
    }
}

fn parse(words: &[&str]) -> Option<Action> {
    let order = |side, quantity: &str, price: &str| {
        let (quantity, price) = (quantity.parse().ok()?, price.parse().ok()?);
        Some(Action::Place(Order { side, quantity, price }))
    };
    match words {
        ["buy", quantity, price] => order(Side::Buy, quantity, price),
        ["sell", quantity, price] => order(Side::Sell, quantity, price),
        ["cancel", id] => Some(Action::Cancel(id.parse().ok()?)),
        _ => None,
    }
}

fn describe(action: Action, outcome: Option<Outcome>) -> String {
    match (action, outcome) {
        (Action::Place(order), Some(Outcome::Placed { id, filled })) => {
            format!("#{id} {order}: {filled} filled immediately")
        }
        (Action::Cancel(id), Some(Outcome::Cancelled { quantity })) => {
            format!("#{id}: {quantity} cancelled")
        }
        (_, Some(_)) => "? refused: the quantity and the price must not be zero".into(),
        (_, None) => "? the market has no leader; nothing was executed".into(),
    }
}
