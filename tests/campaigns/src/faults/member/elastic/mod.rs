//! A member of an elastic run.

mod client;
mod machine;
mod store;

use std::time::Duration;

use anyhow::{Context, Result};
use futures::{FutureExt, StreamExt, stream::FuturesUnordered};
use mosaik::{Network, PeerId};
use tokio::{
    io::{AsyncBufReadExt, BufReader, stdin},
    sync::watch,
    time::sleep,
};

use self::{
    client::TokenClient,
    store::{StoreEvent, StoreEvents, TokenStore},
};
use super::{node_of, report};
use crate::faults::{
    elastic::{ElasticSpec, TokenEvent},
    protocol::{HarnessRequest, HistoryEvent, MemberProcessSpec},
};

/// The number of concurrent clients.
const CLIENTS: u64 = 2;
/// The interval at which the member polls its events and its leader.
const POLL: Duration = Duration::from_millis(10);

/// Serves until the harness closes its input. An error is a violation.
pub(super) async fn serve(
    network: &Network,
    spec: &MemberProcessSpec,
    elastic: ElasticSpec,
) -> Result<()> {
    let store = TokenStore::open(network, elastic)?;
    let mut events = store.events();
    report(spec.node, HistoryEvent::Started);
    let (mut clients, stop) = (FuturesUnordered::new(), watch::Sender::new(false));
    let (mut requests, mut followed) = (BufReader::new(stdin()).lines(), None);
    loop {
        let request = tokio::select! {
            line = requests.next_line() => match line? {
                Some(line) => Some(serde_json::from_str(&line)?),
                None => return Ok(()),
            },
            Some(ended) = clients.next() => {
                let () = ended?;
                if clients.is_empty() {
                    report(spec.node, HistoryEvent::ClientsStopped);
                }
                None
            }
            () = sleep(POLL) => None,
        };
        report_events(spec, &store, &mut events)?;
        let leader = store.online().now_or_never().and_then(|()| leader(network));
        if std::mem::replace(&mut followed, leader) != leader {
            report_token(spec, TokenEvent::Follows(leader.and_then(|it| node_of(spec, it))));
        }
        match request {
            Some(HarnessRequest::StartClients) if clients.is_empty() => {
                clients.extend((0..CLIENTS).map(|number| {
                    let id = spec.process * CLIENTS + number;
                    TokenClient { id, spec: spec.clone(), store: store.clone() }
                        .run(stop.subscribe())
                }));
            }
            Some(HarnessRequest::StopClients) => _ = stop.send_replace(true),
            Some(HarnessRequest::ReportState) => {
                report_token(spec, TokenEvent::Holds(store.tokens()?));
            }
            _ => {}
        }
    }
}

/// Returns the leader of the node's only group.
fn leader(network: &Network) -> Option<PeerId> {
    network.topology().leaders.into_values().next()
}

fn report_events(
    spec: &MemberProcessSpec,
    store: &TokenStore,
    events: &mut StoreEvents,
) -> Result<()> {
    while let Some(event) = events.try_next()? {
        match event {
            StoreEvent::Reformed => report_token(spec, TokenEvent::Reformed),
            StoreEvent::Changed(changed) => {
                for change in changed.iter().filter(|change| store.may_excuse(change)) {
                    let caller = node_of(spec, change.caller).context("an unknown caller")?;
                    let (version, popped) = (change.index.0, store.popped(change)?);
                    report_token(spec, TokenEvent::Changed { caller, version, popped });
                }
            }
            StoreEvent::Other => {}
        }
    }
    Ok(())
}

fn report_token(spec: &MemberProcessSpec, event: TokenEvent) {
    report(spec.node, HistoryEvent::Token(event));
}
