//! Renders the book in the terminal.

use std::{
    collections::BTreeMap,
    io::{IsTerminal, Write, stdout},
    time::Duration,
};

use mosaik::Network;
use tokio::time::sleep;

use crate::{
    book::{Book, Edition},
    orders::{Fill, Side},
};

/// The number of price levels shown on each side.
const DEPTH: usize = 8;

/// Prints the book after each change, until standard output closes.
pub async fn show(network: &Network) {
    let reader = Book::reader(network);
    let in_place = stdout().is_terminal();
    // Print less often to a file or a pipe.
    let pause = Duration::from_millis(if in_place { 100 } else { 1_000 });

    let mut shown = 0;
    loop {
        let written = reader.when().updated();
        let lines = reader.read(lines);

        let before = match shown {
            0 => String::new(),
            // Move the cursor to the top of the previous output and clear from there.
            _ if in_place => format!("\x1b[{shown}A\x1b[J"),
            _ => "\n".into(),
        };
        if writeln!(stdout(), "{before}{}", lines.join("\n")).is_err() {
            return;
        }
        shown = lines.len();

        sleep(pause).await;
        written.await;
    }
}

/// Renders the best price levels of both sides, highest price first.
pub fn lines(book: &Book) -> Vec<String> {
    let Some(Edition { revision, process, .. }) = book.edition.get() else {
        return vec!["The book is not open yet: it needs three matchers.".into()];
    };

    let mut buys = BTreeMap::<u32, u64>::new();
    let mut sells = BTreeMap::<u32, u64>::new();
    for (_, order) in book.orders.iter() {
        let side = match order.side {
            Side::Buy => &mut buys,
            Side::Sell => &mut sells,
        };
        *side.entry(order.price).or_default() += u64::from(order.quantity);
    }

    let mut lines = vec![
        format!("After {revision} instructions, matched by process {process}:"),
        format!("{:>8} {:>8} {:>8}", "buy", "price", "sell"),
    ];
    let asks = sells.iter().take(DEPTH).rev();
    lines.extend(asks.map(|(price, quantity)| format!("{:>8} {price:>8} {quantity:>8}", "")));
    let bid = buys.iter().rev().take(DEPTH);
    lines.extend(bid.map(|(price, quantity)| format!("{quantity:>8} {price:>8}")));

    let trades = book.trades.iter().rev();
    let trades = trades.map(|Fill { quantity, price, .. }| format!("{quantity} at {price}"));
    lines.push(format!("Last trades: {}", trades.collect::<Vec<_>>().join(", ")));
    lines
}
