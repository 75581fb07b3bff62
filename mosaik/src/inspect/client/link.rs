//! Measures the link to a peer.

use std::time::Duration;

use bytes::Bytes;
use futures::TryStreamExt;
use iroh::EndpointAddr;
use tokio::time::{Instant, timeout};

use super::{Result, bounded, receive, send};
use crate::{
    id::PeerId,
    inspect::{
        InspectError, Inspector,
        protocol::{FILLER, InspectRequest, InspectResponse, LONGEST_TRANSFER, TIMEOUT},
    },
    transport::RequestError,
};

/// The response to a ping.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Pong {
    /// The time from the request to the response, without that for connecting.
    pub rtt: Duration,
    /// The time by which the peer's clock is ahead of this node's, in milliseconds; negative if it
    /// is behind. Its error is at most half of `rtt`.
    pub clock_offset_ms: i64,
}

/// The throughput of a link, in bytes a second.
#[derive(Clone, Copy, Debug, PartialEq)]
#[non_exhaustive]
pub struct LinkSpeed {
    /// From the peer to this node.
    pub down: f64,
    /// From this node to the peer.
    pub up: f64,
}

impl Inspector {
    /// Measures the round-trip time to a peer and the offset of its clock.
    ///
    /// # Errors
    /// See [`InspectError`].
    pub async fn ping(&self, peer: impl Into<EndpointAddr>) -> Result<Pong> {
        let peer = peer.into();
        if peer.id != self.0.local() {
            self.connect(peer.clone()).await?;
        }

        let started = Instant::now();
        let date = self.0.parts.discovery.date();
        let (InspectResponse::Pong(theirs), _) = self.request(peer, InspectRequest::Ping).await?
        else {
            return Err(InspectError::malformed());
        };

        let rtt = started.elapsed();
        let clock_offset_ms = theirs.saturating_sub((date + rtt / 2).as_millisecond());
        Ok(Pong { rtt, clock_offset_ms })
    }

    /// Fills the link to a peer for `span` in each direction, at most 10 s. That slows the other
    /// traffic of both nodes.
    ///
    /// # Errors
    /// See [`InspectError`].
    pub async fn measure_link(&self, peer: PeerId, span: Duration) -> Result<LinkSpeed> {
        let span = span.min(LONGEST_TRANSFER);
        let both = async {
            let up = self.upload(peer, span).await?;
            Ok(LinkSpeed { up, down: self.download(peer, span).await? })
        };
        timeout(2 * (span + TIMEOUT), both).await.unwrap_or(Err(InspectError::Timeout))
    }

    async fn download(&self, peer: PeerId, span: Duration) -> Result<f64> {
        let (_, mut fillers) = self.request(peer.into(), InspectRequest::Download(span)).await?;
        let started = Instant::now();
        let mut bytes = 0;
        while let Some(InspectResponse::Filler(filler)) = fillers.try_next().await? {
            bytes += filler.len();
        }
        Ok(bytes as f64 / started.elapsed().as_secs_f64())
    }

    async fn upload(&self, peer: PeerId, span: Duration) -> Result<f64> {
        let link = self.connect(peer.into()).await?;
        let (_, mut exchange) = bounded(send(&link, &InspectRequest::Upload)).await?;

        let sending = async {
            let mut sender = exchange.send_stream().await?;
            let started = Instant::now();
            let mut bytes = 0;
            while started.elapsed() < span {
                sender.push(Bytes::from_static(&FILLER)).await?;
                bytes += FILLER.len();
                tokio::task::coop::consume_budget().await;
            }
            sender.flush().await?;
            sender.finish();
            Ok::<_, RequestError>((started, bytes))
        };
        let (started, bytes) = sending.await.map_err(InspectError::of_request)?;

        receive(&mut exchange, &InspectRequest::Upload).await?;
        exchange.conclude();
        Ok(bytes as f64 / started.elapsed().as_secs_f64())
    }
}
