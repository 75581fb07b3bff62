//! A program whose roles have flags of their own, and a value from `main`.

use mosaik::{
    Network,
    network::{RoleArgs, Setup},
};
use tracing::{Instrument, info_span};

#[derive(clap::Parser)]
struct Args {
    #[arg(long, default_value = "hello")]
    greeting: String,
}

#[derive(clap::Args)]
struct Guest {
    /// Name of the guest
    #[arg(long)]
    name: String,
}

#[mosaik::main("roles", roles(greeter, key = 0, traced = 0), offline = true)]
async fn main(_: Network, args: Args) -> anyhow::Result<Setup<String>> {
    anyhow::ensure!(!args.greeting.is_empty(), "there is no greeting");
    Ok(Setup(args.greeting.to_uppercase()))
}

async fn greeter(_: Network, Setup(loud): Setup<String>, guest: RoleArgs<Guest>, args: Args) {
    println!("{loud} {} {}", args.greeting, guest.0.name);
}

async fn key(network: Network) {
    println!("{}", network.group_key().secret());
}

#[mosaik::function("roles.echo")]
async fn echo(number: u8) -> u8 {
    number
}

async fn traced(network: Network) -> anyhow::Result<()> {
    let other = Network::builder(*network.network_id()).offline().build().await?;
    let _handler = echo::serve(&other)?;
    let echo = echo::caller(&network);
    echo.when().available().await;
    echo.call(1).instrument(info_span!("own-span")).await?;
    Ok(())
}
