//! An exchange without a central server: three replicated matchers execute limit orders, and traders
//! are their clients.
//!
//! ```sh
//! cargo run -p orderbook                # a market on this machine, and its book
//! cargo run -p orderbook -- trade       # in another terminal: trade in it
//! cargo run -p orderbook -- --demo      # kills the leading matcher, and checks every order
//! ```
//!
//! The first command starts three matchers and some traders as processes, and shows which matcher
//! leads. Kill that one with `kill -9`, and another takes over in about two seconds. Before you
//! kill a second, start a replacement (`match`, in another terminal) and give it ten seconds: the
//! quorum is two of three. Each role also runs on its own, on any machine: `match` (three times),
//! `trade` and `view`.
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
mod market;
mod matcher;
mod orders;
mod trader;
mod view;

use std::process::ExitCode;

use mosaik::{Network, clap};
use mosaik_examples::input;

use market::Market;

/// An exchange replicated across three matchers. Without a role, it starts a market on this machine
/// and shows its book
#[derive(Debug, clap::Parser)]
#[command(args_conflicts_with_subcommands = true)]
struct Args {
    #[command(subcommand)]
    role: Option<Role>,

    /// Run a market in processes, kill the leading matcher, and check that no order was lost or
    /// filled twice
    #[arg(long)]
    demo: bool,

    /// How many trades the demo waits for before the kill, and again after it
    #[arg(long, default_value_t = 200, requires = "demo")]
    trades: u16,

    /// Exit when standard input closes (for child processes)
    #[arg(long, global = true, hide = true)]
    until_eof: bool,
}

#[derive(Debug, clap::Subcommand)]
enum Role {
    /// Run a matcher; a market needs three
    Match,
    /// Place orders, by hand or at random
    Trade {
        /// Place orders at random
        #[arg(long)]
        random: bool,
        /// The most instructions per second
        #[arg(long, default_value_t = 5, requires = "random", value_parser = clap::value_parser!(u32).range(1..=1000))]
        rate: u32,
    },
    /// Show the book
    View,
}

#[mosaik::main("mosaik-orderbook", offline = true, log = "mosaik=error,orderbook=warn")]
async fn main(network: Network, args: Args) -> anyhow::Result<ExitCode> {
    if args.demo {
        // The demo creates its own network.
        network.shutdown().await;
        return Ok(demo::run(args.trades.into()).await);
    }

    tokio::select! {
        ended = run_role(&network, args.role) => ended?,
        () = end_of_input(), if args.until_eof => {}
    }
    Ok(ExitCode::SUCCESS)
}

async fn run_role(network: &Network, role: Option<Role>) -> anyhow::Result<()> {
    match role {
        Some(Role::Match) => matcher::run(network).await,
        Some(Role::Trade { random: true, rate }) => crowd::trade(network, rate).await?,
        Some(Role::Trade { .. }) => desk::trade(network).await?,
        Some(Role::View) => view::show(network).await,
        None => {
            let mut market = Market::new(network, &[]);
            (0..3).try_for_each(|_| market.start(&["match"]))?;
            (0..2).try_for_each(|_| market.start(&["trade", "--random"]))?;
            println!("To trade, run in another terminal: cargo run -p orderbook -- trade\n");
            view::show(network).await;
        }
    }
    Ok(())
}

async fn end_of_input() {
    let mut input = input::lines();
    while input.recv().await.is_some() {}
}
