//! A three-hop pipeline that only attested peers can join. Card payments go from a shop through a
//! risk check to a bank, and never leave the trust zone.
//!
//! - `cargo run --example attested --features attested -- --simulate` starts the hops and an outsider
//!   as processes.
//! - On confidential machines with the same image, run `attested shop`, `attested risk` and `attested bank`.
//! - `attested measure [FILE]` prints the measurements of this machine, or of a file that `attested ticket
//!   FILE` wrote.

mod corridor;
mod hardware;
#[cfg(any(debug_assertions, feature = "simulate"))]
mod simulated;

use std::{
    env,
    fmt::Display,
    fs::{self, File},
    io::Read,
    path::{Path, PathBuf},
    process::Stdio,
    time::Duration,
};

use anyhow::{Context, ensure};
use mosaik::{Network, clap, tee::MeasurementListing, tickets::TrustZone};
use tokio::{
    io::{AsyncBufReadExt, BufReader},
    process::Command,
    time::timeout,
};

const SIMULATED: &str = "/* SIMULATED, NOT SECURE */";
/// The maximum size of a ticket file.
const MAX_FILE_BYTES: u64 = 128 * 1024;

#[derive(clap::Parser)]
struct Args {
    /// Uses simulated hardware, whose keys are public and prove nothing.
    #[arg(long, global = true)]
    simulate: bool,
    #[command(flatten)]
    hardware: hardware::HardwareArgs,
    /// Without a subcommand, all hops and an outsider run on this machine.
    #[command(subcommand)]
    task: Option<Task>,
}

#[derive(clap::Subcommand)]
enum Task {
    /// The first hop: seals payments.
    Shop,
    /// The second hop: checks them.
    Risk,
    /// The third hop: settles three of them and exits.
    Bank,
    /// Knows the zone but has no ticket, and tries to subscribe.
    Outsider,
    /// Prints the measurements of this machine or of a ticket file, as the code of a validator.
    Measure { file: Option<PathBuf> },
    /// Writes a ticket of this machine to a file.
    Ticket { file: PathBuf },
}

impl Args {
    fn print(&self, text: impl Display) {
        for line in text.to_string().lines() {
            if self.simulate { println!("{SIMULATED} {line}") } else { println!("{line}") }
        }
    }

    /// Configures the node for real or simulated hardware.
    fn prepare(&self, network: &Network) -> anyhow::Result<()> {
        #[cfg(any(debug_assertions, feature = "simulate"))]
        if self.simulate {
            simulated::prepare(network, self.task.as_ref());
            return Ok(());
        }

        ensure!(
            !self.simulate,
            "this release build has no simulation: build it with `--features simulate`"
        );
        network.tee().set_endorsements(self.hardware.endorsements()?);
        Ok(())
    }

    async fn zone(&self, network: &Network) -> anyhow::Result<TrustZone> {
        #[cfg(any(debug_assertions, feature = "simulate"))]
        if self.simulate {
            return Ok(simulated::zone());
        }
        self.hardware.zone(network).await
    }
}

#[mosaik::main("attested", offline = true, log = "error")]
async fn main(network: Network, args: Args) -> anyhow::Result<()> {
    args.prepare(&network)?;

    match &args.task {
        Some(Task::Measure { file: Some(file) }) => {
            args.print(measure(file).with_context(|| file.display().to_string())?);
        }
        Some(Task::Measure { file: None }) => args.print(network.tee().measurements().await?),
        Some(Task::Ticket { file }) => {
            let ticket = network.tee().ticket().await?;
            fs::write(file, ticket.data()).with_context(|| file.display().to_string())?;
            args.print(format!("wrote {} bytes to {}", ticket.data().len(), file.display()));
        }
        Some(Task::Shop) => corridor::shop(&network, &args).await?,
        Some(Task::Risk) => corridor::risk(&network, &args).await?,
        Some(Task::Bank) => corridor::bank(&network, &args).await?,
        Some(Task::Outsider) => corridor::outsider(&network, &args).await?,
        None => timeout(Duration::from_secs(120), demonstrate(&network, &args))
            .await
            .context("the hops did not admit each other: `-v` logs the reason")??,
    }
    Ok(())
}

fn measure(file: &Path) -> anyhow::Result<MeasurementListing> {
    let mut ticket = Vec::new();
    File::open(file)?.take(MAX_FILE_BYTES).read_to_end(&mut ticket)?;
    Ok(MeasurementListing::of_ticket(&ticket)?)
}

/// Runs the pipeline while an outsider tries to subscribe to it.
async fn demonstrate(network: &Network, args: &Args) -> anyhow::Result<()> {
    // Without hardware, fail once here instead of in every child process.
    args.zone(network).await?;

    let program = env::current_exe()?;
    let start = |task: &str, output: Stdio| {
        let mut command = Command::new(&program);
        command.args(env::args_os().skip(1)).arg(task).stdout(output).kill_on_drop(true).spawn()
    };

    let _hops = [start("shop", Stdio::inherit())?, start("risk", Stdio::inherit())?];
    let mut outsider = start("outsider", Stdio::piped())?;
    let mut lines = BufReader::new(outsider.stdout.take().context("stdout is not piped")?).lines();
    println!("{}", lines.next_line().await?.context("the outsider failed")?);

    ensure!(start("bank", Stdio::inherit())?.wait().await?.success(), "the bank failed");
    ensure!(outsider.try_wait()?.is_none(), "the outsider received a payment");
    args.print("three payments went through the pipeline; the outsider received nothing");
    Ok(())
}
