//! Positions in a collection that is founded again.

use futures::StreamExt;
use mosaik::{
    Network,
    collections::{BookmarkError, CollectionConfig, Map},
    groups::Quorum,
};

use super::{pass, within};

#[mosaik::network_test(sim, seed = 1, seeds = 3)]
async fn position_of_an_earlier_incarnation_is_not_taken_for_a_present_one(
    mut nodes: [Network; 3],
) {
    let config = || CollectionConfig::default().with_quorum(Quorum::Strict(1));
    let writer = Map::<u8, u8>::new_with_config(&nodes[0], "scores", config());
    let reader = Map::<u8, u8>::reader_with_config(&nodes[1], "scores", config());
    within(writer.when().online()).await;
    for value in 0..5 {
        writer.insert(1, value).await.unwrap();
    }
    let old = writer.bookmark().unwrap();
    within(reader.reach_bookmark(old)).await.unwrap();
    assert_eq!(reader.get(&1), Some(4));

    // The reader keeps its old copy, whose version is higher than the new write's.
    nodes.restart(0).await;
    nodes.partition(&[&[0, 2], &[1]]);
    let writer = Map::<u8, u8>::new_with_config(&nodes[0], "scores", config());
    let client = Map::<u8, u8>::client_with_config(&nodes[2], "scores", config());
    writer.when().online().await;
    pass(10).await;
    assert!(client.insert(2, 0).await.unwrap() < reader.version());

    nodes.heal();
    within(reader.reach_bookmark(client.bookmark().unwrap())).await.unwrap();
    assert_eq!(Vec::from_iter(reader.iter()), [(2, 0)]);
    assert!(within(reader.changes_since(old.version()).next()).await.unwrap().is_err());

    while writer.insert(2, 1).await.unwrap() <= old.version() {}
    assert_eq!(within(writer.reach_bookmark(old)).await, Err(BookmarkError::OtherIncarnation));
    assert_eq!(within(reader.reach_bookmark(old)).await, Err(BookmarkError::OtherIncarnation));
}
