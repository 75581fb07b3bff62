//! One call over three nodes, traced with OpenTelemetry.
//!
//! A calls B, and B calls C. C writes to a map that B reads, and sends an item to A.
//! `cargo run --example traced --features traced` prints the collected spans as a tree.

use std::sync::{Arc, Mutex, PoisonError};

use anyhow::Context;
use mosaik::{
    Network, NetworkId,
    collections::Map,
    discovery,
    functions::Caller,
    futures::StreamExt,
    primitives::ShortFmtExt,
    trace::{OpenTelemetry, Traced},
};
use opentelemetry::{SpanId, trace::TracerProvider};
use opentelemetry_sdk::{
    error::OTelSdkResult,
    trace::{SdkTracerProvider, SpanData, SpanExporter},
};
use tracing::{Instrument, Level, info_span};
use tracing_subscriber::{filter::Targets, prelude::*};

/// Keeps the finished spans in memory. mosaik's `OtlpExporter` would send them to a server instead.
#[derive(Clone, Debug, Default)]
pub(crate) struct Collector(Arc<Mutex<Vec<SpanData>>>);

impl SpanExporter for Collector {
    async fn export(&self, batch: Vec<SpanData>) -> OTelSdkResult {
        self.0.lock().unwrap_or_else(PoisonError::into_inner).extend(batch);
        Ok(())
    }
}

impl Collector {
    /// Returns the finished spans in the order of their starts.
    pub(crate) fn spans(&self) -> Vec<SpanData> {
        let mut spans = self.0.lock().unwrap_or_else(PoisonError::into_inner).clone();
        spans.sort_by_key(|span| span.start_time);
        spans
    }
}

fn install(collector: Collector) -> anyhow::Result<()> {
    // One that does I/O needs `with_batch_exporter`, or it would hold up calls and commands.
    let provider = SdkTracerProvider::builder().with_simple_exporter(collector).build();
    let layer = tracing_opentelemetry::layer().with_tracer(provider.tracer("shop"));
    let filter =
        Targets::new().with_target("shop", Level::INFO).with_target("mosaik::trace", Level::DEBUG);

    tracing_subscriber::registry().with(layer.with_filter(filter)).try_init()?;
    mosaik::trace::set_propagator(OpenTelemetry)?;
    Ok(())
}

/// The number of an order whose goods are reserved.
#[mosaik::stream("shop.reserved")]
#[derive(Debug)]
struct Reserved(Traced<u64>);

async fn node(network: NetworkId) -> anyhow::Result<Network> {
    let discovery = discovery::Config::builder().with_local(false).with_mdns(false);
    let builder = Network::builder(network).offline().bind("127.0.0.1:0".parse()?);
    Ok(builder.with_discovery(discovery).build().await?)
}

async fn place_order([a, b, c]: &[Network; 3]) -> anyhow::Result<()> {
    let reservations = Map::<u64, u32>::new(c, "shop.reservations");
    let replica = Map::<u64, u32>::reader(b, "shop.reservations");
    let producer = Reserved::producer(c);
    let mut reserved = Reserved::consumer(a);
    tokio::join!(
        reservations.when().online(),
        replica.when().online(),
        producer.when().subscribed()
    );

    let map = reservations.clone();
    let reserve = c.functions().handler().with_function_id("shop.reserve");
    let _reserve = reserve.serve(move |order: u64, _| {
        let (map, producer) = (map.clone(), producer.clone());
        async move {
            map.insert(order, 1).await.map_err(|error| error.to_string())?;
            producer.send(Reserved(Traced::new(order))).await.map_err(|error| error.to_string())
        }
    })?;

    let reserve: Caller<u64, (), String> =
        b.functions().caller().with_function_id("shop.reserve").build();
    let checkout = b.functions().handler().with_function_id("shop.checkout");
    let _checkout = checkout.serve(move |order: u64, _| {
        let reserve = reserve.clone();
        async move { reserve.call(order).await.map_err(|error| error.to_string()) }
    })?;

    let checkout: Caller<u64, (), String> =
        a.functions().caller().with_function_id("shop.checkout").build();
    checkout.when().online().await;
    let node = a.local().id().short().to_string();
    checkout.call(17).instrument(info_span!(target: "shop", "order", node)).await?;

    let Reserved(order) = reserved.next().await.context("the stream has ended")?;
    order.scope(|_| async {}.instrument(info_span!(target: "shop", "confirm", node))).await;
    replica.when().reaches(reservations.version()).await;
    Ok(())
}

fn print_children(spans: &[SpanData], parent: SpanId, depth: usize) {
    for span in spans.iter().filter(|span| span.parent_span_id == parent) {
        let mut line = format!("{}{}", "  ".repeat(depth), span.name);
        for key in ["function", "group", "node", "peer"] {
            if let Some(field) = span.attributes.iter().find(|field| field.key.as_str() == key) {
                line += &format!(" {key}={}", field.value);
            }
        }
        let time = span.end_time.duration_since(span.start_time).unwrap_or_default();
        println!("{line} ({:.2} ms)", time.as_secs_f64() * 1e3);
        print_children(spans, span.span_context.span_id(), depth + 1);
    }
}

#[tokio::main]
async fn main() -> anyhow::Result<()> {
    let collector = Collector::default();
    install(collector.clone())?;

    let network = NetworkId::random();
    let nodes = [node(network).await?, node(network).await?, node(network).await?];
    for (name, node) in ["A", "B", "C"].iter().zip(&nodes) {
        println!("node {name} is {}", node.local().id().short());
    }

    for (from, to) in [(0, 1), (0, 2), (1, 2)] {
        nodes[from].discovery().sync_with(nodes[to].local().addr()).await?;
    }

    place_order(&nodes).await?;
    // A span is exported when it ends, which a handler's may do after its caller's.
    for node in nodes {
        node.shutdown().await;
    }

    print_children(&collector.spans(), SpanId::INVALID, 0);
    Ok(())
}
