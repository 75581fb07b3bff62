//! The service in each version. It places orders until its input ends, and prints those that are
//! acknowledged.

use std::time::Duration;

use anyhow::Result;
use mosaik::{Network, groups::CommandError};
use mosaik_examples::input;
use tokio::time::timeout;

use crate::versions::{v1, v2};

const PAUSE: Duration = Duration::from_millis(10);

pub async fn serve_v1(network: &Network, first: u64) -> Result<()> {
    let shop = network.join::<v1::Shop>();
    place_orders(network, first, async |number| {
        shop.place(v1::Order { number }).await?;
        Ok(false)
    })
    .await
}

pub async fn serve_v2(network: &Network, first: u64) -> Result<()> {
    let shop = network.join::<v2::Shop>();
    place_orders(network, first, async |number| {
        match shop.place(v2::Order { number, note: Some("a gift".into()) }).await {
            Ok(()) => Ok(true),
            // An old member would lose the note, so nothing was sent. An order without one fits.
            Err(CommandError::NotYet(_, reason)) => {
                if number == first {
                    println!("{reason}");
                }
                shop.place(v2::Order { number, note: None }).await?;
                Ok(false)
            }
            Err(error) => Err(error.into()),
        }
    })
    .await
}

/// Calls `place` for each order. It returns true if the order has a note.
async fn place_orders(
    network: &Network,
    first: u64,
    place: impl AsyncFn(u64) -> Result<bool>,
) -> Result<()> {
    // This is what `/readyz` says: the group can now do without another process.
    network.readiness().wait().await?;

    let mut input = input::lines();
    let mut number = first;
    while timeout(PAUSE, input.recv()).await.is_err() {
        match place(number).await {
            Ok(has_note) => println!("{number} {has_note}"),
            Err(error) => eprintln!("order {number} is not acknowledged: {error}"),
        }
        number += 1;
    }
    Ok(())
}
