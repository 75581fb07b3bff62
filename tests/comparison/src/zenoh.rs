//! Two Zenoh peers that are connected directly: over TCP without TLS, or over QUIC.

use std::{path::Path, sync::Arc, time::Duration};

use anyhow::{Error, Result, ensure};
use futures::FutureExt;
use zenoh::{Config, Session, Wait, qos::CongestionControl::Block, query::ConsolidationMode};

use crate::{
    load::{self, Received},
    server::ports,
    workload::{Case, PAYLOAD, Samples, Workload},
};

/// The time in which a declaration reaches the other peer.
const DECLARED: Duration = Duration::from_millis(500);

pub async fn measure(case: &Case, protocol: &str) -> Result<Option<Samples>> {
    let [port] = ports()?;
    let endpoints = format!("[\"{protocol}/127.0.0.1:{port}\"]");
    let sessions = async {
        write_certificate(&case.dir)?;
        anyhow::Ok([
            open(&case.dir, &endpoints, "[]").await?,
            open(&case.dir, "[]", &endpoints).await?,
        ])
    };
    // A session closes when it is dropped.
    match case.workload {
        Workload::Stream { bytes } => stream(case, bytes, sessions.await?).await.map(Some),
        Workload::Calls { in_flight } => calls(case, in_flight, sessions.await?).await.map(Some),
        _ => Ok(None),
    }
}

fn write_certificate(dir: &Path) -> Result<()> {
    let signed = rcgen::generate_simple_self_signed(["127.0.0.1".to_owned()])?;
    std::fs::write(dir.join("cert.pem"), signed.cert.pem())?;
    Ok(std::fs::write(dir.join("key.pem"), signed.signing_key.serialize_pem())?)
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

/// The consumer counts in a callback, which is faster than Zenoh's channel.
async fn stream(case: &Case, bytes: usize, [sending, receiving]: [Session; 2]) -> Result<Samples> {
    let received = Received::default();
    let counter = received.clone();
    let subscriber = receiving.declare_subscriber("stream").callback(move |_| counter.add_one());
    let _subscriber = subscriber.await.map_err(Error::from_boxed)?;
    let producer = sending.declare_publisher("stream").congestion_control(Block);
    let producer = producer.await.map_err(Error::from_boxed)?;
    tokio::time::sleep(DECLARED).await;
    load::stream(case.span, bytes, received, producer, |producer, payload, count| {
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

async fn calls(case: &Case, in_flight: usize, [calling, serving]: [Session; 2]) -> Result<Samples> {
    let handler = serving.declare_queryable("echo").callback(|query| {
        // A missing response fails the call.
        let _ = query.reply("echo", query.payload().cloned().unwrap_or_default()).wait();
    });
    let _handler = handler.await.map_err(Error::from_boxed)?;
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
