//! iroh's connections and streams in the transport's own terms.

use std::{
    future::Future,
    net::{IpAddr, SocketAddr},
    pin::pin,
    task::{Context, Poll},
    time::Duration,
};

use bytes::Bytes;
use iroh::{
    TransportAddr,
    endpoint::{self, ConnectionError, LocalTransportAddr, ReadError, VarInt, WriteError},
};
use thiserror::Error;
use tokio::time::sleep;

use crate::{
    id::PeerId,
    transport::{
        close::CloseReason,
        connection::{Binding, FlowLimits, with_margin},
        error::StreamError,
        stream::{self, RecvHalf, SendHalf},
    },
};

/// The interval at which to poll for the peer's acknowledgement of a close.
const POLL_INTERVAL: Duration = Duration::from_millis(1);

/// The peer's TLS messages have broken the session that the connection's secrets are derived from.
#[derive(Debug, Error)]
#[error("the TLS session has no secrets to export")]
pub(super) struct NoSecrets;

#[derive(Clone, derive_more::Debug)]
pub(in crate::transport) struct IrohConnection {
    inner: endpoint::Connection,
    #[debug(skip)]
    secrets: Secrets,
}

/// The secrets exported from the TLS session. They are exported up front, because a peer can break
/// the session at any time after the handshake.
#[derive(Clone, Copy)]
struct Secrets {
    hello: [u8; 32],
    name: [u8; 32],
    group: [u8; 32],
}

impl Secrets {
    fn of(connection: &endpoint::Connection) -> Result<Self, NoSecrets> {
        Ok(Self {
            hello: export_secret(connection, Binding::Hello)?,
            name: export_secret(connection, Binding::Name)?,
            group: export_secret(connection, Binding::Group)?,
        })
    }
}

fn export_secret(
    connection: &endpoint::Connection,
    binding: Binding,
) -> Result<[u8; 32], NoSecrets> {
    let mut secret = [0; 32];
    let label = binding.label().as_bytes();
    connection.export_keying_material(&mut secret, label, b"").map_err(|_| NoSecrets)?;
    Ok(secret)
}

impl IrohConnection {
    /// Fails if the peer has broken the TLS session already.
    pub(super) fn new(inner: endpoint::Connection) -> Result<Self, NoSecrets> {
        let secrets = Secrets::of(&inner)?;
        Ok(Self { inner, secrets })
    }

    pub(in crate::transport) fn remote_id(&self) -> PeerId {
        self.inner.remote_id()
    }

    pub(in crate::transport) fn channel_binding(&self, binding: Binding) -> [u8; 32] {
        match binding {
            Binding::Hello => self.secrets.hello,
            Binding::Name => self.secrets.name,
            Binding::Group => self.secrets.group,
        }
    }

    pub(in crate::transport) async fn open_bi(
        &self,
    ) -> Result<(stream::SendStream, stream::RecvStream), CloseReason> {
        self.inner.open_bi().await.map(both).map_err(reason_of)
    }

    pub(in crate::transport) async fn open_uni(&self) -> Result<stream::SendStream, CloseReason> {
        self.inner.open_uni().await.map(sending).map_err(reason_of)
    }

    pub(in crate::transport) async fn accept_bi(
        &self,
    ) -> Result<(stream::SendStream, stream::RecvStream), CloseReason> {
        self.inner.accept_bi().await.map(both).map_err(reason_of)
    }

    pub(in crate::transport) async fn accept_uni(&self) -> Result<stream::RecvStream, CloseReason> {
        self.inner.accept_uni().await.map(receiving).map_err(reason_of)
    }

    pub(in crate::transport) fn allow(&self, allowance: FlowLimits) {
        self.inner.set_max_concurrent_bi_streams(with_margin(allowance.bi_streams).into());
        self.inner.set_max_concurrent_uni_streams(with_margin(allowance.uni_streams).into());
        self.inner.set_receive_window(receive_window(allowance));
    }

    pub(in crate::transport) fn rtt(&self) -> Option<Duration> {
        self.inner.paths().iter().find(|path| path.is_selected()).map(|path| path.rtt())
    }

    pub(in crate::transport) fn accepted_at(&self) -> Option<IpAddr> {
        if self.inner.side().is_client() {
            return None;
        }
        let paths = self.inner.paths();
        if paths.iter().any(|path| path.is_relay()) {
            return None;
        }

        let selected = paths.iter().find(endpoint::Path::is_selected)?;
        match selected.local_addr() {
            LocalTransportAddr::Ip(ip) => ip.map(|ip| ip.to_canonical()),
            _ => None,
        }
    }

    pub(in crate::transport) fn direct_address(&self) -> Option<SocketAddr> {
        match self.inner.paths().iter().find(endpoint::Path::is_selected)?.remote_addr() {
            TransportAddr::Ip(address) => Some(*address),
            _ => None,
        }
    }

    pub(in crate::transport) fn close(&self, reason: CloseReason) {
        // On a closed connection it would overwrite the reason that the peer gave.
        if self.is_closed() {
            return;
        }
        self.inner.close(VarInt::from_u32(reason.code()), reason.to_string().as_bytes());
    }

    pub(in crate::transport) async fn closed(&self) -> CloseReason {
        reason_of(self.inner.closed().await)
    }

    pub(in crate::transport) async fn close_acknowledged(&self) {
        // A peer responds to a close with its own close, which only the statistics reveal.
        while self.inner.stats().frame_rx.connection_close == 0 {
            sleep(POLL_INTERVAL).await;
        }
    }

    pub(in crate::transport) fn received_datagrams(&self) -> u64 {
        self.inner.stats().udp_rx.datagrams
    }

    pub(in crate::transport) fn is_closed(&self) -> bool {
        self.inner.close_reason().is_some()
    }
}

fn both(
    (send, recv): (endpoint::SendStream, endpoint::RecvStream),
) -> (stream::SendStream, stream::RecvStream) {
    (sending(send), receiving(recv))
}

fn sending(send: endpoint::SendStream) -> stream::SendStream {
    stream::SendStream::new(SendHalf::Iroh(IrohSendStream(send)))
}

fn receiving(recv: endpoint::RecvStream) -> stream::RecvStream {
    stream::RecvStream::new(RecvHalf::Iroh(IrohRecvStream(recv)))
}

#[derive(Debug)]
pub(in crate::transport) struct IrohSendStream(endpoint::SendStream);

impl IrohSendStream {
    pub(in crate::transport) fn poll_write_chunks(
        &mut self,
        cx: &mut Context<'_>,
        bufs: &mut &mut [Bytes],
    ) -> Poll<Result<usize, StreamError>> {
        // The future is cancel safe and registers the waker with the connection, not with itself.
        pin!(self.0.write_many_chunks(bufs)).poll(cx).map_err(write_error)
    }

    pub(in crate::transport) fn finish(&mut self) {
        // An error says only that the stream is closed already.
        let _ = self.0.finish();
    }

    pub(in crate::transport) fn reset(&mut self, reason: CloseReason) {
        let _ = self.0.reset(VarInt::from_u32(reason.code()));
    }
}

#[derive(Debug)]
pub(in crate::transport) struct IrohRecvStream(endpoint::RecvStream);

impl IrohRecvStream {
    pub(in crate::transport) fn poll_read_chunks(
        &mut self,
        cx: &mut Context<'_>,
        bufs: &mut [Bytes],
    ) -> Poll<Result<Option<usize>, StreamError>> {
        pin!(self.0.read_many_chunks(bufs)).poll(cx).map_err(read_error)
    }

    pub(in crate::transport) fn stop(&mut self, reason: CloseReason) {
        let _ = self.0.stop(VarInt::from_u32(reason.code()));
    }
}

fn write_error(error: WriteError) -> StreamError {
    match error {
        WriteError::Stopped(code) => StreamError::Stopped(reason_of_code(code)),
        WriteError::ConnectionLost(error) => StreamError::Lost(reason_of(error)),
        WriteError::ClosedStream | WriteError::ZeroRttRejected => StreamError::Closed,
    }
}

fn read_error(error: ReadError) -> StreamError {
    match error {
        ReadError::Reset(code) => StreamError::Reset(reason_of_code(code)),
        ReadError::ConnectionLost(error) => StreamError::Lost(reason_of(error)),
        ReadError::ClosedStream | ReadError::ZeroRttRejected => StreamError::Closed,
    }
}

fn reason_of_code(code: VarInt) -> CloseReason {
    u32::try_from(code.into_inner()).map_or(CloseReason::UnexpectedClose, CloseReason::from_code)
}

pub(super) fn reason_of(error: ConnectionError) -> CloseReason {
    match error {
        ConnectionError::ApplicationClosed(close) => reason_of_code(close.error_code),
        ConnectionError::TimedOut | ConnectionError::Reset => CloseReason::TimedOut,
        ConnectionError::LocallyClosed => CloseReason::Cancelled,
        fault => {
            tracing::debug!(%fault, "a connection failed in QUIC or TLS");
            CloseReason::Failed
        }
    }
}

/// Converts the limit on unread bytes for QUIC.
pub(super) fn receive_window(limits: FlowLimits) -> VarInt {
    limits.window_bytes.and_then(|bytes| VarInt::from_u64(bytes).ok()).unwrap_or(VarInt::MAX)
}
