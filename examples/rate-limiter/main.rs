//! A rate limiter: token buckets that several processes share.
//!
//! ```sh
//! cargo run --example rate-limiter
//! ```
//!
//! This starts three processes, sends each more requests than the limit allows, prints the
//! decisions every second, and checks that the combined limit held. To run it by hand, in three or
//! more terminals:
//!
//! ```sh
//! cargo run --example rate-limiter -- --join
//! ```
//!
//! The parts to copy are `bucket.rs` and the limiter in `gate.rs`. The other files generate load
//! and print the results.

mod bucket;
mod gate;
mod sum;
mod three;

use std::{
    future::{Future, pending},
    process::ExitCode,
    time::Duration,
};

use anyhow::Context;
use futures::{StreamExt, stream::FuturesUnordered};
use mosaik::{Network, PeerId, clap, collections::Version};
use tokio::time::{interval, timeout};

use bucket::Limit;
use gate::{Gate, Shared, SharedWriter};

/// The simulated clients. A client's bucket is created on its first request.
const CLIENTS: [&str; 3] = ["ann", "ben", "cleo"];
/// The interval between batches of requests.
const REQUEST_INTERVAL: Duration = Duration::from_millis(10);
/// The interval at which a process publishes its decision counts.
const PUBLISH_INTERVAL: Duration = Duration::from_millis(100);
/// The timeout for steps that normally finish immediately.
const TIMEOUT: Duration = Duration::from_secs(20);

/// Token buckets that several processes share
#[derive(Debug, clap::Parser)]
struct Args {
    /// Run one process in this terminal until Ctrl-C, instead of starting three
    #[arg(long)]
    join: bool,
    /// Requests per second allowed for each client; the first process sets it for all
    #[arg(long, default_value_t = 1_000)]
    limit: u32,
    /// Requests that a client may burst after a pause
    #[arg(long, default_value_t = 100)]
    burst: u32,
    /// Requests per second that each of three clients sends to each process
    #[arg(long, default_value_t = 2_000, value_parser = clap::value_parser!(u32).range(100..))]
    demand: u32,
    /// How long the three processes run
    #[arg(long, default_value_t = 8)]
    seconds: u64,
    /// Run as one of the three child processes
    #[arg(long, hide = true, conflicts_with = "join")]
    one_of_three: bool,
}

// Log only errors: the warning that in-memory state is lost at shutdown is expected here.
#[mosaik::main("mosaik-examples", offline = true, log = "mosaik=error")]
async fn main(network: Network, args: Args) -> anyhow::Result<ExitCode> {
    if args.join {
        println!("The limiter needs three processes: run this in three terminals.");
        let shared = Shared::writer(&network);
        tokio::select! {
            ended = decide(&network, &shared, &args, pending()) => ended.map(drop)?,
            () = sum::show(|view| shared.read(view)) => {}
        }
        return Ok(ExitCode::SUCCESS);
    }

    if args.one_of_three {
        three::run_child(&network, &args).await?;
        return Ok(ExitCode::SUCCESS);
    }

    three::run(&network, &args).await
}

/// Generates load on this process until `stop` resolves. Returns the version that contains all of
/// its decisions.
async fn decide(
    network: &Network,
    shared: &SharedWriter,
    args: &Args,
    stop: impl Future<Output = ()>,
) -> anyhow::Result<Version> {
    shared.when().online().await;
    // The first process to set the limit wins.
    shared.limit().write(Limit { rate: args.limit, burst: args.burst }).await?;

    let me = network.local().id();
    let gate = Gate::new(shared.clone(), shared.limit().await_value().await, me);
    tokio::select! {
        ended = gate.take_tokens() => ended?,
        () = generate_load(&gate, args.demand) => {}
        () = publish(&gate, me) => {}
        () = stop => {}
    }

    timeout(TIMEOUT, gate.publish(me)).await.context("timed out publishing the decisions")?
}

/// Sends requests from all clients at a steady rate.
async fn generate_load(gate: &Gate, demand: u32) {
    let mut clock = interval(REQUEST_INTERVAL);
    let mut in_flight = FuturesUnordered::new();
    let batch_size = u128::from(demand) * REQUEST_INTERVAL.as_millis() / 1_000;

    loop {
        tokio::select! {
            _ = clock.tick() => {
                for _ in 0..batch_size {
                    in_flight.extend(CLIENTS.map(|client| gate.admits(client)));
                }
            }
            // The gate counts the outcome, so it is not needed here.
            Some(_) = in_flight.next() => {}
        }
    }
}

async fn publish(gate: &Gate, me: PeerId) {
    let mut clock = interval(PUBLISH_INTERVAL);
    loop {
        clock.tick().await;
        // The counts are cumulative, so the next publish covers a failed one.
        let _ = gate.publish(me).await;
    }
}
