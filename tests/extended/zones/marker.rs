//! A marker in every bid, with panics and errors injected, against all that a node writes or serves.
//!
//! The test runs in a process of its own, since only a global subscriber hears all threads of a node.

use std::{
    collections::HashMap,
    env, fs,
    net::SocketAddr,
    path::Path,
    process::Command,
    sync::atomic::{AtomicBool, Ordering::Relaxed},
};

use axum::{Router, routing::get};
use mosaik::{
    groups::{Configure, GroupKey, Storage},
    trace::TraceContext,
};
use mosaik_tests::{files_in, lone, private_dir, unique_name, within};
use serde::{Deserialize, Serialize};
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::{TcpListener, TcpStream},
};
use tracing_subscriber::fmt::format::FmtSpan;

use super::{confidential::confidential, governed::boot, *};

const MARKER: &str = "bid-4711";
const TRACEPARENT: &str = "00-4bf92f3577b34da6a3ce929d0e0e4736-00f067aa0ba902b7-01";

/// While it is set, no bid can be decoded, and the error quotes the bid.
static IS_UNREADABLE: AtomicBool = AtomicBool::new(false);

#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(try_from = "String")]
pub struct Bid(String);

impl TryFrom<String> for Bid {
    type Error = String;

    fn try_from(text: String) -> Result<Self, String> {
        let is_refused = IS_UNREADABLE.load(Relaxed) && text.contains(MARKER);
        if is_refused { Err(format!("{text} is no bid")) } else { Ok(Self(text)) }
    }
}

#[mosaik::group_state("marked.book", quorum = 1, snapshot_every = 5)]
#[derive(Clone, Default)]
pub struct Book(Vec<Bid>);

#[mosaik::group_state]
impl Book {
    pub fn place(&mut self, bid: Bid) {
        assert!(!bid.0.ends_with('!'), "{:?}", self.0);
        self.0.push(bid);
    }
}

#[mosaik::group_state("marked.book", quorum = 1, version = 2, migrate = panic_with_the_bids)]
#[derive(Clone, Default)]
struct LaterBook(u64);

#[mosaik::group_state]
impl LaterBook {
    pub fn count(&self) -> u64 {
        self.0
    }
}

fn panic_with_the_bids(Book(bids): Book) -> LaterBook {
    panic!("{bids:?}")
}

async fn start(directory: &Path, is_confidential: bool) -> Network {
    let builder = lone(&unique_name()).data_dir(directory).with_storage(Storage::Disk);
    let builder = builder.with_prometheus_addr(([127, 0, 0, 1], 0).into());
    let node = if is_confidential { confidential(builder) } else { builder };
    let node = node.build().await.unwrap();
    if is_confidential {
        let _ = boot(&node, 1).await;
    }
    node
}

async fn http_get(address: SocketAddr, path: &str) -> String {
    let mut stream = TcpStream::connect(address).await.unwrap();
    let request = format!("GET {path} HTTP/1.1\r\nHost: test\r\nConnection: close\r\n\r\n");
    stream.write_all(request.as_bytes()).await.unwrap();
    let mut response = String::new();
    stream.read_to_string(&mut response).await.unwrap();
    response
}

/// Returns each text that has left the node, with its name.
async fn run(root: &Path, is_confidential: bool) -> Vec<(&'static str, String)> {
    macro_rules! join {
        ($state:ty, $node:expr) => {{
            let key = GroupKey::from_secret("public");
            let book = <$state>::join_as($node, key, |book| match is_confidential {
                true => book.zone("bids"),
                false => book,
            });
            within(secs(30), "the book", book.when().online()).await;
            book
        }};
    }

    let node = start(&root.join("first"), is_confidential).await;
    let book = join!(Book, &node);
    let trace = TraceContext::from_headers(&HashMap::from([("traceparent", TRACEPARENT)])).unwrap();
    let receipt = trace.scope(async {
        for number in 0..7 {
            book.place(Bid(format!("{MARKER}-{number}"))).await.unwrap();
        }
        book.place(Bid("another bidder!".into())).await.unwrap_err()
    });
    let mut texts = vec![("receipt", format!("{:?}", receipt.await))];

    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let (address, bids) = (listener.local_addr().unwrap(), book.read(|book| book.0.clone()));
    let handler = move || async move { assert!(bids.is_empty(), "{bids:?}") };
    let router = Router::new().route("/", get(handler));
    tokio::spawn(mosaik::web::serve(&node, listener, router));
    texts.push(("response", http_get(address, "/").await));

    let mut backup = Vec::new();
    book.backup(&mut backup).await.unwrap();
    texts.push(("backup", String::from_utf8_lossy(&backup).into_owned()));
    texts.push(("report", format!("{:?}", node.inspector().describe(node.local().id()).await)));
    texts.push(("metrics", http_get(node.prometheus_addr().unwrap(), "/metrics").await));
    let node_key = mosaik::private::hex(&node.local().secret_key().to_bytes());
    node.shutdown().await;

    let node = start(&root.join("later"), is_confidential).await;
    let refusal = join!(LaterBook, &node).restore(&backup[..]).await.unwrap_err();
    texts.push(("migration", format!("{refusal:?}")));
    node.shutdown().await;

    IS_UNREADABLE.store(true, Relaxed);
    let node = start(&root.join("empty"), is_confidential).await;
    let refusal = join!(Book, &node).restore(&backup[..]).await.unwrap_err();
    texts.push(("restore", format!("{refusal:?}")));
    node.shutdown().await;
    IS_UNREADABLE.store(false, Relaxed);

    for (name, ending) in [("log file", "log"), ("snapshot", "snapshot"), ("any file", "")] {
        let files =
            files_in(root).into_iter().filter(|file| file.to_string_lossy().ends_with(ending));
        let content =
            files.map(|file| String::from_utf8_lossy(&fs::read(file).unwrap()).into_owned());
        texts.push((name, content.collect()));
    }

    let (_, of_all_files) = texts.last().unwrap();
    assert_eq!(of_all_files.contains(&node_key), !is_confidential);
    texts
}

#[tokio::test]
async fn marker_leaves_no_confidential_node_but_leaves_the_control() {
    const NAME: &str = "zones::marker::marker_leaves_no_confidential_node_but_leaves_the_control";
    if env::var_os("IN_OWN_PROCESS").is_none() {
        let mut test = Command::new(env::current_exe().unwrap());
        let output = test.args([NAME, "--exact"]).env("IN_OWN_PROCESS", "1").output().unwrap();
        let printed = String::from_utf8_lossy(&output.stdout);
        return assert!(output.status.success() && printed.contains("1 passed"), "{printed}");
    }

    // A trace consists of the fields of spans, which this writes at their ends.
    let log = tempfile::NamedTempFile::new().unwrap();
    let subscriber = tracing_subscriber::fmt().with_max_level(tracing::Level::TRACE);
    subscriber.with_span_events(FmtSpan::CLOSE).with_writer(log.reopen().unwrap()).init();

    // A process that has had a zone withholds some texts everywhere, so the control comes first.
    let mut logged = 0;
    for is_confidential in [false, true] {
        let root = private_dir().unwrap();
        let mut texts = run(root.path(), is_confidential).await;
        let lines = fs::read_to_string(log.path()).unwrap().split_off(logged);
        logged += lines.len();
        assert!(lines.contains("groups.apply") && lines.contains("the state machine panicked"));
        texts.push(("log and trace", lines));

        let shown = texts.iter().filter(|(_, text)| text.contains(MARKER)).map(|(name, _)| *name);
        let of_control =
            "receipt, backup, migration, restore, log file, snapshot, any file, log and trace";
        assert_eq!(Vec::from_iter(shown).join(", "), if is_confidential { "" } else { of_control });
    }
}
