//! No read shows the empty state of a group that awaits its restore.

use futures::FutureExt;
use mosaik::{
    Network,
    collections::Map,
    groups::{Connect, Consistency},
    inspect::EntryQuery,
    testing::reconfigure,
};

use super::{Journal, JournalQuery, journals, key, pass, within};

#[mosaik::network_test(sim, seed = 1, seeds = 3)]
async fn queries_wait_for_the_restore(mut nodes: [Network; 4]) {
    let old = journals(&nodes).await;
    let client = Journal::client(&nodes[3], key());
    client.write(100).await.unwrap();
    assert_eq!(client.lines().await.unwrap(), [100]);
    let mut backup = Vec::new();
    old[0].backup(&mut backup).await.unwrap();

    for node in 0..3 {
        reconfigure(&mut nodes, node, |builder| builder.await_restore("tests.services")).await;
    }
    let members = journals(&nodes).await;

    // The write makes the client greet the new members, and it still has its source of reads.
    assert!(client.caller().await.is_err());
    assert!(client.lines().await.is_err());
    assert!(client.weak().lines().await.is_err());
    assert!(client.written().end().await.is_err());
    for member in &members {
        assert!(member.lines().await.is_err());
        assert!(member.query(JournalQuery::Lines {}, Consistency::Weak).await.is_err());
        assert!(member.written().end().await.is_err());
    }

    let (lines, restored) = tokio::join!(members[1].lines(), members[0].restore(&backup[..]));
    restored.unwrap();
    assert_eq!(lines.unwrap(), [100]);
    assert_eq!(client.lines().await.unwrap(), [100]);
}

#[mosaik::network_test(sim, seed = 1, seeds = 3)]
async fn readers_clients_and_operators_wait_for_the_restore(mut nodes: [Network; 3]) {
    let (original, mut backup) = (Map::<u8, u8>::new(&nodes[0], "original"), Vec::new());
    within(original.when().online()).await;
    original.insert(1, 100).await.unwrap();
    original.backup(&mut backup).await.unwrap();

    reconfigure(&mut nodes, 0, |builder| builder.await_restore("rates")).await;
    let writer = Map::<u8, u8>::new(&nodes[0], "rates");
    let reader = Map::<u8, u8>::reader(&nodes[1], "rates");
    let client = Map::<u8, u8>::client(&nodes[2], "rates");
    within(writer.when().online()).await;
    pass(30).await;

    assert!(reader.when().online().now_or_never().is_none());
    assert!(client.get(&1).await.is_err());
    let (member, query) = (nodes[0].local().id(), EntryQuery::default());
    let view = nodes[2].inspector().collection(member, *writer.group_id(), &query).await.unwrap();
    let refusal = view.read().await.unwrap_err().to_string();
    assert!(refusal.contains("waits for `mosaik restore`"), "{refusal}");

    writer.restore(&backup[..]).await.unwrap();
    within(reader.when().online()).await;
    assert_eq!((reader.get(&1), client.get(&1).await.unwrap()), (Some(100), Some(100)));
}
