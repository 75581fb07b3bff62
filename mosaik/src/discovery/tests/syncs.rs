//! Catalog syncs with peers that do not mean well, and with many at once.

use super::*;
use crate::{
    discovery::{
        catalog::Summary,
        sync::{Page, SyncError},
    },
    transport::{MessageError, MessageReader, MessageWriter},
};

/// A sync that is begun by hand.
struct ByHand {
    writer: MessageWriter,
    reader: MessageReader,
}

impl ByHand {
    async fn begin(from: &Node, to: &Node) -> Self {
        let link = from.transport.connect(to.id().into()).await.unwrap();
        let (send, recv) = link.open(StreamKind::Sync).await.unwrap();
        Self { writer: MessageWriter::new(send), reader: MessageReader::new(recv, 1 << 20) }
    }

    /// Says nothing of what this side knows, and reads what the other tells.
    async fn request_all(mut self) -> Result<(), MessageError> {
        for _ in 0..2 {
            self.writer.send(&Page::End).await?;
            loop {
                match self.reader.next::<Page>().await? {
                    Some(Page::End) => break,
                    Some(_) => {}
                    None => return Err(MessageError::Truncated),
                }
            }
        }
        Ok(())
    }

    /// Waits until the other side has given it up.
    async fn refused(mut self) {
        while let Ok(Some(_)) = self.reader.next_bytes().await {}
    }
}

#[tokio::test(start_paused = true)]
async fn repeated_full_syncs_are_served_once_a_second() {
    let world = World::new(710);
    let nodes = world.nodes(2);
    let begun = Instant::now();
    for _ in 0..40 {
        ByHand::begin(&nodes[0], &nodes[1]).await.request_all().await.unwrap();
    }
    assert!(begun.elapsed() > 30 * SECOND, "{:?}", begun.elapsed());
}

#[tokio::test(start_paused = true)]
async fn a_few_syncs_in_a_row_are_not_slowed_down() {
    let world = World::new(711);
    let [a, b] = [1, 2].map(|seed| world.node(seed, Config::builder()));
    a.discovery.sync_with(b.id()).await.unwrap();
    let begun = Instant::now();
    for _ in 0..2 {
        a.discovery.sync_with(b.id()).await.unwrap();
        b.discovery.sync_with(a.id()).await.unwrap();
    }
    assert!(begun.elapsed() < SECOND, "{:?}", begun.elapsed());
}

#[tokio::test(start_paused = true)]
async fn stalled_syncs_do_not_block_others_for_long() {
    let world = World::new(712);
    let nodes = world.nodes(12);
    let mut silent = Vec::new();
    for node in &nodes[1..11] {
        for _ in 0..4 {
            silent.push(ByHand::begin(node, &nodes[0]).await);
        }
    }
    sleep(10 * MS).await;
    let begun = Instant::now();
    nodes[11].discovery.sync_with(nodes[0].id()).await.unwrap();
    assert!(begun.elapsed() < 40 * SECOND, "{:?}", begun.elapsed());
    sleep(120 * SECOND).await;
    let refusals = nodes[0].discovery.refusals();
    assert!(refusals.of(Refusal::TimedOut) > 10, "{refusals:?}");
    // Of the honest ones some had to wait too long as well; they try again.
    assert!(refusals.of(Refusal::TimedOut) + refusals.of(Refusal::Flooded) >= 40, "{refusals:?}");
}

#[tokio::test(start_paused = true)]
async fn sync_protocol_violations_are_refused_and_counted() {
    let world = World::new(713);
    let nodes = world.nodes(2);
    let refusals = nodes[1].discovery.refusals();
    let summary = Summary::sample(nodes[0].id(), PeerEntryVersion::default());
    let repeated = Page::Summary(vec![summary; 2]);
    let mut sync = ByHand::begin(&nodes[0], &nodes[1]).await;
    sync.writer.send(&repeated).await.unwrap();
    sync.writer.send(&Page::End).await.unwrap();
    sync.refused().await;
    assert_eq!(refusals.of(Refusal::Malformed), 1, "the same peer twice");
    let mut sync = ByHand::begin(&nodes[0], &nodes[1]).await;
    sync.writer.send_bytes(Bytes::from_static(&[0, 200, 200, 1])).await.unwrap();
    sync.refused().await;
    assert_eq!(refusals.of(Refusal::Malformed), 2, "no page");
    let mut sync = ByHand::begin(&nodes[0], &nodes[1]).await;
    sync.writer.finish();
    sync.refused().await;
    assert_eq!(refusals.of(Refusal::Malformed), 3, "no turn");
    let mut sync = ByHand::begin(&nodes[0], &nodes[1]).await;
    sync.writer.send_bytes(vec![0; 400_000].into()).await.unwrap_or_default();
    sync.refused().await;
    assert_eq!(refusals.of(Refusal::Oversized), 1);
    assert_eq!(SyncError::TooMuch.refusal(), Some(Refusal::Flooded));
}

/// The configured interval is an eighth of the stretched one, as it is among 3,600 nodes.
#[tokio::test(start_paused = true)]
async fn no_node_is_missed_while_the_interval_stretches_after_a_common_start() {
    let world = World::new(620);
    let config = || Config::builder().with_announce_interval(SECOND / 2);
    let mut nodes = vec![world.node(1, config())];
    let first = nodes[0].id();
    nodes.extend((2..=40).map(|seed| world.node(seed, config().with_bootstrap(first))));
    converged(&nodes, SECOND).await;
    sleep(SECOND).await;
    for _ in 0..8 {
        for node in &nodes {
            let shared = node.discovery.shared();
            let is_missed = |peer: &&Node| {
                shared.read(|state| state.missed_at(&peer.id())).is_some_and(|at| at < shared.now())
            };
            assert_eq!(nodes.iter().filter(is_missed).count(), 0);
        }
        sleep(SECOND / 2).await;
    }
}

#[tokio::test(start_paused = true)]
async fn after_a_sync_both_sides_hold_each_other_and_all_that_either_knew() {
    let world = World::new(7);
    let [a, b, c] = [1, 2, 3].map(|seed| world.node(seed, Config::builder()));
    a.discovery.sync_with(c.id()).await.unwrap();
    assert!(a.knows(&c) && c.knows(&a));
    b.discovery.sync_with(a.id()).await.unwrap();
    assert!(a.knows(&b) && b.knows(&a));
    assert!(b.knows(&c), "what the other side knew came along");
}

#[tokio::test(start_paused = true)]
async fn a_sync_goes_to_the_newest_run_of_a_peer() {
    let world = World::new(19);
    let (a, old) = (world.node(1, Config::builder()), world.node(2, Config::builder()));
    a.discovery.sync_with(old.id()).await.unwrap();
    sleep(SECOND).await;
    let new = world.node(2, Config::builder());
    // It begins on the link to the old run, which ends when the new run becomes known.
    let sync = a.discovery.sync_with(new.id());
    sleep(Duration::from_millis(1)).await;
    assert!(a.discovery.feed(new.discovery.me()));
    sync.await.unwrap();
    assert!(new.knows(&a));
}

#[tokio::test(start_paused = true)]
async fn all_pairs_can_sync_at_once() {
    let world = World::new(8);
    let nodes: Vec<_> = (1..=6).map(|seed| world.node(seed, Config::builder())).collect();
    let syncs = nodes.iter().flat_map(|a| nodes.iter().map(move |b| (a, b.id())));
    let syncs = syncs.filter(|(a, b)| a.id() != *b);
    let syncs = join_all(syncs.map(|(a, b)| a.discovery.sync_with(b)));
    let outcomes = timeout(5 * SECOND, syncs).await.expect("within 5 s");
    assert!(outcomes.iter().all(Result::is_ok), "{outcomes:?}");
    converged(&nodes, SECOND).await;
}

#[tokio::test(start_paused = true)]
async fn a_sync_with_another_network_adds_nothing_and_is_no_error() {
    let world = World::new(9);
    let a = world.node(1, Config::builder());
    let b = world.node_of("other", SecretKey::from_bytes(&[2; 32]), Config::builder());
    a.discovery.sync_with(b.id()).await.unwrap();
    assert_eq!(a.discovery.catalog().peers_count(), 0);
    assert_eq!(b.discovery.catalog().peers_count(), 0);
}

#[tokio::test(start_paused = true)]
async fn sync_with_unknown_peer_fails_as_unreachable() {
    let world = World::new(10);
    let a = world.node(1, Config::builder());
    let nobody = SecretKey::from_bytes(&[9; 32]).public();
    let outcome = timeout(10 * SECOND, a.discovery.sync_with(nobody)).await.unwrap();
    std::assert_matches!(outcome, Err(Error::Unreachable { peer, .. }) if peer == nobody);
}

#[tokio::test(start_paused = true)]
async fn dial_joins_two_networks_of_nodes() {
    let world = World::new(11);
    let mut nodes = world.nodes(4);
    let (fifth, sixth) = (world.node(50, Config::builder()), world.node(51, Config::builder()));
    sixth.discovery.dial(fifth.id()).await;
    assert!(fifth.knows(&sixth));
    converged(&nodes, 5 * SECOND).await;
    fifth.discovery.dial(nodes[0].id()).await;
    nodes.extend([fifth, sixth]);
    converged(&nodes, SECOND).await;
}

#[tokio::test(start_paused = true)]
async fn dial_returns_in_time_when_the_peer_does_not_answer_the_sync() {
    let world = World::new(20);
    let [a, b] = [1, 2].map(|seed| world.node(seed, Config::builder()));
    b.transport.serve(StreamKind::Sync, |_, send, recv| async move {
        let _streams = (send, recv);
        std::future::pending().await
    });
    let begun = Instant::now();
    a.discovery.dial(b.id()).await;
    assert!(begun.elapsed() <= 5 * SECOND, "{:?}", begun.elapsed());
    assert!(a.knows(&b), "the hello has told of it");
}
