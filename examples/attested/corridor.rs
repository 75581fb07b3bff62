//! The three hops and the outsider, independent of the hardware platform.

use std::time::Duration;

use anyhow::{Context, bail};
use mosaik::{
    Network,
    tickets::{Sealed, TrustZone},
};
use tokio::time::sleep;

use crate::Args;

#[mosaik::data]
struct Payment {
    card: String,
    cents: u64,
}

#[mosaik::stream("attested.orders", zone = "billing")]
#[derive(Debug)]
struct Order(Sealed<Payment>);

/// A payment, and whether it is approved.
#[mosaik::stream("attested.decisions", zone = "billing")]
#[derive(Debug)]
struct Decision(Sealed<(Payment, bool)>);

/// Defines the zone named in the stream attributes and installs the ticket that it requires.
async fn enter(network: &Network, args: &Args, hop: &str) -> anyhow::Result<TrustZone> {
    let zone = args.zone(network).await?;
    network.zones().define(zone.clone());
    network.tee().install_own_ticket().await?;

    let platform = network.tee().platform().context("no platform was detected for the ticket")?;
    args.print(format!("{hop}: attested by {platform}"));
    Ok(zone)
}

pub async fn shop(network: &Network, args: &Args) -> anyhow::Result<()> {
    let billing = enter(network, args, "shop").await?;
    let orders = Order::producer(network);
    for cents in [1_250, 990_000, 4_200].into_iter().cycle() {
        let payment = billing.seal(Payment { card: "4111 1111 1111 1111".into(), cents });
        orders.send(Order(payment)).await?;
        sleep(Duration::from_millis(300)).await;
    }
    Ok(())
}

pub async fn risk(network: &Network, args: &Args) -> anyhow::Result<()> {
    enter(network, args, "risk").await?;
    let decisions = Decision::producer(network);
    decisions.when().subscribed().await;

    let mut orders = Order::consumer(network);
    while let Some(order) = orders.recv().await {
        args.print(format!("risk: checks {order:?}"));
        let decision = order.0.map(|payment| {
            let is_approved = payment.cents <= 100_000;
            (payment, is_approved)
        });
        decisions.send(Decision(decision)).await?;
    }
    Ok(())
}

pub async fn bank(network: &Network, args: &Args) -> anyhow::Result<()> {
    enter(network, args, "bank").await?;
    let mut decisions = Decision::consumer(network);
    for _ in 0..3 {
        let Decision(decision) = decisions.recv().await.context("the node has stopped")?;
        let receipt = decision.map(|(Payment { card, cents }, is_approved)| {
            let last = card.rsplit(' ').next().unwrap_or_default();
            let result = if is_approved { "paid" } else { "declined" };
            format!("{cents} cents {result}, card ending in {last}")
        });
        args.print(format!("bank: {}", receipt.declassify("the customer's receipt")));
    }
    Ok(())
}

pub async fn outsider(network: &Network, args: &Args) -> anyhow::Result<()> {
    network.zones().define(args.zone(network).await?);
    let mut orders = Order::consumer(network);
    let mut decisions = Decision::consumer(network);

    while orders.refusals().next().is_none() || decisions.refusals().next().is_none() {
        sleep(Duration::from_millis(20)).await;
    }
    args.print("outsider: refused by the shop and by the risk check");

    tokio::select! {
        order = orders.recv() => bail!("the outsider received {order:?}"),
        decision = decisions.recv() => bail!("the outsider received {decision:?}"),
    }
}
