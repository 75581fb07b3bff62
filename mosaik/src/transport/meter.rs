//! The transport's metrics.

use std::sync::{
    Arc,
    atomic::{AtomicU64, Ordering},
};

use super::{close::CloseReason, endpoint::Endpoint};
use crate::telemetry::{self, Metered, Reasons, Sample};

/// Counts since the node started.
#[derive(Debug, Default)]
pub(super) struct TransportCounters {
    opened: AtomicU64,
    refused: Reasons,
    streams_refused: Reasons,
    /// The bytes of TCP lanes, before encryption.
    tcp_sent: AtomicU64,
    tcp_received: AtomicU64,
    tcp_fallbacks: AtomicU64,
}

impl TransportCounters {
    /// A connection was made, by either side.
    pub(super) fn opened(&self) {
        self.opened.fetch_add(1, Ordering::Relaxed);
    }

    /// Counts a connection that was refused, or closed for a protocol violation.
    pub(super) fn refused(&self, reason: CloseReason) {
        self.refused.count(reason.name());
    }

    pub(super) fn tcp_sent(&self, bytes: usize) {
        self.tcp_sent.fetch_add(bytes as u64, Ordering::Relaxed);
    }

    pub(super) fn tcp_received(&self, bytes: usize) {
        self.tcp_received.fetch_add(bytes as u64, Ordering::Relaxed);
    }

    pub(super) fn tcp_fell_back(&self) {
        self.tcp_fallbacks.fetch_add(1, Ordering::Relaxed);
    }

    pub(super) fn tcp_fallbacks(&self) -> u64 {
        self.tcp_fallbacks.load(Ordering::Relaxed)
    }

    /// A stream of an admitted peer was refused.
    pub(super) fn stream_refused(&self, reason: CloseReason) {
        self.streams_refused.count(reason.name());
    }
}

/// Samples the transport's metrics without keeping the transport alive.
#[derive(Debug)]
pub(super) struct TransportMeter {
    counts: Arc<TransportCounters>,
    /// None on a simulated network, where there is no socket.
    socket: Option<iroh::metrics::EndpointMetrics>,
}

impl TransportMeter {
    pub(super) fn new(counts: Arc<TransportCounters>, endpoint: &Endpoint) -> Self {
        let socket = match endpoint {
            Endpoint::Iroh(endpoint) => Some(endpoint.inner().metrics().clone()),
            Endpoint::Sim(_) => None,
        };
        Self { counts, socket }
    }
}

impl Metered for TransportMeter {
    fn sample(&self, sample: &mut Sample) {
        let opened = self.counts.opened.load(Ordering::Relaxed);
        sample.add(&telemetry::CONNECTIONS_OPENED, opened);
        sample.add(&telemetry::TCP_FALLBACKS, self.counts.tcp_fallbacks());
        self.counts.refused.sample(sample, &telemetry::CONNECTIONS_REFUSED, None);
        self.counts.streams_refused.sample(sample, &telemetry::STREAMS_REFUSED, None);

        if let Some(metrics) = &self.socket {
            let socket = &metrics.socket;
            let sent = [&socket.send_ipv4, &socket.send_ipv6, &socket.send_relay];
            let received = [
                &socket.recv_data_ipv4,
                &socket.recv_data_ipv6,
                &socket.recv_data_relay,
                &socket.recv_data_custom,
            ];
            let sent: u64 = sent.iter().map(|bytes| bytes.get()).sum();
            let received: u64 = received.iter().map(|bytes| bytes.get()).sum();

            let TransportCounters { tcp_sent, tcp_received, .. } = &*self.counts;
            sample.add(&telemetry::EGRESS_BYTES, sent + tcp_sent.load(Ordering::Relaxed));
            sample.add(&telemetry::INGRESS_BYTES, received + tcp_received.load(Ordering::Relaxed));
        }
    }
}
