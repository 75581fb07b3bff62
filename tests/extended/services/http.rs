//! Errors as responses, and the HTTP server.

use std::{net::SocketAddr, sync::Arc};

use axum::{
    Router,
    body::to_bytes,
    extract::{ConnectInfo, FromRequestParts},
    http::Request,
    response::IntoResponse,
    routing::get,
};
use mosaik::{
    Network,
    collections::{Error, TxError},
    functions::CallError,
    groups::Connect,
    network::CloseReason,
    web::{self, IdempotencyKey, LastEventId},
};
use mosaik_tests::{eventually, http_get, secs};
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::{TcpListener, TcpStream},
    sync::Barrier,
    task::spawn_blocking,
};

use super::{Journal, journals, key, pass};

/// Checks the problem document, and returns the status.
async fn status(error: impl IntoResponse) -> u16 {
    let (head, body) = error.into_response().into_parts();
    assert_eq!(head.headers["content-type"], "application/problem+json");
    assert_eq!(head.headers.contains_key("retry-after"), head.status == 503);
    let body: serde_json::Value =
        serde_json::from_slice(&to_bytes(body, 300).await.unwrap()).unwrap();
    assert_eq!(body["status"], head.status.as_u16());
    assert!(!body.to_string().contains("on purpose"), "{body}");
    head.status.as_u16()
}

#[mosaik::network_test(sim, seed = 1)]
async fn status_says_whether_a_command_was_applied(nodes: [Network; 4]) {
    let client = Journal::client(&nodes[3], key());
    assert_eq!(status(client.write(1).await.unwrap_err()).await, 503);
    assert_eq!(status(client.lines().await.unwrap_err()).await, 503);
    let members = journals(&nodes).await;
    client.online().await;
    assert_eq!(status(client.write(u64::MAX).await.unwrap_err()).await, 500);
    (0..3).for_each(|member| nodes.cut(member, 3));
    assert_eq!(status(client.write(2).await.unwrap_err()).await, 504);
    pass(1).await;
    assert_eq!(members[0].lines().await.unwrap(), [2]);
}

#[tokio::test]
async fn errors_of_collections_and_calls_hide_their_text() {
    let secret = "on purpose";
    assert_eq!(status(Error::Outdated((), secret.into())).await, 503);
    assert_eq!(status(Error::Timeout(secret)).await, 504);
    assert_eq!(status(Error::Full(secret, Default::default())).await, 507);
    assert_eq!(status(TxError::Aborted(secret.into())).await, 409);
    assert_eq!(status(TxError::TooLarge { size: 2, limit: 1 }).await, 413);
    assert_eq!(status(CallError::Application(secret)).await, 502);
    assert_eq!(status(CallError::<()>::Transport(secret.into())).await, 502);
    assert_eq!(status(TxError::Timeout).await, 502);
    for (reason, expected) in [
        (CloseReason::HandlerBusy, 503),
        (CloseReason::CallNotAllowed, 500),
        (CloseReason::NotAllowed, 502),
    ] {
        assert_eq!(status(CallError::<()>::Rejected(reason.into())).await, expected);
    }
}

#[tokio::test]
async fn header_overrides_the_event_id_in_the_url() {
    for (header, expected) in [(None, "1-1"), (Some("2-2"), "2-2"), (Some("none"), "")] {
        let mut parts = Request::get("/?room=7&last-event-id=1-1").body(()).unwrap().into_parts().0;
        if let Some(id) = header {
            parts.headers.insert("last-event-id", id.parse().unwrap());
        }
        let last = LastEventId::from_request_parts(&mut parts, &()).await.unwrap();
        assert_eq!(last.0, expected.parse().ok());
    }
}

async fn fetch(address: SocketAddr, path: &'static str) -> (u16, String) {
    spawn_blocking(move || http_get(address, path).unwrap()).await.unwrap()
}

#[mosaik::network_test]
async fn drain_waits_for_requests_but_not_for_stalled_browsers(nodes: [Network; 1]) {
    let barrier = Arc::new(Barrier::new(2));
    let steps = barrier.clone();
    let slow = async move |peer: ConnectInfo<SocketAddr>, _: Option<IdempotencyKey>| {
        steps.wait().await;
        steps.wait().await;
        peer.ip().to_string()
    };
    let endless = async || {
        let events = futures::stream::pending::<std::io::Result<String>>();
        ([("content-type", "text/event-stream")], axum::body::Body::from_stream(events))
    };
    let routes = Router::new().route("/slow", get(slow)).route("/endless", get(endless));
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap();
    let served = tokio::spawn(web::serve(&nodes[0], listener, routes));
    let mut stalled = Vec::new();
    for request in ["GET /endless HTTP/1.1\r\n\r\n", "GET /sl"] {
        let mut stream = TcpStream::connect(address).await.unwrap();
        stream.write_all(request.as_bytes()).await.unwrap();
        stalled.push(stream);
    }
    stalled[0].read_u8().await.unwrap();
    let response = tokio::spawn(fetch(address, "/slow"));
    barrier.wait().await;

    let drained = tokio::spawn(nodes[0].drain());
    for mut stream in stalled {
        let _ = stream.read_to_end(&mut Vec::new()).await;
    }
    eventually(secs(5), "the listener is closed", || {
        std::net::TcpStream::connect(address).is_err()
    })
    .await;
    assert!(!drained.is_finished() && !served.is_finished());
    barrier.wait().await;
    assert_eq!(response.await.unwrap(), (200, "127.0.0.1".into()));
    served.await.unwrap();
    drained.await.unwrap();
}

#[mosaik::network_test]
async fn mounted_routes_report_readiness_and_metrics(nodes: [Network; 1]) {
    let loading = nodes[0].readiness().hold("on purpose");
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap();
    let routes = web::health_routes(&nodes[0]).merge(web::metrics_route());
    tokio::spawn(web::serve(&nodes[0], listener, routes));
    assert_eq!(fetch(address, "/healthz").await.0, 200);
    assert_eq!(fetch(address, "/readyz").await, (503, "not ready\n".into()));
    drop(loading);
    nodes[0].readiness().wait().await.unwrap();
    assert_eq!(fetch(address, "/readyz").await.0, 200);
    let mut scrapes = tokio::time::interval(secs(1) / 4);
    while !fetch(address, "/metrics").await.1.contains("# HELP mosaik_network_ready") {
        scrapes.tick().await;
    }
}

#[tokio::test]
async fn body_that_stops_arriving_fails() {
    let node = mosaik_tests::lone(&mosaik_tests::unique_name()).build().await.unwrap();
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let mut client = TcpStream::connect(listener.local_addr().unwrap()).await.unwrap();
    let upload = async |body: axum::body::Body| {
        tokio::time::pause();
        let read = tokio::time::timeout(secs(100), to_bytes(body, 100)).await;
        tokio::time::resume();
        read.unwrap().unwrap_err().to_string()
    };
    tokio::spawn(web::serve(&node, listener, Router::new().fallback(upload)));
    client.write_all(b"POST / HTTP/1.0\r\nContent-Length: 99\r\n\r\n{").await.unwrap();
    let mut response = String::new();
    client.read_to_string(&mut response).await.unwrap();
    assert!(response.ends_with("deadline has elapsed"), "{response}");
}

#[test]
fn shutdown_delay_makes_the_node_unready_before_it_drains() {
    mosaik::testing::simulate(1, async |simulation| {
        let delay = std::time::Duration::from_secs(5);
        let node = simulation.builder().with_shutdown_delay(delay).build().await.unwrap();
        node.readiness().wait().await.unwrap();
        let server = node.drain_guard();

        let signalled_at = tokio::time::Instant::now();
        assert!(tokio::time::timeout(delay / 5, node.drain()).await.is_err());
        assert_eq!(node.readiness().reasons(), ["the node is leaving"]);

        server.started().await;
        assert_eq!(signalled_at.elapsed().as_secs(), 5);
    });
}
