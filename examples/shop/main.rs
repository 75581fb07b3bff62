//! A ticket shop. The guide's tutorial builds it in steps.

mod api;
mod demo;
mod mailer;
mod state;
#[cfg(test)]
mod tests;

use std::time::Duration;

use mosaik::{Network, clap, groups::WithTimeout, network::RoleArgs, primitives::json::Json};

use demo::demo;
use state::Shop;

#[mosaik::main("shop", offline = true, roles(api = 2, mailer, server = 3, demo = 0))]
async fn main(_: Network) {}

#[derive(clap::Args)]
struct ApiArgs {
    /// Address at which to serve HTTP; default: this machine, from port 8080
    #[arg(long)]
    address: Option<String>,
    /// Add seats until there are this many
    #[arg(long, default_value_t = 96)]
    seats: u32,
    /// Price of the added seats
    #[arg(long, default_value = "19.90")]
    price: rust_decimal::Decimal,
}

async fn api(network: Network, RoleArgs(args): RoleArgs<ApiArgs>) -> anyhow::Result<()> {
    let shop = network.client::<Shop>().with_timeout(Duration::from_secs(5));
    shop.online().await;
    shop.open(args.seats, Json(args.price)).await?;

    let address = format!("127.0.0.1:{}", 8080 + network.roles().index());
    api::run(&network, shop, &args.address.unwrap_or(address)).await
}

async fn mailer(network: Network) -> anyhow::Result<()> {
    mailer::run(network.client::<Shop>()).await
}

async fn server(network: Network) -> anyhow::Result<()> {
    network.run(network.join::<Shop>()).await
}
