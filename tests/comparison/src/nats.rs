//! NATS without TLS: one broker for streams and calls, and three with JetStream for a key-value store.

use std::{path::Path, time::Duration};

use anyhow::{Context, Result, bail, ensure};
use async_nats::{
    Client,
    jetstream::{self, kv, stream},
};
use futures::{FutureExt, StreamExt};

use crate::{
    load::{self, Received},
    server::{SETTLE, Server, ports, wait_until_listening},
    workload::{Case, PAYLOAD, Samples, Storage, Workload},
};

pub async fn measure(case: &Case) -> Result<Option<Samples>> {
    let samples = match case.workload {
        Workload::Stream { bytes } => stream(case, bytes).await,
        Workload::Calls { in_flight } => calls(case, in_flight).await,
        // With files, JetStream acknowledges a write before its fsync.
        Workload::Writes { storage: Storage::Memory, in_flight } => {
            let (_servers, store) = start_store(&case.dir).await?;
            load::calls(case.span, in_flight, store, |store, key| {
                async move { Ok(store.put(key, PAYLOAD.into()).await.map(drop)?) }.boxed()
            })
            .await
        }
        Workload::Reads { in_flight } => {
            let (_servers, store) = start_store(&case.dir).await?;
            for key in (0..in_flight).map(load::key) {
                store.put(key, PAYLOAD.into()).await?;
            }
            // Any replica responds, and may not have the keys yet.
            tokio::time::sleep(SETTLE).await;
            load::calls(case.span, in_flight, store, |store, key| {
                async move { store.get(key).await?.map(drop).context("no value") }.boxed()
            })
            .await
        }
        _ => return Ok(None),
    };
    samples.map(Some)
}

async fn start_broker(dir: &Path) -> Result<(Server, Client, Client)> {
    let [port] = ports()?;
    let server = Server::start(dir, "nats-server", &format!("-a 127.0.0.1 -p {port}"))?;
    wait_until_listening(port).await?;
    let address = format!("127.0.0.1:{port}");
    Ok((server, async_nats::connect(&address).await?, async_nats::connect(&address).await?))
}

async fn stream(case: &Case, bytes: usize) -> Result<Samples> {
    let (_server, producer, consumer) = start_broker(&case.dir).await?;
    let (mut items, received) = (consumer.subscribe("stream").await?, Received::default());
    // The broker has the subscription once it has handled a later request.
    let _no_responders = consumer.request("nobody", PAYLOAD.into()).await;
    let counter = received.clone();
    let counting = tokio::spawn(async move {
        while items.next().await.is_some() {
            counter.add_one();
        }
    });
    let samples = load::stream(case.span, bytes, received, producer, |producer, payload, count| {
        async move {
            for _ in 0..count {
                producer.publish("stream", payload.clone()).await?;
            }
            Ok(())
        }
        .boxed()
    });
    let samples = samples.await;
    counting.abort();
    samples
}

async fn calls(case: &Case, in_flight: usize) -> Result<Samples> {
    let (_server, caller, handler) = start_broker(&case.dir).await?;
    let mut requests = handler.subscribe("echo").await?;
    let _no_responders = handler.request("nobody", PAYLOAD.into()).await;
    let serving = tokio::spawn(async move {
        while let Some(request) = requests.next().await {
            handler.publish(request.reply.context("no subject")?, request.payload).await?;
        }
        anyhow::Ok(())
    });
    let samples = load::calls(case.span, in_flight, caller, |caller, _| {
        async move {
            let response = caller.request("echo", PAYLOAD.into()).await?;
            ensure!(response.payload == PAYLOAD, "wrong response");
            Ok(())
        }
        .boxed()
    });
    let samples = samples.await;
    serving.abort();
    samples
}

/// Starts three servers with a bucket in memory, and connects to the bucket's leader.
async fn start_store(dir: &Path) -> Result<(Vec<Server>, kv::Store)> {
    let [a, b, c, routes @ ..] = ports::<6>()?;
    let (ports, routes) = ([a, b, c], routes.map(|port| format!("nats://127.0.0.1:{port}")));
    let mut servers = Vec::new();
    for (at, (port, route)) in ports.iter().zip(&routes).enumerate() {
        let arguments = format!(
            "-n {at} -a 127.0.0.1 -p {port} -js -sd store --cluster_name bench --cluster {route} \
             --routes {}",
            routes.join(",")
        );
        servers.push(Server::start(&dir.join(at.to_string()), "nats-server", &arguments)?);
        wait_until_listening(*port).await?;
    }
    let connect = async |member: usize| {
        async_nats::connect(format!("127.0.0.1:{}", ports[member])).await.map(jetstream::new)
    };
    // `create_key_value` needs server 2.10.
    let bucket = stream::Config {
        name: "KV_bench".into(),
        subjects: vec!["$KV.bench.>".into()],
        storage: stream::StorageType::Memory,
        num_replicas: 3,
        max_messages_per_subject: 1,
        allow_rollup: true,
        allow_direct: true,
        deny_delete: true,
        discard: stream::DiscardPolicy::New,
        ..Default::default()
    };
    let context = connect(0).await?;
    for _ in 0..60 {
        if let Ok(created) = context.create_stream(bucket.clone()).await
            && let Some(leader) = created.cached_info().cluster.clone().and_then(|it| it.leader)
        {
            return Ok((servers, connect(leader.parse()?).await?.get_key_value("bench").await?));
        }
        tokio::time::sleep(Duration::from_millis(500)).await;
    }
    bail!("JetStream has no leader")
}
