//! Three processes serve a function, and the caller keeps going when one of them is killed.
//!
//! `cargo run --release --example calculator` reports how many calls were lost.

use std::{env, process::Stdio, time::Duration};

use anyhow::{Context, ensure};
use mosaik::{Network, clap, functions::CallError, futures::StreamExt, futures::stream};
use tokio::{
    process::{Child, Command},
    time::{Instant, sleep, timeout},
};

/// Returns the square of a number, or an error on overflow.
#[mosaik::function("calculator.square", timeout = "10s")]
async fn square(number: u64) -> Result<u64, String> {
    number.checked_mul(number).ok_or_else(|| format!("the square of {number} is too large"))
}

#[derive(clap::Parser)]
struct Args {
    /// The number of calls to make.
    #[arg(long, default_value_t = 10_000)]
    calls: u64,
    /// Serves the function instead of calling it.
    #[arg(long, hide = true)]
    serve: bool,
}

#[mosaik::main("calculator", offline = true, log = "error")]
async fn main(network: Network, args: Args) -> anyhow::Result<()> {
    if args.serve {
        return network.run(square::serve(&network)?).await;
    }

    let mut handlers = [start(&network)?, start(&network)?, start(&network)?];
    let square = square::caller(&network);
    let all = async {
        while square.candidates().len() < handlers.len() {
            sleep(Duration::from_millis(10)).await;
        }
    };
    timeout(Duration::from_secs(30), all).await.context("timed out waiting for three handlers")?;
    println!("three processes serve the function");

    let error = square.call(u64::MAX).await;
    println!("a handler's error reaches the caller: {error:?}");

    let started = Instant::now();
    let calls = stream::iter(0..args.calls).map(|number| {
        let square = &square;
        async move { (number, square.call(number).await) }
    });
    let mut calls = calls.buffer_unordered(32);

    let (mut succeeded, mut lost) = (0, 0);
    while let Some((number, result)) = calls.next().await {
        match result {
            Ok(square) => {
                ensure!(square == number * number, "{square} is not the square of {number}");
                succeeded += 1;
            }
            // The call was in flight to the killed process.
            Err(CallError::Transport(_) | CallError::Timeout) => lost += 1,
            Err(error) => return Err(error.into()),
        }

        if succeeded == args.calls / 3 {
            handlers[0].start_kill()?;
            println!("killed one handler after {succeeded} calls");
        }
    }

    println!("{succeeded} calls succeeded in {:?}, {lost} were lost", started.elapsed());
    ensure!(
        succeeded + lost == args.calls && lost <= 32,
        "more calls were lost than were in flight"
    );
    Ok(())
}

/// Starts this program as a handler in the same network.
fn start(network: &Network) -> anyhow::Result<Child> {
    // `--network` accepts an id as well as a name.
    let id = network.network_id().to_string();
    let mut command = Command::new(env::current_exe()?);
    command.args(["--network", &id, "--serve"]).stdout(Stdio::null());
    Ok(command.kill_on_drop(true).spawn()?)
}
