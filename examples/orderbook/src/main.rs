//! An exchange without a central server: three replicated matchers execute limit orders, and traders
//! are their clients.
//!
//! ```sh
//! cargo run -p orderbook                # a market on this machine, and its book
//! cargo run -p orderbook -- trade       # in another terminal: trade in it
//! cargo run -p orderbook -- --demo      # kills the leading matcher, and checks every order
//! ```
//!
//! The first command is short for `--local-cluster --role view --network mosaik-orderbook`. It starts
//! three matchers and a crowd of traders as processes, and shows which matcher leads. Kill that one
//! with `kill -9`, and another takes over in about two seconds. Before you kill a second, start a
//! replacement (`match`, in another terminal) and give it ten seconds: the quorum is two of three.
//! Each role also runs on its own, on any machine: `match` (three times), `trade` and `view`.
//!
//! # How an order is neither lost nor filled twice
//!
//! The matching engine (`engine.rs`) is a `#[group_state]`: every matcher holds a copy, and
//! committed commands survive as long as a majority does. A trader (`trader.rs`) is a client of that
//! group, so its commands are applied once, also when the leader changes.
//!
//! The engine pushes fills to an `#[outbox]`. A fill is committed with the order that caused it, and
//! a subscription has no gap and no repeat, whichever matcher fails. The book (`book.rs`) is a
//! `#[replicated]` struct that the leader overwrites whenever the engine changes.
//!
//! The parts to copy are `engine.rs` (a plain type, tested without a network) and `trader.rs`. A real
//! exchange would store the engine on disk. Here all state is in memory, so losing two of three
//! matchers at once ends the market, and its traders must restart.

mod account;
mod audit;
mod auditor;
mod book;
mod crowd;
mod demo;
mod desk;
mod engine;
mod matcher;
mod orders;
mod trader;
mod view;

use std::process::ExitCode;

use mosaik::{Network, clap};

/// The default for the most instructions per second of a random trader.
const RATE: u32 = 5;

/// An exchange replicated across three matchers. Without a role, it starts a market on this machine
/// and shows its book
#[derive(Debug, clap::Parser)]
#[command(args_conflicts_with_subcommands = true)]
struct Args {
    #[command(subcommand)]
    command: Option<Command>,

    /// Run a market in processes, kill the leading matcher, and check that no order was lost or
    /// filled twice
    #[arg(long)]
    demo: bool,

    /// How many trades the demo waits for before the kill, and again after it
    #[arg(long, default_value_t = 200, requires = "demo")]
    trades: u16,
}

/// Each subcommand is short for a role.
#[derive(Debug, clap::Subcommand)]
enum Command {
    /// Run a matcher; a market needs three
    Match,
    /// Place orders, by hand or at random
    Trade {
        /// Place orders at random
        #[arg(long)]
        random: bool,
        /// The most instructions per second
        #[arg(long, default_value_t = RATE, requires = "random", value_parser = clap::value_parser!(u32).range(1..=1000))]
        rate: u32,
    },
    /// Show the book
    View,
}

impl Args {
    /// Returns the variables that these arguments stand for.
    fn default_env(&self) -> &'static [(&'static str, &'static str)] {
        match self.command {
            Some(Command::Match) => &[("MOSAIK_ROLE", "match")],
            Some(Command::Trade { random: true, .. }) => &[("MOSAIK_ROLE", "crowd")],
            Some(Command::Trade { .. }) => &[("MOSAIK_ROLE", "trade")],
            Some(Command::View) => &[("MOSAIK_ROLE", "view")],
            None if self.demo => &[
                ("MOSAIK_ROLE", "demo"),
                ("MOSAIK_LOCAL_CLUSTER", "true"),
                ("MOSAIK_CONSOLE", "false"),
            ],
            None => &[
                ("MOSAIK_ROLE", "view"),
                ("MOSAIK_LOCAL_CLUSTER", "true"),
                ("MOSAIK_NETWORK", "mosaik-orderbook"),
            ],
        }
    }
}

#[mosaik::main(
    "mosaik-orderbook",
    offline = true,
    log = "mosaik=error,orderbook=warn",
    roles(crowd = 3, r#match = 3, trade = 0, view = 0, demo = 0),
    default_env = Args::default_env
)]
async fn main(_: Network, _: Args) {}

async fn crowd(network: Network, args: Args) -> anyhow::Result<()> {
    let rate = match args.command {
        Some(Command::Trade { rate, .. }) => rate,
        _ if args.demo => demo::RATE,
        _ => RATE,
    };
    crowd::trade(&network, rate).await
}

async fn r#match(network: Network, args: Args) {
    tokio::select! {
        () = matcher::run(&network) => {}
        () = demo::await_kill(&network), if args.demo => {}
    }
}

async fn trade(network: Network) -> anyhow::Result<()> {
    desk::trade(&network).await
}

async fn view(network: Network, args: Args) {
    if args.command.is_none() {
        let command = "cargo run -p orderbook -- trade";
        println!("To trade, run in another terminal, with the same --network: {command}\n");
    }
    view::show(&network).await;
}

async fn demo(network: Network, args: Args) -> anyhow::Result<ExitCode> {
    anyhow::ensure!(args.demo, "this role needs matchers that it may kill; run it as `--demo`");
    Ok(demo::run(&network, args.trades.into()).await)
}
