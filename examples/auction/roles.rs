//! The work of each role.

use std::time::Duration;

use anyhow::Result;
use mosaik::{
    Network,
    collections::{CollectionConfig, Map},
    futures::TryStreamExt,
    groups::{ClientOf, Storage},
    network::Setup,
    tickets::TrustZone,
};

use crate::auction::{Bid, Book, bid, close, round, simulate};

/// The public board: the bidder and the amount that have won each round.
pub type Board = Map<u64, (String, u64)>;

pub const BOARD: &str = "auction.board";

pub fn on_disk() -> CollectionConfig {
    CollectionConfig::default().with_storage(Storage::Disk)
}

/// Takes requests from outside the zone. A real bidder would verify the gateway's attestation first.
pub async fn gateway(network: Network, Setup(zone): Setup<TrustZone>) -> Result<()> {
    let (client, simulate) = (network.client::<Book>(), simulate::caller(&network));
    client.online().or_ended().await?;
    simulate.when().available().await;

    let book = client.clone();
    let bids = bid::serve_with(&network, move |(id, bidder, amount, bundle), _| {
        let (book, simulate) = (book.clone(), simulate.clone());
        let bid = zone.seal(Bid { amount, bidder, bundle });
        async move {
            if !simulate.call(bid.clone()).await? {
                return Err("the bid has no amount, or is too long".into());
            }
            Ok(book.place(id, bid).await?.ok_or("another bid has this id")?)
        }
    })?;

    let book = client.clone();
    let rounds = round::serve_with(&network, move |(), _| {
        let book = book.clone();
        async move { Ok(book.open_round().await?) }
    })?;

    let closings = close::serve_with(&network, move |signature, _| {
        let book = client.clone();
        async move {
            let is_closed = book.close(signature).await?;
            is_closed.then_some(()).ok_or("that is no signature over the open round".into())
        }
    })?;
    network.run((bids, rounds, closings)).await
}

pub async fn simulator(network: Network) -> Result<()> {
    network.run(simulate::serve(&network)?).await
}

pub async fn book(network: Network) -> Result<()> {
    network.run(network.join::<Book>()).await
}

pub async fn board(network: Network) {
    let board = Board::new_with_config(&network, BOARD, on_disk());
    let book = network.client::<Book>();
    loop {
        // A subscription ends with its group's history, as at a restore.
        if let Err(error) = publish_winners(&book, &board).await {
            tracing::warn!("the board subscribes again: {error}");
        }
        tokio::time::sleep(Duration::from_secs(1)).await;
    }
}

async fn publish_winners(book: &ClientOf<Book>, board: &Board) -> Result<()> {
    let mut winners = book.winners().subscribe_or_wait("board");
    while let Some(delivery) = winners.try_next().await? {
        let (round, winner) = (*delivery).clone();
        let winner = winner.map(|bid| (bid.bidder, bid.amount));
        board.insert(round, winner.declassify("the winner of a closed round is public")).await?;
        drop(delivery.done().await?);
    }
    Ok(())
}
