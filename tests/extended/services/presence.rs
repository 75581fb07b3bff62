//! Entries of `insert_while_member` whose owner is cut off, and returns.

use mosaik::{
    Network,
    collections::{CollectionConfig, CollectionEvent, CollectionEvents, Map, MapCommand, Set},
    groups::Quorum,
};

use super::{open, pass};

/// Returns the numbers of expired and of restored entries in each event so far.
fn expiries(events: &mut CollectionEvents) -> Vec<(usize, usize)> {
    let counts = |event| match event {
        CollectionEvent::MemberEntriesExpired { expired, restored, .. } => {
            Some((expired, restored))
        }
        _ => None,
    };
    std::iter::from_fn(|| events.try_recv().ok()).filter_map(counts).collect()
}

#[mosaik::network_test(sim, seed = 1, seeds = 3)]
async fn entry_is_back_after_an_outage_of_any_length(nodes: [Network; 3]) {
    let sets = open(&nodes, |node| Set::<u8>::new(node, "registry"), Set::when).await;
    for (key, set) in (0..).zip(&sets) {
        set.insert_while_member(key).await.unwrap();
    }
    pass(8).await;

    for seconds in [3, 13, 20, 13] {
        let mut events = sets[2].events();
        nodes.partition(&[&[0, 1], &[2]]);
        pass(seconds).await;
        assert_eq!(sets[0].contains(&2), seconds == 3);

        nodes.heal();
        pass(20).await;
        assert!(sets.iter().all(|set| set.len() == 3), "{seconds} s");
        assert!(seconds > 3 || expiries(&mut events).is_empty());
    }

    nodes.crash(2);
    pass(15).await;
    assert!(!sets[0].contains(&2), "it still ends with its owner");
}

#[mosaik::network_test(sim, seed = 1, seeds = 3)]
async fn only_entries_that_are_wanted_and_free_come_back(nodes: [Network; 3]) {
    // The owner learns of the expiry from the log, or from a snapshot.
    for (name, snapshot_every) in [("log", 10_000), ("snapshot", 4)] {
        let config = CollectionConfig::default()
            .with_quorum(Quorum::Strict(3))
            .snapshot_every(snapshot_every);
        let join = |node: &Network| Map::<u8, u8>::new_with_config(node, name, config.clone());
        let maps = open(&nodes, join, Map::when).await;
        let (other, owner) = (&maps[0], &maps[2]);

        let [kept, taken, removed, revoked, atomic] = [0, 1, 2, 3, 4];
        for key in [kept, taken, removed, revoked] {
            owner.insert_while_member(key, 1).await.unwrap();
        }
        assert!(owner.compare_and_set(kept, Some(7), Some(8)).await.is_err());
        let both = vec![MapCommand::InsertWhileMember(atomic, 1), MapCommand::Remove(9)];
        owner.execute_many(both).await.unwrap();
        owner.when().reaches(other.remove(&revoked).await.unwrap()).await;

        let mut events = owner.events();
        nodes.partition(&[&[0, 1], &[2]]);
        pass(15).await;
        for _ in 0..50 {
            other.insert(taken, 2).await.unwrap();
        }
        let _removal = owner.remove(&removed);
        nodes.heal();
        pass(20).await;

        assert_eq!((other.len(), other.get(&kept), other.get(&taken)), (2, Some(1), Some(2)));
        assert_eq!(expiries(&mut events), [(4, 1)], "{name}");
    }
}
