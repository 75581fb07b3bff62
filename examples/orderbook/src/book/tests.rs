use mosaik::{Network, collections::Version};

use super::*;
use crate::{orders::Side, view};

fn page(edition: (u64, u64), orders: &[(u64, Side, u32, u32)], trades: &[(u32, u32)]) -> Page {
    let (revision, token) = edition;
    let order = |&(id, side, quantity, price)| (id, Order { side, quantity, price });
    let fill = |&(quantity, price)| Fill { buy: 1, sell: 2, quantity, price };
    Page {
        edition: Edition { revision, token, process: 7, last_fill: 0 },
        orders: orders.iter().map(order).collect(),
        trades: trades.iter().map(fill).collect(),
    }
}

/// Waits for `version`, and returns the rendered book.
async fn shown(reader: &BookReader, version: Version) -> Vec<String> {
    reader.when().reaches(version).await;
    reader.read(view::lines)
}

#[mosaik::network_test(sim, seed = 1)]
async fn book_keeps_the_latest_edition(nodes: [Network; 4]) {
    let [one, two, _three] = [0, 1, 2].map(|node| Book::writer(&nodes[node]));
    let reader = Book::reader(&nodes[3]);
    let first = [(1, Side::Buy, 5, 99), (2, Side::Buy, 2, 99), (3, Side::Sell, 4, 101)];
    page((3, 1), &first, &[]).write(&one).await.unwrap();
    let lines = shown(&reader, one.version()).await;
    assert_eq!(
        lines,
        [
            "After 3 instructions, matched by process 7:",
            "     buy    price     sell",
            "              101        4",
            "       7       99",
            "Last trades: ",
        ]
    );

    let second = [(2, Side::Buy, 1, 99), (4, Side::Sell, 3, 102)];
    page((5, 2), &second, &[(1, 99), (4, 101)]).write(&two).await.unwrap();
    // A late write from the previous leader.
    page((4, 1), &first, &[]).write(&one).await.unwrap();
    let lines = shown(&reader, one.version().max(two.version())).await;
    assert_eq!(lines[0], "After 5 instructions, matched by process 7:");
    assert_eq!(
        lines[2..],
        ["              102        3", "       1       99", "Last trades: 4 at 101, 1 at 99"]
    );
}
