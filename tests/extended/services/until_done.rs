//! Outboxes and topics that keep their items for named subscribers.

use futures::{StreamExt, future::join_all};
use mosaik::{
    Network,
    collections::{CollectionConfig, Topic},
    groups::{GroupKey, Keep, Outbox, OutboxError, Quorum, WithTimeout},
    inspect::CursorChange,
};
use mosaik_tests::{node_log::NodeLog, secs};
use tokio::time::sleep;

const CAPACITY: usize = 100;

#[mosaik::group_state("until-done.source", quorum = 3)]
#[derive(Clone, Default)]
struct Source {
    #[outbox(until_done = "relay")]
    credits: Outbox<u64>,
}

#[mosaik::group_state]
impl Source {
    pub fn debit(&mut self, amount: u64) -> bool {
        let has_room = self.credits.has_room("relay", CAPACITY);
        if has_room {
            self.credits.push(amount);
        }
        has_room
    }
}

#[mosaik::replicated("until-done.feed", quorum = 1)]
struct Feed {
    #[topic(keep = 2, until_done = "archive")]
    items: Topic<u64>,
}

#[mosaik::network_test(sim, seed = 1)]
async fn outbox_keeps_exactly_what_its_subscriber_has_not_done(nodes: [Network; 4]) {
    let members = [0, 1, 2].map(|at| nodes[at].join::<Source>());
    let source = nodes[3].client::<Source>().with_timeout(secs(30));
    let debits = join_all((0..300).map(|amount| source.debit(amount))).await;
    assert_eq!(debits.into_iter().filter(|debit| *debit.as_ref().unwrap()).count(), CAPACITY);

    let leader = members.iter().position(|member| member.is_leader()).unwrap();
    nodes.crash(leader);
    let kept = || members[(leader + 1) % 3].read(|source| source.credits.len());
    sleep(secs(30)).await;
    assert_eq!(kept(), CAPACITY);

    let mut relay = source.credits().subscribe("relay");
    for amounts in [0..60, 60..100] {
        for amount in amounts.clone() {
            assert_eq!(relay.next().await.unwrap().unwrap().done().await.unwrap(), amount);
        }
        sleep(secs(1)).await;
        assert_eq!(kept() as u64, 100 - amounts.end);
    }
    assert!(source.debit(1).await.unwrap());
}

#[mosaik::network_test(sim, seed = 1)]
async fn topic_exceeds_its_limit_for_a_subscriber_and_warns(nodes: [Network; 1]) {
    let log = NodeLog::listen();
    let feed = Feed::writer(&nodes[0]).with_timeout(secs(30));
    feed.items().extend(0..10).await.unwrap();
    sleep(secs(5)).await;
    assert_eq!((feed.items().len(), log.count("start that subscriber")), (10, 1));

    let mut archive = feed.items().subscribe("archive");
    for _ in 0..10 {
        archive.next().await.unwrap().unwrap().done().await.unwrap();
    }
    sleep(secs(5)).await;
    assert_eq!(feed.items().len(), 2);
}

/// Returns a topic with these items, which are kept for the subscriber `archive`.
async fn awaited_topic(node: &Network, items: std::ops::Range<u64>) -> Topic<u64> {
    let config =
        CollectionConfig::default().with_quorum(Quorum::Strict(1)).keep(Keep::UntilDone("archive"));
    let topic = Topic::new_with_config(node, "sales", config).with_timeout(secs(30));
    topic.extend(items).await.unwrap();
    topic
}

#[mosaik::network_test(sim, seed = 1)]
async fn operator_sees_and_moves_a_subscriber_that_never_came(nodes: [Network; 1]) {
    let topic = awaited_topic(&nodes[0], 0..5).await;
    let (inspector, member) = (nodes[0].inspector(), nodes[0].local().id());
    let key = GroupKey::from_secret("sales");
    let lags = async |change| {
        let cursors = inspector.cursors(member, *topic.group_id(), &key, "", change).await.unwrap();
        Vec::from_iter(cursors.into_iter().map(|cursor| (cursor.name, cursor.lag)))
    };

    assert_eq!(lags(None).await, [("archive".to_owned(), 5)]);
    assert_eq!(lags(Some(("archive", CursorChange::MoveToEnd))).await, [("archive".to_owned(), 0)]);
    sleep(secs(1)).await;
    assert!(topic.is_empty());
}

#[mosaik::network_test(sim, seed = 1)]
async fn no_item_is_lost_to_a_subscriber_that_cannot_decode_hundreds(nodes: [Network; 2]) {
    let topic = awaited_topic(&nodes[0], 1000..1600).await;
    let config = CollectionConfig::default().with_quorum(Quorum::Strict(1));
    let narrow = Topic::<u8>::client_with_config(&nodes[1], "sales", config).subscribe("archive");
    let errors = narrow.map(|item| item.unwrap_err()).take(601).collect::<Vec<_>>();
    let errors = tokio::time::timeout(secs(600), errors).await.unwrap();
    std::assert_matches!(errors.last(), Some(OutboxError::Unreadable(_)), "{:?}", errors.last());

    let mut archive = topic.subscribe("archive");
    for item in 1000..1600 {
        sleep(secs(1) / 100).await;
        assert_eq!(archive.next().await.unwrap().unwrap().done().await.unwrap(), item);
    }
}
