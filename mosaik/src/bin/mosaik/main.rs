//! The `mosaik` command: shows and operates a running network.

mod args;
mod commands;
mod doctor;
mod files;
mod keys;
mod observer;
mod output;
mod partial_file;
mod progress;
mod select;
mod storage;
mod ticket;

use std::{io, process::ExitCode, time::Duration};

use anyhow::anyhow;
use mosaik::{
    NetworkId,
    private::command::{self, NetworkFlags, interrupted},
};
use serde_json::json;

use self::{
    args::{Args, PolicyCommand, Subcommand},
    commands::policy,
    observer::Observer,
    output::Output,
};

/// It returns freed memory to the system, as glibc's often does not. A console runs for months.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

/// The exit code after Ctrl-C has cut a command short.
const INTERRUPTED: u8 = 130;

fn main() -> ExitCode {
    let (args, flags) = command::parse::<Args>().unwrap_or_else(|error| error.exit());
    let out = Output::new(args.json, args.yes);

    let outcome = tokio::runtime::Runtime::new().map_err(Into::into).and_then(|runtime| {
        let outcome = runtime.block_on(run(args, flags, &out));
        runtime.shutdown_timeout(Duration::from_millis(100));
        outcome
    });

    let is_cut_off = |error: &io::Error| error.kind() == io::ErrorKind::BrokenPipe;
    match outcome {
        Ok(code) => code,
        // The reader has had enough, as in `mosaik tap prices | head`.
        Err(error) if error.downcast_ref().is_some_and(is_cut_off) => ExitCode::SUCCESS,
        Err(error) => {
            out.error(&error);
            ExitCode::FAILURE
        }
    }
}

async fn run(args: Args, flags: NetworkFlags, out: &Output) -> anyhow::Result<ExitCode> {
    let settings = |is_observer| {
        let settings = flags.clone().resolve(is_observer).map_err(|error| anyhow!(error))?;
        settings.warnings().iter().for_each(|warning| out.note(warning));
        anyhow::Ok(settings)
    };

    match args.command {
        Subcommand::Ticket(command) => {
            command::log_warnings();
            ticket::run(command, out)?;
        }
        Subcommand::Policy { command: Some(PolicyCommand::Sign { file, key }) } => {
            policy::sign(&file, &key, out)?;
        }
        Subcommand::NewId => {
            let id = NetworkId::random();
            out.either(&json!({ "id": id }), || out.line(id.to_string()))?;
        }
        Subcommand::Completions { shell } => commands::completions(shell, out)?,
        Subcommand::Bench { peer: None, span, disk } => {
            commands::bench::machine(span, disk, out).await?;
        }
        Subcommand::Bootstrap(gate) => {
            commands::bootstrap::run(settings(false)?, &args.access, &gate, out).await?;
        }
        Subcommand::Storage(command) => {
            return storage::run(command, flags.storage_key()?, out).await;
        }
        Subcommand::Doctor => return doctor::run(settings(true)?, &args.access, out).await,
        mut command => {
            files::expand(command.values())?;
            let settings = settings(true)?;
            let observer = Observer::start(settings.builder(), &args.access, out).await?;

            let outcome = tokio::select! {
                outcome = commands::run(command, &observer, &settings, out) => outcome,
                () = interrupted() => Ok(INTERRUPTED.into()),
            };
            // Without a goodbye, the observer would stay in every catalog for five minutes.
            observer.network.shutdown().await;
            return outcome;
        }
    }
    Ok(ExitCode::SUCCESS)
}
