//! One raw stream of iroh, in large chunks and without frames: the limit of mosaik's carrier.

use std::{mem::take, net::SocketAddr};

use anyhow::{Context, Result, bail};
use bytes::Bytes;
use futures::FutureExt;
use mosaik::iroh::{
    Endpoint, EndpointAddr, NetReportConfig, RelayMode, SecretKey,
    endpoint::{PortmapperConfig, QuicTransportConfig, VarInt, presets},
};
use tokio::io::{AsyncReadExt, AsyncWriteExt};

use crate::{
    load::{self, BATCH_BYTES, Received},
    server::{Member, ports, report_ready},
    workload::{Case, Samples, Workload},
};

const ALPN: &[u8] = b"comparison";
const PRODUCER_KEY: [u8; 32] = [1; 32];
const CONSUMER_KEY: [u8; 32] = [2; 32];
/// The window of a side lane of mosaik with one stream.
const STREAM_WINDOW: u32 = 896 << 10;

static BATCH: [u8; BATCH_BYTES] = [7; BATCH_BYTES];

pub async fn measure(case: &Case) -> Result<Option<Samples>> {
    let Workload::Stream { bytes } = case.workload else { return Ok(None) };
    let [port] = ports()?;
    let _consumer = Member::start_one(&case.dir, "iroh", "consumer", port).await?;

    let endpoint = bind(&PRODUCER_KEY, 0).await?;
    let address = EndpointAddr::new(SecretKey::from_bytes(&CONSUMER_KEY).public());
    let address = address.with_ip_addr(([127, 0, 0, 1], port).into());
    let connection = endpoint.connect(address, ALPN).await?;
    let mut stream = connection.open_uni().await?;
    stream.write_u64(bytes as u64).await?;

    let samples = load::stream(case, bytes, stream, |stream, payload, count| {
        let chunk = Bytes::from_static(&BATCH[..payload.len() * count as usize]);
        async move { Ok(stream.write_chunk(chunk).await?) }.boxed()
    });
    samples.await.map(Some)
}

/// Reads the size of an item, and then counts items by their bytes, without a copy.
pub async fn run(member: Member) -> Result<()> {
    let received = Received::of_parent()?;
    let endpoint = bind(&CONSUMER_KEY, member.ports[0]).await?;
    report_ready()?;

    let connection = endpoint.accept().await.context("no connection")?.await?;
    let mut stream = connection.accept_uni().await?;
    let item_bytes = stream.read_u64().await?;

    let (mut chunks, mut bytes) = (vec![Bytes::new(); 64], 0);
    while let Some(count) = stream.read_many_chunks(&mut chunks).await? {
        bytes += chunks[..count].iter_mut().map(|chunk| take(chunk).len() as u64).sum::<u64>();
        received.add(bytes / item_bytes);
        bytes %= item_bytes;
    }
    bail!("the stream has ended")
}

async fn bind(key: &[u8; 32], port: u16) -> Result<Endpoint> {
    let transport = QuicTransportConfig::builder()
        .stream_receive_window(VarInt::from_u32(STREAM_WINDOW))
        .receive_window(VarInt::from_u32(3 * STREAM_WINDOW))
        .send_window(16 << 20)
        .build();

    let builder = Endpoint::builder(presets::Minimal)
        .secret_key(SecretKey::from_bytes(key))
        .relay_mode(RelayMode::Disabled)
        .portmapper_config(PortmapperConfig::Disabled)
        .net_report_config(NetReportConfig::minimal())
        .clear_address_lookup()
        .clear_ip_transports()
        .bind_addr(SocketAddr::from(([127, 0, 0, 1], port)))?
        .transport_config(transport)
        .alpns(vec![ALPN.to_vec()]);
    Ok(builder.bind().await?)
}
