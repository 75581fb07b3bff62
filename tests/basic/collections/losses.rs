//! Collections report when they cannot recover on their own.

use mosaik::{
    Network,
    collections::{CollectionEvent, CollectionEvents, Map},
    groups::Quorum,
};
use mosaik_tests::{node_log::NodeLog, secs, within};

use super::{config, done, online, reach};

type Scores = Map<String, u64>;

/// Waits for an event that the collection can do nothing about.
async fn outage(events: &mut CollectionEvents) -> CollectionEvent {
    within(secs(60), "an event", async {
        loop {
            match events.recv().await.unwrap() {
                CollectionEvent::Online | CollectionEvent::Offline => {}
                event => return event,
            }
        }
    })
    .await
}

fn lost(event: &CollectionEvent) -> (usize, usize, usize) {
    match event {
        CollectionEvent::QuorumLost { left, writers, needed, .. } => (*left, *writers, *needed),
        event => panic!("{event:?}"),
    }
}

/// The first thing that is tried with two nodes.
#[mosaik::network_test(sim, seed = 1, seeds = 4)]
#[ignore = "long"]
async fn survivor_of_two_writers_reports_the_missing_quorum(mut nodes: [Network; 3]) {
    let log = NodeLog::listen();
    let survivor = Scores::writer_with_config(&nodes[0], "two", config());
    let killed = Scores::writer_with_config(&nodes[1], "two", config());
    let mut events = survivor.events();
    online(survivor.when()).await;
    online(killed.when()).await;
    let version = done(survivor.insert("a".into(), 1)).await;
    reach(killed.when(), version).await;
    // It needs time to become a voter.
    tokio::time::sleep(secs(5)).await;
    nodes.crash(1);
    assert_eq!(lost(&outage(&mut events).await), (1, 2, 2));
    assert!(survivor.insert("b".into(), 2).await.is_err());

    assert_eq!(log.count("map two: 1 of its 2 writers can be reached, 2 are needed"), 1);

    // It is started again: under its id, as with a `data_dir`, and under another one.
    nodes.restart(1).await;
    let again = [1, 2].map(|at| Scores::writer_with_config(&nodes[at], "two", config()));
    let [mut same_id, mut other_id] = again.each_ref().map(Map::events);
    assert_eq!(lost(&outage(&mut same_id).await), (1, 2, 2));
    assert_eq!(lost(&outage(&mut other_id).await), (1, 2, 2));
    tokio::time::sleep(secs(100)).await;
    assert_eq!(log.count("map two: 1 of its 2 writers can be reached, 2 are needed"), 3);
    for events in [&mut events, &mut same_id, &mut other_id] {
        let reported: Vec<_> = std::iter::from_fn(|| events.try_recv().ok()).collect();
        let is_outage =
            |event: &CollectionEvent| matches!(event, CollectionEvent::QuorumLost { .. });
        assert!(!reported.iter().any(is_outage), "it is told once: {reported:?}");
    }

    // The survivor has gone on by itself.
    let version = done(survivor.insert("c".into(), 3)).await;
    for map in &again {
        reach(map.when(), version).await;
        assert_eq!(map.get(&"a".into()), Some(1));
    }
}

#[mosaik::network_test(sim, seed = 1)]
async fn last_of_three_writers_reports_the_missing_quorum(nodes: [Network; 4]) {
    let maps = [0, 1, 2].map(|at| Scores::writer_with_config(&nodes[at], "three", config()));
    let reader = Scores::reader_with_config(&nodes[3], "three", config());
    let [mut at_writer, mut at_reader] = [maps[0].events(), reader.events()];
    for map in &maps {
        online(map.when()).await;
    }
    reach(reader.when(), done(maps[0].insert("a".into(), 1)).await).await;
    tokio::time::sleep(secs(10)).await;
    nodes.crash(1);
    nodes.crash(2);
    assert_eq!(lost(&outage(&mut at_writer).await), (1, 3, 2));
    assert_eq!(lost(&outage(&mut at_reader).await), (1, 3, 2));
}

#[mosaik::network_test(sim, seed = 1)]
async fn reader_reports_missing_writers(nodes: [Network; 2]) {
    let reader = Scores::reader_with_config(&nodes[0], "unwritten", config());
    let mut events = reader.events();
    assert_eq!(outage(&mut events).await, CollectionEvent::NoWriters);
    let writer = Scores::writer_with_config(&nodes[1], "unwritten", config());
    reach(reader.when(), done(writer.insert("a".into(), 1)).await).await;
    nodes.crash(1);
    assert_eq!(lost(&outage(&mut events).await), (0, 1, 1));
}

#[mosaik::network_test(sim, seed = 1)]
async fn strict_collection_reports_how_many_writers_it_needs(nodes: [Network; 3]) {
    let strict = || config().with_quorum(Quorum::Strict(3));
    let one = Scores::writer_with_config(&nodes[0], "strict", strict());
    let two = Scores::writer_with_config(&nodes[1], "strict", strict());
    for mut events in [one.events(), two.events()] {
        match outage(&mut events).await {
            CollectionEvent::TooFewWriters { writers, needed, .. } => {
                assert_eq!((writers, needed), (2, 3));
            }
            event => panic!("{event:?}"),
        }
    }
    let three = Scores::writer_with_config(&nodes[2], "strict", strict());
    online(three.when()).await;
    done(one.insert("a".into(), 1)).await;
}

#[mosaik::network_test(sim, seed = 1)]
async fn element_type_mismatch_is_reported(nodes: [Network; 2]) {
    let one = Scores::writer_with_config(&nodes[0], "mixed", config());
    let mut events = one.events();
    online(one.when()).await;
    let _other = Map::<u64, u64>::writer_with_config(&nodes[1], "mixed", config());
    match outage(&mut events).await {
        CollectionEvent::ConfigMismatch { peer, field, .. } => {
            assert_eq!((peer, field), (nodes[1].local().id(), "schema"));
        }
        event => panic!("{event:?}"),
    }
}

/// A field that is called `events` keeps its accessor.
#[mosaik::replicated("tests.losses", consensus = mosaik::groups::ConsensusConfig::fast())]
pub struct Log {
    pub events: Vec<String>,
}

#[mosaik::replicated("tests.losses.two", consensus = mosaik::groups::ConsensusConfig::fast())]
pub struct World {
    pub players: Map<u64, String>,
    pub motd: String,
}

#[mosaik::network_test(sim, seed = 1)]
async fn replicated_structs_emit_events(nodes: [Network; 2]) {
    let log = Log::writer(&nodes[0]);
    let mut of_field = log.events().events();
    let world = World::writer(&nodes[0]);
    let mut events = world.events();
    for events in [&mut events, &mut of_field] {
        let event = within(secs(20), "an event", events.recv()).await;
        assert_eq!(event, Ok(CollectionEvent::Online));
    }
    let reader = World::reader(&nodes[1]);
    let mut at_reader = reader.events();
    online(reader.when()).await;
    nodes.crash(0);
    assert_eq!(lost(&outage(&mut at_reader).await), (0, 1, 1));
}
