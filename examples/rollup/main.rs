//! A rollup in four roles. `cargo run --example rollup -- --local-cluster` starts all of them.

mod api;
mod chain;

use api::{ingress, replica};
use chain::{Chain, check};
use mosaik::Network;

// Returns freed memory to the system, as glibc's allocator often does not.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

#[mosaik::main(
    "rollup",
    roles(ingress = 2, validator = 2, sequencer = 3, replica = 2),
    offline = true,
    log = "warn"
)]
async fn main(_: Network) {}

async fn validator(network: Network) -> anyhow::Result<()> {
    network.run(check::serve(&network)?).await
}

async fn sequencer(network: Network) -> anyhow::Result<()> {
    network.run(network.join::<Chain>()).await
}
