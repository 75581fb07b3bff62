//! Gossip, edits and heartbeats on the shared state, without a transport.

use std::sync::atomic::{AtomicI64, Ordering};

use super::*;
use crate::discovery::admission::tests::{meet, node, node_with, ticket};
use crate::discovery::catalog::exchange;
use crate::discovery::gossip::inbound::merge_gossip;

#[tokio::test]
async fn each_update_is_forwarded_once() {
    let (a, b) = (node(1, "net"), node(2, "net"));
    // Known from the hello, but nobody was told yet.
    assert_eq!(meet(&a, &b), [Ok(()), Ok(())]);
    let entry = a.catalog().get_signed(&b.me()).unwrap().clone();
    let announced = || SyncItem::Entry(b.local().to_raw());
    let with_beat = announced();
    let news = |item| merge_gossip(&a, item).map(|outcome| outcome.news);
    assert_eq!(news(with_beat.clone()), Ok(Some(News::Record)));
    assert_eq!(news(with_beat), Ok(None));
    // The same without its beat is another message that tells nothing new.
    let bare = SyncItem::Entry(entry.with_beat(None).to_raw());
    assert_eq!(news(bare), Ok(None));
    b.edit(|entry| entry.add_tags("new")).unwrap();
    assert_eq!(news(announced()), Ok(Some(News::Record)));
    let departure = SyncItem::Departure(Raw::from(b.departure()));
    assert_eq!(news(departure.clone()), Ok(Some(News::Record)));
    assert_eq!(news(departure), Ok(None));
}

#[tokio::test]
async fn an_announcement_with_bodies_of_tickets_is_not_passed_on() {
    let (a, b) = (node(1, "net"), node(2, "net"));
    b.edit(|entry| entry.add_ticket(ticket(b"good"))).unwrap();
    for junk in [ticket(b"good"), ticket(b"junk")] {
        let mut raw = b.local().to_raw();
        raw.set_tickets(vec![junk]);
        assert_eq!(merge_gossip(&a, SyncItem::Entry(raw)), Err(Refusal::Malformed));
    }
    assert_eq!(a.catalog().peers_count(), 0);
    assert!(merge_gossip(&a, SyncItem::Entry(b.local().to_raw())).is_ok());
}

#[tokio::test]
async fn gossip_is_rate_limited_for_each_peer() {
    let (a, b, c) = (node(1, "net"), node(2, "net"), node(3, "net"));
    let announce = |node: &DiscoveryState| {
        node.edit(|entry| entry).unwrap();
        let version = node.local().update_version();
        let mut raw = node.local().to_raw();
        raw.set_tickets(Vec::new());
        (merge_gossip(&a, SyncItem::Entry(raw)).map(|outcome| outcome.merged), version)
    };
    let outcomes: Vec<_> = (0..200).map(|_| announce(&b)).collect();
    let news =
        outcomes.iter().filter(|(outcome, _)| *outcome == Ok(CatalogMergeOutcome::New)).count();
    assert!((30..100).contains(&news), "{news}");
    assert_eq!(outcomes[199].0, Err(Refusal::Flooded));
    assert_eq!(a.refusals().of(Refusal::Flooded), 200 - news as u64);
    assert_eq!(announce(&c).0, Ok(CatalogMergeOutcome::New));
    // By other ways its newest entry is taken all the same.
    assert!(a.take(SyncItem::Entry(b.local().to_raw())).is_ok());
    let known = a.catalog().get(&b.me()).unwrap().update_version();
    assert_eq!(known, outcomes[199].1);
}

#[tokio::test]
async fn an_edit_is_visible_at_once_and_counts_the_version_up() {
    let a = node(1, "net");
    let before = a.catalog().local().update_version();
    a.edit(|entry| entry).unwrap();
    assert!(a.catalog().local().update_version() > before);
    a.edit(|entry| entry.add_streams("s")).unwrap();
    assert_eq!(a.catalog().local().streams().len(), 1);
    tokio::time::timeout(Duration::from_secs(1), a.edited.notified()).await.unwrap();
}

#[test]
fn only_an_old_record_gets_a_heartbeat() {
    let ahead = Arc::new(AtomicI64::new(0));
    let a = node_with(1, "net", Clock::system().skewed(ahead.clone()));
    assert!(a.local().beat().is_none());
    ahead.store(30_000_000, Ordering::Relaxed);
    let beat = a.local().beat().cloned().unwrap();
    assert_eq!(a.local().beat(), Some(&beat), "one is enough for a while");
    ahead.store(60_000_000, Ordering::Relaxed);
    assert!(a.local().beat().unwrap().supersedes(&beat));
    a.edit(|entry| entry).unwrap();
    assert!(a.local().beat().is_none());
}

#[test]
fn large_record_is_announced_by_a_heartbeat() {
    let a = node(1, "net");
    let tags = (0..1000_u64).map(crate::id::Tag::from_u64);
    a.edit(|entry| entry.add_tags(tags.collect::<Vec<_>>())).unwrap();
    assert!(a.local().beat().is_some());
    let news = a.read(|state| exchange::gossip_item(state, &a.me(), News::Record));
    std::assert_matches!(news, Some(SyncItem::Beat(_)));
}

#[tokio::test]
async fn feed_reports_new_records_and_emits_no_event() {
    let (a, b, foreign) = (node(1, "net"), node(2, "net"), node(3, "other"));
    let mut events = a.events();
    let mut catalog = a.catalog_watch();
    catalog.borrow_and_update();
    assert!(a.feed(b.local()));
    assert!(catalog.has_changed().unwrap());
    assert!(!a.feed(b.local()));
    assert!(!a.feed(foreign.local()));
    assert!(!a.feed(a.local()));
    assert!(events.try_recv().is_err());
    assert_eq!(a.refusals().of(Refusal::Foreign), 1);
}
