//! A side lane of a link: opened on first use, and reopened after a failure.
//!
//! It is dialled by the side that dialled the control connection, with a token that the other
//! side gave out on the control connection: it opens one lane, and is bound to lane, peer
//! and connection.

use std::{io, sync::OnceLock, time::Duration};

use ::iroh::EndpointAddr;
use bytes::Bytes;
use futures::stream::{FuturesUnordered, StreamExt};
use tokio::{
    sync::watch,
    time::{Instant, sleep, timeout},
};

use super::{
    Capability, Transport,
    close::CloseReason,
    connection::{Connection, FlowLimits, LaneKind, SIDE_WINDOW, SideLaneKind, with_margin},
    error::OpenError,
    fallback::{self, TcpDial},
    hello::{ConnectionTag, LaneSignal},
    lane::LaneConnection,
    link::Link,
    session::serve_stream,
    slots::{CONTROL_SLOT, SideLaneStream, Slots},
    stream::{RecvStream, SendStream},
    tcp::TcpConnection,
};
use crate::util::sync::Mutex;

/// Timeout for opening the lane. After it the operation that needed the lane is retried.
pub(super) const OPEN_TIMEOUT: Duration = Duration::from_secs(5);
/// Timeout for a stream's slot header. After it the stream is refused with `Timeout` and counted.
const HEADER_TIMEOUT: Duration = Duration::from_secs(5);
/// The interval between repeated requests for the lane.
const REQUEST_INTERVAL: Duration = Duration::from_secs(1);
/// Streams that a peer may open beyond those that are expected, so that one that closes and one
/// that opens may overlap.
const SPARE_STREAMS: u32 = 16;
/// Stream windows for the streams that have no slot, which may also use the margin.
const SPARE_WINDOWS: u32 = 2;

/// The state of one side lane of a link.
#[derive(Debug)]
pub(super) struct SideLane {
    side: SideLaneKind,
    /// The lane, while there is one.
    lane: watch::Sender<Option<LaneConnection>>,
    /// The newest token that the peer has given us; at the acceptor, the newest that it has confirmed.
    offered: watch::Sender<Option<ConnectionTag>>,
    /// When this side last asked for the lane.
    requested_at: Mutex<Option<Instant>>,
    /// The reason why a first dial over TCP has failed. The lane then uses QUIC as long as the link lasts.
    pub(super) tcp_failure: OnceLock<String>,
    pub(super) slots: Slots,
}

impl SideLane {
    pub(super) fn new(side: SideLaneKind) -> Self {
        Self {
            side,
            lane: watch::Sender::default(),
            offered: watch::Sender::default(),
            requested_at: Mutex::default(),
            tcp_failure: OnceLock::new(),
            slots: Slots::new(),
        }
    }

    pub(super) fn connection(&self) -> Option<LaneConnection> {
        self.lane.borrow().clone().filter(|connection| !connection.is_closed())
    }

    /// Raises the peer's stream limit to cover the reserved slots, if the lane is open. Call it
    /// whenever their number reaches a power of two: the limit suffices until the next one.
    pub(super) fn allow_more(&self) {
        if let Some(connection) = self.connection() {
            self.allow(&connection);
        }
    }

    fn allow(&self, connection: &LaneConnection) {
        let reserved = self.slots.reserved().min(1 << 20);
        let expected = (reserved + 1).next_power_of_two();
        let streams = expected + SPARE_STREAMS;
        let (bi_streams, uni_streams) = match self.side {
            SideLaneKind::Bulk => (1, streams),
            SideLaneKind::Log => (streams, 0),
        };

        connection.allow(FlowLimits {
            bi_streams,
            uni_streams,
            // Each expected stream has a full window, so an unread one blocks no other. Streams
            // without a slot share the rest.
            window_bytes: Some(
                u64::from(with_margin(expected) + SPARE_WINDOWS) * u64::from(SIDE_WINDOW),
            ),
        });
    }

    fn open(&self, connection: &LaneConnection) {
        self.allow(connection);
        if let Some(old) = self.lane.send_replace(Some(connection.clone())) {
            old.close(CloseReason::Duplicate);
        }
        // Cover slots that were reserved before the lane was published.
        self.allow(connection);
    }

    pub(super) fn close(&self, reason: CloseReason) {
        if let Some(connection) = self.lane.send_replace(None) {
            connection.close(reason);
        }
    }

    /// Returns true, and records the time, if a request for the lane is due.
    fn is_request_due(&self) -> bool {
        let now = Instant::now();
        let mut requested_at = self.requested_at.lock();
        let is_time = requested_at.is_none_or(|last| now >= last + REQUEST_INTERVAL);
        if is_time {
            *requested_at = Some(now);
        }
        is_time
    }

    /// Accepts the peer's streams until the lane closes.
    async fn serve(&self, transport: &Transport, link: &Link, connection: LaneConnection) {
        self.open(&connection);
        if link.is_closed() {
            // The link has closed its lanes during this one's handshake.
            return self.close(link.closed().await);
        }
        let counts = &transport.0.counts;

        let mut headers = FuturesUnordered::new();
        let with_header = |mut arrival: SideLaneStream| async move {
            let header = timeout(HEADER_TIMEOUT, arrival.read_header()).await;
            (header, arrival)
        };
        loop {
            tokio::select! {
                accepted = SideLaneStream::next(self.side, &connection) => match accepted {
                    Ok(arrival) => headers.push(with_header(arrival)),
                    Err(_) => break,
                },
                Some((header, mut arrival)) = headers.next() => {
                    let violation = match header {
                        Ok(Some(CONTROL_SLOT)) if connection.is_tcp() => {
                            serve_as_control(transport, link, arrival);
                            continue;
                        }
                        Ok(Some(id)) => {
                            if let Err(reason) = self.slots.hand_over(id, arrival) {
                                counts.stream_refused(reason);
                            }
                            continue;
                        }
                        Ok(None) => CloseReason::ProtocolViolation,
                        Err(_) => CloseReason::Timeout,
                    };
                    arrival.refuse(violation);
                    counts.stream_refused(violation);
                }
            }
        }
    }
}

fn serve_as_control(transport: &Transport, link: &Link, stream: SideLaneStream) {
    let Some((send, recv)) = stream.into_halves() else {
        return transport.0.counts.stream_refused(CloseReason::ProtocolViolation);
    };

    let tasks = transport.0.tasks.for_peer(&link.peer());
    let (transport, link) = (transport.clone(), link.clone());
    tasks
        .begin("transport.stream", async move { serve_stream(&transport, link, send, recv).await });
}

impl Link {
    /// Returns true if TCP carries a side lane now.
    pub(crate) fn uses_tcp(&self) -> bool {
        self.tcp_lanes().any(|lane| lane.socket().uses_tcp())
    }

    /// Returns the open TCP lanes, whatever carries them now.
    pub(super) fn tcp_lanes(&self) -> impl Iterator<Item = TcpConnection> {
        SideLaneKind::ALL.into_iter().filter_map(|side| self.0.side(side).connection()?.into_tcp())
    }

    /// Returns the open TCP lane that was dialled with this token.
    pub(super) fn tcp_lane_of(&self, token: ConnectionTag) -> Option<TcpConnection> {
        self.tcp_lanes().find(|lane| lane.token() == token)
    }

    /// Returns the log lane if TCP carries it now. Asks for it if it might be, and does not wait.
    pub(super) fn tcp_log_lane(&self) -> Option<LaneConnection> {
        if !self.supports(Capability::TcpLanes) {
            return None;
        }

        let lane = self.0.side(SideLaneKind::Log);
        let connection = self.usable_lane(SideLaneKind::Log);
        if connection.is_none() && lane.is_request_due() {
            // If the queue is full, a later call asks again.
            let _ = self.0.signals.try_send(self.lane_signal(SideLaneKind::Log));
        }
        connection
            .filter(|lane| matches!(lane, LaneConnection::Tcp(tcp) if tcp.socket().uses_tcp()))
    }

    /// Returns the lane if this node may open streams on it.
    fn usable_lane(&self, side: SideLaneKind) -> Option<LaneConnection> {
        self.0.side(side).connection().filter(|lane| match lane {
            LaneConnection::Quic(_) => true,
            LaneConnection::Tcp(lane) => self.is_confirmed(side, lane),
        })
    }

    /// The acceptor waits for a signal, because the dialler may have given up a lane that has opened here.
    fn is_confirmed(&self, side: SideLaneKind, lane: &TcpConnection) -> bool {
        self.0.dialled.is_some() || *self.0.side(side).offered.borrow() == Some(lane.token())
    }

    /// Handles [`LaneSignal::TcpOpened`].
    pub(super) fn on_tcp_opened(&self, side: SideLaneKind, token: ConnectionTag) {
        let this = self.0.side(side);
        this.offered.send_replace(Some(token));
        this.lane.send_modify(|_| {});
    }

    /// Applies [`OPEN_TIMEOUT`] to the opening of a stream on a side lane.
    pub(super) async fn open_in_time<T>(
        &self,
        opening: impl Future<Output = Result<T, OpenError>>,
    ) -> Result<T, OpenError> {
        match timeout(OPEN_TIMEOUT, opening).await {
            Ok(opened) => opened,
            Err(_) => Err(OpenError::NoLane("it did not open in time".into())),
        }
    }

    /// The open lane; asks for one if there is none. Cancel safe.
    pub(super) async fn lane(&self, side: SideLaneKind) -> Result<LaneConnection, OpenError> {
        let this = self.0.side(side);
        let mut lane = this.lane.subscribe();
        loop {
            lane.mark_unchanged();
            if let Some(connection) = self.usable_lane(side) {
                return Ok(connection);
            }

            if this.is_request_due() {
                self.signal(self.lane_signal(side)).await?;
            }

            tokio::select! {
                // The sender lives in this link.
                _ = lane.changed() => {}
                // The requesting task may have been cancelled before it sent the signal.
                () = sleep(REQUEST_INTERVAL) => {}
                reason = self.closed() => return Err(OpenError::Lost(reason)),
            }
        }
    }

    /// Returns the signal that gets the lane dialled: the dialler's request, or the acceptor's token.
    fn lane_signal(&self, side: SideLaneKind) -> LaneSignal {
        match self.0.dialled {
            Some(_) => LaneSignal::requesting(side),
            None => LaneSignal::token(side, self.0.tokens.issue(side, &self.0)),
        }
    }

    /// Handles the peer's request for the lane. If the lane is open, does nothing: the peer will
    /// soon see it open or close.
    pub(super) async fn on_lane_request(&self, side: SideLaneKind) {
        if self.0.side(side).connection().is_none() {
            // It fails only once the session has ended.
            let _ = self.signal(self.lane_signal(side)).await;
        }
    }

    /// Stores a token from the peer, replacing any earlier one.
    pub(super) fn lane_granted(&self, side: SideLaneKind, token: ConnectionTag) {
        self.0.side(side).offered.send_replace(Some(token));
    }

    pub(super) async fn signal(&self, signal: LaneSignal) -> Result<(), OpenError> {
        let closed = |_| OpenError::Lost(CloseReason::UnexpectedClose);
        self.0.signals.send(signal).await.map_err(closed)
    }

    /// Dials and serves the lane whenever the peer grants it, one connection at a time. Never
    /// returns, and does nothing on the accepting side.
    pub(super) async fn dial_granted(&self, side: SideLaneKind, transport: &Transport) {
        let Some(addr) = self.0.dialled.clone() else { return std::future::pending().await };
        let mut offered = self.0.side(side).offered.subscribe();
        // If both sides have wanted the lane, its token comes twice.
        let mut spent = None;

        // The sender lives in this link.
        while offered.changed().await.is_ok() {
            let token = offered.borrow_and_update().filter(|token| Some(*token) != spent);
            let (Some(token), None) = (token, self.0.side(side).connection()) else { continue };

            // Boxed: most links never need all of their lanes.
            let dial = Box::pin(async {
                match fallback::dial_tcp(transport, self, side, token).await {
                    TcpDial::Open(connection) => Some(LaneConnection::Tcp(connection)),
                    TcpDial::Skipped => dial_quic(transport, addr.clone(), side, token).await,
                    TcpDial::Failed => {
                        spent = Some(token);
                        None
                    }
                }
            });
            if let Ok(Some(connection)) = timeout(OPEN_TIMEOUT, dial).await {
                spent = Some(token);
                Box::pin(self.serve_lane(side, transport, connection)).await;
            }
        }
    }

    /// Accepts the peer's streams on a lane until it closes.
    pub(super) async fn serve_lane(
        &self,
        side: SideLaneKind,
        transport: &Transport,
        lane: LaneConnection,
    ) {
        let this = self.0.side(side);
        match lane.clone().into_tcp() {
            None => this.serve(transport, self, lane).await,
            Some(tcp) => {
                tokio::select! {
                    biased;
                    () = this.serve(transport, self, lane) => {}
                    never = Box::pin(fallback::supervise(transport, self, side, &tcp)) => match never {},
                }
                self.on_tcp_lane_closed(side, &tcp).await;
            }
        }
        this.lane.send_if_modified(|lane| lane.take_if(|lane| lane.is_closed()).is_some());
    }

    async fn on_tcp_lane_closed(&self, side: SideLaneKind, lane: &TcpConnection) {
        let this = self.0.side(side);
        let is_lost =
            matches!(lane.close_reason(), Some(CloseReason::Timeout | CloseReason::TimedOut));
        if is_lost && self.is_confirmed(side, lane) {
            this.slots.fail_waiting();
            if !self.is_closed() {
                let (peer, cause) = (self.peer().fmt_short(), lane.describe_end());
                tracing::warn!(
                    %peer, cause,
                    "a TCP lane is lost, and its streams begin again on a new one; check the \
                     firewall and the peer's load"
                );
            }
        }

        // Without a socket, the peer would keep its end open, and ignore requests for the lane. The
        // signal fails only once the link is closed.
        let _ = self.signal(LaneSignal::TcpClosed { token: lane.token() }).await;
        this.requested_at.lock().take();
    }

    /// Lets the sockets of the TCP lanes fall silent, as a firewall would.
    #[cfg(test)]
    pub(crate) fn silence_tcp_lanes(&self) {
        self.tcp_lanes().for_each(|lane| lane.socket().silence());
    }

    /// Ends a lane as a fault would.
    #[cfg(test)]
    pub(super) fn break_lane(&self, side: SideLaneKind) {
        self.0.side(side).close(CloseReason::Failed);
    }

    #[cfg(test)]
    pub(crate) fn break_bulk_lane(&self) {
        self.break_lane(SideLaneKind::Bulk);
    }

    #[cfg(test)]
    pub(super) fn has_lane(&self, side: SideLaneKind) -> bool {
        self.0.side(side).connection().is_some()
    }
}

/// Dials a lane and shows the token. `None`: the lane could not be reached, or was refused.
async fn dial_quic(
    transport: &Transport,
    addr: EndpointAddr,
    side: SideLaneKind,
    token: ConnectionTag,
) -> Option<LaneConnection> {
    let dial = dial_with_token(transport, addr, side, token).await;
    let failed = |error: &io::Error| tracing::debug!(%error, "a lane was not opened");
    let (connection, mut send, mut recv) = dial.inspect_err(failed).ok()?;
    send.finish();

    // The acceptor finishes its half to confirm the token. No stream is opened before that.
    match recv.read_chunk().await {
        Ok(None) => Some(LaneConnection::Quic(connection)),
        _ => None,
    }
}

/// Dials a side lane over QUIC, and writes the token to its first stream.
pub(super) async fn dial_with_token(
    transport: &Transport,
    addr: EndpointAddr,
    side: SideLaneKind,
    token: ConnectionTag,
) -> io::Result<(Connection, SendStream, RecvStream)> {
    let connection = transport.dial_lane(addr, LaneKind::Side(side)).await;
    let connection = connection.map_err(io::Error::other)?;

    let (mut send, recv) = connection.open_bi().await.map_err(io::Error::other)?;
    let token = Bytes::copy_from_slice(&token);
    send.write_all_chunks(&mut [token]).await.map_err(io::Error::other)?;
    Ok((connection, send, recv))
}
