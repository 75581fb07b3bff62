//! The commands that query a running network.

pub mod backup;
pub mod bench;
pub mod bootstrap;
mod call;
mod cursors;
mod describe;
mod entries;
mod groups;
mod members;
mod outbox;
mod peers;
pub mod policy;
mod scrub;
mod service;
mod shards;
mod status;
mod streams;
mod tap;
mod topology;
mod upgrade;
mod writes;

use std::{
    io::{self, Write},
    process::ExitCode,
};

use clap_complete::Shell;
use mosaik::private::command::{self, NodeSettings};

pub use self::peers::pongs_of_all;
use crate::{
    args::{Args, PolicyCommand, Subcommand},
    observer::Observer,
    output::Output,
};

pub async fn run(
    command: Subcommand,
    observer: &Observer,
    settings: &NodeSettings,
    out: &Output,
) -> anyhow::Result<ExitCode> {
    let _consoles = settings.console(&observer.network)?;
    observer.join().await?;

    let done = match command {
        Subcommand::Status => return status::run(observer, out).await,
        Subcommand::MayStop { peer } => return members::may_stop(observer, &peer, out).await,
        Subcommand::Peers => peers::list_all(observer, out).await,
        Subcommand::Describe { name } => describe::run(observer, &name, out).await,
        Subcommand::Topology { format, roles } => topology::run(observer, format, roles, out).await,
        Subcommand::Ping { peer, count } => peers::ping(observer, peer, count, out).await,
        Subcommand::Streams => streams::run(observer, out).await,
        Subcommand::Tap { stream, from, count, subscribe, outbox } => {
            tap::run(observer, &stream, tap::TapOptions { from, count, subscribe, outbox }, out)
                .await
        }
        Subcommand::Groups { change: None } => groups::list_all(observer, out).await,
        Subcommand::Groups { change: Some(change) } => groups::change(observer, change, out).await,
        Subcommand::Cursors(args) => cursors::run(observer, &args, out).await,
        Subcommand::Get(args) => entries::get(observer, &args, out).await,
        Subcommand::Watch(args) => entries::watch(observer, &args, out).await,
        Subcommand::Put { collection, entry } => {
            writes::put(observer, &collection, &entry, out).await
        }
        Subcommand::Del { collection, key } => writes::del(observer, &collection, key, out).await,
        Subcommand::Backup { args, local, is_final } => {
            backup::backup(observer, &args, local, is_final, out).await
        }
        Subcommand::Restore { args, hosts: None } => backup::restore(observer, &args, out).await,
        Subcommand::Restore { args, hosts: Some(hosts) } => {
            shards::restore(observer, &args, hosts.into(), out).await
        }
        Subcommand::Found { service, hosts, keys } => {
            shards::found(observer, &service, hosts.into(), &keys, out).await
        }
        Subcommand::Retire { service, host, within, keys } => {
            shards::retire(observer, &service, &host, within, &keys, out).await
        }
        Subcommand::Remove { peer, keys } => members::remove(observer, &peer, &keys, out).await,
        Subcommand::Call { function, arguments, once, keys } => {
            call::run(observer, &function, &arguments, once, &keys, out).await
        }
        Subcommand::Bench { peer: Some(peer), span, .. } => {
            bench::link(observer, &peer, span, out).await
        }
        Subcommand::Policy { command: None } => policy::list_all(observer, out).await,
        Subcommand::Policy { command: Some(PolicyCommand::Publish { file }) } => {
            policy::publish(observer, &file, out).await
        }
        Subcommand::Bench { peer: None, .. }
        | Subcommand::Policy { command: Some(PolicyCommand::Sign { .. }) }
        | Subcommand::Storage(_)
        | Subcommand::Ticket(_)
        | Subcommand::Bootstrap(_)
        | Subcommand::Doctor
        | Subcommand::NewId
        | Subcommand::Completions { .. } => unreachable!("these commands have no observer"),
    };
    done.map(|()| ExitCode::SUCCESS)
}

pub fn completions(shell: Shell, out: &Output) -> io::Result<()> {
    // Through a buffer, since the generator panics if it cannot write.
    let mut script = Vec::new();
    clap_complete::generate(shell, &mut command::definition::<Args>(), "mosaik", &mut script);
    let json = serde_json::json!({ "script": String::from_utf8_lossy(&script) });
    out.either(&json, || io::stdout().write_all(&script))
}
