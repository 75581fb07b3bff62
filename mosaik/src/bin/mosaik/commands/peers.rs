//! `peers` and `ping`.

use std::time::Duration;

use anyhow::ensure;
use mosaik::{
    PeerId,
    futures::{StreamExt, stream},
    inspect::{InspectError, Overview, PeerOverview, Pong},
    primitives::ShortFmtExt,
};
use serde_json::json;

use crate::{
    observer::Observer,
    output::{Output, Styled, Tone, list, time},
    select,
};

/// The most peers that are pinged at once.
const CONCURRENT_PINGS: usize = 32;

pub async fn list_all(observer: &Observer, out: &Output) -> anyhow::Result<()> {
    let survey = observer.survey().await;
    let Overview { peers, roles, .. } = observer.overview(&survey);
    let has_roles = !roles.is_empty();
    let has_tcp = peers.iter().any(|peer| !peer.tcp_peers.is_empty());

    let rows = peers.iter().map(|peer| {
        let report = survey.response(&peer.id).and_then(Result::ok);
        let count =
            |count: fn(&_) -> usize| report.map_or("-".into(), |report| count(report).to_string());
        let labels = peer.labels.iter().map(|(name, value)| format!("{name}={value}"));
        let mut cells = vec![
            Tone::Bold.of(peer.id.short()),
            report.map_or("-".into(), |report| time(report.uptime)).into(),
            peer.rtt_ms.map_or("-".into(), |rtt| format!("{rtt:.1} ms")).into(),
            count(|report| report.producers.len()).into(),
            count(|report| report.consumers.len()).into(),
            count(|report| report.handlers.len()).into(),
            count(|report| report.members.len()).into(),
            list(labels).into(),
            list(peer.addresses.iter().take(2)).into(),
            match &peer.unready[..] {
                [] => Tone::Bad.of(peer.problem.as_deref().unwrap_or_default()),
                reasons => Tone::Warning.of(format_args!("not ready: {}", reasons.join("; "))),
            },
        ];

        if has_tcp {
            cells.insert(3, carrier(peer).into());
        }
        if has_roles {
            cells.insert(1, list(&peer.roles).into());
        }
        cells
    });

    let mut heading =
        vec!["peer", "up", "rtt", "produces", "consumes", "serves", "groups", "labels", "address"];
    if has_tcp {
        heading.insert(3, "carrier");
    }
    if has_roles {
        heading.insert(1, "roles");
    }
    Ok(out.either(&peers, || out.table(&heading, rows.collect()))?)
}

fn carrier(peer: &PeerOverview) -> String {
    match peer.tcp_peers.len() {
        _ if !peer.has_reported => "-".into(),
        0 => "QUIC".into(),
        1 => "TCP to 1 peer".into(),
        peers => format!("TCP to {peers} peers"),
    }
}

/// Pings a peer `count` times, and returns the responses from the fastest to the slowest.
async fn pongs(observer: &Observer, peer: PeerId, count: u32) -> Result<Vec<Pong>, InspectError> {
    let mut pongs = Vec::new();
    for _ in 0..count {
        let pong = tokio::time::timeout(observer.timeout, observer.inspector().ping(peer)).await;
        pongs.push(pong.map_err(|_| InspectError::Timeout)??);
    }
    pongs.sort_by_key(|pong| pong.rtt);
    Ok(pongs)
}

/// Like [`pongs`], for many peers.
pub async fn pongs_of_all(
    observer: &Observer,
    peers: Vec<PeerId>,
    count: u32,
) -> Vec<(PeerId, Result<Vec<Pong>, InspectError>)> {
    let pings = stream::iter(peers).map(async |peer| (peer, pongs(observer, peer, count).await));
    pings.buffered(CONCURRENT_PINGS).collect().await
}

pub async fn ping(
    observer: &Observer,
    peer: Option<String>,
    count: u32,
    out: &Output,
) -> anyhow::Result<()> {
    let peers = match peer {
        Some(peer) => vec![select::peer(observer, &peer).await?],
        None => observer.peers(),
    };
    let outcomes = pongs_of_all(observer, peers, count).await;

    let mut rows = Vec::<Vec<Styled>>::new();
    let mut values = Vec::new();
    for (peer, outcome) in &outcomes {
        let title = Tone::Bold.of(observer.title(peer));
        match outcome {
            Ok(pongs) => {
                let rtts = [0, pongs.len() / 2, pongs.len() - 1].map(|at| pongs[at].rtt);
                let [min, median, max] = rtts.map(|rtt: Duration| rtt.as_secs_f64() * 1000.0);
                // The fastest round trip bounds the error of the offset best.
                let offset = pongs[0].clock_offset_ms;

                let cells = rtts.map(time).into_iter().chain([format!("{offset:+} ms")]);
                rows.push([title].into_iter().chain(cells.map(Into::into)).collect());
                let rtt = json!({ "min": min, "median": median, "max": max });
                values.push(json!({ "peer": peer, "rtt_ms": rtt, "clock_offset_ms": offset }));
            }
            Err(error) => {
                let dashes = std::iter::repeat_n("-".into(), 4);
                rows.push([title].into_iter().chain(dashes).chain([Tone::Bad.of(error)]).collect());
                values.push(json!({ "peer": peer, "problem": error.to_string() }));
            }
        }
    }

    out.either(&values, || out.table(&["peer", "min", "median", "max", "clock"], rows))?;
    let silent = outcomes.iter().filter(|(_, outcome)| outcome.is_err()).count();
    ensure!(silent == 0, "no response from {silent} of {} peers", outcomes.len());
    Ok(())
}
