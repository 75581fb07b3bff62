//! A session of QMux in the transport's own terms.
//!
//! Qmux cannot change its limits once a session has begun. So it gets limits that no peer reaches, and
//! this file closes the connection of a peer that is far beyond its [`FlowLimits`].

use std::{
    io,
    sync::{
        Arc,
        atomic::{AtomicU32, Ordering::Relaxed},
    },
    time::Duration,
};

use futures::FutureExt;
use qmux::{Error, Version};
use tokio::task::coop::unconstrained;
use web_transport_trait::Session;

use super::{
    TcpRecvStream, TcpSendStream,
    records::{MAX_RECORD_BYTES, RecordBudget, RecordTransport},
    resumable::ResumableSocket,
    socket::{LaneCarrier, LaneSocket},
};
use crate::{
    system::tasks::Tasks,
    transport::{
        close::CloseReason,
        connection::{FlowLimits, SIDE_WINDOW},
        hello::ConnectionTag,
        meter::TransportCounters,
        stream::{RecvHalf, RecvStream, SendHalf, SendStream},
    },
    util::fmt::shown,
};

/// The open streams that qmux allows: enough for the most calls in both directions. It keeps an entry for
/// each id that a peer skips.
const MAX_STREAMS: u64 = 1 << 17;
/// The unread bytes that qmux allows.
const MAX_DATA: u64 = 1 << 60;
/// A peer may exceed its limits by this factor, and by these streams and bytes. It cannot wait for the
/// limits as it would in QUIC, and the streams of cancelled requests arrive without a slot.
const TOLERANCE: u32 = 2;
const SPARE_STREAMS: u32 = 1024;
const SPARE_BYTES: u64 = 16 << 20;
/// The longest idle timeout, which qmux adds to instants.
const MAX_IDLE_TIMEOUT: Duration = Duration::from_secs(86_400);
/// A silent or blocked lane ends after this many idle timeouts of its link. So it has time to resume after
/// an outage that the link has survived.
const IDLE_TIMEOUTS: u32 = 2;

/// The settings and services that all connections of a node share.
#[derive(Clone, Debug)]
pub(super) struct TcpContext {
    pub(super) idle_timeout: Duration,
    pub(super) counts: Arc<TransportCounters>,
    pub(super) tasks: Tasks,
}

/// One connection. Clones share it; when the last clone and stream are gone it closes.
#[derive(Clone, derive_more::Debug)]
#[debug("TcpConnection")]
pub(in crate::transport) struct TcpConnection(Arc<TcpConnectionState>);

struct TcpConnectionState {
    session: qmux::Session,
    /// The token of the dial, which names the lane in signals and on later sockets.
    token: ConnectionTag,
    socket: Arc<ResumableSocket>,
    budget: Arc<RecordBudget>,
    /// The open streams that the peer has opened, and their limit.
    accepted: AtomicU32,
    max_accepted: AtomicU32,
    context: TcpContext,
}

impl TcpConnection {
    pub(super) async fn dial(
        socket: LaneSocket,
        token: ConnectionTag,
        context: TcpContext,
    ) -> io::Result<Self> {
        Self::begin(socket, token, context, qmux::Session::connect).await
    }

    pub(super) async fn accept(
        socket: LaneSocket,
        token: ConnectionTag,
        context: TcpContext,
    ) -> io::Result<Self> {
        Self::begin(socket, token, context, qmux::Session::accept).await
    }

    async fn begin<F: Future<Output = Result<qmux::Session, Error>>>(
        socket: LaneSocket,
        token: ConnectionTag,
        context: TcpContext,
        handshake: impl FnOnce(RecordTransport, qmux::Config) -> F,
    ) -> io::Result<Self> {
        let budget = Arc::new(RecordBudget::default());
        budget.limit.store(SPARE_BYTES, Relaxed);
        let idle_timeout = context.idle_timeout.min(MAX_IDLE_TIMEOUT) * IDLE_TIMEOUTS;
        let socket = Arc::new(ResumableSocket::new(socket, context.counts.clone()));
        let records = RecordTransport::new(socket.clone(), budget.clone(), idle_timeout);

        let session = handshake(records, config(idle_timeout)).await.map_err(io::Error::other)?;
        socket.set_resumable(true);

        let accepted = AtomicU32::new(0);
        let max_accepted = AtomicU32::new(SPARE_STREAMS);
        Ok(Self(Arc::new(TcpConnectionState {
            session,
            token,
            socket,
            budget,
            accepted,
            max_accepted,
            context,
        })))
    }

    pub(in crate::transport) async fn open_bi(
        &self,
    ) -> Result<(SendStream, RecvStream), CloseReason> {
        let (send, recv) = self.0.session.open_bi().await.map_err(reason_of)?;
        Ok((self.sending(send), self.receiving(recv, None)))
    }

    pub(in crate::transport) async fn open_uni(&self) -> Result<SendStream, CloseReason> {
        Ok(self.sending(self.0.session.open_uni().await.map_err(reason_of)?))
    }

    pub(in crate::transport) async fn accept_bi(
        &self,
    ) -> Result<(SendStream, RecvStream), CloseReason> {
        let (send, recv) =
            self.accept_only(self.0.session.accept_bi(), self.0.session.accept_uni()).await?;
        Ok((self.sending(send), self.receiving(recv, Some(self.count_accepted()?))))
    }

    pub(in crate::transport) async fn accept_uni(&self) -> Result<RecvStream, CloseReason> {
        let recv =
            self.accept_only(self.0.session.accept_uni(), self.0.session.accept_bi()).await?;
        Ok(self.receiving(recv, Some(self.count_accepted()?)))
    }

    /// A lane has streams of one kind only. Others would stay in qmux's queue.
    async fn accept_only<T, U>(
        &self,
        expected: impl Future<Output = Result<T, Error>>,
        other: impl Future<Output = Result<U, Error>>,
    ) -> Result<T, CloseReason> {
        tokio::select! {
            biased;
            accepted = expected => accepted.map_err(|error| {
                if is_violation(&error) { self.close_for_violation() } else { reason_of(error) }
            }),
            Ok(_) = other => Err(self.close_for_violation()),
        }
    }

    fn count_accepted(&self) -> Result<AcceptedStream, CloseReason> {
        let open = self.0.accepted.fetch_add(1, Relaxed);
        let stream = AcceptedStream(self.clone());
        if open.max(self.0.budget.count_stream()) >= self.0.max_accepted.load(Relaxed) {
            return Err(self.close_for_violation());
        }
        Ok(stream)
    }

    fn close_for_violation(&self) -> CloseReason {
        self.0.context.counts.refused(CloseReason::ProtocolViolation);
        self.close(CloseReason::ProtocolViolation);
        CloseReason::ProtocolViolation
    }

    fn sending(&self, send: qmux::SendStream) -> SendStream {
        SendStream::new(SendHalf::Tcp(Box::new(TcpSendStream::new(send, self.clone()))))
    }

    fn receiving(&self, recv: qmux::RecvStream, accepted: Option<AcceptedStream>) -> RecvStream {
        RecvStream::new(RecvHalf::Tcp(Box::new(TcpRecvStream::new(recv, self.clone(), accepted))))
    }

    /// Raises the peer's limits. They never fall, since it may have used them.
    pub(in crate::transport) fn allow(&self, limits: FlowLimits) {
        let streams = (limits.bi_streams + limits.uni_streams) * TOLERANCE + SPARE_STREAMS;
        self.0.max_accepted.fetch_max(streams, Relaxed);

        let bytes = limits.window_bytes.unwrap_or_default() * u64::from(TOLERANCE) + SPARE_BYTES;
        self.0.budget.limit.fetch_max(bytes, Relaxed);
    }

    pub(in crate::transport) fn close(&self, reason: CloseReason) {
        self.0.session.close(reason.code(), reason.name());
        self.0.socket.set_resumable(false);
    }

    /// Returns `None` while the connection is open.
    pub(in crate::transport) fn close_reason(&self) -> Option<CloseReason> {
        unconstrained(self.0.session.closed()).now_or_never().map(reason_of)
    }

    /// Describes why the connection has ended, and why it had no socket.
    pub(in crate::transport) fn describe_end(&self) -> String {
        let end = unconstrained(self.0.session.closed()).now_or_never();
        let failures = [("TCP", LaneCarrier::Tcp), ("QUIC", LaneCarrier::Quic)]
            .map(|(name, carrier)| Some(format!("{name}: {}", self.0.socket.failure(carrier)?)));

        let end = end.map(|error| shown(error.to_string()));
        Vec::from_iter(end.into_iter().chain(failures.into_iter().flatten())).join("; ")
    }

    pub(in crate::transport) fn token(&self) -> ConnectionTag {
        self.0.token
    }

    pub(in crate::transport) fn socket(&self) -> &ResumableSocket {
        &self.0.socket
    }

    pub(super) fn tasks(&self) -> &Tasks {
        &self.0.context.tasks
    }
}

/// Counts a stream of the peer as open.
pub(super) struct AcceptedStream(TcpConnection);

impl Drop for AcceptedStream {
    fn drop(&mut self) {
        self.0.0.accepted.fetch_sub(1, Relaxed);
    }
}

fn config(idle_timeout: Duration) -> qmux::Config {
    let mut config = qmux::Config::new(Version::QMux02);
    config.max_streams_bidi = MAX_STREAMS;
    config.max_streams_uni = MAX_STREAMS;
    config.max_data = MAX_DATA;

    config.max_stream_data_bidi_local = SIDE_WINDOW.into();
    config.max_stream_data_bidi_remote = SIDE_WINDOW.into();
    config.max_stream_data_uni = SIDE_WINDOW.into();
    config.max_record_size = MAX_RECORD_BYTES as u64;
    config.max_datagram_frame_size = 0;

    // The cast is safe: it is two days at most.
    config.max_idle_timeout = idle_timeout.as_millis() as u64;
    config.rtt_interval = Duration::ZERO;
    config.handshake_timeout = Duration::ZERO;
    config
}

pub(super) fn reason_of_code(code: u64) -> CloseReason {
    u32::try_from(code).map_or(CloseReason::UnexpectedClose, CloseReason::from_code)
}

/// Returns true if the peer's bytes have ended the connection.
fn is_violation(error: &Error) -> bool {
    use Error::{Closed, ConnectionClosed, ConnectionReset, IdleTimeout, Io};
    !matches!(
        error,
        ConnectionClosed { .. } | ConnectionReset { .. } | IdleTimeout | Closed | Io(_)
    )
}

pub(super) fn reason_of(error: Error) -> CloseReason {
    match error {
        Error::ConnectionClosed { code, .. } => reason_of_code(code.into_inner()),
        Error::IdleTimeout | Error::Closed | Error::Io(_) => CloseReason::TimedOut,
        fault => {
            tracing::debug!(%fault, "a connection failed in QMux");
            CloseReason::Failed
        }
    }
}
