//! A ticket shop. The guide's tutorial builds it in steps.

mod api;
mod commands;
mod demo;
mod mailer;
mod state;
#[cfg(test)]
mod tests;

use mosaik::groups::{ClientOf, Connect, GroupKey};
use mosaik::{Network, primitives::json::Json};

use commands::{Args, open};
use demo::demo;

#[mosaik::main(
    "shop",
    offline = true,
    roles(api = 2, mailer, server = 3, open = 0, demo = 0),
    default_env = Args::default_env
)]
async fn main(_: Network, _: Args) {}

fn key() -> GroupKey {
    GroupKey::from_secret("replace this secret")
}

fn client(network: &Network) -> ClientOf<state::Shop> {
    state::Shop::client(network, key())
}

async fn add_seats(shop: &ClientOf<state::Shop>) -> anyhow::Result<()> {
    shop.online().await;
    Ok(shop.open(96, Json("19.90".parse()?)).await?)
}

async fn api(network: Network, args: Args) -> anyhow::Result<()> {
    let shop = client(&network);
    if let Some(address) = args.address() {
        return api::run(&network, shop, &address).await;
    }
    add_seats(&shop).await?;

    let address = format!("127.0.0.1:{}", 8080 + network.roles().index());
    api::run(&network, shop, &address).await
}

async fn mailer(network: Network) -> anyhow::Result<()> {
    mailer::run(client(&network)).await
}

async fn server(network: Network) {
    let _member = state::Shop::join(&network, key());
    std::future::pending().await
}
