//! The replay of each kind of write. Node 0 is the minority, whose writes are replayed.

use mosaik::{
    collections::{
        CollectionConfig, CollectionEvent, CollectionEvents, Map, Vec as List, WorkQueue,
    },
    groups::ConsensusConfig,
    testing::Faults,
};

use super::*;

#[mosaik::replicated("tests.depot", quorum = elastic)]
struct Depot {
    map: Map<u8, u8>,
    list: List<u32>,
    set: Set<u8>,
    cell: Cell<u8>,
    once: Once<u8>,
    queue: PriorityQueue<u8, u8, u8>,
    jobs: WorkQueue<u8>,
}

fn elastic() -> CollectionConfig {
    CollectionConfig::default().with_quorum(Quorum::Elastic)
}

async fn open(nodes: &[Network; 3]) -> [DepotWriter; 3] {
    let depots = nodes.each_ref().map(Depot::writer);
    within(secs(20), "the struct", join_all(depots.iter().map(|it| it.when().online()))).await;
    sleep(secs(5)).await;
    depots
}

async fn split(nodes: &[Network; 3]) {
    sleep(secs(1)).await;
    nodes.partition(&[&[0], &[1, 2]]);
    sleep(secs(30)).await;
}

async fn replayed(mut events: CollectionEvents) -> (Vec<ChangedCommand>, Vec<DroppedCalls>) {
    loop {
        let event = within(secs(45), "a replay", events.recv()).await.unwrap();
        if let CollectionEvent::Replayed { changed, dropped, .. } = event {
            return (changed, dropped);
        }
    }
}

/// Heals the network, and checks the methods whose results have changed.
async fn heal(
    nodes: &[Network; 3],
    minority: &DepotWriter,
    methods: &[&str],
) -> Vec<ChangedCommand> {
    nodes.heal();
    let (changed, dropped) = replayed(minority.events()).await;
    assert_eq!(Vec::from_iter(changed.iter().map(|it| &it.method[..])), methods);
    assert_eq!(dropped, []);
    changed
}

#[mosaik::network_test(sim, seed = 1)]
async fn replayed_pop_takes_the_same_element(nodes: [Network; 3]) {
    let [few, many, _third] = open(&nodes).await;
    few.list().extend(1..=5).await.unwrap();
    few.queue().extend([(5, 5, 5), (6, 6, 6)]).await.unwrap();
    split(&nodes).await;
    many.list().pop_front().await.unwrap();
    many.list().push_front(9).await.unwrap();
    many.list().push_back(8).await.unwrap();
    many.queue().insert(1, 1, 1).await.unwrap();
    let (version, _) = few.list().pop_front_and_get().await.unwrap();
    few.list().pop_front().await.unwrap();
    few.transaction(|tx| Ok(tx.list().pop_back())).await.unwrap();
    few.queue().pop_min_and_get().await.unwrap();

    let twice = heal(&nodes, &few, &["list.pop_front"]).await.remove(0);
    assert_eq!(
        (twice.index, twice.before(), twice.after()),
        (*version, Ok(Some(1_u32)), Ok(None::<u32>))
    );
    assert_eq!(Vec::from_iter(few.list().iter()), [9, 3, 4, 8]);
    assert_eq!([1, 5, 6].map(|key| few.queue().contains_key(&key)), [true, false, true]);
}

#[mosaik::network_test(sim, seed = 1)]
async fn replay_lists_each_write_that_overwrites(nodes: [Network; 3]) {
    let [few, many, _third] = open(&nodes).await;
    few.map().extend([(4, 0), (5, 0), (6, 0)]).await.unwrap();
    split(&nodes).await;
    many.map().extend([(1, 7), (2, 0), (4, 7), (6, 7)]).await.unwrap();
    many.map().remove(&5).await.unwrap();
    many.cell().write(7).await.unwrap();
    many.queue().insert(1, 1, 7).await.unwrap();

    // The others have an equal value for one of these keys, and none for the other.
    few.map().insert(2, 0).await.unwrap();
    few.map().insert(3, 0).await.unwrap();

    let overwrites = [
        ("map.insert", few.map().insert(1, 0).await.unwrap()),
        ("map.insert", few.map().insert(4, 1).await.unwrap()),
        ("map.insert", few.map().insert(5, 1).await.unwrap()),
        ("map.remove", few.map().remove(&6).await.unwrap()),
        ("cell.write", few.cell().write(0).await.unwrap()),
        ("queue.insert", few.queue().insert(1, 1, 0).await.unwrap()),
    ];

    let mut events = many.events();
    heal(&nodes, &few, &[]).await;
    let writes = loop {
        let event = within(secs(1), "the overwrites", events.recv()).await.unwrap();
        if let CollectionEvent::Overwritten { writes, .. } = event {
            break writes;
        }
    };
    assert!(writes.iter().all(|write| write.caller == nodes[0].local().id()));
    let listed = Vec::from_iter(writes.iter().map(|write| (&write.method[..], write.index)));
    assert_eq!(listed, overwrites.map(|(method, version)| (method, *version)));
}

#[mosaik::network_test(sim, seed = 1)]
async fn removals_hold_and_writes_that_failed_stay_without_effect(nodes: [Network; 3]) {
    let [few, many, _third] = open(&nodes).await;
    few.map().extend([(1, 0), (2, 0), (3, 0)]).await.unwrap();
    few.set().insert(1).await.unwrap();
    split(&nodes).await;
    many.map().remove(&1).await.unwrap();
    many.map().extend([(3, 1), (4, 0)]).await.unwrap();
    many.cell().write(1).await.unwrap();
    many.once().write(1).await.unwrap();
    many.set().insert(2).await.unwrap();
    few.map().remove(&2).await.unwrap();
    few.map().remove(&4).await.unwrap();
    few.cell().try_exchange(Some(1), Some(2)).await.unwrap();
    let copy = few.transaction(|tx| {
        tx.map().insert(5, tx.map().get(&3).unwrap_or(9));
        Ok(())
    });
    copy.await.unwrap();
    few.once().write(2).await.unwrap();
    few.set().clear().await.unwrap();

    let changed = heal(&nodes, &few, &["transaction", "once.write", "set.clear"]).await;
    assert_eq!(
        (changed[0].after(), changed[1].after(), changed[2].after()),
        (Ok(false), Ok(false), Ok(2_u64))
    );
    assert_eq!(
        [1, 2, 3, 4, 5].map(|key| few.map().get(&key)),
        [None, None, Some(1), Some(0), None]
    );
    assert_eq!((few.cell().read(), few.once().read()), (Some(1), Some(1)));
}

#[mosaik::network_test(sim, seed = 1)]
async fn job_that_is_done_stays_done_and_a_held_one_stays_held(nodes: [Network; 3]) {
    let [few, many, _third] = open(&nodes).await;
    few.jobs().push(1).await.unwrap();
    let early = few.jobs().take().await.unwrap();
    split(&nodes).await;
    // These get the ids that the minority gives to its own.
    many.jobs().extend([7, 8, 9]).await.unwrap();
    assert!(early.done().await.unwrap());
    few.jobs().extend([2, 3]).await.unwrap();
    let unwanted = few.jobs().push(4).await.unwrap();
    few.jobs().take().await.unwrap().done().await.unwrap();
    let held = few.jobs().take().await.unwrap();
    few.jobs().remove(unwanted).await.unwrap();

    heal(&nodes, &few, &["jobs.push"]).await;
    assert!(held.done().await.unwrap());
    for expected in [7, 8, 9] {
        let job = few.jobs().take().await.unwrap();
        assert_eq!(*job, expected);
        job.done().await.unwrap();
    }
    assert!(few.jobs().is_empty());
}

#[mosaik::network_test(sim, seed = 1)]
async fn job_is_not_mistaken_for_a_later_one_with_the_same_value(nodes: [Network; 3]) {
    let [few, many, _third] = open(&nodes).await;
    few.jobs().push(1).await.unwrap();
    let first = few.jobs().take().await.unwrap();
    split(&nodes).await;
    many.jobs().take().await.unwrap().done().await.unwrap();
    let later = many.jobs().push(1).await.unwrap();
    assert!(first.done().await.unwrap());
    few.jobs().push(2).await.unwrap();
    heal(&nodes, &few, &["jobs.done", "jobs.push"]).await;
    assert_eq!(few.jobs().len(), 2);

    // The reformed side reads the renumbered job from a snapshot.
    split(&nodes).await;
    for (value, is_later) in [(1, true), (2, false)] {
        let job = few.jobs().take().await.unwrap();
        assert_eq!((*job, job.id() == later), (value, is_later));
        job.done().await.unwrap();
    }
    heal(&nodes, &few, &[]).await;
    assert!(many.jobs().is_empty());
}

#[mosaik::network_test(sim, seed = 1)]
async fn job_is_not_mistaken_for_an_equal_one_with_the_same_id(nodes: [Network; 3]) {
    let [few, many, _third] = open(&nodes).await;
    split(&nodes).await;
    let id = many.jobs().push(1).await.unwrap();
    let held = many.jobs().take().await.unwrap();
    assert_eq!(few.jobs().push(1).await.unwrap(), id);
    few.jobs().remove(id).await.unwrap();

    heal(&nodes, &few, &["jobs.push"]).await;
    assert!(held.done().await.unwrap());
    assert!(many.jobs().is_empty());
}

#[mosaik::network_test(sim, seed = 1)]
async fn transaction_is_replayed_whole_or_listed(nodes: [Network; 3]) {
    let [few, many, _third] = open(&nodes).await;
    split(&nodes).await;
    many.map().extend([(1, 1), (2, 2)]).await.unwrap();
    many.list().push_back(7).await.unwrap();
    let moves = few.transaction(|tx| Ok((tx.map().remove(&1), tx.set().insert(1))));
    moves.await.unwrap();
    let clears = few.transaction(|tx| Ok((tx.map().clear(), tx.cell().set(0))));
    clears.await.unwrap();
    let pops = few.transaction(|tx| Ok((tx.list().remove(0), tx.once().set(0))));
    pops.await.unwrap();
    let changes_nothing = few.transaction(|tx| Ok((tx.map().remove(&2), ())));
    changes_nothing.await.unwrap();

    heal(&nodes, &few, &["transaction", "transaction"]).await;
    assert_eq!((Vec::from_iter(few.map().keys()), few.set().contains(&1)), (vec![2], true));
    assert_eq!((few.cell().read(), few.once().read(), few.list().len()), (None, None, 1));
}

#[mosaik::network_test(sim, seed = 1)]
async fn removals_by_index_find_elements_that_have_moved_either_way(nodes: [Network; 3]) {
    let [few, many, _third] = open(&nodes).await;
    few.list().extend(0..100).await.unwrap();
    split(&nodes).await;
    many.list().pop_front().await.unwrap();
    for _ in 0..3 {
        many.list().insert(50, 1000).await.unwrap();
    }
    let removed = [99, 70, 51, 20, 1];
    for element in removed {
        few.list().remove(element.into()).await.unwrap();
    }
    heal(&nodes, &few, &[]).await;
    assert!(few.list().len() == 97 && !removed.iter().any(|it| few.list().contains(it)));
}

#[mosaik::network_test(sim, seed = 1)]
async fn presence_returns_and_deadlines_stay(nodes: [Network; 3]) {
    let [few, many, _third] = open(&nodes).await;
    few.set().insert_while_member(0).await.unwrap();
    many.set().insert_while_member(1).await.unwrap();
    split(&nodes).await;
    assert!(!few.set().contains(&1) && !many.set().contains(&0));
    few.set().insert_for(2, secs(100)).await.unwrap();
    let deadline = tokio::time::Instant::now() + secs(100);
    sleep(secs(20)).await;

    heal(&nodes, &few, &[]).await;
    assert_eq!(few.set().len(), 3);
    tokio::time::sleep_until(deadline + secs(1)).await;
    assert_eq!([0, 1, 2].map(|it| many.set().contains(&it)), [true, true, false]);
}

#[mosaik::network_test(sim, seed = 1)]
async fn replay_of_several_batches_arrives_whole_and_readers_follow(nodes: [Network; 5]) {
    let maps = [0, 1, 2, 3]
        .map(|at| Map::<u8, String>::writer_with_config(&nodes[at], "large", elastic()));
    let reader = Map::<u8, String>::reader(&nodes[4], "large");
    sleep(secs(10)).await;
    nodes.partition(&[&[0, 1, 4], &[2, 3]]);
    sleep(secs(20)).await;
    for key in 0..24 {
        maps[usize::from(key % 4)].insert(key, "x".repeat(300_000)).await.unwrap();
    }
    nodes.heal();
    eventually(secs(45), "all keys", || maps.iter().all(|it| it.len() == 24) && reader.len() == 24)
        .await;
}

#[mosaik::replicated("tests.old-depot", quorum = elastic, consensus = ConsensusConfig::builder().with_replay_limit(0).build().unwrap())]
struct OldDepot {
    map: Map<u8, u8>,
    list: List<u8>,
    cell: Cell<u8>,
    once: Once<u8>,
    queue: PriorityQueue<u8, u8, u8>,
    jobs: WorkQueue<u8>,
}

#[mosaik::network_test(sim, seed = 1)]
async fn collections_without_retained_writes_insert_missing_entries(nodes: [Network; 2]) {
    nodes.partition(&[&[0], &[1]]);
    let [loser, winner] = nodes.each_ref().map(OldDepot::writer);
    for (depot, numbers) in [(&loser, 0..2), (&winner, 1..5)] {
        let value = numbers.start;
        for number in numbers {
            depot.map().insert(number, value).await.unwrap();
            depot.list().push_back(number).await.unwrap();
            depot.queue().insert(0, number, value).await.unwrap();
            depot.jobs().push(number).await.unwrap();
        }
    }
    loser.cell().write(7).await.unwrap();
    loser.once().write(8).await.unwrap();
    nodes.heal();
    assert_eq!(replayed(loser.events()).await.1[0].calls, 10);
    let values = [0, 1].map(|key| (loser.map().get(&key), loser.queue().get(&key)));
    assert_eq!(values, [(Some(0), Some(0)), (Some(1), Some(1))]);
    assert_eq!(Vec::from_iter(loser.list().iter()), [1, 2, 3, 4, 0, 1]);
    assert_eq!(
        (loser.cell().read(), loser.once().read(), loser.jobs().len()),
        (Some(7), Some(8), 6)
    );
}

#[mosaik::network_test(sim, seed = 1)]
async fn collection_can_keep_the_winner(nodes: [Network; 2]) {
    nodes.partition(&[&[0], &[1]]);
    let config = elastic().on_rivals(OnRivals::KeepWinner);
    let maps =
        nodes.each_ref().map(|it| Map::<usize, ()>::writer_with_config(it, "kept", config.clone()));
    for key in 0..3 {
        maps[key % 2].insert(key, ()).await.unwrap();
    }
    let mut events = maps[1].events();
    nodes.heal();
    eventually(secs(45), "the winner's keys", || maps[1].len() == 2).await;
    let mut events = std::iter::from_fn(|| events.try_recv().ok());
    assert!(events.any(|it| matches!(it, CollectionEvent::WritesLost { writes: 1, .. })));
}

#[mosaik::network_test(sim, seed = 1)]
async fn split_during_the_merge_of_a_large_list_duplicates_nothing(nodes: [Network; 2]) {
    nodes.partition(&[&[0], &[1]]);
    let consensus = ConsensusConfig::builder().with_replay_limit(100_000).build().unwrap();
    let config = elastic().with_consensus_config(consensus);
    let [loser, winner] =
        nodes.each_ref().map(|node| List::<String>::new_with_config(node, "large", config.clone()));
    for (list, count, bytes) in [(&loser, 20, 1 << 20), (&winner, 40, 4000)] {
        for _ in 0..count {
            list.push_back("x".repeat(bytes)).await.unwrap();
        }
    }

    let first_part = winner.when().updated();
    nodes.heal();
    within(secs(60), "the first part", first_part).await;
    nodes.partition(&[&[0], &[1]]);
    sleep(secs(120)).await;
    assert_eq!([loser.len(), winner.len()], [20, 60]);

    loser.push_back("last".into()).await.unwrap();
    nodes.heal();
    sleep(secs(120)).await;
    assert_eq!([loser.len(), winner.len()], [61, 61]);
}
