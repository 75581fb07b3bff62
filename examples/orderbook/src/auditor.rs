//! Observes a market from outside and collects evidence for the audit.

use anyhow::Context;
use futures::StreamExt;
use mosaik::{
    Network,
    groups::{Offset, Subscription},
    streams::{Consumer, Producer},
};

use crate::{
    account::Account,
    audit::Evidence,
    book::{Book, BookReader, Edition},
    crowd::ClosingBell,
    engine::Engine,
    orders::Fill,
};

/// Consumes all fills and the traders' accounts, and reads the book.
#[derive(Debug)]
pub struct Auditor {
    fills: Subscription<Fill>,
    accounts: Consumer<Account>,
    book: BookReader,
    bell: Producer<ClosingBell>,
    evidence: Evidence,
}

impl Auditor {
    pub fn watch(network: &Network) -> Self {
        Self {
            fills: network.client::<Engine>().fills().after(Offset::START),
            accounts: Account::consumer(network),
            book: Book::reader(network),
            bell: ClosingBell::producer(network),
            evidence: Evidence::default(),
        }
    }

    /// Collects evidence until `condition` holds.
    pub async fn until(&mut self, condition: impl Fn(&Self) -> bool) -> anyhow::Result<()> {
        loop {
            let written = self.book.when().updated();
            if condition(self) {
                return Ok(());
            }

            tokio::select! {
                fill = self.fills.next() => {
                    self.evidence.fills.push(*fill.context("the network has ended")??);
                }
                account = self.accounts.next() => {
                    let account = account.context("the network has ended")?;
                    self.evidence.accounts.insert(account.trader, account);
                }
                () = written => {}
            }
        }
    }

    /// Signals the traders to stop and publish their accounts.
    pub async fn close_market(&self) -> anyhow::Result<()> {
        Ok(self.bell.send(ClosingBell).await?)
    }

    /// Returns the process id of the leading matcher, if there is one.
    pub fn matching(&self) -> Option<u32> {
        self.book.read(|book: &Book| book.edition.get()).map(|edition| edition.process)
    }

    /// Returns the number of fills received.
    pub fn filled(&self) -> usize {
        self.evidence.fills.len()
    }

    /// Returns true once `traders` traders have stopped and every party has received all fills.
    pub fn is_settled(&self, traders: usize) -> bool {
        let accounts = &self.evidence.accounts;
        let submitted: u64 = accounts.values().map(|account| account.instructions).sum();
        let Edition { revision, last_fill, .. } = self.book.read(edition);

        accounts.len() == traders
            && revision >= submitted
            && self.filled() as u64 >= last_fill
            && accounts.values().all(|account| account.last_fill >= last_fill)
    }

    /// Returns the evidence collected so far.
    pub fn evidence(&self) -> Evidence {
        self.book.read(|book: &Book| Evidence {
            open: book.orders.iter().map(|(id, order)| (*id, *order)).collect(),
            revision: edition(book).revision,
            ..self.evidence.clone()
        })
    }
}

fn edition(book: &Book) -> Edition {
    book.edition.get().unwrap_or_default()
}

#[cfg(test)]
mod tests;
