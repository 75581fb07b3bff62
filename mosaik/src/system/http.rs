//! The accept loop and the connection settings of the HTTP servers.

use std::{sync::Arc, time::Duration};

use hyper::server::conn::http1;
use hyper_util::rt::{TokioIo, TokioTimer};
use tokio::{
    net::{TcpListener, TcpStream},
    sync::Semaphore,
    time::{Instant, sleep},
};

use super::tasks::Tasks;

/// The pause after a failed accept, for example with too many open files.
const ACCEPT_PAUSE: Duration = Duration::from_millis(100);
/// The shortest time between two warnings about clients that were not accepted.
const WARNING_INTERVAL: Duration = Duration::from_secs(60);

pub(crate) type HttpStream = TokioIo<TcpStream>;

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
            Ok((stream, _)) => {
                let Ok(slot) = slots.clone().try_acquire_owned() else {
                    warn("too many connections are open");
                    continue;
                };
                let serving = serve(TokioIo::new(stream));
                tasks.spawn(task, async move {
                    serving.await;
                    drop(slot);
                });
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
