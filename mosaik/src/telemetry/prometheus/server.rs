//! Serves `/metrics`, `/healthz` and `/readyz` over HTTP/1.1, with limits against slow, numerous or
//! hostile clients.

use std::{convert::Infallible, sync::Arc, time::Duration};

use http_body_util::Full;
use hyper::{
    Method, Request, Response, StatusCode,
    body::Incoming,
    header::{ALLOW, CONTENT_TYPE},
    service::service_fn,
};
use tokio::{
    net::TcpListener,
    time::{MissedTickBehavior, interval, timeout},
};

use super::{EXPOSITION, ExporterSocket, recorders};
use crate::system::{
    http::{self, HttpStream},
    tasks::Tasks,
};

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

const TEXT: &str = "text/plain; charset=utf-8";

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

/// Serves clients for ever.
pub(super) async fn run(
    listener: &TcpListener,
    shared: &Arc<ExporterSocket>,
    tasks: &Tasks,
    limits: ExporterLimits,
) {
    let upkeep = async {
        let mut ticks = interval(UPKEEP_INTERVAL);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        loop {
            ticks.tick().await;
            recorders::upkeep();
        }
    };

    let serve = |stream| {
        let shared = shared.clone();
        async move {
            let _ = timeout(limits.client_timeout, serve_client(stream, &shared, limits)).await;
        }
    };
    let accept = http::accept_loop(
        listener,
        tasks,
        "telemetry.client",
        "a metrics client",
        limits.clients,
        serve,
    );

    tokio::join!(accept, upkeep);
}

async fn serve_client(stream: HttpStream, shared: &ExporterSocket, limits: ExporterLimits) {
    let service =
        service_fn(|request| async { Ok::<_, Infallible>(respond(request, shared).await) });
    let served = http::connection(limits.head_timeout, MAX_HEAD_BYTES)
        .max_headers(MAX_HEADERS)
        .serve_connection(stream, service)
        .await;
    if let Err(error) = served {
        tracing::debug!(%error, "cannot respond to a metrics client");
    }
}

async fn respond(
    request: Request<Incoming>,
    shared: &ExporterSocket,
) -> Response<Full<bytes::Bytes>> {
    let is_read = matches!(*request.method(), Method::GET | Method::HEAD);
    let (status, content_type, body) = match request.uri().path() {
        "/metrics" | "/healthz" | "/readyz" if !is_read => {
            (StatusCode::METHOD_NOT_ALLOWED, TEXT, "only GET and HEAD\n".to_owned())
        }
        "/metrics" => (StatusCode::OK, EXPOSITION, recorders::render()),
        "/healthz" => (StatusCode::OK, TEXT, "alive\n".to_owned()),
        "/readyz" => match shared.unready().await {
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
