//! Outboxes and topics as server-sent events.

use axum::{body::BodyDataStream, response::IntoResponse};
use futures::StreamExt;
use mosaik::{
    Network,
    collections::Topic,
    groups::{Connect, Offset},
    web::{EventFeed, LastEventId, Problem},
};

use super::{Journal, JournalHandle, journals, key, open, pass, position, within};

const NEW: LastEventId = LastEventId(None);

/// Reads a response as an `EventSource` does.
struct Browser {
    body: BodyDataStream,
    text: String,
    last: LastEventId,
}

impl Browser {
    fn new(response: impl IntoResponse) -> Self {
        let response = response.into_response();
        assert_eq!(response.status(), 200);
        Self { body: response.into_body().into_data_stream(), text: String::new(), last: NEW }
    }

    /// Returns the next block as its event's name and data; an empty text if it has only an id.
    async fn block(&mut self) -> Option<String> {
        while !self.text.contains("\n\n") {
            self.text += str::from_utf8(&within(self.body.next()).await?.unwrap()).unwrap();
        }
        let rest = self.text.split_off(self.text.find("\n\n").unwrap() + 2);
        let block = std::mem::replace(&mut self.text, rest);
        let field = |name: &str| block.lines().find_map(|line| line.strip_prefix(name));
        // As in Firefox, an id counts only with data.
        self.last =
            field("data:").and(field("id: ")).map_or(self.last, |id| LastEventId(id.parse().ok()));
        Some(
            field("event: ")
                .zip(field("data: "))
                .map_or_else(String::new, |(name, data)| format!("{name} {data}")),
        )
    }

    async fn event(&mut self) -> Option<String> {
        loop {
            match self.block().await {
                Some(block) if block.is_empty() => {}
                block => return block,
            }
        }
    }

    async fn expect(&mut self, items: impl IntoIterator<Item = u64>) {
        for item in items {
            assert_eq!(self.event().await.unwrap(), format!("message {item}"));
        }
    }

    async fn expect_reset(&mut self) {
        assert_eq!(self.event().await.unwrap(), "reset null");
        assert_eq!(self.event().await, None);
    }
}

fn feed(node: &Network) -> EventFeed<u64> {
    EventFeed::new(Journal::client(node, key()).written())
}

async fn write(journal: &JournalHandle, lines: std::ops::Range<u64>) {
    futures::future::try_join_all(lines.map(|line| journal.write(line).into_future()))
        .await
        .unwrap();
}

#[mosaik::network_test(sim, seed = 1, seeds = 3)]
async fn browser_goes_on_from_its_state_and_resumes_at_another_node(nodes: [Network; 5]) {
    let members = journals(&nodes).await;
    let leader = position(&nodes, members[0].leader());
    let member = &members[(leader + 1) % 3];
    write(member, 0..2).await;
    let query = async || {
        let state = member.read(|it| (it.lines.clone(), it.written.end()));
        write(member, 2..4).await;
        Ok::<_, Problem>(state)
    };
    let mut browser = Browser::new(feed(&nodes[3]).stream_with_state(NEW, query()).await);
    assert_eq!(browser.event().await.unwrap(), "state [0,1]");
    browser.expect(2..4).await;

    nodes.crash(leader);
    pass(5).await;
    write(member, 4..6).await;
    browser.expect(4..6).await;
    nodes[3].drain().await;
    assert_eq!(browser.event().await, None);

    write(member, 6..500).await;
    let mut browser = Browser::new(feed(&nodes[4]).stream_with_state(browser.last, query()).await);
    browser.expect(6..500).await;
    write(member, 500..501).await;
    browser.expect([500]).await;
}

#[mosaik::network_test(sim, seed = 1)]
async fn browsers_share_their_reads_and_a_slow_one_delays_no_other(nodes: [Network; 4]) {
    use std::sync::atomic::{AtomicUsize, Ordering};
    let members = journals(&nodes).await;
    write(&members[0], 0..5).await;
    let rendered = std::sync::Arc::new(AtomicUsize::new(0));
    let counter = rendered.clone();
    let feed = EventFeed::with_view(Journal::client(&nodes[3], key()).written(), move |line| {
        counter.fetch_add(1, Ordering::Relaxed);
        if *line < 10 { serde_json::json!(line) } else { "x".repeat(1 << 20).into() }
    });
    let mut browsers = Vec::new();
    for _ in 0..100 {
        browsers.push(Browser::new(feed.stream(LastEventId(Some(Offset::START))).await));
    }
    futures::future::join_all(browsers.iter_mut().map(|it| it.expect(0..5))).await;
    write(&members[0], 5..10).await;
    futures::future::join_all(browsers.iter_mut().map(|it| it.expect(5..10))).await;
    assert_eq!(rendered.load(Ordering::Relaxed), 10);

    for line in 10..19 {
        write(&members[0], line..line + 1).await;
        browsers[0].event().await.unwrap();
    }
    for line in 10..19 {
        browsers[1].event().await.unwrap();
        assert_eq!(browsers[1].last.0.unwrap().sequence(), line + 1);
    }
    assert_eq!(
        rendered.load(Ordering::Relaxed),
        19 + 2,
        "the feed had dropped its two oldest events"
    );
}

#[mosaik::network_test(sim, seed = 1)]
async fn trimmed_or_unknown_position_gets_a_reset(nodes: [Network; 4]) {
    let members = journals(&nodes).await;
    write(&members[0], 0..1200).await;
    pass(5).await;
    let feed = feed(&nodes[3]);
    for id in ["0-0", "18446744073709551615-18446744073709551615"] {
        let mut browser = Browser::new(feed.stream(LastEventId(id.parse().ok())).await);
        browser.expect_reset().await;

        // An item between the reset and the reconnection is not missed.
        write(&members[0], 7..8).await;
        Browser::new(feed.stream(browser.last).await).expect([7]).await;
    }
}

#[mosaik::network_test(sim, seed = 1, seeds = 2)]
async fn restore_resets_the_browsers_that_saw_undone_items(mut nodes: [Network; 4]) {
    let members = journals(&nodes).await;
    let (feed, mut backup) = (feed(&nodes[3]), Vec::new());
    let mut browser = Browser::new(feed.stream(NEW).await);
    write(&members[0], 0..2).await;
    browser.expect(0..2).await;
    let saved = browser.last;
    members[0].backup(&mut backup).await.unwrap();
    write(&members[0], 2..4).await;
    browser.expect(2..4).await;
    let undone = browser.last;
    for node in 0..3 {
        nodes.restart(node).await;
    }
    let members = journals(&nodes).await;
    members[0].restore(&backup[..]).await.unwrap();
    browser.expect_reset().await;

    write(&members[0], 10..15).await;
    pass(1).await;
    Browser::new(feed.stream(undone).await).expect_reset().await;
    Browser::new(feed.stream(saved).await).expect(10..15).await;
}

#[mosaik::network_test(sim, seed = 1)]
async fn node_without_its_group_sends_a_problem_and_recovers(nodes: [Network; 4]) {
    let members = journals(&nodes).await;
    let feed = feed(&nodes[3]);
    let mut open = Browser::new(feed.stream(NEW).await);
    nodes.partition(&[&[0, 1, 2], &[3]]);
    write(&members[0], 0..2).await;
    for browser in [&mut open, &mut Browser::new(feed.stream(NEW).await)] {
        let event = browser.event().await.unwrap();
        assert!(event.starts_with("problem {") && event.contains("503"), "{event}");
        assert_eq!(browser.event().await, None);
    }
    nodes.heal();
    pass(60).await;
    Browser::new(feed.stream(open.last).await).expect(0..2).await;
}

#[mosaik::network_test(sim, seed = 1)]
async fn topic_is_filtered_and_a_bad_item_does_not_end_the_feed(nodes: [Network; 4]) {
    let writers = open(&nodes, |node| Topic::<String>::new(node, "notes"), Topic::when).await;
    let feed = EventFeed::with_view(&Topic::<String>::client(&nodes[3], "notes"), |text| {
        assert_ne!(text, "bad", "on purpose");
        text.clone()
    });
    let mut browser = Browser::new(feed.stream(NEW).await.filter(|text| text != "private"));
    writers[0].push("a\n\nid: 1-1\r".into()).await.unwrap();
    let skipped = writers[0].push("private".into()).await.unwrap();
    assert_eq!(writers[0].snapshot().0.end(), skipped);
    assert_eq!(browser.event().await.unwrap(), r#"message "a\n\nid: 1-1\r""#);
    assert_eq!((browser.block().await.unwrap().as_str(), browser.last.0), ("", Some(skipped)));

    let state = async { Ok::<_, Problem>(((), skipped)) };
    let mut with_state = Browser::new(feed.stream_with_state(browser.last, state).await);
    let mut unaffected = Browser::new(feed.stream(NEW).await.filter(|text| text != "bad"));
    writers[0].extend(["bad".into(), "next".into()]).await.unwrap();
    with_state.expect_reset().await;
    assert_eq!(with_state.last, NEW);
    assert_eq!(browser.event().await.unwrap(), "reset null");
    for browser in [&mut browser, &mut unaffected] {
        assert_eq!(browser.event().await.unwrap(), r#"message "next""#);
    }
    for feed in [feed, EventFeed::new(&writers[1])] {
        let mut browser = Browser::new(feed.stream(NEW).await);
        writers[0].push("good".into()).await.unwrap();
        assert_eq!(browser.event().await.unwrap(), r#"message "good""#);
    }
}

/// The order of `embedding.md`.
#[tokio::test]
async fn own_server_stops_with_the_drain_while_a_browser_listens() {
    use tokio::io::{AsyncReadExt, AsyncWriteExt};

    let [node] = mosaik_tests::nodes::<1>().await;
    let config = mosaik::collections::CollectionConfig::default()
        .with_quorum(mosaik::groups::Quorum::Strict(1));
    let feed = EventFeed::new(&Topic::<String>::writer_with_config(&node, "events.stop", config));
    let routes =
        axum::Router::new().fallback(async move |last: LastEventId| feed.stream(last).await);
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let mut browser = tokio::net::TcpStream::connect(listener.local_addr().unwrap()).await.unwrap();

    let drain = node.drain_guard();
    let server = tokio::spawn(async move {
        axum::serve(listener, routes).with_graceful_shutdown(drain.started()).await
    });
    browser.write_all(b"GET / HTTP/1.1\r\nhost: test\r\n\r\n").await.unwrap();
    let mut status = [0; 12];
    within(browser.read_exact(&mut status)).await.unwrap();
    assert_eq!(&status, b"HTTP/1.1 200");

    node.drain().await;
    within(server).await.unwrap().unwrap();
}
