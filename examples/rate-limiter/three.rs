//! The default mode: runs three child processes and checks the combined limit.

use std::{
    env,
    process::{ExitCode, Stdio},
    time::Duration,
};

use anyhow::{Context, ensure};
use mosaik::{Network, collections::Version, groups::Index};
use mosaik_examples::input;
use tokio::{
    io::{AsyncBufReadExt, AsyncWriteExt, BufReader, Lines},
    process::{Child, ChildStdin, ChildStdout, Command},
    time::{sleep, timeout},
};

use crate::{
    Args, CLIENTS, TIMEOUT, decide,
    gate::{Decided, Shared},
    sum::{self, Sum},
};

/// Starts the processes, prints their progress, and reports whether the limit held.
pub async fn run(network: &Network, args: &Args) -> anyhow::Result<ExitCode> {
    let Args { limit, burst, demand, seconds, .. } = args;
    println!(
        "Three processes share one token bucket per client. Across all of them,\n\
         a client may make {limit} requests per second, with bursts of {burst}.\n\
         {}, {} and {} each send {demand} per second to each process.\n",
        CLIENTS[0], CLIENTS[1], CLIENTS[2],
    );

    // A reader replicates the state but does not vote.
    let shared = Shared::reader(network);
    let mut three = [Member::start()?, Member::start()?, Member::start()?];
    timeout(TIMEOUT, shared.limit().await_value())
        .await
        .context("timed out waiting for the processes to start")?;

    tokio::select! {
        () = sum::show(|view| shared.read(view)) => {}
        () = sleep(Duration::from_secs(*seconds)) => {}
    }

    for member in &mut three {
        let version =
            timeout(TIMEOUT, member.stop()).await.context("timed out stopping a process")??;
        let known = timeout(TIMEOUT, shared.when().reaches(version)).await;
        known.context("timed out waiting for a process's decisions")?;
    }
    let Sum { processes, decided, allowed, holds } = shared.read(Sum::of);

    for member in three {
        timeout(TIMEOUT, member.leave())
            .await
            .context("timed out waiting for a process to exit")??;
    }

    let Decided { admitted, refused } = decided;
    println!("\n{processes} processes made {} decisions.", admitted + refused);
    if !holds {
        println!("✘ The limit did not hold: {admitted} were admitted, {allowed} allowed.");
        return Ok(ExitCode::FAILURE);
    }
    println!("✔ The limit held: together they admitted {admitted} requests of {allowed} allowed.");
    Ok(ExitCode::SUCCESS)
}

/// A handle to a child process. Dropping it kills the process.
struct Member {
    process: Child,
    input: ChildStdin,
    output: Lines<BufReader<ChildStdout>>,
}

impl Member {
    fn start() -> anyhow::Result<Self> {
        let mut process = Command::new(env::current_exe()?)
            // Pass on the network and the limit.
            .args(env::args_os().skip(1))
            .arg("--one-of-three")
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .kill_on_drop(true)
            .spawn()
            .context("failed to start a process")?;

        let input = process.stdin.take().context("stdin is not piped")?;
        let output = process.stdout.take().context("stdout is not piped")?;
        Ok(Self { process, input, output: BufReader::new(output).lines() })
    }

    /// Stops the load, and returns the version that contains all of the process's decisions.
    async fn stop(&mut self) -> anyhow::Result<Version> {
        self.input.write_all(b"enough\n").await?;
        let line = self.output.next_line().await?.context("a process exited early")?;
        Ok(Version(Index(line.parse()?)))
    }

    async fn leave(mut self) -> anyhow::Result<()> {
        drop(self.input);
        let status = self.process.wait().await?;
        ensure!(status.success(), "a process exited with {status}");
        Ok(())
    }
}

/// Runs as a child process: generates load until the first input line, and exits at end of input.
pub async fn run_child(network: &Network, args: &Args) -> anyhow::Result<()> {
    let mut orders = input::lines();
    let shared = Shared::writer(network);
    let stop = async {
        orders.recv().await;
    };
    println!("{}", decide(network, &shared, args, stop).await?);
    orders.recv().await;
    Ok(())
}
