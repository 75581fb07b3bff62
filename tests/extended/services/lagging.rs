//! Topics without `keep`, whose subscribers are far behind.

use futures::StreamExt;
use mosaik::{
    Bytes, Network,
    collections::{CollectionConfig, Error, Topic, TxError},
    groups::{Keep, Quorum, Subscription, WithTimeout},
    testing::assert_no_divergence,
};
use mosaik_tests::{node_log::NodeLog, secs};

use super::{open, pass, within};

fn mebibyte() -> Bytes {
    Bytes::from(vec![7; 1 << 20])
}

/// Stores a cursor that is done with one item.
async fn leave_cursor(topic: &Topic<Bytes>, name: &str) {
    topic.push(Bytes::new()).await.unwrap();
    read(&mut topic.subscribe(name), 1).await;
}

async fn read(subscription: &mut Subscription<Bytes>, count: usize) {
    for _ in 0..count {
        within(subscription.next()).await.unwrap().unwrap().done().await.unwrap();
    }
    within(subscription.flush()).await.unwrap();
}

async fn push(topic: &Topic<Bytes>, count: usize) {
    for _ in 0..count {
        topic.push(mebibyte()).await.unwrap();
    }
}

fn lone_topic(node: &Network, config: CollectionConfig) -> Topic<Bytes> {
    let config = config.with_quorum(Quorum::Strict(1));
    Topic::new_with_config(node, "orders", config).with_timeout(secs(30))
}

#[mosaik::network_test(sim, seed = 1)]
async fn push_is_refused_and_nothing_is_trimmed_while_a_cursor_lags(nodes: [Network; 4]) {
    let log = NodeLog::listen();
    let topics = open(&nodes, |node| Topic::new(node, "orders"), Topic::when).await;
    let client = Topic::<Bytes>::client(&nodes[3], "orders").with_timeout(secs(30));
    leave_cursor(&topics[0], "billing").await;
    push(&topics[0], 64).await;
    pass(5).await;

    let mut errors = vec![client.push(mebibyte()).await.unwrap_err()];
    for topic in &topics {
        errors.push(topic.push(mebibyte()).await.unwrap_err());
    }
    for error in errors {
        std::assert_matches!(error, Error::Full(..));
        assert!(error.to_string().contains(r#"the cursor "billing" is 64 MiB behind"#), "{error}");
    }
    assert_eq!(log.count("refuses pushes"), 1, "{}", log.lines());

    let report = nodes[3].inspector().describe(nodes[0].local().addr()).await.unwrap();
    assert_eq!(report.members[0].services.as_ref().unwrap().blocking_cursors[0].name, "billing");

    read(&mut client.subscribe("billing"), 64).await;
    client.push(mebibyte()).await.unwrap();
    pass(5).await;
    assert!((48..=51).contains(&topics[1].len()), "{}", topics[1].len());
    assert_no_divergence(&nodes).await;
}

#[mosaik::network_test(sim, seed = 1)]
async fn new_cursor_does_not_fill_a_topic([node]: [Network; 1]) {
    let topic = lone_topic(&node, CollectionConfig::default());
    push(&topic, 70).await;
    pass(1).await;

    let _unfinished = within(topic.subscribe("late").next()).await.unwrap().unwrap();
    push(&topic, 8).await;
}

#[mosaik::network_test(sim, seed = 1)]
async fn topic_with_keep_trims_instead([node]: [Network; 1]) {
    let topic = lone_topic(&node, CollectionConfig::default().keep(Keep::Bytes(64 << 20)));
    leave_cursor(&topic, "billing").await;
    push(&topic, 70).await;
    pass(1).await;
    assert!(topic.len() < 70);
}

#[mosaik::replicated("lagging.shop", quorum = 1)]
struct Shop {
    stock: Map<u8, u8>,
    sales: Topic<Bytes>,
}

#[mosaik::network_test(sim, seed = 1)]
async fn full_field_refuses_only_its_pushes_until_the_cursor_is_removed([node]: [Network; 1]) {
    let shop = Shop::writer(&node).with_timeout(secs(30));
    leave_cursor(shop.sales(), "mailer").await;
    push(shop.sales(), 64).await;
    let sell = || {
        shop.transaction(|tx| {
            tx.stock().insert(1, 0);
            tx.sales().push(Bytes::new());
            Ok(())
        })
    };

    shop.stock().insert(1, 1).await.unwrap();
    let Err(TxError::Full(cause)) = sell().await else { panic!("the topic is not full") };
    assert!(cause.to_string().contains(r#""mailer" of `sales`"#), "{cause}");
    assert_eq!(shop.stock().get(&1), Some(1));

    shop.sales().unsubscribe("mailer").await.unwrap();
    sell().await.unwrap();
}
