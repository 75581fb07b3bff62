//! Interactive trading.

use mosaik::Network;
use mosaik_examples::{input, screen::Screen};

use crate::{
    orders::{Action, Instruction, Order, Outcome, Side},
    trader::{Event, Trader},
};

const HELP: &str = "buy QUANTITY PRICE, sell QUANTITY PRICE, cancel NUMBER, quit";

/// Submits the orders read from standard input and prints their outcomes. Returns on `quit`, or at
/// end of input once every instruction has a receipt.
pub async fn trade(network: &Network) {
    let screen = Screen::new("order> ".into());
    let mut trader = Trader::enter(network);
    let mut input = input::lines();
    let mut open = true;
    screen.print(format!("* {HELP}"));
    screen.prompt();
    while open || !trader.is_idle() {
        tokio::select! {
            line = input.recv(), if open && trader.can_submit() => {
                let Some(line) = line else {
                    open = false;
                    screen.end_prompt();
                    continue;
                };
                let words: Vec<&str> = line.split_whitespace().collect();
                match words[..] {
                    [] => {}
                    ["quit"] => return,
                    _ => match parse(&words) {
                        Some(action) => drop(trader.submit(action)),
                        None => screen.print(format!("? {HELP}")),
                    },
                }
                screen.prompt();
            }
            event = trader.next() => match event {
                Some(event) => print_event(&screen, &trader, &event),
                None => return,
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
        ["cancel", number] => Some(Action::Cancel(number.parse().ok()?)),
        _ => None,
    }
}

fn print_event(screen: &Screen, trader: &Trader, event: &Event) {
    let line = match event {
        Event::Acknowledged(Instruction { id, action: Action::Place(order) }, outcome) => {
            match outcome {
                Outcome::Placed { filled } => {
                    format!("#{} {order}: {filled} filled immediately", id.number)
                }
                _ => format!("#{} {order}: refused", id.number),
            }
        }
        Event::Acknowledged(Instruction { action: Action::Cancel(order), .. }, outcome) => {
            match outcome {
                Outcome::Cancelled { quantity } => format!("#{order}: {quantity} cancelled"),
                _ => format!("#{order}: refused"),
            }
        }
        Event::Filled(fill) => {
            let account = trader.account();
            let (stock, cash) = (account.stock, account.cash);
            format!(
                "* {} traded at {}: you have {stock} units and {cash} in cash",
                fill.quantity, fill.price
            )
        }
        Event::OtherFill => return,
    };
    screen.print(line);
}
