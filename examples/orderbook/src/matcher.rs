//! A matcher: a member of the group that replicates the engine. The leader serves the traders.

use std::time::Duration;

use futures::StreamExt;
use mosaik::{
    Network,
    groups::{FencingToken, GroupKey},
    streams::Producer,
};
use tokio::time::sleep;

use crate::{
    book::{Book, BookWriter, Page},
    engine::{Engine, EngineHandle},
    orders::{FILLS_KEPT, Fill, Instruction, Receipt},
};

/// The group's key. Any node that knows it can join, so in production keep it secret.
pub const KEY: &str = "examples.orderbook";

/// The maximum number of instructions in flight to the group.
const MAX_IN_FLIGHT: usize = 256;

/// The minimum interval between writes of the book.
const PAGE_INTERVAL: Duration = Duration::from_millis(50);

/// Runs until the network ends.
pub async fn run(network: &Network) -> anyhow::Result<()> {
    // Consumers cannot request a lost fill, so this stream applies backpressure.
    let fills = network
        .streams()
        .producer::<Fill>()
        // Do not wait for a first consumer: late joiners get the retained fills.
        .online_when(|consumers| consumers.minimum_of(0))
        .retain(FILLS_KEPT)
        // Do not wait for a disconnected consumer either: the fills that it misses are retained.
        .with_resume_window(Duration::ZERO)
        .build()?;
    let matcher = Matcher {
        network,
        engine: Engine::join(network, GroupKey::from_secret(KEY)),
        book: Book::writer(network),
        // Every matcher opens the producers, although only the leader sends. That way, consumers
        // are already subscribed when leadership changes.
        receipts: Receipt::producer(network),
        fills,
    };
    matcher.engine.while_leader(|token| matcher.lead(token)).await;
    Ok(())
}

struct Matcher<'n> {
    network: &'n Network,
    engine: EngineHandle,
    book: BookWriter,
    receipts: Producer<Receipt>,
    fills: Producer<Fill>,
}

impl Matcher<'_> {
    /// Runs while this matcher is the leader, and is cancelled when it loses leadership. All state
    /// is in the engine, so the next leader needs nothing from here.
    async fn lead(&self, token: FencingToken) {
        tokio::join!(self.match_orders(), self.send_fills(), self.write_book(token));
    }

    /// Submits the traders' instructions to the engine, and sends their receipts.
    async fn match_orders(&self) {
        let instructions = Instruction::consumer(self.network);
        // A command is submitted when the method is called, and applied in call order.
        let submitted = instructions.map(|instruction| self.engine.submit(instruction));
        let mut results = submitted.buffered(MAX_IN_FLIGHT);
        while let Some(result) = results.next().await {
            match result {
                // A lost receipt is harmless: the trader resends the instruction.
                Ok(Some(receipt)) => drop(self.receipts.try_send(receipt)),
                Ok(None) => {}
                // The command may or may not have been applied. Either way the trader gets no
                // receipt and resends it.
                Err(error) => tracing::debug!(%error, "failed to submit an instruction"),
            }
        }
    }

    /// Sends the retained fills, then each new one. The previous leader's progress is unknown, so
    /// consumers may get duplicates, which they detect by number.
    async fn send_fills(&self) {
        let mut next = 1;
        loop {
            let more = self.engine.when().committed().advanced();
            let fills: Vec<_> = self.engine.read(|engine| engine.fills_from(next).collect());
            for fill in fills {
                next = fill.number + 1;
                if self.fills.send(fill).await.is_err() {
                    return;
                }
            }
            more.await;
        }
    }

    /// Keeps the book in sync with the engine.
    async fn write_book(&self, token: FencingToken) {
        loop {
            let more = self.engine.when().committed().advanced();
            let page = self.engine.read(|engine| Page::of(engine, token));
            match page.write(&self.book).await {
                Ok(()) => drop(more.await),
                // There was no leader, or the write conflicted. Retry.
                Err(error) => tracing::debug!(%error, "failed to write the book"),
            }
            sleep(PAGE_INTERVAL).await;
        }
    }
}
