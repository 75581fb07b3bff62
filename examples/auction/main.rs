//! A sealed-bid auction on simulated confidential machines:
//! `cargo run --example auction --features attested -- --local-cluster --role demo`.

mod auction;
mod roles;
mod trial;

use mosaik::{Network, network::Setup, tickets::TrustZone};
use roles::{board, book, gateway, simulator};
use trial::{demo, fetch_key, keys};

#[mosaik::main(
    "auction",
    roles(gateway = 2, simulator = 2, book = 3, board, keys, demo = 0),
    storage_key = fetch_key,
    offline = true,
    log = "warn"
)]
async fn main(network: Network) -> anyhow::Result<Setup<TrustZone>> {
    let images = trial::images(&network)?;
    let zone = TrustZone::new("bids").require(images).operators(trial::on_call());
    network.zones().define(zone.clone());
    network.tee().install_own_ticket().await?;
    Ok(Setup(zone))
}
