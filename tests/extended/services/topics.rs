//! Topics, alone and as fields.

use std::time::Duration;

use futures::{StreamExt, TryStreamExt};
use mosaik::{
    Network,
    collections::{CollectionConfig, ConnectStruct, Map, Topic, TopicChange},
    groups::{Keep, Offset, OutboxError, Quorum, Subscription},
    testing::assert_no_divergence,
};

use super::{open, pass, within};

async fn topics(nodes: &[Network], id: &str) -> Vec<Topic<u64>> {
    open(nodes, |node| Topic::new(node, id), Topic::when).await
}

async fn take(subscription: &mut Subscription<u64>, count: usize) -> Vec<u64> {
    let done = subscription.take(count).and_then(|item| item.done()).try_collect();
    within(done).await.unwrap()
}

#[mosaik::network_test(sim, seed = 1)]
async fn writers_readers_and_clients_see_one_order(nodes: [Network; 5]) {
    let writers = topics(&nodes, "lines").await;
    let (reader, client) =
        (Topic::<u64>::reader(&nodes[3], "lines"), Topic::client(&nodes[4], "lines"));
    let mut changes = writers[2].changes();
    let first = within(writers[0].push(1)).await.unwrap();
    within(client.extend([2, 3])).await.unwrap();
    let last = within(client.once("key").push(4)).await.unwrap();
    assert_eq!(within(writers[1].once("key").push(4)).await, Ok(last));
    assert_eq!((last.sequence(), within(client.end()).await), (4, Ok(last)));
    for mut subscription in [writers[1].after(first), reader.after(first), client.after(first)] {
        assert_eq!(take(&mut subscription, 3).await, [2, 3, 4]);
    }
    let change = within(changes.next()).await.unwrap().unwrap().change;
    assert_eq!(change, TopicChange::Pushed { offset: first, item: 1 });
}

#[mosaik::network_test(sim, disk, seed = 1)]
async fn items_and_cursors_survive_a_power_cut_and_a_restore(mut nodes: [Network; 4]) {
    let writers = topics(&nodes, "lines").await;
    within(writers[0].extend(0..100)).await.unwrap();
    let mut mailer = Topic::<u64>::client(&nodes[3], "lines").subscribe("mailer");
    take(&mut mailer, 60).await;
    within(mailer.flush()).await.unwrap();
    let (mut backup, end) = (Vec::new(), within(writers[0].end()).await.unwrap());
    within(writers[0].backup(&mut backup)).await.unwrap();

    (0..4).for_each(|node| nodes.cut_power(node));
    for node in 0..4 {
        nodes.restart(node).await;
    }
    let (stored, restored) = (topics(&nodes, "lines").await, topics(&nodes, "restored").await);
    // A subscriber that comes first does not keep it from being restored.
    let mut early = restored[1].subscribe("mailer");
    assert!(tokio::time::timeout(Duration::from_secs(1), early.next()).await.is_err());
    within(restored[0].restore(&backup[..])).await.unwrap();
    for (topic, mut mailer) in [(&stored[0], stored[1].subscribe("mailer")), (&restored[0], early)]
    {
        assert!(within(topic.push(100)).await.unwrap() > end);
        assert_eq!(take(&mut mailer, 41).await, Vec::from_iter(60..=100));
    }
    assert_no_divergence(&nodes).await;
}

#[mosaik::replicated("tests.services.orders", quorum = 3)]
struct Orders {
    open: Map<u64, String>,
    #[topic(keep = 100)]
    placed: Topic<u64>,
    #[topic(keep = "1m")]
    recent: Topic<u64>,
}

#[mosaik::network_test(sim, seed = 1)]
async fn fields_commit_with_their_transaction_and_keep_their_own_limits(nodes: [Network; 4]) {
    let writers = open(&nodes, Orders::writer, OrdersWriter::when).await;
    let place = |id: u64| {
        writers[0].transaction(move |tx| {
            tx.placed().push(id);
            tx.require(!tx.open().contains_key(&id), "it is open")?;
            tx.open().insert(id, "tea".into());
            Ok(())
        })
    };
    let outcomes = [within(place(1)).await, within(place(1)).await, within(place(2)).await];
    assert_eq!(outcomes.map(|it| it.is_ok()), [true, false, true]);
    let mut placed = Orders::client(&nodes[3]).placed().after(Offset::START);
    assert_eq!(take(&mut placed, 2).await, [1, 2]);

    within(writers[1].placed().extend(3..=500)).await.unwrap();
    within(writers[1].recent().extend(1..=500)).await.unwrap();
    pass(1).await;
    let lengths = || writers[2].read(|it| (it.placed.len(), it.recent.len()));
    assert_eq!(lengths(), (100, 500));
    assert_eq!(
        within(placed.next()).await.unwrap().unwrap_err(),
        OutboxError::Trimmed { lost: 398 }
    );
    assert_eq!(take(&mut placed, 1).await, [401]);
    pass(65).await;
    assert_eq!(lengths(), (100, 0));
    assert_no_divergence(&nodes).await;
}

#[mosaik::network_test(sim, seed = 1)]
async fn migration_keeps_offsets_and_cursors(mut nodes: [Network; 3]) {
    mosaik::collection!(
        Texts = Topic<String>, "lines", keep: "1 MiB", version: 1,
        migrate: Topic<u64> => |old| old.map(u64::to_string),
    );
    let writers = topics(&nodes, "lines").await;
    within(writers[0].push(1)).await.unwrap();
    let (second, mut mailer) =
        (within(writers[0].push(2)).await.unwrap(), writers[0].subscribe("mailer"));
    take(&mut mailer, 1).await;
    within(mailer.flush()).await.unwrap();
    let mut migrated = Vec::new();
    for node in 0..2 {
        nodes.restart(node).await;
        migrated.push(Texts::writer(&nodes[node]));
        pass(15).await;
    }
    let item = within(migrated[0].subscribe("mailer").next()).await.unwrap().unwrap();
    assert_eq!((item.offset(), &**item), (second, "2"));
}

#[mosaik::network_test(sim, seed = 1)]
async fn options_that_do_not_suit_the_kind_are_refused(nodes: [Network; 1]) {
    let elastic = CollectionConfig::default().with_quorum(Quorum::Elastic);
    let failure = Topic::<u8>::new_with_config(&nodes[0], "topic", elastic).failure().unwrap();
    assert!(failure.to_string().contains("`topic` needs a strict quorum"), "{failure}");
    let kept = CollectionConfig::default().keep(Keep::Items(1));
    let failure = Map::<u8, u8>::new_with_config(&nodes[0], "map", kept).failure().unwrap();
    assert!(failure.to_string().contains("`keep` is only for a topic"), "{failure}");
    let _reader = Topic::<u8>::reader(&nodes[0], "kept");
    let kept = CollectionConfig::default().keep(Keep::Items(1));
    let failure = Topic::<u8>::new_with_config(&nodes[0], "kept", kept).failure().unwrap();
    assert!(failure.to_string().contains("with another `keep`"), "{failure}");
}

#[mosaik::network_test(sim, seed = 1)]
async fn subscription_that_takes_its_name_again_does_not_displace_itself(nodes: [Network; 3]) {
    let writers = topics(&nodes, "lines").await;
    within(writers[0].push(1)).await.unwrap();
    let mut mailer = writers[0].subscribe("mailer");
    let held = within(mailer.next()).await.unwrap().unwrap();
    within(writers[0].unsubscribe("mailer")).await.unwrap();
    // It sends its new claim, and is not polled for the response.
    let claims = |topic: &Topic<u64>| topic.snapshot().0.lags().count();
    while claims(&writers[0]) == 0 {
        assert!(futures::poll!(mailer.next()).is_pending());
        pass(1).await;
    }
    held.done().await.unwrap();
    pass(1).await;
    assert_eq!(take(&mut mailer, 1).await, [1]);
}
