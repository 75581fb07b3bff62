//! A trader: submits instructions, and resends each until it has a receipt.

use std::{collections::BTreeMap, time::Duration};

use futures::StreamExt;
use mosaik::{
    Network, UniqueId,
    streams::{Consumer, Producer},
};
use tokio::time::{Instant, sleep_until};

use crate::{
    account::Account,
    fills::Fills,
    orders::{Action, Fill, Instruction, OrderId, Outcome, Receipt, WINDOW},
};

/// The time without a receipt after which a trader resends its pending instructions.
const RESEND_AFTER: Duration = Duration::from_millis(500);

/// A trader's connection to the market.
#[derive(Debug)]
pub struct Trader {
    instructions: Producer<Instruction>,
    receipts: Consumer<Receipt>,
    fills: Fills,
    /// The instructions without a receipt, by number.
    pending: BTreeMap<u64, Instruction>,
    /// The time of the last receipt or resend.
    quiet_since: Instant,
    /// The number of the last instruction that was resent.
    last_resent: u64,
    account: Account,
}

/// An event that a trader receives from the market.
#[derive(Debug)]
pub enum Event {
    Acknowledged(Instruction, Outcome),
    /// One of its orders was filled, at least in part.
    Filled(Fill),
    /// A trade between other traders.
    OtherFill,
}

impl Trader {
    pub fn enter(network: &Network) -> Self {
        Self {
            instructions: Instruction::producer(network),
            receipts: Receipt::consumer(network),
            fills: Fills::subscribe(network),
            pending: BTreeMap::new(),
            quiet_since: Instant::now(),
            last_resent: 0,
            account: Account::new(UniqueId::random()),
        }
    }

    /// Waits until a matcher is subscribed. Instructions may also be submitted before that.
    pub async fn market_opens(&self) {
        self.instructions.when().subscribed().await;
    }

    /// Returns the trader's record of its orders.
    pub fn account(&self) -> &Account {
        &self.account
    }

    /// Returns true if every instruction has a receipt.
    pub fn is_idle(&self) -> bool {
        self.pending.is_empty()
    }

    /// Returns true if another instruction fits into the engine's [`WINDOW`] of receipts.
    pub fn can_submit(&self) -> bool {
        let first = self.pending.keys().next().copied();
        first.is_none_or(|first| self.account.instructions + 1 < first + WINDOW as u64)
    }

    /// Submits an instruction without waiting, and returns its number.
    pub fn submit(&mut self, action: Action) -> u64 {
        if self.pending.is_empty() {
            self.quiet_since = Instant::now();
        }
        self.account.instructions += 1;
        let number = self.account.instructions;
        if let Action::Place(order) = action {
            self.account.placed(number, order);
        }
        let instruction =
            Instruction { id: OrderId { trader: self.account.trader, number }, action };
        self.pending.insert(number, instruction);
        self.send(instruction);
        number
    }

    /// Sends an instruction. If that fails because there is no leader, it is resent later.
    fn send(&self, instruction: Instruction) {
        drop(self.instructions.try_send(instruction));
    }

    /// Returns the next event, and resends pending instructions while it waits. Returns `None` once
    /// the network has shut down. Cancel safe.
    pub async fn next(&mut self) -> Option<Event> {
        loop {
            tokio::select! {
                receipt = self.receipts.next() => {
                    if let Some(event) = self.on_receipt(receipt?) {
                        return Some(event);
                    }
                }
                fill = self.fills.next() => {
                    let fill = fill?;
                    let own = self.account.filled(&fill);
                    return Some(if own { Event::Filled(fill) } else { Event::OtherFill });
                }
                () = sleep_until(self.quiet_since + RESEND_AFTER), if !self.is_idle() => {
                    self.resend();
                }
            }
        }
    }

    /// Resends all pending instructions. The engine deduplicates those that it has executed.
    fn resend(&mut self) {
        for (&number, instruction) in &self.pending {
            self.send(*instruction);
            if number > self.last_resent {
                self.last_resent = number;
                self.account.resent += 1;
            }
        }
        self.quiet_since = Instant::now();
    }

    /// Handles a receipt, ignoring duplicates and those of other traders.
    fn on_receipt(&mut self, receipt: Receipt) -> Option<Event> {
        let own = receipt.id.trader == self.account.trader;
        let instruction = own.then(|| self.pending.remove(&receipt.id.number)).flatten()?;
        self.quiet_since = Instant::now();
        let order = match instruction.action {
            Action::Place(_) => receipt.id.number,
            Action::Cancel(order) => order,
        };
        self.account.on_receipt(order, receipt.outcome);
        Some(Event::Acknowledged(instruction, receipt.outcome))
    }
}
