//! NATS with or without TLS: one broker for streams and calls, and three with JetStream for other rows.

use std::{path::Path, time::Duration};

use anyhow::{Context, Result, bail, ensure};
use async_nats::{
    Client, ConnectOptions, HeaderMap,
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
    server::{
        Member, SETTLE, Server, ports, report_ready, wait_until_listening, write_certificate,
    },
    workload::{Case, PAYLOAD, Samples, Storage, Workload},
};

/// By default, JetStream acknowledges a write to a file before its fsync.
const SYNC_CONFIG: &str = "jetstream { sync_interval: always }";
const ROUTE_TLS_CONFIG: &str =
    "cluster { tls { cert_file: '../cert.pem', key_file: '../key.pem', ca_file: '../cert.pem' } }";
const CLIENT_TLS_ARGUMENTS: &str = "--tls --tlscert ../cert.pem --tlskey ../key.pem";

pub async fn measure(case: &Case, tls: bool) -> Result<Option<Samples>> {
    let samples = match case.workload {
        Workload::Stream { bytes } => stream(case, tls, bytes).await,
        Workload::Calls { in_flight } => calls(case, tls, in_flight).await,
        Workload::Writes { storage, in_flight } => {
            let (_servers, store) = start_store(&case.dir, tls, storage).await?;
            load::calls(case.span, in_flight, store, |store, key| {
                async move { Ok(store.put(key, PAYLOAD.into()).await.map(drop)?) }.boxed()
            })
            .await
        }
        Workload::Reads { in_flight, is_weak: true } => {
            let (_servers, store) = start_store(&case.dir, tls, Storage::Memory).await?;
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
            let (_servers, context) =
                start_jetstream(&case.dir, tls, bucket(Storage::Disk)).await?;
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
        Workload::Topic { in_flight } => topic(case, tls, in_flight).await,
        Workload::Pipeline { in_flight } => pipeline(case, tls, in_flight).await,
        Workload::Latency => {
            let (_servers, store) = start_store(&case.dir, tls, Storage::Disk).await?;
            load::latencies(case.span, store, |store, key, value| {
                async move { Ok(store.put(key, value.into()).await.map(drop)?) }.boxed()
            })
            .await
        }
        _ => return Ok(None),
    };
    samples.map(Some)
}

/// Consumes or responds until the process is killed.
pub async fn run(member: Member, tls: bool) -> Result<()> {
    let client = connect("..".as_ref(), tls, member.ports[0]).await?;
    let is_consumer = member.role == "consumer";
    let mut messages = client.subscribe(if is_consumer { "stream" } else { "echo" }).await?;
    // The broker has the subscription once it has handled a later request.
    let _no_responders = client.request("nobody", PAYLOAD.into()).await;
    let received = Received::of_parent()?;
    report_ready()?;

    while let Some(message) = messages.next().await {
        if is_consumer {
            received.add(1);
        } else {
            client.publish(message.reply.context("no subject")?, message.payload).await?;
        }
    }
    bail!("the subscription has ended")
}

async fn connect(dir: &Path, tls: bool, port: u16) -> Result<Client> {
    let mut options = ConnectOptions::new();
    if tls {
        options = options.require_tls(true).add_root_certificates(dir.join("cert.pem"));
    }
    Ok(options.connect(format!("127.0.0.1:{port}")).await?)
}

async fn start_server(dir: &Path, tls: bool, port: u16, arguments: &str) -> Result<Server> {
    let tls_arguments = if tls { CLIENT_TLS_ARGUMENTS } else { "" };
    let arguments = format!("-a 127.0.0.1 -p {port} {tls_arguments} {arguments}");
    let server = Server::start(dir, "nats-server", &arguments)?;
    wait_until_listening(port).await?;
    Ok(server)
}

/// Starts a broker and a consumer or a handler, and connects to the broker.
async fn start_broker(dir: &Path, tls: bool, role: &str) -> Result<([Server; 2], Client)> {
    let [port] = ports()?;
    write_certificate(dir)?;

    let broker = start_server(&dir.join("broker"), tls, port, "").await?;
    let member = Member::start_one(dir, if tls { "nats-tls" } else { "nats" }, role, port).await?;
    Ok(([broker, member], connect(dir, tls, port).await?))
}

async fn stream(case: &Case, tls: bool, bytes: usize) -> Result<Samples> {
    let (_servers, producer) = start_broker(&case.dir, tls, "consumer").await?;
    load::stream(case, bytes, producer, |producer, payload, count| {
        async move {
            for _ in 0..count {
                producer.publish("stream", payload.clone()).await?;
            }
            Ok(())
        }
        .boxed()
    })
    .await
}

async fn calls(case: &Case, tls: bool, in_flight: usize) -> Result<Samples> {
    let (_servers, caller) = start_broker(&case.dir, tls, "handler").await?;
    load::calls(case.span, in_flight, caller, |caller, _| {
        async move {
            let response = caller.request("echo", PAYLOAD.into()).await?;
            ensure!(response.payload == PAYLOAD, "wrong response");
            Ok(())
        }
        .boxed()
    })
    .await
}

async fn topic(case: &Case, tls: bool, in_flight: usize) -> Result<Samples> {
    let config = stream::Config { name: "topic".into(), num_replicas: 3, ..Default::default() };
    let (_servers, context) = start_jetstream(&case.dir, tls, config).await?;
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
async fn pipeline(case: &Case, tls: bool, in_flight: usize) -> Result<Samples> {
    let stream =
        |name: &str| stream::Config { name: name.into(), num_replicas: 3, ..Default::default() };
    let (_servers, context) = start_jetstream(&case.dir, tls, stream("items")).await?;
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

async fn start_store(dir: &Path, tls: bool, storage: Storage) -> Result<(Vec<Server>, kv::Store)> {
    let (servers, context) = start_jetstream(dir, tls, bucket(storage)).await?;
    Ok((servers, context.get_key_value("bench").await?))
}

/// Starts three servers with a stream, and connects to the stream's leader.
async fn start_jetstream(
    dir: &Path,
    tls: bool,
    config: stream::Config,
) -> Result<(Vec<Server>, jetstream::Context)> {
    let route_config = if tls { ROUTE_TLS_CONFIG } else { "" };
    std::fs::write(dir.join("nats.conf"), format!("{SYNC_CONFIG}\n{route_config}\n"))?;
    write_certificate(dir)?;

    let [a, b, c, routes @ ..] = ports::<6>()?;
    let (ports, routes) = ([a, b, c], routes.map(|port| format!("nats://127.0.0.1:{port}")));
    let mut servers = Vec::new();
    for (at, (port, route)) in ports.iter().zip(&routes).enumerate() {
        let arguments = format!(
            "-n {at} -js -sd store --cluster_name bench --cluster {route} --routes {} -c ../nats.conf",
            routes.join(",")
        );
        servers.push(start_server(&dir.join(at.to_string()), tls, *port, &arguments).await?);
    }

    let context = jetstream::new(connect(dir, tls, ports[0]).await?);
    for _ in 0..60 {
        if let Ok(created) = context.create_stream(config.clone()).await
            && let Some(leader) = created.cached_info().cluster.clone().and_then(|it| it.leader)
        {
            let mut context =
                jetstream::new(connect(dir, tls, ports[leader.parse::<usize>()?]).await?);
            // The load generator decides when a write is late.
            context.set_timeout(2 * load::PATIENCE);
            tokio::time::sleep(SETTLE).await;
            return Ok((servers, context));
        }
        tokio::time::sleep(Duration::from_millis(500)).await;
    }
    bail!("JetStream has no leader")
}
