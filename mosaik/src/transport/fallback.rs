//! Chooses between TCP and QUIC for a side lane, and moves an open TCP lane between the two.
//!
//! A lane whose first dial over TCP fails is a plain connection of QUIC. One that loses its TCP socket
//! later keeps its streams: the dialler resumes it over a stream of QUIC, and tries TCP again from there.

use std::{convert::Infallible, future::pending, io, time::Duration};

use tokio::time::{Instant, sleep, timeout};

use super::{
    Capability, Transport,
    close::CloseReason,
    connection::SideLaneKind,
    hello::{ConnectionTag, LaneSignal},
    link::Link,
    side::{OPEN_TIMEOUT, dial_with_token},
    tcp::{LaneCarrier, LaneSocket, REPORT_AFTER, SocketStatus, TcpConnection, TcpReport},
};
use crate::util::backoff::Backoff;

/// Timeout for a dial over TCP, beside [`ROUND_TRIPS`]. After it QUIC is dialled.
const TCP_TIMEOUT: Duration = Duration::from_millis(700);
/// Timeout for bytes that the peer has reported as sent, beside [`ROUND_TRIPS`]. TCP's first retransmission
/// fits into it.
const SILENCE_TIMEOUT: Duration = Duration::from_millis(350);
/// A dial takes one round trip each for TCP, TLS and the token.
const ROUND_TRIPS: u32 = 3;
/// The longest pause of a lane that moves to QUIC, beside its round trips.
pub(super) const FALLBACK_TIME: Duration = Duration::from_secs(1);
// A part of a record may arrive in the first `SILENCE_TIMEOUT`, so detection takes two at most.
const _: () = assert!(
    TCP_TIMEOUT.as_millis() < FALLBACK_TIME.as_millis()
        && REPORT_AFTER.as_millis() + 2 * SILENCE_TIMEOUT.as_millis() < FALLBACK_TIME.as_millis()
);

/// The pauses before the dials over TCP of a lane that has moved to QUIC. They grow, because a path that
/// lets only handshakes through stalls the lane each time.
const TCP_PAUSES: Backoff = Backoff::new(Duration::from_secs(2), Duration::from_secs(300));
/// A TCP socket that lasts this long resets the pauses.
const STABLE_AFTER: Duration = Duration::from_secs(60);
/// The pause after a dial or a socket of QUIC has failed.
const QUIC_PAUSE: Duration = Duration::from_millis(100);

/// The result of [`dial_tcp`].
pub(super) enum TcpDial {
    Open(TcpConnection),
    /// TCP was not tried, so the token is unspent.
    Skipped,
    /// The token is given up, and the peer has been asked for another.
    Failed,
}

/// Dials a lane over TCP, if both nodes have the setting and the peer is reached directly.
pub(super) async fn dial_tcp(
    transport: &Transport,
    link: &Link,
    side: SideLaneKind,
    token: ConnectionTag,
) -> TcpDial {
    let failure = &link.0.side(side).tcp_failure;
    let is_wanted = link.supports(Capability::TcpLanes) && failure.get().is_none();
    let endpoint = transport.0.tcp.as_ref().filter(|_| is_wanted);
    let (Some(endpoint), Some(address)) = (endpoint, link.0.connection.direct_address()) else {
        return TcpDial::Skipped;
    };

    let dial = endpoint.connect(address, link.peer(), side, token);
    match in_time(with_round_trips(TCP_TIMEOUT, link), dial).await {
        Ok(connection) => {
            transport.0.counts.opened();
            return TcpDial::Open(connection);
        }
        Err(error) => record_fallback(transport, link, failure.get_or_init(|| error.to_string())),
    }

    // The peer may have opened its end, and then ignores a request. Signals fail only once the link is closed.
    let _ = link.signal(LaneSignal::TcpClosed { token }).await;
    let _ = link.signal(LaneSignal::requesting(side)).await;
    TcpDial::Failed
}

/// Keeps an open TCP lane supplied with reports and with a socket.
pub(super) async fn supervise(
    transport: &Transport,
    link: &Link,
    side: SideLaneKind,
    lane: &TcpConnection,
) -> Infallible {
    let is_dialler = link.0.dialled.is_some();
    if is_dialler {
        // A signal fails only once the link is closed, and the lane with it.
        let _ = link.signal(LaneSignal::TcpOpened { side, token: lane.token() }).await;
    }

    let dialler = SocketDialler { transport, link, side, lane };
    tokio::select! {
        never = send_reports(link, lane) => never,
        never = send_losses(link, lane) => never,
        never = dialler.run(), if is_dialler => never,
    }
}

async fn send_reports(link: &Link, lane: &TcpConnection) -> Infallible {
    loop {
        let report = lane.socket().progress.next_report().await;
        let _ = link.signal(LaneSignal::TcpReport { token: lane.token(), report }).await;
    }
}

/// Only one end may notice that a TCP socket is lost. In QUIC, both do.
async fn send_losses(link: &Link, lane: &TcpConnection) -> Infallible {
    let mut status = lane.socket().status();
    status.mark_changed();

    while status.changed().await.is_ok() {
        if *status.borrow_and_update() == SocketStatus::Lost(LaneCarrier::Tcp) {
            // The other lane has the same port, and would add its own pause at its next use.
            let cause = lane.socket().failure(LaneCarrier::Tcp).unwrap_or_default();
            link.tcp_lanes().for_each(|lane| lane.socket().drop_tcp(&cause));
            let _ = link.signal(LaneSignal::TcpLost { token: lane.token() }).await;
        }
    }
    pending().await
}

/// Dials the sockets of a TCP lane after its first.
struct SocketDialler<'a> {
    transport: &'a Transport,
    link: &'a Link,
    side: SideLaneKind,
    lane: &'a TcpConnection,
}

impl SocketDialler<'_> {
    async fn run(&self) -> Infallible {
        let mut status = self.lane.socket().status();
        let mut pauses = TCP_PAUSES;

        loop {
            let (current, since) = (*status.borrow_and_update(), Instant::now());
            match current {
                SocketStatus::Open(LaneCarrier::Tcp) => {
                    let _ = status.changed().await;
                    if since.elapsed() >= STABLE_AFTER {
                        pauses.reset();
                    }
                }
                SocketStatus::Lost(LaneCarrier::Tcp) => {
                    self.resume_over_quic().await;
                    let cause = self.lane.socket().failure(LaneCarrier::Tcp).unwrap_or_default();
                    record_fallback(self.transport, self.link, &cause);
                }
                SocketStatus::Open(LaneCarrier::Quic) => tokio::select! {
                    _ = status.changed() => {}
                    socket = self.redial_tcp(&mut pauses) => self.resume_over_tcp(socket).await,
                },
                SocketStatus::Lost(LaneCarrier::Quic) => {
                    sleep(QUIC_PAUSE).await;
                    self.resume_over_quic().await;
                }
            }
        }
    }

    /// Tries until it succeeds. The lane ends by its idle timeout otherwise.
    async fn resume_over_quic(&self) {
        let Some(address) = &self.link.0.dialled else { return };
        let attempt = async || {
            let dial =
                dial_with_token(self.transport, address.clone(), self.side, self.lane.token());
            let (connection, send, recv) = dial.await?;
            self.lane.socket().resume(LaneSocket::quic(connection, send, recv)).await
        };

        while let Err(error) = in_time(OPEN_TIMEOUT, attempt()).await {
            self.lane.socket().record_failure(LaneCarrier::Quic, error);
            sleep(QUIC_PAUSE).await;
        }
    }

    /// Dials after each pause, until the peer responds. The lane goes on over QUIC meanwhile.
    async fn redial_tcp(&self, pauses: &mut Backoff) -> LaneSocket {
        let Self { transport, link, side, lane } = *self;
        let Some(endpoint) = &transport.0.tcp else { return pending().await };

        loop {
            sleep(pauses.pause()).await;
            let Some(address) = link.0.connection.direct_address() else { continue };

            let dial = endpoint.connect_socket(address, link.peer(), side, lane.token());
            match in_time(with_round_trips(TCP_TIMEOUT, link), dial).await {
                Ok(socket) => {
                    transport.0.counts.opened();
                    return socket;
                }
                Err(error) => lane.socket().record_failure(LaneCarrier::Tcp, error),
            }
        }
    }

    async fn resume_over_tcp(&self, socket: LaneSocket) {
        let limit = with_round_trips(SILENCE_TIMEOUT, self.link);
        match in_time(limit, self.lane.socket().resume(socket)).await {
            Ok(()) => tracing::info!(peer = %self.link.peer().fmt_short(), "a lane uses TCP again"),
            Err(error) => self.lane.socket().record_failure(LaneCarrier::Tcp, error),
        }
    }
}

impl Link {
    /// Returns the reason why a lane that this node has dialled uses QUIC in place of TCP.
    pub(crate) fn tcp_fallback(&self) -> Option<String> {
        self.0.dialled.as_ref()?;

        let at_first_dial = |side| self.0.side(side).tcp_failure.get().cloned();
        let later = || self.tcp_lanes().find_map(|lane| lane.socket().failure(LaneCarrier::Tcp));
        SideLaneKind::ALL.into_iter().find_map(at_first_dial).or_else(later)
    }
}

/// Handles [`LaneSignal::TcpReport`].
pub(super) fn on_report(link: &Link, token: ConnectionTag, report: TcpReport) {
    if let Some(lane) = link.tcp_lane_of(token) {
        lane.socket().acknowledge(report.received);
        lane.socket().progress.expect(report.sent, with_round_trips(SILENCE_TIMEOUT, link));
    }
}

/// Handles [`LaneSignal::TcpLost`].
pub(super) async fn on_lost(link: &Link, token: ConnectionTag) {
    match link.tcp_lane_of(token) {
        Some(lane) => lane.socket().drop_tcp("the peer has lost the connection"),
        // The acceptor has opened a lane whose dial had timed out, and would wait for a socket.
        None if link.0.dialled.is_some() => _ = link.signal(LaneSignal::TcpClosed { token }).await,
        None => {}
    }
}

/// Handles [`LaneSignal::TcpClosed`].
pub(super) fn on_closed(link: &Link, token: ConnectionTag) {
    link.0.tokens.revoke(&token);
    if let Some(lane) = link.tcp_lane_of(token) {
        lane.close(CloseReason::Timeout);
    }
}

async fn in_time<T>(limit: Duration, step: impl Future<Output = io::Result<T>>) -> io::Result<T> {
    timeout(limit, step).await.unwrap_or_else(|_| Err(io::Error::other("no response")))
}

fn with_round_trips(time: Duration, link: &Link) -> Duration {
    time + link.rtt().unwrap_or_default() * ROUND_TRIPS
}

fn record_fallback(transport: &Transport, link: &Link, cause: &str) {
    transport.0.counts.tcp_fell_back();

    let peer = link.peer().fmt_short();
    let address = link.0.connection.direct_address().map(tracing::field::display);
    tracing::warn!(%peer, address, cause, "a peer is not reached over TCP, so a lane uses QUIC; open that port for TCP too, or drop --tcp-lanes");
}
