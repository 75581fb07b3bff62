//! Serves a router for as long as its node runs.

use std::{
    io,
    net::SocketAddr,
    pin::pin,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use axum::{
    BoxError, Router,
    body::{Body, HttpBody},
    extract::ConnectInfo,
    http::{Request, StatusCode, header::CONTENT_TYPE},
    routing::get,
};
use futures::{FutureExt, stream};
use http_body_util::{BodyExt, StreamBody};
use hyper::{
    body::Incoming,
    service::{Service, service_fn},
};
use hyper_util::service::TowerToHyperService;
use socket2::{SockRef, TcpKeepalive};
use tokio::{
    net::{TcpListener, TcpStream},
    sync::{OwnedSemaphorePermit, Semaphore, TryAcquireError},
    time::timeout,
};
use tokio_util::task::TaskTracker;

use super::{Problem, events::EVENT_STREAM};
use crate::{
    lifecycle::DrainGuard,
    network::Network,
    system::http::{self, HttpStream},
    telemetry::{EXPOSITION, ExporterGuard},
};

/// The time for which a connection may lack a whole request head, or the next part of a body. It exceeds
/// the minute for which proxies reuse an idle connection.
const HEAD_TIMEOUT: Duration = Duration::from_secs(75);
/// The largest request head, and the buffer for a slow HTTP client.
const BUFFER_BYTES: usize = 64 * 1024;
/// The most open connections. Further ones are closed.
const MAX_CONNECTIONS: usize = 65_536;
/// The time that a drain gives a connection which has no request, or an event stream.
const CLOSING: Duration = Duration::from_millis(250);
const TOO_MANY_STREAMS: &str = "too many event streams and WebSockets are open; add API nodes, or raise the hard limit on open files";

/// Serves HTTP/1.1 until the node [drains](Network::drain). It then closes the listener, ends the event
/// streams, and returns when the other requests are finished. The node's groups work until then.
///
/// It raises the process's limit on open files as far as it may. Connections get three quarters of that
/// limit, so that they cannot keep the node from its own files. Handlers can extract
/// `ConnectInfo<SocketAddr>`.
///
/// ```
/// use axum::{Router, routing::get};
/// use mosaik::web;
/// use tokio::net::TcpListener;
///
/// # async fn example(network: mosaik::Network) -> anyhow::Result<()> {
/// let routes = Router::new().route("/", get(async || "hello")).merge(web::health_routes(&network));
///
/// let listener = TcpListener::bind("127.0.0.1:8080").await?;
/// web::serve(&network, listener, routes).await;
/// # Ok(())
/// # }
/// ```
pub fn serve(
    network: &Network,
    listener: TcpListener,
    routes: Router,
) -> impl Future<Output = ()> + Send + 'static + use<> {
    serve_at_most(network, listener, routes, MAX_CONNECTIONS.min(raise_file_limit() / 4 * 3))
}

fn serve_at_most(
    network: &Network,
    listener: TcpListener,
    routes: Router,
    limit: usize,
) -> impl Future<Output = ()> + Send + 'static + use<> {
    let drain = network.drain_guard();
    let tasks = network.tasks().clone().in_zone(!network.zones().is_empty());
    async move {
        if let Ok(address) = listener.local_addr() {
            tracing::info!("HTTP is served at http://{address}");
        }

        // Otherwise axum builds the handlers' services for each request.
        let routes = routes.with_state(());
        let open = TaskTracker::new();
        // Event streams and WebSockets never end, and must leave connections for probes and other requests.
        let streams = Arc::new(Semaphore::new(limit / 10 * 9));
        let serve = |stream| {
            open.track_future(serve_client(stream, routes.clone(), streams.clone(), drain.clone()))
        };

        tokio::select! {
            () = http::accept_loop(&listener, &tasks, "web.client", "an HTTP client", limit, serve) => {}
            _ = tasks.until_cancelled(drain.started()) => {}
        }

        drop(listener);
        open.close();
        open.wait().await;
    }
}

async fn serve_client(
    stream: HttpStream,
    routes: Router,
    streams: Arc<Semaphore>,
    drain: DrainGuard,
) {
    // This fails only if the connection is closed already.
    let Ok(address) = configure(&stream.inner().socket) else { return };

    let routes = TowerToHyperService::new(routes);
    let is_awaited = AtomicBool::new(false);
    let stream_permit = stream.inner().permit.clone();
    let service = service_fn(|mut request: Request<Incoming>| {
        is_awaited.store(true, Ordering::Relaxed);
        request.extensions_mut().insert(ConnectInfo(address));
        routes.call(request.map(with_timeout)).map(|Ok(response)| {
            let ends = response
                .headers()
                .get(CONTENT_TYPE)
                .is_none_or(|media_type| media_type != EVENT_STREAM)
                && response.status() != StatusCode::SWITCHING_PROTOCOLS;
            is_awaited.store(ends, Ordering::Relaxed);

            // An error closes the connection. Unlike after an error status, a browser then tries again.
            let permit = if ends { None } else { Some(acquire_stream(&streams)?) };
            *stream_permit.lock() = permit;
            Ok::<_, TryAcquireError>(response)
        })
    });

    let mut settings = http::connection(HEAD_TIMEOUT, BUFFER_BYTES);
    let mut connection =
        pin!(settings.keep_alive(true).serve_connection(stream, service).with_upgrades());
    let served = tokio::select! {
        biased;
        served = &mut connection => served,
        () = drain.started() => {
            connection.as_mut().graceful_shutdown();
            loop {
                match timeout(CLOSING, &mut connection).await {
                    Ok(served) => break served,
                    Err(_) if is_awaited.load(Ordering::Relaxed) => {}
                    Err(_) => return,
                }
            }
        }
    };

    if let Err(error) = served {
        tracing::debug!(%error, "cannot respond to an HTTP client");
    }
}

/// Takes the permit for an event stream or a WebSocket, and logs if none is left.
fn acquire_stream(streams: &Arc<Semaphore>) -> Result<OwnedSemaphorePermit, TryAcquireError> {
    streams.clone().try_acquire_owned().inspect_err(|_| {
        Problem::new(StatusCode::SERVICE_UNAVAILABLE, "").with_cause(TOO_MANY_STREAMS).report();
    })
}

/// Makes a body fail if its client stops sending it.
fn with_timeout(body: Incoming) -> Body {
    if body.is_end_stream() {
        return Body::empty();
    }
    let frames = stream::try_unfold(body, |mut body| async {
        let frame = timeout(HEAD_TIMEOUT, body.frame()).await?.transpose()?;
        Ok::<_, BoxError>(frame.map(|frame| (frame, body)))
    });
    Body::new(StreamBody::new(frames))
}

/// Lets the system close a connection whose client has vanished or stopped reading. Returns its address.
fn configure(stream: &TcpStream) -> io::Result<SocketAddr> {
    let socket = SockRef::from(stream);
    socket.set_tcp_keepalive(&TcpKeepalive::new().with_time(HEAD_TIMEOUT))?;
    #[cfg(target_os = "linux")]
    socket.set_tcp_user_timeout(Some(HEAD_TIMEOUT))?;
    stream.set_nodelay(true)?;
    stream.peer_addr()
}

/// Returns the new limit. The usual one, 1,024, is too low for event streams.
fn raise_file_limit() -> usize {
    #[cfg(unix)]
    {
        use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
        let Rlimit { maximum, .. } = getrlimit(Resource::Nofile);
        // The old limit stays if the system refuses this one.
        let _ = setrlimit(Resource::Nofile, Rlimit { current: maximum, maximum });
        if let Some(Ok(limit)) = getrlimit(Resource::Nofile).current.map(usize::try_from) {
            return limit;
        }
    }
    usize::MAX
}

/// Returns the routes `/healthz` and `/readyz`, to merge into yours.
///
/// `/readyz` has status 503 while the node is not [ready](crate::network::Readiness). It gives no reasons,
/// because they name your groups; `mosaik status` shows them.
pub fn health_routes<S: Clone + Send + Sync + 'static>(network: &Network) -> Router<S> {
    let readiness = network.readiness().clone();
    let ready = move || async move {
        if readiness.probe().await.is_empty() {
            (StatusCode::OK, "ready\n")
        } else {
            (StatusCode::SERVICE_UNAVAILABLE, "not ready\n")
        }
    };
    Router::new().route("/healthz", get("alive\n")).route("/readyz", get(ready))
}

/// Returns the route `/metrics`, with the [metrics](crate::guide::metrics) of this process from now on.
/// They name your groups and streams, so keep the route from the public.
pub fn metrics_route<S: Clone + Send + Sync + 'static>() -> Router<S> {
    let exporter = Arc::new(ExporterGuard::begin());
    let render = move || async move { ([(CONTENT_TYPE, EXPOSITION)], exporter.render()) };
    Router::new().route("/metrics", get(render))
}

#[cfg(test)]
mod tests {
    use tokio::{
        io::{AsyncReadExt, AsyncWriteExt},
        sync::mpsc,
    };

    use super::*;

    /// Returns the connection if the request gets a response.
    async fn request(address: SocketAddr, path: &str) -> Option<TcpStream> {
        let mut socket = TcpStream::connect(address).await.unwrap();
        let head =
            format!("GET {path} HTTP/1.1\r\nconnection: upgrade\r\nupgrade: websocket\r\n\r\n");
        socket.write_all(head.as_bytes()).await.ok()?;
        socket.read_u8().await.ok().map(|_| socket)
    }

    #[tokio::test]
    async fn upgraded_connections_count_and_leave_some_for_probes() {
        let (sender, mut upgrades) = mpsc::unbounded_channel();
        let upgrade = async move |request: Request<Body>| {
            sender.send(hyper::upgrade::on(request)).unwrap();
            StatusCode::SWITCHING_PROTOCOLS
        };
        let network = Network::builder("web.upgrades").offline().build().await.unwrap();
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        let routes = health_routes(&network).route("/socket", get(upgrade));
        tokio::spawn(serve_at_most(&network, listener, routes, 10));

        let mut open = Vec::new();
        for _ in 0..9 {
            let client = request(address, "/socket").await.unwrap();
            open.push((client, upgrades.recv().await.unwrap().await.unwrap()));
        }
        assert!(request(address, "/socket").await.is_none());
        let _last = request(address, "/healthz").await.unwrap();
        assert!(request(address, "/healthz").await.is_none());

        open.pop();
        assert!(request(address, "/socket").await.is_some());
    }
}
