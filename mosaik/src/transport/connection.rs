//! A connection between two endpoints, over either backend.

use std::{
    net::{IpAddr, SocketAddr},
    time::Duration,
};

use serde::{Deserialize, Serialize};

use super::{
    close::CloseReason,
    error::OpenError,
    iroh, sim,
    stream::{RecvStream, SendStream},
};
use crate::id::PeerId;

/// The receive window of a side lane stream, in bytes. Beyond it the sender waits.
///
/// It is about 800 full packets of 1,200 bytes. noq closes a connection when more than 1,024 chunks
/// of one stream are unread, and the margin is for short packets.
pub(super) const SIDE_WINDOW: u32 = 896 * 1024;

/// The lanes between two peers: separate connections, so that data never delay control.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) enum LaneKind {
    /// Hello, gossip, sync, pings, subscriptions, bonds; nothing over 64 KiB in one message.
    Control,
    /// A lane that is opened on first use.
    Side(SideLaneKind),
}

/// The side lanes: all lanes other than control.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub(crate) enum SideLaneKind {
    /// Stream data and other large messages.
    Bulk,
    /// Log replication, which must neither wait for bulk data nor delay heartbeats.
    Log,
}

impl SideLaneKind {
    pub(crate) const ALL: [Self; 2] = [Self::Bulk, Self::Log];
}

impl LaneKind {
    pub(crate) const ALL: [Self; 3] =
        [Self::Control, Self::Side(SideLaneKind::Bulk), Self::Side(SideLaneKind::Log)];

    pub(crate) const fn alpn(self) -> &'static [u8] {
        match self {
            Self::Control => b"/mosaik/1",
            Self::Side(SideLaneKind::Bulk) => b"/mosaik/1/bulk",
            Self::Side(SideLaneKind::Log) => b"/mosaik/1/log",
        }
    }

    pub(crate) fn from_alpn(alpn: &[u8]) -> Option<Self> {
        Self::ALL.into_iter().find(|lane| lane.alpn() == alpn)
    }

    /// Bytes that one unread stream may hold at the receiver.
    pub(crate) const fn stream_window(self) -> u32 {
        match self {
            Self::Control => 256 * 1024,
            Self::Side(_) => SIDE_WINDOW,
        }
    }
}

/// The flow-control limits granted to the peer on one connection. Beyond them and [`with_margin`], the
/// peer waits.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct FlowLimits {
    /// Bidirectional streams that the peer may have open.
    pub(crate) bi_streams: u32,
    /// Unidirectional streams that the peer may have open.
    pub(crate) uni_streams: u32,
    /// Unread bytes over all streams; `None` leaves only each stream's own window.
    pub(crate) window_bytes: Option<u64>,
}

impl FlowLimits {
    /// Before the peer has proved that it belongs to the network.
    pub(crate) const UNADMITTED: Self =
        Self { bi_streams: 1, uni_streams: 0, window_bytes: Some(16 * 1024) };
    /// Between the proof and the admission: enough for the hello's bodies.
    pub(crate) const PROVEN: Self =
        Self { bi_streams: 4, uni_streams: 0, window_bytes: Some(512 * 1024) };
}

/// Returns the limit to give to QUIC so that a peer can always use `needed`. noq returns freed streams and bytes
/// only once they exceed an eighth of the limit, which never happens if the others stay in use.
pub(super) fn with_margin(needed: u32) -> u32 {
    needed.saturating_add(needed / 7)
}

/// The purpose of a channel binding. Each purpose has its own secret.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Binding {
    /// The proof in the hello that a peer knows the network.
    Hello,
    /// The tag by which both ends identify the connection.
    Name,
    /// The proof that a peer knows a group's key.
    Group,
}

impl Binding {
    /// The exporter label (RFC 5705), the same at both ends.
    pub(crate) const fn label(self) -> &'static str {
        match self {
            Self::Hello => "EXPORTER-mosaik-hello",
            Self::Name => "EXPORTER-mosaik-connection",
            Self::Group => "mosaik group bond",
        }
    }
}

/// One connection. Clones share it; when the last clone and stream are gone it closes.
#[derive(Clone, Debug)]
pub(crate) enum Connection {
    Iroh(iroh::IrohConnection),
    Sim(sim::SimConnection),
}

impl Connection {
    /// The authenticated id of the other end.
    pub(crate) fn remote_id(&self) -> PeerId {
        match self {
            Self::Iroh(conn) => conn.remote_id(),
            Self::Sim(conn) => conn.remote_id(),
        }
    }

    /// A secret that only the two ends of this connection know.
    pub(crate) fn channel_binding(&self, binding: Binding) -> [u8; 32] {
        match self {
            Self::Iroh(conn) => conn.channel_binding(binding),
            Self::Sim(conn) => conn.channel_binding(binding),
        }
    }

    /// Opens a bidirectional stream; waits at the peer's stream limit. Cancel safe.
    pub(crate) async fn open_bi(&self) -> Result<(SendStream, RecvStream), OpenError> {
        match self {
            Self::Iroh(conn) => conn.open_bi().await,
            Self::Sim(conn) => conn.open_bi(),
        }
        .map_err(OpenError::Lost)
    }

    /// Opens a unidirectional stream; waits at the peer's stream limit. Cancel safe.
    pub(crate) async fn open_uni(&self) -> Result<SendStream, OpenError> {
        match self {
            Self::Iroh(conn) => conn.open_uni().await,
            Self::Sim(conn) => conn.open_uni(),
        }
        .map_err(OpenError::Lost)
    }

    /// Accepts the next bidirectional stream. Cancel safe.
    pub(crate) async fn accept_bi(&self) -> Result<(SendStream, RecvStream), CloseReason> {
        match self {
            Self::Iroh(conn) => conn.accept_bi().await,
            Self::Sim(conn) => conn.accept_bi().await,
        }
    }

    /// Accepts the next unidirectional stream. Cancel safe.
    pub(crate) async fn accept_uni(&self) -> Result<RecvStream, CloseReason> {
        match self {
            Self::Iroh(conn) => conn.accept_uni().await,
            Self::Sim(conn) => conn.accept_uni().await,
        }
    }

    /// Sets the peer's flow-control limits.
    pub(crate) fn allow(&self, allowance: FlowLimits) {
        match self {
            Self::Iroh(conn) => conn.allow(allowance),
            // Simulated peers run our own code and observe the same quotas.
            Self::Sim(_) => {}
        }
    }

    /// The smoothed round-trip time of the path in use, if there is one.
    pub(crate) fn rtt(&self) -> Option<Duration> {
        match self {
            Self::Iroh(conn) => conn.rtt(),
            Self::Sim(conn) => Some(conn.rtt()),
        }
    }

    /// The address of this node to which the peer sends. `None` if this node has dialled, or there
    /// is a path through a relay.
    pub(super) fn accepted_at(&self) -> Option<IpAddr> {
        match self {
            Self::Iroh(conn) => conn.accepted_at(),
            Self::Sim(_) => None,
        }
    }

    /// The peer's address on the path in use, unless that leads through a relay.
    pub(super) fn direct_address(&self) -> Option<SocketAddr> {
        match self {
            Self::Iroh(conn) => conn.direct_address(),
            Self::Sim(_) => None,
        }
    }

    /// Closes immediately. Unsent and unread data is lost on both sides.
    pub(crate) fn close(&self, reason: CloseReason) {
        match self {
            Self::Iroh(conn) => conn.close(reason),
            Self::Sim(conn) => conn.close(reason),
        }
    }

    /// Waits until either side closes the connection. Cancel safe.
    pub(crate) async fn closed(&self) -> CloseReason {
        match self {
            Self::Iroh(conn) => conn.closed().await,
            Self::Sim(conn) => conn.closed().await,
        }
    }

    /// Waits until the peer has acknowledged this side's close, or has closed the connection
    /// itself. Never completes if the peer is gone. Cancel safe.
    pub(crate) async fn close_acknowledged(&self) {
        match self {
            Self::Iroh(conn) => conn.close_acknowledged().await,
            // The close is in flight, and nothing sent later can overtake it.
            Self::Sim(_) => {}
        }
    }

    pub(crate) fn is_closed(&self) -> bool {
        match self {
            Self::Iroh(conn) => conn.is_closed(),
            Self::Sim(conn) => conn.is_closed(),
        }
    }
}
