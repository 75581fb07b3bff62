//! A trader: a client of the engine that keeps an account of its own orders.

use std::time::Duration;

use anyhow::{Context, Result};
use futures::StreamExt;
use mosaik::{
    Network,
    groups::{ClientOf, CommandError, OutboxError, Subscription, WithTimeout},
};

use crate::{
    account::Account,
    engine::Engine,
    orders::{Action, Fill, Outcome},
};

/// A trader's connection to the market.
#[derive(Debug)]
pub struct Trader {
    engine: ClientOf<Engine>,
    fills: Subscription<Fill>,
    pub account: Account,
}

impl Trader {
    /// Waits for the market to open, and subscribes to the fills from then on.
    pub async fn enter(network: &Network) -> Result<Self> {
        let engine = network.client::<Engine>().with_timeout(Duration::from_secs(30));
        let end = loop {
            match engine.fills().end().await {
                Err(OutboxError::Offline(_)) => {}
                end => break end?,
            }
        };

        let account = Account { last_fill: end.sequence(), ..Account::new(network.local().id()) };
        Ok(Self { fills: engine.fills().after(end), engine, account })
    }

    /// Executes an instruction, and records its outcome. Returns `None` if the market had no leader for 30 s,
    /// in which case nothing was executed. Not cancel safe.
    ///
    /// No fill is read meanwhile, so the account has an order's id before any of its fills.
    pub async fn submit(&mut self, action: Action) -> Result<Option<Outcome>> {
        let outcome = match self.engine.submit(action).await {
            Err(CommandError::Offline(..)) => return Ok(None),
            result => result?,
        };

        self.account.record(action, outcome);
        Ok(Some(outcome))
    }

    /// Records the market's next fill, and returns it if it involves this trader. Cancel safe.
    pub async fn next_fill(&mut self) -> Result<Option<Fill>> {
        let fill = self.fills.next().await.context("the network has ended")??;
        self.account.last_fill = fill.offset().sequence();
        Ok(self.account.record_fill(&fill).then_some(*fill))
    }
}
