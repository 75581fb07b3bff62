//! Serves `/metrics`, `/healthz` and `/readyz` over HTTP/1.1, with limits against slow, numerous or
//! hostile clients.

use std::{convert::Infallible, sync::Arc, time::Duration};

use http_body_util::Full;
use hyper::{
    Method, Request, Response, StatusCode,
    body::Incoming,
    header::{ALLOW, CONTENT_TYPE},
    server::conn::http1,
    service::service_fn,
};
use hyper_util::rt::{TokioIo, TokioTimer};
use tokio::{
    net::{TcpListener, TcpStream},
    sync::Semaphore,
    time::{MissedTickBehavior, interval, sleep, timeout},
};

use super::{ExporterSocket, recorders};
use crate::system::tasks::Tasks;

/// The maximum number of concurrent clients. Further ones are disconnected.
const MAX_CLIENTS: usize = 32;
/// The timeout for sending the request head. A slower client is disconnected.
const HEAD_TIMEOUT: Duration = Duration::from_secs(5);
/// The timeout for the whole exchange, including the response. A slower client is disconnected.
const CLIENT_TIMEOUT: Duration = Duration::from_secs(30);
/// The maximum size of a request head, in bytes. A client that sends more is disconnected.
const MAX_HEAD_BYTES: usize = 16 * 1024;
/// The maximum number of header fields. A request with more gets status 431.
const MAX_HEADERS: usize = 64;
/// The interval at which histograms are drained, even without scrapes.
const UPKEEP_INTERVAL: Duration = Duration::from_secs(5);
/// The pause after a failed accept, for example with too many open files.
const ACCEPT_PAUSE: Duration = Duration::from_millis(100);

const TEXT: &str = "text/plain; charset=utf-8";
const EXPOSITION: &str = "text/plain; version=0.0.4; charset=utf-8";

/// The limits on HTTP clients. Tests lower them.
#[derive(Clone, Copy, Debug)]
pub(super) struct ExporterLimits {
    pub(super) clients: usize,
    pub(super) head_timeout: Duration,
    pub(super) client_timeout: Duration,
}

impl Default for ExporterLimits {
    fn default() -> Self {
        Self { clients: MAX_CLIENTS, head_timeout: HEAD_TIMEOUT, client_timeout: CLIENT_TIMEOUT }
    }
}

/// Answers clients, each in a task of its own, for ever.
pub(super) async fn run(
    listener: &TcpListener,
    site: &Arc<ExporterSocket>,
    tasks: &Tasks,
    limits: ExporterLimits,
) {
    let slots = Arc::new(Semaphore::new(limits.clients));
    let mut upkeep = interval(UPKEEP_INTERVAL);
    upkeep.set_missed_tick_behavior(MissedTickBehavior::Delay);
    loop {
        let accepted = tokio::select! {
            accepted = listener.accept() => accepted,
            _ = upkeep.tick() => {
                recorders::upkeep();
                continue;
            }
        };
        match accepted {
            Ok((stream, _)) => {
                let Ok(slot) = slots.clone().try_acquire_owned() else { continue };
                let site = site.clone();
                tasks.spawn("telemetry.client", async move {
                    let _ = timeout(limits.client_timeout, answer(stream, &site, limits)).await;
                    drop(slot);
                });
            }
            Err(error) => {
                tracing::debug!(%error, "cannot accept a metrics client");
                sleep(ACCEPT_PAUSE).await;
            }
        }
    }
}

async fn answer(stream: TcpStream, site: &ExporterSocket, limits: ExporterLimits) {
    let service = service_fn(|request| async { Ok::<_, Infallible>(respond(request, site).await) });
    let served = http1::Builder::new()
        .timer(TokioTimer::new())
        .header_read_timeout(limits.head_timeout)
        .max_buf_size(MAX_HEAD_BYTES)
        .max_headers(MAX_HEADERS)
        .keep_alive(false)
        .serve_connection(TokioIo::new(stream), service)
        .await;
    if let Err(error) = served {
        tracing::debug!(%error, "cannot respond to a metrics client");
    }
}

async fn respond(
    request: Request<Incoming>,
    site: &ExporterSocket,
) -> Response<Full<bytes::Bytes>> {
    let is_read = matches!(*request.method(), Method::GET | Method::HEAD);
    let (status, content_type, body) = match request.uri().path() {
        "/metrics" | "/healthz" | "/readyz" if !is_read => {
            (StatusCode::METHOD_NOT_ALLOWED, TEXT, "only GET and HEAD\n".to_owned())
        }
        "/metrics" => (StatusCode::OK, EXPOSITION, recorders::render()),
        "/healthz" => (StatusCode::OK, TEXT, "alive\n".to_owned()),
        "/readyz" => match site.unready().await {
            reasons if reasons.is_empty() => (StatusCode::OK, TEXT, "ready\n".to_owned()),
            reasons => (StatusCode::SERVICE_UNAVAILABLE, TEXT, reasons),
        },
        _ => (StatusCode::NOT_FOUND, TEXT, "/metrics, /healthz, /readyz\n".to_owned()),
    };
    let mut response = Response::new(Full::from(body));
    *response.status_mut() = status;
    let headers = response.headers_mut();
    headers.insert(CONTENT_TYPE, hyper::header::HeaderValue::from_static(content_type));
    if status == StatusCode::METHOD_NOT_ALLOWED {
        headers.insert(ALLOW, hyper::header::HeaderValue::from_static("GET, HEAD"));
    }
    response
}
