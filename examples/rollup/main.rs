//! A rollup in four roles. `cargo run --example rollup -- --local-cluster` starts all of them.

mod api;
mod chain;

use api::Args;
use chain::{Chain, admit, check, key};
use mosaik::{Network, groups::Connect, groups::Observe};

#[mosaik::main(
    "rollup",
    roles(ingress = 2, validator = 2, sequencer = 3, replica = 2),
    offline = true,
    log = "warn"
)]
async fn main(_: Network, _: Args) {}

async fn ingress(network: Network, args: Args) -> anyhow::Result<()> {
    let txs = admit::open(&network, &Chain::client(&network, key()));
    api::take_transactions(&network, txs, &args).await
}

async fn validator(network: Network) -> anyhow::Result<()> {
    let _handler = check::serve(&network)?;
    std::future::pending().await
}

async fn sequencer(network: Network) -> anyhow::Result<()> {
    let member = Chain::join(&network, key());
    member.when().online().or_ended().await?;
    std::future::pending().await
}

async fn replica(network: Network, args: Args) -> anyhow::Result<()> {
    api::answer_queries(&network, Chain::reader(&network, key()), &args).await
}
