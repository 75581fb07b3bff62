//! Serves the page and its feeds over HTTP/1.1.

use std::{convert::Infallible, future::ready, sync::Arc, time::Duration};

use bytes::Bytes;
use futures::{StreamExt, stream::BoxStream};
use http_body_util::{BodyExt, Full, StreamBody, combinators::UnsyncBoxBody};
use hyper::{
    Request, Response, StatusCode,
    body::{Frame, Incoming},
    header::{self, HeaderName, HeaderValue},
    service::service_fn,
};
use tokio::{net::TcpListener, sync::Notify, time::timeout};

use super::{
    assets,
    feeds::{ConsoleFeeds, KEEP_ALIVE},
    guard::{RequestGuard, RequestVerdict, parameter},
};
use crate::{
    id::UniqueId,
    system::{
        http::{self, HttpStream},
        tasks::Tasks,
    },
};

/// The most concurrent connections; a page has up to two while it is visible. Further ones are
/// closed.
const MAX_CLIENTS: usize = 128;
/// The timeout for sending the request head. A slower client is disconnected.
const HEAD_TIMEOUT: Duration = Duration::from_secs(5);
/// The largest request head, and the most bytes that wait for a client.
const MAX_BUFFER_BYTES: usize = 64 * 1024;

/// The page may load nothing from elsewhere, run no inline script, and be framed by no other page.
const POLICY: &str = "default-src 'none'; script-src 'self'; style-src 'self'; connect-src 'self'; \
    img-src 'self' data:; base-uri 'none'; form-action 'none'; frame-ancestors 'none'";

type ConsoleResponse = Response<UnsyncBoxBody<Bytes, Infallible>>;

pub(super) struct ConsoleSite {
    pub(super) guard: RequestGuard,
    pub(super) feeds: ConsoleFeeds,
}

/// Serves clients for ever.
pub(super) async fn run(listener: TcpListener, site: Arc<ConsoleSite>, tasks: Tasks) {
    let serve = |stream| serve_client(stream, site.clone());
    http::accept_loop(
        &listener,
        &tasks,
        "console.client",
        "a client of the console",
        MAX_CLIENTS,
        serve,
    )
    .await;
}

async fn serve_client(stream: HttpStream, site: Arc<ConsoleSite>) {
    let progress = Arc::new(Notify::new());
    let service = service_fn(|request| {
        let progress = progress.clone();
        let note = move |frame| {
            progress.notify_one();
            frame
        };
        ready(Ok::<_, Infallible>(site.respond(&request).map(|body| body.map_frame(note))))
    });

    // A feed has a frame at least every `KEEP_ALIVE`, but is polled only while its client reads.
    let stalled = async { while timeout(3 * KEEP_ALIVE, progress.notified()).await.is_ok() {} };
    let serving =
        http::connection(HEAD_TIMEOUT, MAX_BUFFER_BYTES).serve_connection(stream, service);
    tokio::select! {
        served = serving => if let Err(error) = served {
            tracing::debug!(%error, "a client of the console has gone");
        },
        () = stalled => tracing::debug!("a client of the console has stopped reading"),
    }
}

impl ConsoleSite {
    fn respond(&self, request: &Request<Incoming>) -> ConsoleResponse {
        let response = match self.guard.check(request) {
            RequestVerdict::Allowed => self.route(request),
            RequestVerdict::SignedIn(cookie) => {
                let redirect = with(text(StatusCode::SEE_OTHER, ""), header::LOCATION, "./");
                with(redirect, header::SET_COOKIE, &cookie)
            }
            RequestVerdict::UnknownHost => text(
                StatusCode::FORBIDDEN,
                "This host name is not known. Use the address, or allow it with --console-host.\n",
            ),
            RequestVerdict::CrossSite => {
                text(StatusCode::FORBIDDEN, "Other sites may not use the console.\n")
            }
            RequestVerdict::NoToken => {
                let advice =
                    "Open the address that the node has printed, with ?token= and its token.\n";
                with(text(StatusCode::UNAUTHORIZED, advice), header::WWW_AUTHENTICATE, "Bearer")
            }
            RequestVerdict::NotRead => {
                let refusal =
                    text(StatusCode::METHOD_NOT_ALLOWED, "The console changes nothing.\n");
                with(refusal, header::ALLOW, "GET, HEAD")
            }
        };

        let headers = [
            (header::CONTENT_SECURITY_POLICY, POLICY),
            (header::X_CONTENT_TYPE_OPTIONS, "nosniff"),
            (header::REFERRER_POLICY, "no-referrer"),
            // A proxy that compresses a feed holds its events back.
            (header::CACHE_CONTROL, "no-store, no-transform"),
        ];
        headers.into_iter().fold(response, |response, (name, value)| with(response, name, value))
    }

    fn route(&self, request: &Request<Incoming>) -> ConsoleResponse {
        let id = |name| parameter(request, name).map(UniqueId::from);
        match (request.uri().path(), id("stream"), id("group")) {
            ("/events", ..) => events(self.feeds.network()),
            ("/tap", Some(stream), _) => events(self.feeds.tap(stream)),
            ("/values", _, Some(group)) => events(self.feeds.values(group)),
            (path, ..) => match assets::find(path) {
                Some((kind, file)) => with(text(StatusCode::OK, file), header::CONTENT_TYPE, kind),
                None => text(StatusCode::NOT_FOUND, "There is no such page.\n"),
            },
        }
    }
}

fn with(mut response: ConsoleResponse, name: HeaderName, value: &str) -> ConsoleResponse {
    if let Ok(value) = HeaderValue::from_str(value) {
        response.headers_mut().insert(name, value);
    }
    response
}

fn text(status: StatusCode, body: &'static str) -> ConsoleResponse {
    let mut response = Response::new(Full::from(body).boxed_unsync());
    *response.status_mut() = status;
    with(response, header::CONTENT_TYPE, "text/plain; charset=utf-8")
}

fn events(feed: BoxStream<'static, Bytes>) -> ConsoleResponse {
    let body = StreamBody::new(feed.map(|event| Ok(Frame::data(event))));
    let response = Response::new(body.boxed_unsync());
    // Without it, nginx passes events on only when its buffer is full.
    let response = with(response, HeaderName::from_static("x-accel-buffering"), "no");
    with(response, header::CONTENT_TYPE, "text/event-stream")
}
