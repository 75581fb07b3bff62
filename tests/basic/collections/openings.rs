//! Opening collections: roles, and the state that handles share.

use mosaik::{Network, collections::Map, groups::Quorum};
use mosaik_tests::{eventually, secs, within};

use super::{config, done, online, reach};

type Scores = Map<String, u64>;

#[mosaik::network_test(sim, seed = 1)]
async fn sole_writer_comes_online(nodes: [Network; 1]) {
    let map = Scores::new_with_config(&nodes[0], "alone", config());
    online(map.when()).await;
    assert_eq!((map.version().0.0, map.len()), (0, 0));
    let version = done(map.insert("a".into(), 1)).await;
    assert_eq!((version.0.0, map.version(), map.get(&"a".into())), (1, version, Some(1)));
}

#[mosaik::network_test(sim, seed = 1)]
async fn reader_is_online_only_with_a_writer(nodes: [Network; 2]) {
    let reader: Map<String, u64, false> = Scores::reader_with_config(&nodes[0], "late", config());
    let waited = tokio::time::timeout(secs(5), reader.when().online()).await;
    assert!(waited.is_err(), "there is nobody to read from");
    let writer = Scores::writer_with_config(&nodes[1], "late", config());
    let version = done(writer.insert("a".into(), 1)).await;
    online(reader.when()).await;
    reach(reader.when(), version).await;
    assert_eq!(reader.get(&"a".into()), Some(1));
    drop(writer);
    within(secs(60), "the end of the writer", reader.when().offline()).await;
    // The last known state stays readable.
    assert_eq!(reader.get(&"a".into()), Some(1));
}

/// State held only by readers is discarded: they do not vote, so they cannot continue the group.
#[mosaik::network_test(sim, seed = 1)]
async fn killed_sole_writer_restarts_empty_beside_its_readers(mut nodes: [Network; 3]) {
    let writer = Scores::writer_with_config(&nodes[0], "killed", config());
    let readers = [1, 2].map(|at| Scores::reader_with_config(&nodes[at], "killed", config()));
    let version = done(writer.extend([("a".into(), 1), ("b".into(), 2)])).await;
    for reader in &readers {
        reach(reader.when(), version).await;
    }
    nodes.crash(0);
    for reader in &readers {
        within(secs(60), "the end of the writer", reader.when().offline()).await;
        assert_eq!(reader.len(), 2, "what was known stays");
    }
    nodes.restart(0).await;
    let writer = Scores::writer_with_config(&nodes[0], "killed", config());
    done(async { within(secs(30), "a write", writer.insert("c".into(), 3)).await }).await;
    for reader in &readers {
        eventually(secs(30), "the new state", || reader.get(&"c".into()) == Some(3)).await;
        assert_eq!(reader.len(), 1);
        online(reader.when()).await;
    }
}

#[mosaik::network_test(sim, seed = 1)]
async fn new_writer_takes_over_from_a_closed_one(nodes: [Network; 3]) {
    let writer = Scores::writer_with_config(&nodes[0], "closed", config());
    let reader = Scores::reader_with_config(&nodes[1], "closed", config());
    reach(reader.when(), done(writer.insert("a".into(), 1)).await).await;
    drop(writer);
    within(secs(60), "the end of the writer", reader.when().offline()).await;
    let writer = Scores::writer_with_config(&nodes[2], "closed", config());
    within(secs(60), "a new beginning", writer.when().online()).await;
    done(writer.insert("b".into(), 2)).await;
    eventually(secs(30), "the new state", || reader.get(&"b".into()) == Some(2)).await;
}

/// It gets a snapshot, and then what was written since.
#[mosaik::network_test(sim, seed = 1, seeds = 4)]
#[ignore = "long"]
async fn late_member_comes_online_with_the_full_state(nodes: [Network; 2]) {
    let config = config().snapshot_every(100);
    let writer = Scores::writer_with_config(&nodes[0], "all", config.clone());
    online(writer.when()).await;
    for number in 0..390 {
        done(writer.insert(format!("{number}"), number)).await;
    }
    // The leader announces its progress once a second.
    tokio::time::sleep(secs(1)).await;
    let late = Scores::reader_with_config(&nodes[1], "all", config);
    online(late.when()).await;
    assert_eq!(late.len(), 390);
}

#[mosaik::network_test(sim, seed = 1)]
async fn handles_on_one_node_share_a_replica(nodes: [Network; 2]) {
    let one = Scores::writer_with_config(&nodes[0], "shared", config());
    let two = Scores::writer_with_config(&nodes[0], "shared", config());
    online(one.when()).await;
    done(one.insert("a".into(), 1)).await;
    assert_eq!(two.get(&"a".into()), Some(1));
    drop(one);
    let version = done(two.insert("b".into(), 2)).await;
    let reader = Scores::reader_with_config(&nodes[0], "shared", config());
    assert_eq!((reader.len(), reader.version()), (2, version));
    let elsewhere = Scores::reader_with_config(&nodes[1], "shared", config());
    reach(elsewhere.when(), version).await;
    assert_eq!(elsewhere.len(), 2);
}

#[mosaik::network_test(sim, seed = 1)]
async fn dropped_reader_can_be_reopened(nodes: [Network; 2]) {
    let writer = Scores::writer_with_config(&nodes[0], "again", config());
    let version = done(writer.insert("a".into(), 1)).await;
    for round in 0..3 {
        let reader = Scores::reader_with_config(&nodes[1], "again", config());
        reach(reader.when(), version).await;
        assert_eq!(reader.get(&"a".into()), Some(1), "round {round}");
    }
}

/// The reader's node becomes a member like others.
#[mosaik::network_test(sim, seed = 1)]
async fn writer_beside_a_reader_founds_the_collection(nodes: [Network; 1]) {
    let reader = Scores::reader_with_config(&nodes[0], "grown", config());
    let waited = tokio::time::timeout(secs(3), reader.when().online()).await;
    assert!(waited.is_err());
    let writer = Scores::writer_with_config(&nodes[0], "grown", config());
    online(writer.when()).await;
    done(writer.insert("a".into(), 1)).await;
    assert_eq!(reader.get(&"a".into()), Some(1));
}

#[mosaik::network_test(sim, seed = 1)]
async fn reader_that_becomes_a_writer_keeps_the_collection_alive(nodes: [Network; 2]) {
    let writer = Scores::writer_with_config(&nodes[0], "kept", config());
    let reader = Scores::reader_with_config(&nodes[1], "kept", config());
    let version = done(writer.insert("a".into(), 1)).await;
    reach(reader.when(), version).await;
    let second = Scores::writer_with_config(&nodes[1], "kept", config());
    assert_eq!(second.get(&"a".into()), Some(1), "nothing is lost on the way");
    let can_lead = || {
        let kept = second.clone();
        async move { kept.insert("b".into(), 2).await.is_ok() }
    };
    assert!(within(secs(10), "a write", can_lead()).await);
    // It needs time to become a voter.
    tokio::time::sleep(secs(5)).await;
    drop(writer);
    within(secs(30), "a write without the first", async {
        while !can_lead().await {
            tokio::task::yield_now().await;
        }
    })
    .await;
    assert_eq!(second.len(), 2);
}

/// Nobody waits for writers that discovery has forgotten, and a reader that knew them does not either.
#[mosaik::network_test(sim, seed = 1)]
#[ignore = "long"]
async fn new_writers_refound_a_strict_collection_beside_a_reader(nodes: [Network; 7]) {
    let strict = || config().with_quorum(Quorum::Strict(3));
    let open = |at: usize| Scores::writer_with_config(&nodes[at], "strict", strict());
    let writers = [0, 1, 2].map(open);
    let reader = Scores::reader_with_config(&nodes[3], "strict", strict());
    let version = done(writers[0].insert("a".into(), 1)).await;
    reach(reader.when(), version).await;
    (0..3).for_each(|at| nodes.crash(at));
    within(secs(60), "the end of the writers", reader.when().offline()).await;
    let others = [4, 5, 6].map(open);
    within(secs(400), "the new beginning", others[0].when().online()).await;
    done(others[0].insert("b".into(), 2)).await;
    eventually(secs(30), "the new state", || reader.get(&"b".into()) == Some(2)).await;
    assert_eq!(reader.len(), 1);
}

#[mosaik::network_test(sim, seed = 1)]
async fn different_ids_and_kinds_are_different_collections(nodes: [Network; 1]) {
    let one = Scores::writer_with_config(&nodes[0], "one", config());
    let two = Scores::writer_with_config(&nodes[0], "two", config());
    assert_ne!(one.group_id(), two.group_id());
    online(one.when()).await;
    done(one.insert("a".into(), 1)).await;
    assert!(two.is_empty());
}

#[mosaik::network_test(sim, seed = 1)]
async fn other_element_types_or_options_are_refused(nodes: [Network; 1]) {
    let one = Scores::writer_with_config(&nodes[0], "typed", config());
    online(one.when()).await;
    let other = Map::<String, String>::writer_with_config(&nodes[0], "typed", config());
    let same_look =
        Map::<std::sync::Arc<str>, u64>::writer_with_config(&nodes[0], "typed", config());
    let strict = config().with_quorum(Quorum::Strict(3));
    let strict = Scores::writer_with_config(&nodes[0], "typed", strict);
    for ended in [other.insert("a".into(), "b".into()).await.is_err(), other.is_empty()] {
        assert!(ended);
    }
    assert!(same_look.insert("a".into(), 1).await.is_err());
    assert!(strict.insert("a".into(), 1).await.is_err());
    // The first one goes on.
    done(one.insert("a".into(), 1)).await;
}

#[mosaik::network_test(sim, seed = 1, seeds = 3)]
async fn write_outlasts_its_future_and_the_last_handle(nodes: [Network; 3]) {
    let stays = Scores::new(&nodes[0], "dropped");
    online(stays.when()).await;

    drop(Scores::new(&nodes[1], "dropped").insert("member".into(), 1));
    eventually(secs(5), "the member's write", || stays.len() == 1).await;

    drop(Scores::client(&nodes[2], "dropped").insert("client".into(), 2));
    eventually(secs(5), "the client's write", || stays.len() == 2).await;
}
