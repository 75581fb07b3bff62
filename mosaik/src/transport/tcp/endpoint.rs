//! Listens for side lanes, and dials them.

use std::{
    future::poll_fn,
    io,
    net::SocketAddr,
    sync::Arc,
    task::{Context, Poll},
    time::Duration,
};

use iroh::SecretKey;
use socket2::{Domain, Socket, Type};
use tokio::{
    io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader},
    net::{TcpListener, TcpStream},
};
use tokio_rustls::{TlsAcceptor, TlsConnector, rustls::pki_types::ServerName};

use super::{
    TcpConnection,
    connection::TcpContext,
    socket::LaneSocket,
    tls::{TlsIdentity, peer_of},
};
use crate::{
    id::PeerId,
    system::tasks::Tasks,
    transport::{
        connection::{LaneKind, SideLaneKind},
        hello::ConnectionTag,
        meter::TransportCounters,
    },
    util::sync::Mutex,
};

/// The connections that the kernel keeps until the node accepts them.
const BACKLOG: i32 = 1024;
/// The most bytes of one system call that reads. Rustls alone would read 4 KiB at a time.
const READ_BYTES: usize = 128 * 1024;

#[derive(derive_more::Debug)]
#[debug("TcpEndpoint")]
pub(in crate::transport) struct TcpEndpoint {
    /// Empty once the node has closed.
    listeners: Mutex<Vec<TcpListener>>,
    identity: TlsIdentity,
    acceptor: TlsAcceptor,
    context: TcpContext,
}

impl TcpEndpoint {
    pub(in crate::transport) fn bind(
        addresses: &[SocketAddr],
        secret_key: &SecretKey,
        idle_timeout: Duration,
        counts: Arc<TransportCounters>,
        tasks: Tasks,
    ) -> io::Result<Self> {
        let listen = |address: &SocketAddr| {
            listen(*address).map_err(|error| {
                let text = format!("{address} for TCP lanes: {error}");
                io::Error::new(error.kind(), text)
            })
        };
        let listeners = addresses.iter().map(listen).collect::<io::Result<_>>()?;

        let identity = TlsIdentity::new(secret_key).map_err(io::Error::other)?;
        let acceptor = Arc::new(identity.server().map_err(io::Error::other)?).into();
        let context = TcpContext { idle_timeout, counts, tasks };
        Ok(Self { listeners: Mutex::new(listeners), identity, acceptor, context })
    }

    #[cfg(test)]
    pub(in crate::transport) fn address(&self) -> SocketAddr {
        self.listeners.lock()[0].local_addr().unwrap()
    }

    /// Frees the ports.
    pub(in crate::transport) fn close(&self) {
        self.listeners.lock().clear();
    }

    /// Waits for a connection, and for ever once the endpoint is closed. Cancel safe.
    pub(in crate::transport) async fn accept(&self) -> io::Result<(TcpStream, SocketAddr)> {
        poll_fn(|cx| self.poll_accept(cx)).await
    }

    fn poll_accept(&self, cx: &mut Context<'_>) -> Poll<io::Result<(TcpStream, SocketAddr)>> {
        let listeners = self.listeners.lock();
        let mut polled = listeners.iter().map(|listener| listener.poll_accept(cx));
        polled.find(Poll::is_ready).unwrap_or(Poll::Pending)
    }

    /// Completes the TLS handshake, and reads the token. The caller applies the timeout.
    pub(in crate::transport) async fn handshake(
        &self,
        socket: TcpStream,
    ) -> io::Result<TcpHandshake> {
        let mut socket = self.acceptor.accept(buffered(socket)?).await?;
        let mut token = ConnectionTag::default();
        socket.read_exact(&mut token).await?;
        // With the dialler's first record at hand, a lane opens here at once, and whenever it opens there.
        socket.fill_buf().await?;

        let (_, session) = socket.get_ref();
        let peer = session.peer_certificates().and_then(|keys| peer_of(keys.first()?));
        let lane = session.alpn_protocol().and_then(LaneKind::from_alpn);
        let (Some(peer), Some(LaneKind::Side(side))) = (peer, lane) else {
            return Err(io::ErrorKind::InvalidData.into());
        };

        let context = self.context.clone();
        Ok(TcpHandshake { peer, side, token, socket: LaneSocket::tcp(socket.into()), context })
    }

    /// Dials a lane and shows the token. The caller applies the timeout.
    pub(in crate::transport) async fn connect(
        &self,
        address: SocketAddr,
        peer: PeerId,
        side: SideLaneKind,
        token: ConnectionTag,
    ) -> io::Result<TcpConnection> {
        let socket = self.connect_socket(address, peer, side, token).await?;
        TcpConnection::dial(socket, token, self.context.clone()).await
    }

    /// The first step of [`Self::connect`], which also begins the resumption of an open lane.
    pub(in crate::transport) async fn connect_socket(
        &self,
        address: SocketAddr,
        peer: PeerId,
        side: SideLaneKind,
        token: ConnectionTag,
    ) -> io::Result<LaneSocket> {
        let config = self.identity.client(peer, side).map_err(io::Error::other)?;
        let socket = buffered(TcpStream::connect(address).await?)?;

        let name = ServerName::from(address.ip());
        let mut socket = TlsConnector::from(Arc::new(config)).connect(name, socket).await?;
        socket.write_all(&token).await?;
        Ok(LaneSocket::tcp(socket.into()))
    }
}

/// An incoming connection whose dialler has proved its key, and sent a token.
pub(in crate::transport) struct TcpHandshake {
    pub(in crate::transport) peer: PeerId,
    pub(in crate::transport) side: SideLaneKind,
    pub(in crate::transport) token: ConnectionTag,
    pub(in crate::transport) socket: LaneSocket,
    context: TcpContext,
}

impl TcpHandshake {
    /// Begins QMux, which confirms the token to the dialler. The caller applies the timeout.
    pub(in crate::transport) async fn confirm(self) -> io::Result<TcpConnection> {
        TcpConnection::accept(self.socket, self.token, self.context).await
    }
}

fn listen(address: SocketAddr) -> io::Result<TcpListener> {
    let socket = Socket::new(Domain::for_address(address), Type::STREAM, None)?;
    if address.is_ipv6() {
        socket.set_only_v6(true)?;
    }
    // A restarted node must not wait for its old connections. On Windows, the option would share the port.
    socket.set_reuse_address(cfg!(unix))?;

    socket.set_nonblocking(true)?;
    socket.bind(&address.into())?;
    socket.listen(BACKLOG)?;
    TcpListener::from_std(socket.into())
}

fn buffered(socket: TcpStream) -> io::Result<BufReader<TcpStream>> {
    socket.set_nodelay(true)?;
    Ok(BufReader::with_capacity(READ_BYTES, socket))
}
