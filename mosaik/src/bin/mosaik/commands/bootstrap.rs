//! `bootstrap`: an entry node whose id outlives it.

use std::{env, path::PathBuf, pin::pin};

use anyhow::Context;
use mosaik::{
    NetworkId,
    discovery::Event,
    private::command::{NodeSettings, interrupted},
};
use serde_json::json;
use tokio::sync::broadcast::error::RecvError;

use crate::{
    args::AccessArgs,
    observer::Observer,
    output::{Output, Tone, list},
    ticket::TicketRequirement,
};

pub async fn run(
    settings: NodeSettings,
    access: &AccessArgs,
    gate: &TicketRequirement,
    out: &Output,
) -> anyhow::Result<()> {
    let mut builder = settings.builder();
    let config = builder.config();
    if let (None, None, Some(network)) = (&config.secret_key, &config.data_dir, config.network_id) {
        let directory = data_dir(&network).context("there is no home directory; use --data-dir")?;
        builder = builder.data_dir(directory);
    }
    if let Some(validator) = gate.validator(true, out)? {
        builder = builder.require_ticket(validator);
    }

    let node = Observer::start(builder, access, out).await?;
    let outcome = serve(&node, &settings, out).await;
    node.network.shutdown().await;
    outcome
}

async fn serve(node: &Observer, settings: &NodeSettings, out: &Output) -> anyhow::Result<()> {
    let network = &node.network;
    let local = node.network.local();
    let _consoles = settings.console(network)?;
    let mut events = network.discovery().events();
    let mut interrupted = pin!(interrupted());
    let mut closed = pin!(network.closed());

    let addresses: Vec<_> = local.addr().ip_addrs().map(ToString::to_string).collect();
    let name = network.name();
    let id = local.id();
    let ticket = local.ticket().to_string();
    out.either(
        &json!({ "network": name, "id": id, "addresses": addresses, "ticket": ticket }),
        || {
            out.line(format_args!(
                "The bootstrap node of \"{name}\" is {id}, at {}.",
                list(&addresses)
            ))?;
            out.line("Other nodes join with one of:")?;
            out.line(Tone::Bold.of(format_args!("  --bootstrap {ticket}")))?;
            out.line(Tone::Bold.of(format_args!("  --bootstrap {id}@HOST:PORT")))
        },
    )?;

    loop {
        let (event, peer) = tokio::select! {
            () = &mut interrupted => return Ok(()),
            closed = &mut closed => return Ok(closed?),
            event = events.recv() => match event {
                Ok(Event::PeerDiscovered(peer)) => ("joined", *peer.id()),
                Ok(Event::PeerDeparted(peer)) => ("left", peer),
                Ok(Event::PeerUpdated(_)) | Err(RecvError::Lagged(_)) => continue,
                Err(RecvError::Closed) => return Ok(closed.await?),
            },
        };
        let text = || out.line(format_args!("{} {event}", node.title(&peer)));
        out.either(&json!({ "event": event, "peer": peer }), text)?;
    }
}

/// Returns a directory for this network in the user's state directory, by the XDG convention.
fn data_dir(network: &NetworkId) -> Option<PathBuf> {
    let state = env::var_os("XDG_STATE_HOME")
        .map(|value| mosaik::private::command::text::path(value.as_ref()))
        .filter(|path| path.is_absolute());
    let state = state.or_else(|| Some(env::home_dir()?.join(".local/state")))?;
    Some(state.join("mosaik/bootstrap").join(format!("{:.16}", network.to_string())))
}
