//! The example of the chapter on roles that is not the rollup's.

use std::sync::Arc;

use mosaik::{
    Network, clap,
    network::{RoleArgs, Setup},
};

#[derive(clap::Args)]
struct Listen {
    #[arg(long, default_value_t = 8080)]
    port: u16,
}

#[mosaik::main("catalogue", roles(api = 2))]
async fn main(_: Network) -> anyhow::Result<Setup<Arc<str>>> {
    Ok(Setup(std::fs::read_to_string("catalogue.json")?.into()))
}

async fn api(_: Network, RoleArgs(listen): RoleArgs<Listen>, Setup(catalogue): Setup<Arc<str>>) {
    println!("{} bytes for port {}", catalogue.len(), listen.port);
}
