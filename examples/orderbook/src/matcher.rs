//! A matcher: a member of the group that replicates the engine. The leader also writes the book.

use std::time::Duration;

use mosaik::{Network, groups::FencingToken};
use tokio::time::sleep;

use crate::{
    book::{Book, BookWriter, Page},
    engine::{Engine, EngineHandle},
};

/// The minimum interval between writes of the book.
const PAGE_INTERVAL: Duration = Duration::from_millis(50);

/// Runs until the network ends.
pub async fn run(network: &Network) {
    let engine = network.join::<Engine>();
    let book = Book::writer(network);
    engine.while_leader(|token| write_book(&engine, &book, token)).await;
}

/// Keeps the book in sync with the engine. It is cancelled when this matcher loses leadership.
async fn write_book(engine: &EngineHandle, book: &BookWriter, token: FencingToken) {
    loop {
        let more = engine.when().committed().advanced();
        let page = engine.read(|engine| Page::of(engine, token));
        match page.write(book).await {
            Ok(()) => drop(more.await),
            // There was no leader, or the write conflicted. Retry.
            Err(error) => tracing::debug!(%error, "failed to write the book"),
        }
        sleep(PAGE_INTERVAL).await;
    }
}
