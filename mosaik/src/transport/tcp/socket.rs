//! One connection that carries the bytes of a TCP lane: TLS over TCP, or a stream of QUIC in its place.

use std::{
    collections::VecDeque,
    io::{self, IoSlice},
    pin::Pin,
    task::{Context, Poll, ready},
};

use bytes::{Buf, Bytes};
use tokio::{
    io::{AsyncBufRead, AsyncRead, AsyncWrite, BufReader, ReadBuf},
    net::TcpStream,
};
use tokio_rustls::TlsStream;

use crate::transport::{
    connection::{Connection, FlowLimits, SIDE_WINDOW},
    stream::{RecvStream, SendStream},
};

/// Records are written together up to this many bytes.
pub(super) const WRITE_BYTES: usize = 128 * 1024;
/// The most slices of one write.
const WRITE_SLICES: usize = 32;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::transport) enum LaneCarrier {
    Tcp,
    Quic,
}

pub(in crate::transport) trait SocketIo:
    AsyncBufRead + AsyncWrite + Send
{
}
impl<T: AsyncBufRead + AsyncWrite + Send> SocketIo for T {}

pub(in crate::transport) struct LaneSocket {
    pub(super) carrier: LaneCarrier,
    pub(in crate::transport) io: Pin<Box<dyn SocketIo>>,
}

impl LaneSocket {
    pub(super) fn tcp(mut socket: TlsStream<BufReader<TcpStream>>) -> Self {
        // With its default, rustls would split a batch of records into two system calls.
        let buffer_limit = Some(2 * WRITE_BYTES);
        match &mut socket {
            TlsStream::Client(socket) => socket.get_mut().1.set_buffer_limit(buffer_limit),
            TlsStream::Server(socket) => socket.get_mut().1.set_buffer_limit(buffer_limit),
        }
        Self { carrier: LaneCarrier::Tcp, io: Box::pin(socket) }
    }

    /// Takes the only stream of a connection, which closes with the socket.
    pub(in crate::transport) fn quic(
        connection: Connection,
        send: SendStream,
        recv: RecvStream,
    ) -> Self {
        let window_bytes = Some(2 * u64::from(SIDE_WINDOW));
        connection.allow(FlowLimits { window_bytes, ..FlowLimits::UNADMITTED });

        let (arrived, unsent) = (Bytes::new(), Bytes::new());
        let socket = QuicSocket { send, recv, arrived, unsent, _connection: connection };
        Self { carrier: LaneCarrier::Quic, io: Box::pin(socket) }
    }

    /// Writes the start of `queue`, which must have bytes, and returns their number.
    pub(super) fn poll_write(
        &mut self,
        cx: &mut Context<'_>,
        queue: &VecDeque<Bytes>,
    ) -> Poll<io::Result<usize>> {
        let mut slices = [IoSlice::new(&[]); WRITE_SLICES];
        for (slice, bytes) in slices.iter_mut().zip(queue) {
            *slice = IoSlice::new(bytes);
        }
        let slices = &slices[..queue.len().min(WRITE_SLICES)];

        Poll::Ready(match ready!(self.io.as_mut().poll_write_vectored(cx, slices))? {
            0 => Err(io::ErrorKind::WriteZero.into()),
            written => Ok(written),
        })
    }
}

struct QuicSocket {
    send: SendStream,
    recv: RecvStream,
    arrived: Bytes,
    /// The rest of the last write. QUIC takes all of it in the end, so no copy is held for a part alone.
    unsent: Bytes,
    _connection: Connection,
}

impl AsyncBufRead for QuicSocket {
    fn poll_fill_buf(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<&[u8]>> {
        let Self { recv, arrived, .. } = self.get_mut();
        if arrived.is_empty() {
            ready!(recv.poll_read_chunks(cx, std::slice::from_mut(arrived)))
                .map_err(io::Error::other)?;
        }
        Poll::Ready(Ok(arrived))
    }

    fn consume(mut self: Pin<&mut Self>, bytes: usize) {
        self.arrived.advance(bytes);
    }
}

impl AsyncRead for QuicSocket {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let arrived = ready!(self.as_mut().poll_fill_buf(cx))?;
        let taken = arrived.len().min(buf.remaining());
        buf.put_slice(&arrived[..taken]);
        self.consume(taken);
        Poll::Ready(Ok(()))
    }
}

impl AsyncWrite for QuicSocket {
    fn poll_write(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &[u8],
    ) -> Poll<io::Result<usize>> {
        self.poll_write_vectored(cx, &[IoSlice::new(buf)])
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        slices: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        ready!(self.as_mut().poll_flush(cx))?;
        self.unsent = Vec::from_iter(slices.iter().map(|slice| &**slice)).concat().into();
        Poll::Ready(Ok(self.unsent.len()))
    }

    fn poll_flush(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        let Self { send, unsent, .. } = self.get_mut();
        while !unsent.is_empty() {
            let mut rest = std::slice::from_mut(unsent);
            ready!(send.poll_write_chunks(cx, &mut rest)).map_err(io::Error::other)?;
            if rest.is_empty() {
                *unsent = Bytes::new();
            }
        }
        Poll::Ready(Ok(()))
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        ready!(self.as_mut().poll_flush(cx))?;
        self.send.finish();
        Poll::Ready(Ok(()))
    }
}
