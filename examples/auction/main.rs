//! A sealed-bid auction on simulated confidential machines:
//! `cargo run --example auction --features attested -- --local-cluster --role demo`.

mod auction;
mod roles;
mod trial;

use mosaik::{Network, tickets::TrustZone};
use roles::{board, book, gateway, simulator};
use trial::{demo, fetch_key, keys};

#[mosaik::main(
    "auction",
    roles(gateway = 2, simulator = 2, book = 3, board, keys, demo = 0),
    storage_key = fetch_key,
    offline = true,
    log = "warn"
)]
async fn main(network: Network) -> anyhow::Result<()> {
    let images = trial::images(&network)?;
    network.zones().define(TrustZone::new("bids").require(images).operators(trial::on_call()));
    network.tee().install_own_ticket().await?;
    Ok(())
}
