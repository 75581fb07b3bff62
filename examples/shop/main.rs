//! A ticket shop. The guide's tutorial builds it in steps.

mod api;
mod commands;
mod demo;
mod mailer;
mod state;
#[cfg(test)]
mod tests;

use std::time::Duration;

use mosaik::{Network, clap, groups::WithTimeout, network::RoleArgs};

use commands::{Args, open};
use demo::demo;
use state::Shop;

#[mosaik::main(
    "shop",
    offline = true,
    roles(api = 2, mailer, server = 3, open = 0, demo = 0),
    default_env = Args::default_env
)]
async fn main(_: Network, _: Args) {}

#[derive(clap::Args)]
struct Listen {
    /// HTTP port of the first API node
    #[arg(long, default_value_t = 8080)]
    port: u16,
}

async fn api(network: Network, args: Args, listen: RoleArgs<Listen>) -> anyhow::Result<()> {
    let shop = network.client::<Shop>().with_timeout(Duration::from_secs(5));
    if let Some(address) = args.address() {
        return api::run(&network, shop, &address).await;
    }
    commands::add_seats(&shop).await?;

    let port = listen.0.port.saturating_add(network.roles().index());
    api::run(&network, shop, &format!("127.0.0.1:{port}")).await
}

async fn mailer(network: Network) -> anyhow::Result<()> {
    mailer::run(network.client::<Shop>()).await
}

async fn server(network: Network) -> anyhow::Result<()> {
    network.run(network.join::<Shop>()).await
}
