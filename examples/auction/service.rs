//! The auction: its replicated state, and the three kinds of node.

use anyhow::Result;
use chrono::{DateTime, Utc};
use futures::{StreamExt, TryFutureExt};
use mosaik::{
    Network,
    functions::ErrorText,
    groups::{ApplyContext, Connect, GroupKey, Offset, Outbox},
    imbl::{OrdMap, OrdSet},
};

#[mosaik::data]
#[derive(Clone, Debug)]
pub struct Lot {
    pub number: u64,
    pub closes: DateTime<Utc>,
    pub price: u64,
    pub bids: u64,
}

#[mosaik::group_state("auction.house", quorum = 3, storage = "disk")]
#[derive(Clone, Default)]
pub struct House {
    lots: OrdMap<u64, Lot>,
    deadlines: OrdSet<(DateTime<Utc>, u64)>,
    #[outbox(keep = "64 MiB")]
    sold: Outbox<Lot>,
}

#[mosaik::group_state]
impl House {
    pub fn offer(&mut self, number: u64, closes: DateTime<Utc>) {
        if let Some(old) = self.lots.insert(number, Lot { number, closes, price: 0, bids: 0 }) {
            self.deadlines.remove(&(old.closes, number));
        }
        self.deadlines.insert((closes, number));
    }

    /// Returns false if the lot is closed, or has a higher bid.
    pub fn bid(&mut self, lot: u64, amount: u64) -> bool {
        let Some(lot) = self.lots.get_mut(&lot).filter(|lot| lot.price < amount) else {
            return false;
        };
        (lot.price, lot.bids) = (amount, lot.bids + 1);
        true
    }

    #[timer(at = self.deadlines.get_min().map(|(closes, _)| *closes))]
    fn close_lots(&mut self, ctx: &ApplyContext) {
        let due = self.deadlines.range(..=(ctx.timestamp(), u64::MAX)).take(100);
        for (closes, number) in Vec::from_iter(due.copied()) {
            self.deadlines.remove(&(closes, number));
            if let Some(lot) = self.lots.remove(&number) {
                self.sold.push(lot);
            }
        }
    }
}

/// Any node that knows the key can join or call the house, so in production keep it secret.
pub fn key() -> GroupKey {
    GroupKey::from_secret("auction")
}

/// A server is a member of the group.
pub async fn server(network: &Network) -> Result<()> {
    let house = House::join(network, key());
    loop {
        house.when().is_leader().or_ended().await?;
        println!("leading");
        house.when().is_follower().await;
    }
}

#[mosaik::data]
#[derive(Clone, Copy)]
pub struct Bid {
    /// Chosen by the bidder, who may send the bid again to any API node.
    pub id: u64,
    pub lot: u64,
    pub amount: u64,
}

/// An API node holds no state.
pub async fn api(network: &Network) -> Result<()> {
    let house = House::client(network, key());
    let bids = network.functions().handler().with_function_id("auction.bid");
    let _serving = bids.serve(move |bid: Bid, _| {
        house.once(bid.id).bid(bid.lot, bid.amount).map_err(ErrorText::from)
    })?;
    std::future::pending().await
}

/// The mailer may be down for a day.
pub async fn mailer(network: &Network) -> Result<()> {
    let mut sales = House::client(network, key()).sold().subscribe_or_wait("mailer");
    while let Some(sale) = sales.next().await {
        let sale = sale?;
        mail(&sale, sale.offset());
        sale.done().await?;
    }
    Ok(())
}

/// Stands in for a mail server, which would ignore an offset that it has seen.
fn mail(sale: &Lot, offset: Offset) {
    let is_early = offset.timestamp() < sale.closes;
    println!("sale {} {} {} {is_early}", offset.sequence(), sale.number, sale.bids);
}
