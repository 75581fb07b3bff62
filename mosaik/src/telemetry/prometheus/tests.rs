use std::{net::Ipv4Addr, time::Duration};

use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::TcpStream,
    time::timeout,
};

use super::*;

const LIMITS: ExporterLimits = ExporterLimits {
    clients: 2,
    head_timeout: Duration::from_millis(100),
    client_timeout: Duration::from_millis(400),
};

fn loopback() -> SocketAddr {
    (Ipv4Addr::LOCALHOST, 0).into()
}

fn ready() -> Readiness {
    let readiness = Readiness::starting();
    readiness.end_startup();
    readiness
}

fn open(address: SocketAddr) -> Exporter {
    Exporter::open(address, &NetworkId::random(), ready()).unwrap()
}

/// An exporter that is served within `limits`.
fn serve(tasks: &Tasks, limits: ExporterLimits) -> SocketAddr {
    let exporter = open(loopback());
    let (address, clients) = (exporter.shared.address, tasks.clone());
    tasks.spawn("test", async move {
        server::run(&exporter.listener, &exporter.shared, &clients, limits).await;
    });
    address
}

/// Sends `text` and reads to the end; returns an empty string if there is no response.
async fn send(address: SocketAddr, text: &str) -> String {
    let exchange = async {
        let mut stream = TcpStream::connect(address).await.unwrap();
        let _ = stream.write_all(text.as_bytes()).await;
        let mut response = Vec::new();
        // A disconnected client may see a reset.
        let _ = stream.read_to_end(&mut response).await;
        String::from_utf8(response).unwrap()
    };
    timeout(Duration::from_secs(10), exchange).await.expect("the exporter ends every connection")
}

async fn get(address: SocketAddr, path: &str) -> String {
    send(address, &format!("GET {path} HTTP/1.1\r\nHost: test\r\n\r\n")).await
}

#[tokio::test]
async fn only_the_three_paths_can_be_read() {
    let tasks = Tasks::new();
    let address = serve(&tasks, ExporterLimits::default());
    for (request, response) in [
        ("GET /metrics", "200 OK"),
        ("HEAD /metrics", "200 OK"),
        ("GET /healthz", "200 OK"),
        ("GET /readyz?verbose=1", "200 OK"),
        ("GET /", "404 Not Found"),
        ("GET /metrics/", "404 Not Found"),
        ("POST /metrics", "405 Method Not Allowed"),
        ("DELETE /healthz", "405 Method Not Allowed"),
    ] {
        let text = send(address, &format!("{request} HTTP/1.1\r\nHost: test\r\n\r\n")).await;
        assert!(text.starts_with(&format!("HTTP/1.1 {response}\r\n")), "{request}: {text}");
    }
    tasks.cancel();
    tasks.ended().await;
}

#[tokio::test]
async fn readyz_lists_the_reasons_of_each_network() {
    let (tasks, readiness) = (Tasks::new(), ready());
    let id = NetworkId::from_bytes([0xab; 32]);
    let address = open(loopback()).serve(&tasks);
    assert_eq!(Exporter::open(address, &id, readiness.clone()).unwrap().serve(&tasks), address);
    assert!(get(address, "/readyz").await.starts_with("HTTP/1.1 200"));
    let _guards = ["one", "two"].map(|reason| readiness.hold(reason));
    let held = get(address, "/readyz").await;
    assert!(held.starts_with("HTTP/1.1 503"), "{held}");
    assert!(held.ends_with("\r\n\r\nnetwork ababababab: one\nnetwork ababababab: two\n"), "{held}");
    assert!(get(address, "/healthz").await.starts_with("HTTP/1.1 200"));
    tasks.cancel();
    tasks.ended().await;
}

#[tokio::test]
async fn address_is_free_after_its_last_network() {
    let [first, second] = [Tasks::new(), Tasks::new()];
    let address = open(loopback()).serve(&first);
    open(address).serve(&second);
    first.cancel();
    first.ended().await;
    assert!(get(address, "/healthz").await.starts_with("HTTP/1.1 200"));
    second.cancel();
    second.ended().await;
    assert!(TcpStream::connect(address).await.is_err());
    drop(StdTcpListener::bind(address).unwrap());
}

#[tokio::test]
async fn port_of_another_process_is_an_error() {
    let other = StdTcpListener::bind(loopback()).unwrap();
    let address = other.local_addr().unwrap();
    let error = Exporter::open(address, &NetworkId::random(), ready());
    assert_eq!(error.unwrap_err().kind(), io::ErrorKind::AddrInUse);
    assert!(!SOCKETS.lock().contains_key(&address));
}

#[tokio::test]
async fn slow_clients_time_out_and_free_their_slots() {
    let tasks = Tasks::new();
    let address = serve(&tasks, LIMITS);
    let silent = [TcpStream::connect(address).await, TcpStream::connect(address).await];
    // Both slots are taken until the two time out; then requests are served again.
    let served = async {
        while !get(address, "/healthz").await.starts_with("HTTP/1.1 200") {
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    };
    timeout(Duration::from_secs(10), served).await.expect("a slot is free again");
    for stream in silent {
        let mut rest = Vec::new();
        let mut stream = stream.unwrap();
        let cut = timeout(Duration::from_secs(10), stream.read_to_end(&mut rest));
        // An end or a reset.
        let _ = cut.await.expect("a silent client is cut");
    }
    tasks.cancel();
    tasks.ended().await;
}

#[tokio::test]
async fn malformed_requests_are_refused() {
    let tasks = Tasks::new();
    let address = serve(&tasks, ExporterLimits::default());
    let field = format!("X: {}\r\n", "y".repeat(32 * 1024));
    let fields = "X: y\r\n".repeat(100);
    for text in [
        "garbage\r\n\r\n".to_owned(),
        format!("GET /metrics HTTP/1.1\r\n{field}\r\n"),
        format!("GET /metrics HTTP/1.1\r\n{fields}\r\n"),
        format!("GET /{} HTTP/1.1\r\n\r\n", "m".repeat(32 * 1024)),
    ] {
        let response = send(address, &text).await;
        assert!(!response.contains("200 OK"), "{response}");
    }
    assert!(get(address, "/healthz").await.starts_with("HTTP/1.1 200"));
    tasks.cancel();
    tasks.ended().await;
}
