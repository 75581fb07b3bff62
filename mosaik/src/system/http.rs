//! The accept loop and the connection settings of the HTTP servers.

use std::{
    io::{self, IoSlice},
    pin::Pin,
    sync::Arc,
    task::{Context, Poll},
    time::Duration,
};

use hyper::server::conn::http1;
use hyper_util::rt::{TokioIo, TokioTimer};
use tokio::{
    io::{AsyncRead, AsyncWrite, ReadBuf},
    net::{TcpListener, TcpStream},
    sync::{OwnedSemaphorePermit, Semaphore},
    time::{Instant, sleep},
};

use super::tasks::Tasks;
#[cfg(feature = "axum")]
use crate::util::sync::Mutex;

/// The pause after a failed accept, for example with too many open files.
const ACCEPT_PAUSE: Duration = Duration::from_millis(100);
/// The shortest time between two warnings about clients that were not accepted.
const WARNING_INTERVAL: Duration = Duration::from_secs(60);

pub(crate) type HttpStream = TokioIo<CountedSocket>;

/// A connection with its permits. After an upgrade, as to a WebSocket, it outlasts the task that served it.
pub(crate) struct CountedSocket {
    pub(crate) socket: TcpStream,
    _slot: OwnedSemaphorePermit,
    /// For a further limit of the server.
    #[cfg(feature = "axum")]
    pub(crate) permit: Arc<Mutex<Option<OwnedSemaphorePermit>>>,
}

impl AsyncRead for CountedSocket {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        Pin::new(&mut self.socket).poll_read(cx, buffer)
    }
}

impl AsyncWrite for CountedSocket {
    fn poll_write(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.socket).poll_write(cx, bytes)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        parts: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.socket).poll_write_vectored(cx, parts)
    }

    fn is_write_vectored(&self) -> bool {
        self.socket.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.socket).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.socket).poll_shutdown(cx)
    }
}

/// Accepts clients for ever, and runs `serve` for each in a task named `task`. Clients beyond
/// `max_clients` are disconnected. `client` describes one in the log.
pub(crate) async fn accept_loop<F: Future<Output = ()> + Send + 'static>(
    listener: &TcpListener,
    tasks: &Tasks,
    task: &'static str,
    client: &str,
    max_clients: usize,
    serve: impl Fn(HttpStream) -> F,
) {
    let slots = Arc::new(Semaphore::new(max_clients));
    let mut next_warning = Instant::now();
    let mut warn = |reason: &str| {
        if next_warning <= Instant::now() {
            next_warning = Instant::now() + WARNING_INTERVAL;
            tracing::warn!(reason, max_clients, "cannot accept {client}");
        }
    };

    loop {
        match listener.accept().await {
            Ok((socket, _)) => {
                let Ok(slot) = slots.clone().try_acquire_owned() else {
                    warn(
                        "too many connections are open; close idle clients, or for `web::serve` \
                         add nodes or raise the hard limit on open files",
                    );
                    continue;
                };

                let socket = CountedSocket {
                    socket,
                    _slot: slot,
                    #[cfg(feature = "axum")]
                    permit: Arc::default(),
                };
                tasks.spawn(task, serve(TokioIo::new(socket)));
            }
            Err(error) => {
                warn(&error.to_string());
                sleep(ACCEPT_PAUSE).await;
            }
        }
    }
}

/// Returns the settings for a connection that serves one request, whose head must arrive within
/// `head_timeout` and fit into `buffer_bytes`.
pub(crate) fn connection(head_timeout: Duration, buffer_bytes: usize) -> http1::Builder {
    let mut builder = http1::Builder::new();
    builder
        .timer(TokioTimer::new())
        .header_read_timeout(head_timeout)
        .max_buf_size(buffer_bytes)
        .keep_alive(false);
    builder
}
