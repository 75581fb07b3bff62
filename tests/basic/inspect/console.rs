//! The console's HTTP. `tests/console/` tests its page in a browser.

use std::{net::SocketAddr, process::Command};

use mosaik::{
    UniqueId,
    collections::Map,
    console::{Config, Console, ConsoleError},
    primitives::ShortFmtExt,
};
use mosaik_tests::{example, lone, nodes, secs, unique_name, within};
use tokio::{
    io::{AsyncBufReadExt, AsyncWriteExt, BufReader, Lines},
    net::TcpStream,
    runtime::Runtime,
};

use super::{Reading, only_group, reading};

const TOKEN: &str = "0123456789abcdef";

fn on_loopback() -> Config {
    Config::default().with_address(([127, 0, 0, 1], 0).into())
}

/// The lines of a response.
struct HttpResponse(Lines<BufReader<TcpStream>>);

impl HttpResponse {
    async fn to(address: SocketAddr, request: &str, headers: &str) -> Self {
        let mut stream = TcpStream::connect(address).await.unwrap();
        stream
            .write_all(format!("{request} HTTP/1.1\r\n{headers}\r\n\r\n").as_bytes())
            .await
            .unwrap();
        Self(BufReader::new(stream).lines())
    }

    async fn get(console: &Console, path: &str) -> Self {
        let url = console.url();
        let (_, token) = url.split_once("?token=").unwrap();
        let headers = format!("Host: localhost\r\nAuthorization: Bearer {token}");
        Self::to(console.address(), &format!("GET {path}"), &headers).await
    }

    /// Returns the next line that contains `text`.
    async fn until(&mut self, text: &str) -> String {
        loop {
            let line = within(secs(30), text, self.0.next_line()).await.unwrap();
            match line.unwrap_or_else(|| panic!("the response ended before `{text}`")) {
                line if line.contains(text) => return line,
                _ => {}
            }
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn console_shows_the_network_a_tap_and_a_collection() {
    let nodes = nodes::<2>().await;
    let console = Console::serve(&nodes[0], on_loopback()).unwrap();
    let mut page = HttpResponse::get(&console, "/").await;
    page.until("content-security-policy: default-src 'none'").await;
    let mut events = HttpResponse::get(&console, "/events").await;
    events.until(&format!(r#""id":"{}","is_local":false"#, nodes[1].local().id())).await;

    let (producer, _consumer) = (Reading::producer(&nodes[1]), Reading::consumer(&nodes[0]));
    events.until(r#""name":"inspect.readings""#).await;
    let mut tap =
        HttpResponse::get(&console, &format!("/tap?stream={}", producer.stream_id())).await;
    let mut clock = tokio::time::interval(secs(1) / 10);
    let tapped = tap.until(r#""text":"{\"sensor\":\"roof\",\"celsius\":21.5}""#);
    let sending = async {
        while producer.send(reading(21.5)).await.is_ok() {
            clock.tick().await;
        }
    };
    tokio::select! {
        _ = tapped => {}
        () = sending => panic!("the producer has ended"),
    }
    assert_eq!(producer.consumers().count(), 1);

    let map = Map::<String, u64>::new(&nodes[1], "inspect.scores");
    events.until(r#""name":"inspect.scores""#).await;
    let group = only_group(&nodes).await.id;
    // The values must come without any other feed.
    drop((events, tap));
    let mut values = HttpResponse::get(&console, &format!("/values?group={group}")).await;
    values.until(r#""len":0"#).await;
    within(secs(30), "the map", map.when().online()).await;
    map.insert("ann".into(), u64::MAX).await.unwrap();
    values.until(r#""entries":[["\"ann\"","18446744073709551615"]]"#).await;
    HttpResponse::get(&console, "/values?group=none").await.until("event: refused").await;

    let mut events = HttpResponse::get(&console, "/events").await;
    let [_here, there] = nodes;
    there.shutdown().await;
    events.until("left the network").await;
}

#[tokio::test]
async fn console_on_loopback_makes_a_token_and_has_it_in_its_url() {
    let [node] = nodes().await;
    let [console, other] = [(); 2].map(|()| Console::serve(&node, on_loopback()).unwrap());
    let sign_in = |console: &Console| format!("GET /?{}", console.url().split_once('?').unwrap().1);

    for (request, status) in [
        ("GET /", "401"),
        ("GET /events", "401"),
        ("GET /values?group=any", "401"),
        (&sign_in(&other), "401"),
        (&sign_in(&console), "303"),
    ] {
        let mut response = HttpResponse::to(console.address(), request, "Host: localhost").await;
        let line = response.until("HTTP/1.1").await;
        assert!(line.contains(status), "{request}: {line}");
    }

    let given = Console::serve(&node, on_loopback().with_token(TOKEN)).unwrap();
    assert!(!given.url().contains(TOKEN));
}

#[tokio::test]
async fn console_refuses_other_hosts_other_methods_and_missing_tokens() {
    let [node] = nodes().await;
    let console = Console::serve(&node, on_loopback().with_token(TOKEN)).unwrap();
    let bearer = format!("Host: localhost\r\nAuthorization: Bearer {TOKEN}");
    for (request, headers, status) in [
        ("GET /", &*bearer, "200"),
        ("GET /", "Host: localhost", "401"),
        ("GET /events", "Host: localhost", "401"),
        ("GET /main.js?token=wrong", "Host: localhost", "401"),
        (&format!("GET /?token={TOKEN}"), "Host: localhost", "303"),
        ("GET /", &bearer.replace("localhost", "example.org"), "403"),
        ("POST /events", &bearer, "405"),
        ("GET /../Cargo.toml", &bearer, "404"),
    ] {
        let line =
            HttpResponse::to(console.address(), request, headers).await.until("HTTP/1.1").await;
        assert!(line.contains(status), "{request}, {headers}: {line}");
    }
    let taken = Console::serve(&node, on_loopback().with_address(console.address()));
    std::assert_matches!(taken, Err(ConsoleError::Bind { .. }));
    let short = Console::serve(&node, on_loopback().with_token("short"));
    std::assert_matches!(short, Err(ConsoleError::BadToken));
}

#[test]
#[cfg_attr(not(unix), ignore = "needs Unix")]
fn program_does_not_start_with_an_open_console() {
    let mut program = Command::new(example("hello"));
    program.args(["--offline", "--mdns=false", "--network", &unique_name(), "--console=0.0.0.0:0"]);
    let output = program.env_remove("MOSAIK_CONSOLE_TOKEN").output().unwrap();
    let said = String::from_utf8_lossy(&output.stderr);
    assert!(!output.status.success() && said.contains("needs a token"), "{said}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn console_shows_its_own_copy_of_a_collection_with_a_secret_id() {
    let (nodes, id) = (nodes::<2>().await, UniqueId::random());
    let writer = Map::<u8, u8>::new(&nodes[1], id);
    within(secs(30), "the map", writer.when().online()).await;
    writer.insert(1, 2).await.unwrap();
    let reader = Map::<u8, u8>::reader(&nodes[0], id);
    within(secs(30), "the reader", reader.when().online()).await;
    let (console, group) =
        (Console::serve(&nodes[0], on_loopback()).unwrap(), only_group(&nodes).await);
    let mut events = HttpResponse::get(&console, "/events").await;
    events.until(r#""role":"observer""#).await;
    let mut values = HttpResponse::get(&console, &format!("/values?group={}", group.id)).await;
    values.until(r#""entries":[["1","2"]]"#).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn console_explains_a_silent_tap() {
    let name = unique_name();
    let closed = lone(&name).with_inspection(false).build().await.unwrap();
    let (producer, node) = (Reading::producer(&closed), lone(&name).build().await.unwrap());
    node.discovery().sync_with(closed.local().addr()).await.unwrap();
    let console = Console::serve(&node, on_loopback()).unwrap();
    let path = format!("/tap?stream={}", producer.stream_id());
    HttpResponse::get(&console, &path).await.until("has inspection turned off").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn console_logs_a_dead_node() {
    let name = unique_name();
    let (node, machine) = (lone(&name).build().await.unwrap(), Runtime::new().unwrap());
    let doomed = machine.spawn(lone(&name).build()).await.unwrap().unwrap();
    node.discovery().sync_with(doomed.local().addr()).await.unwrap();
    let console = Console::serve(&node, on_loopback()).unwrap();
    let (mut events, id) = (HttpResponse::get(&console, "/events").await, doomed.local().id());
    events.until(&format!(r#""id":"{id}""#)).await;
    machine.shutdown_background();
    events.until(&format!(r#""kind":"died","text":"{} has died"#, id.short())).await;
}
