//! NATS without TLS: one broker for streams and calls, and three with JetStream for all other rows.

use std::{path::Path, time::Duration};

use anyhow::{Context, Result, bail, ensure};
use async_nats::{
    Client, HeaderMap,
    header::NATS_MESSAGE_ID,
    jetstream::{
        self,
        consumer::pull,
        kv,
        stream::{self, StorageType},
    },
};
use futures::{FutureExt, StreamExt, TryStreamExt};

use crate::{
    load::{self, Received},
    server::{SETTLE, Server, ports, wait_until_listening},
    workload::{Case, PAYLOAD, Samples, Storage, Workload},
};

pub async fn measure(case: &Case) -> Result<Option<Samples>> {
    let samples = match case.workload {
        Workload::Stream { bytes } => stream(case, bytes).await,
        Workload::Calls { in_flight } => calls(case, in_flight).await,
        Workload::Writes { storage, in_flight } => {
            let (_servers, store) = start_store(&case.dir, storage).await?;
            load::calls(case.span, in_flight, store, |store, key| {
                async move { Ok(store.put(key, PAYLOAD.into()).await.map(drop)?) }.boxed()
            })
            .await
        }
        Workload::Reads { in_flight, is_weak: true } => {
            let (_servers, store) = start_store(&case.dir, Storage::Memory).await?;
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
        Workload::Once { in_flight } => {
            let (_servers, context) = start_jetstream(&case.dir, bucket(Storage::Disk)).await?;
            load::calls(case.span, in_flight, context, |context, key| {
                async move {
                    let (subject, mut headers) = (format!("$KV.bench.{key}"), HeaderMap::new());
                    headers.insert(NATS_MESSAGE_ID, load::request_key().as_str());
                    context.publish_with_headers(subject, headers, PAYLOAD.into()).await?.await?;
                    Ok(())
                }
                .boxed()
            })
            .await
        }
        Workload::Topic { in_flight } => topic(case, in_flight).await,
        Workload::Pipeline { in_flight } => pipeline(case, in_flight).await,
        Workload::Latency => {
            let (_servers, store) = start_store(&case.dir, Storage::Disk).await?;
            load::latencies(case.span, store, |store, key, value| {
                async move { Ok(store.put(key, value.into()).await.map(drop)?) }.boxed()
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

async fn topic(case: &Case, in_flight: usize) -> Result<Samples> {
    let config = stream::Config { name: "topic".into(), num_replicas: 3, ..Default::default() };
    let (_servers, context) = start_jetstream(&case.dir, config).await?;
    let config = pull::Config { durable_name: Some("subscriber".into()), ..Default::default() };
    let consumer = context.create_consumer_on_stream(config, "topic").await?;
    // A pull fails until this server has learned of the consumer's leader.
    tokio::time::sleep(SETTLE).await;
    let mut items = consumer.messages().await?;
    let subscriber = async move {
        loop {
            // Like mosaik's `done`, `ack` does not wait until the cursor is stored.
            items
                .next()
                .await
                .context("no item")??
                .ack()
                .await
                .map_err(anyhow::Error::from_boxed)?;
            load::ACKNOWLEDGED.add_permits(1);
        }
    };
    load::topic(case.span, in_flight, subscriber, context, |context, _| {
        async move { Ok(context.publish("topic", PAYLOAD.into()).await?.await.map(drop)?) }.boxed()
    })
    .await
}

/// A worker moves each item from one stream to another. Both drop duplicates by the item's id.
async fn pipeline(case: &Case, in_flight: usize) -> Result<Samples> {
    let stream =
        |name: &str| stream::Config { name: name.into(), num_replicas: 3, ..Default::default() };
    let (_servers, context) = start_jetstream(&case.dir, stream("items")).await?;
    context.create_stream(stream("results")).await?;
    let config = pull::Config {
        durable_name: Some("worker".into()),
        max_ack_pending: -1,
        ..Default::default()
    };
    let consumer = context.create_consumer_on_stream(config, "items").await?;
    tokio::time::sleep(SETTLE).await;

    let results = context.clone();
    let items = consumer.messages().await?.map_err(anyhow::Error::from);
    let worker = items.try_for_each_concurrent(None, move |item| forward(results.clone(), item));
    load::topic(case.span, in_flight, worker, context, |context, _| {
        async move {
            let mut headers = HeaderMap::new();
            headers.insert(NATS_MESSAGE_ID, load::request_key().as_str());
            context.publish_with_headers("items", headers, PAYLOAD.into()).await?.await?;
            Ok(())
        }
        .boxed()
    })
    .await
}

async fn forward(context: jetstream::Context, item: jetstream::Message) -> Result<()> {
    let headers = item.headers.clone().context("no id")?;
    context.publish_with_headers("results", headers, item.payload.clone()).await?.await?;
    item.ack().await.map_err(anyhow::Error::from_boxed)?;
    load::ACKNOWLEDGED.add_permits(1);
    Ok(())
}

/// The stream behind a key-value store.
fn bucket(storage: Storage) -> stream::Config {
    stream::Config {
        name: "KV_bench".into(),
        subjects: vec!["$KV.bench.>".into()],
        storage: if storage == Storage::Disk { StorageType::File } else { StorageType::Memory },
        num_replicas: 3,
        max_messages_per_subject: 1,
        allow_rollup: true,
        allow_direct: true,
        deny_delete: true,
        discard: stream::DiscardPolicy::New,
        ..Default::default()
    }
}

async fn start_store(dir: &Path, storage: Storage) -> Result<(Vec<Server>, kv::Store)> {
    let (servers, context) = start_jetstream(dir, bucket(storage)).await?;
    Ok((servers, context.get_key_value("bench").await?))
}

/// Starts three servers with a stream, and connects to the stream's leader.
async fn start_jetstream(
    dir: &Path,
    config: stream::Config,
) -> Result<(Vec<Server>, jetstream::Context)> {
    // By default, JetStream acknowledges a write to a file before its fsync.
    std::fs::write(dir.join("nats.conf"), "jetstream { sync_interval: always }")?;
    let [a, b, c, routes @ ..] = ports::<6>()?;
    let (ports, routes) = ([a, b, c], routes.map(|port| format!("nats://127.0.0.1:{port}")));
    let mut servers = Vec::new();
    for (at, (port, route)) in ports.iter().zip(&routes).enumerate() {
        let arguments = format!(
            "-n {at} -a 127.0.0.1 -p {port} -js -sd store --cluster_name bench --cluster {route} \
             --routes {} -c ../nats.conf",
            routes.join(",")
        );
        servers.push(Server::start(&dir.join(at.to_string()), "nats-server", &arguments)?);
        wait_until_listening(*port).await?;
    }
    let connect = async |member: usize| {
        async_nats::connect(format!("127.0.0.1:{}", ports[member])).await.map(jetstream::new)
    };
    let context = connect(0).await?;
    for _ in 0..60 {
        if let Ok(created) = context.create_stream(config.clone()).await
            && let Some(leader) = created.cached_info().cluster.clone().and_then(|it| it.leader)
        {
            let mut context = connect(leader.parse()?).await?;
            // The load generator decides when a write is late.
            context.set_timeout(2 * load::PATIENCE);
            tokio::time::sleep(SETTLE).await;
            return Ok((servers, context));
        }
        tokio::time::sleep(Duration::from_millis(500)).await;
    }
    bail!("JetStream has no leader")
}
