//! The tour's group: a replicated state machine with one counter per node.

use std::{collections::BTreeMap, time::Duration};

use anyhow::{Context, ensure};
use mosaik::{
    Network, PeerId,
    groups::{ApplyContext, CommandError, GroupEvent, WithTimeout},
};
use tokio::{
    sync::{mpsc, watch},
    time::sleep,
};

use crate::report::{Order, Report};

/// The interval between a node's commands.
const PACE: Duration = Duration::from_millis(4);
/// The longest outage that commands and queries wait out.
const OUTAGE: Duration = Duration::from_secs(120);

/// One counter per node, replicated on every member.
#[mosaik::group_state("tour.counts", quorum = 3)]
#[derive(Debug, Clone, Default)]
pub struct Counts {
    of: BTreeMap<PeerId, u64>,
}

#[mosaik::group_state]
impl Counts {
    /// A command: increments the caller's counter and returns the new value.
    pub fn count(&mut self, ctx: &ApplyContext) -> u64 {
        let count = self.of.entry(ctx.caller()).or_default();
        *count += 1;
        *count
    }

    /// A query: returns all counters.
    pub fn all(&self) -> BTreeMap<PeerId, u64> {
        self.of.clone()
    }
}

/// Joins the group on [`Order::Join`], then counts and reads as ordered.
pub async fn run(network: &Network, mut orders: mpsc::Receiver<Order>) -> anyhow::Result<()> {
    while orders.recv().await.context("the order channel closed")? != Order::Join {}

    let group = network.join::<Counts>().with_timeout(OUTAGE);
    let mut events = group.events();
    let (counting, is_enabled) = watch::channel(false);

    let leaders = async {
        loop {
            match events.recv().await {
                Ok(GroupEvent::LeaderChanged { leader: Some(leader), .. }) => {
                    Report::Leads(leader).send();
                }
                Ok(_) => {}
                Err(error) => return Err(error).context("the group has ended"),
            }
        }
    };
    let handle_orders = async {
        loop {
            match orders.recv().await.context("the order channel closed")? {
                Order::Count => drop(counting.send_replace(true)),
                Order::Halt => drop(counting.send_replace(false)),
                Order::Read => Report::Read(group.all().await?).send(),
                _ => {}
            }
        }
    };

    tokio::select! {
        ended = leaders => ended,
        ended = handle_orders => ended,
        ended = count(&group, network.local().id(), is_enabled) => ended,
    }
}

/// Counts while `enabled` is true. A command in flight always runs to completion.
async fn count(
    group: &CountsHandle,
    local: PeerId,
    mut enabled: watch::Receiver<bool>,
) -> anyhow::Result<()> {
    let mut counted = 0;
    loop {
        enabled.wait_for(|enabled| *enabled).await?;
        while *enabled.borrow() {
            let count = match group.count().await {
                // The command is committed, but this member was too slow to get its response.
                Err(CommandError::Lagging { .. }) => {
                    group.all().await?.get(&local).copied().unwrap_or(0)
                }
                count => count.context("a command failed")?,
            };
            counted += 1;
            ensure!(
                count == counted,
                "a command was lost or duplicated: got {count}, expected {counted}"
            );
            Report::Counted(counted).send();
            sleep(PACE).await;
        }
        Report::Halted(counted).send();
    }
}
