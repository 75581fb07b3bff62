//! Chooses between TCP and QUIC for a side lane, and gives up a TCP connection that has fallen silent.

use std::time::Duration;

use tokio::time::{Instant, timeout};

use super::{
    Capability, Transport,
    close::CloseReason,
    connection::SideLaneKind,
    hello::{ConnectionTag, LaneSignal},
    link::Link,
    tcp::TcpConnection,
};

/// Timeout for a dial, unless [`REDIAL_TIMEOUT`] is longer on a slow path. After it QUIC is dialled.
const TCP_TIMEOUT: Duration = Duration::from_millis(800);
/// Timeout for bytes that the peer has reported as sent, beside [`ROUND_TRIPS`]. TCP's first retransmission
/// fits into it.
const SILENCE_TIMEOUT: Duration = Duration::from_millis(350);
/// Replaces [`TCP_TIMEOUT`] after a silence, which has used most of the second. Also beside [`ROUND_TRIPS`].
const REDIAL_TIMEOUT: Duration = Duration::from_millis(200);
/// A dial takes one round trip each for TCP, TLS and the token.
const ROUND_TRIPS: u32 = 3;
/// A second silence within this time means that the path lets only handshakes through.
const SILENCES_APART: Duration = Duration::from_secs(60);

/// The faults that a lane has had over TCP.
#[derive(Clone, Copy, Debug, Default)]
pub(super) enum TcpHistory {
    #[default]
    Clean,
    /// A connection fell silent or was reset at this time.
    Silent(Instant),
    /// The lane uses QUIC as long as the link lasts.
    Failed,
}

impl TcpHistory {
    /// Returns `None` if TCP is not to be dialled.
    fn dial_timeout(self, rtt: Duration, now: Instant) -> Option<Duration> {
        let shortest = REDIAL_TIMEOUT + rtt * ROUND_TRIPS;
        match self {
            Self::Silent(at) if now < at + SILENCES_APART => Some(shortest),
            Self::Clean | Self::Silent(_) => Some(shortest.max(TCP_TIMEOUT)),
            Self::Failed => None,
        }
    }

    fn after_silence(self, now: Instant) -> Self {
        match self {
            Self::Silent(at) if now < at + SILENCES_APART => Self::Failed,
            Self::Clean | Self::Silent(_) => Self::Silent(now),
            Self::Failed => Self::Failed,
        }
    }
}

/// The result of [`dial_tcp`].
pub(super) enum TcpDial {
    Open(TcpConnection),
    /// TCP was not tried, so the token is unspent.
    Skipped,
    /// The token may be spent, so the peer has been asked for one again.
    Failed,
}

/// Dials a lane over TCP, if both nodes have the setting and the peer is reached directly.
pub(super) async fn dial_tcp(
    transport: &Transport,
    link: &Link,
    side: SideLaneKind,
    token: ConnectionTag,
) -> TcpDial {
    let endpoint = transport.0.tcp.as_ref().filter(|_| link.supports(Capability::TcpLanes));
    let address = link.0.connection.direct_address();
    let history = &link.0.side(side).tcp_history;
    let limit = history.lock().dial_timeout(link.rtt().unwrap_or_default(), Instant::now());
    let (Some(endpoint), Some(address), Some(limit)) = (endpoint, address, limit) else {
        return TcpDial::Skipped;
    };

    let cause = match timeout(limit, endpoint.connect(address, link.peer(), side, token)).await {
        Ok(Ok(connection)) => {
            transport.0.counts.opened();
            return TcpDial::Open(connection);
        }
        Ok(Err(error)) => format!("{address}: {error}"),
        Err(_) => format!("{address} has not responded"),
    };
    *history.lock() = TcpHistory::Failed;
    log_fallback(link, &cause);

    // The peer may have opened its end, and then ignores a request. Signals fail only once the link is closed.
    let _ = link.signal(LaneSignal::TcpLost { token }).await;
    let _ = link.signal(LaneSignal::requesting(side)).await;
    TcpDial::Failed
}

/// Sends the reports of a connection to the peer. Returns once it is silent, and closed.
pub(super) async fn watch(link: &Link, connection: &TcpConnection) {
    let (token, progress) = (connection.token(), connection.progress());
    let report = async {
        loop {
            let bytes = progress.next_report().await;
            // It fails only once the link is closed, and the lane with it.
            let _ = link.signal(LaneSignal::TcpSent { token, bytes }).await;
        }
    };
    tokio::select! {
        () = progress.silent() => connection.close(CloseReason::Timeout),
        () = report => {}
    }
}

/// Handles the end of a connection that has fallen silent or was reset.
pub(super) async fn on_lost(link: &Link, side: SideLaneKind, token: ConnectionTag) {
    if link.0.dialled.is_some() {
        let mut history = link.0.side(side).tcp_history.lock();
        *history = history.after_silence(Instant::now());
        match *history {
            TcpHistory::Failed => log_fallback(link, "two connections were lost within a minute"),
            _ => tracing::debug!(peer = %link.peer().fmt_short(), "a TCP lane was lost"),
        }
    }

    // The peer may still have its end open, and ignores requests for the lane until that closes.
    let _ = link.signal(LaneSignal::TcpLost { token }).await;
}

/// Handles [`LaneSignal::TcpSent`].
pub(super) fn on_sent(link: &Link, token: ConnectionTag, bytes: u64) {
    if let Some(connection) = find(link, token) {
        let limit = SILENCE_TIMEOUT + link.rtt().unwrap_or_default() * ROUND_TRIPS;
        connection.progress().expect(bytes, limit);
    }
}

/// Handles [`LaneSignal::TcpLost`].
pub(super) fn on_lost_by_peer(link: &Link, token: ConnectionTag) {
    if let Some(connection) = find(link, token) {
        connection.close(CloseReason::Timeout);
    }
}

/// Returns the open connection that was dialled with this token.
fn find(link: &Link, token: ConnectionTag) -> Option<TcpConnection> {
    SideLaneKind::ALL.into_iter().find_map(|side| {
        let connection = link.0.side(side).connection()?.into_tcp()?;
        (connection.token() == token).then_some(connection)
    })
}

fn log_fallback(link: &Link, cause: &str) {
    let peer = link.peer().fmt_short();
    tracing::warn!(%peer, cause, "a peer is not reached over TCP, so a lane uses QUIC; open that port for TCP too");
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lane_is_dialled_again_after_one_silence_in_a_minute_but_not_after_two() {
        let (rtt, start) = (Duration::from_millis(10), Instant::now());
        let at = |seconds| start + Duration::from_secs(seconds);

        let once = TcpHistory::Clean.after_silence(start);
        assert_eq!(once.dial_timeout(rtt, start), Some(Duration::from_millis(230)));
        assert_eq!(once.dial_timeout(rtt, at(60)), Some(TCP_TIMEOUT));
        assert_eq!(once.dial_timeout(30 * rtt, at(60)), Some(Duration::from_millis(1100)));

        assert!(once.after_silence(at(60)).dial_timeout(rtt, at(60)).is_some());
        assert_eq!(once.after_silence(at(59)).dial_timeout(rtt, at(1000)), None);
    }
}
