//! Two Zenoh peers that are connected directly: over TCP without TLS, or over QUIC.

use std::{future::pending, path::Path, sync::Arc, time::Duration};

use anyhow::{Error, Result, ensure};
use futures::FutureExt;
use zenoh::{Config, Session, Wait, qos::CongestionControl::Block, query::ConsolidationMode};

use crate::{
    load::{self, Received},
    server::{Member, Server, ports, report_ready, write_certificate},
    workload::{Case, PAYLOAD, Samples, Workload},
};

/// The time in which a declaration reaches the other peer.
const DECLARED: Duration = Duration::from_millis(500);

pub async fn measure(case: &Case, protocol: &str) -> Result<Option<Samples>> {
    match case.workload {
        Workload::Stream { bytes } => stream(case, protocol, bytes).await.map(Some),
        Workload::Calls { in_flight } => calls(case, protocol, in_flight).await.map(Some),
        _ => Ok(None),
    }
}

/// Consumes or responds until the process is killed. Callbacks are faster than Zenoh's channels.
pub async fn run(member: Member, protocol: &str) -> Result<()> {
    let session = open("..".as_ref(), &endpoints(protocol, member.ports[0]), "[]").await?;

    if member.role == "consumer" {
        let received = Received::of_parent()?;
        let subscriber = session.declare_subscriber("stream").callback(move |_| received.add(1));
        subscriber.background().await.map_err(Error::from_boxed)?;
    } else {
        let handler = session.declare_queryable("echo").callback(|query| {
            // A missing response fails the call.
            let _ = query.reply("echo", query.payload().cloned().unwrap_or_default()).wait();
        });
        handler.background().await.map_err(Error::from_boxed)?;
    }

    report_ready()?;
    pending().await
}

/// Starts the other peer, and connects to it.
async fn start_peer(dir: &Path, protocol: &str, role: &str) -> Result<(Server, Session)> {
    let [port] = ports()?;
    write_certificate(dir)?;
    let peer = Member::start_one(dir, &format!("zenoh-{protocol}"), role, port).await?;
    Ok((peer, open(dir, "[]", &endpoints(protocol, port)).await?))
}

fn endpoints(protocol: &str, port: u16) -> String {
    format!("[\"{protocol}/127.0.0.1:{port}\"]")
}

async fn open(dir: &Path, listen: &str, connect: &str) -> Result<Session> {
    let [cert, key] = ["cert.pem", "key.pem"].map(|name| format!("{:?}", dir.join(name)));
    let mut config = Config::default();
    for (name, value) in [
        ("mode", "\"peer\""),
        ("listen/endpoints", listen),
        ("connect/endpoints", connect),
        ("scouting/multicast/enabled", "false"),
        ("scouting/gossip/enabled", "false"),
        ("transport/link/tls/root_ca_certificate", &cert),
        ("transport/link/tls/listen_certificate", &cert),
        ("transport/link/tls/listen_private_key", &key),
    ] {
        config.insert_json5(name, value).map_err(Error::from_boxed)?;
    }
    zenoh::open(config).await.map_err(Error::from_boxed)
}

async fn stream(case: &Case, protocol: &str, bytes: usize) -> Result<Samples> {
    let (_consumer, sending) = start_peer(&case.dir, protocol, "consumer").await?;
    let producer = sending.declare_publisher("stream").congestion_control(Block);
    let producer = producer.await.map_err(Error::from_boxed)?;
    tokio::time::sleep(DECLARED).await;

    load::stream(case, bytes, producer, |producer, payload, count| {
        async move {
            for _ in 0..count {
                producer.put(payload.clone()).await.map_err(Error::from_boxed)?;
            }
            Ok(())
        }
        .boxed()
    })
    .await
}

async fn calls(case: &Case, protocol: &str, in_flight: usize) -> Result<Samples> {
    let (_handler, calling) = start_peer(&case.dir, protocol, "handler").await?;
    let caller = calling.declare_querier("echo").consolidation(ConsolidationMode::None);
    let caller = caller.congestion_control(Block).express(true).await.map_err(Error::from_boxed)?;
    tokio::time::sleep(DECLARED).await;

    load::calls(case.span, in_flight, Arc::new(caller), |caller, _| {
        async move {
            let replies = caller.get().payload(PAYLOAD).await.map_err(Error::from_boxed)?;
            let reply = replies.recv_async().await.map_err(Error::from_boxed)?;
            let is_whole = reply.result().is_ok_and(|it| it.payload().len() == PAYLOAD.len());
            ensure!(is_whole, "wrong response");
            Ok(())
        }
        .boxed()
    })
    .await
}
