//! Cells.

use mosaik::{
    Network,
    collections::{Cell, CellChange, Error},
    futures::{FutureExt, StreamExt, future::join_all},
    groups::Quorum,
};
use mosaik_tests::{eventually, secs, within};

use super::{config, done, everywhere, four, online, reach};

type Limit = Cell<u64>;

/// Read access common to writers and readers.
trait Reads {
    fn value(&self) -> Option<u64>;
}

impl<const W: bool> Reads for Cell<u64, W> {
    /// However it is read, it is the same.
    fn value(&self) -> Option<u64> {
        let value = self.read();
        assert_eq!((self.is_some(), self.is_none()), (value.is_some(), value.is_none()));
        value
    }
}

#[mosaik::network_test(sim, seed = 1)]
async fn new_cell_is_empty(nodes: [Network; 4]) {
    let (one, two, reader, late) = four!(nodes, Limit, "empty");
    let late = late().await;
    for cell in [&one as &dyn Reads, &two, &reader, &late] {
        assert_eq!(cell.value(), None);
    }
    assert_eq!((late.version().0.0, late.group_id()), (0, one.group_id()));
}

#[mosaik::network_test(sim, seed = 1)]
async fn write_and_read(nodes: [Network; 4]) {
    let (one, two, reader, late) = four!(nodes, Limit, "cell");
    let first = done(one.write(1)).await;
    assert_eq!(one.value(), Some(1), "the writer shows it at once");
    everywhere!(first, [two, reader], |cell: &dyn Reads| assert_eq!(cell.value(), Some(1)));
    let second = done(two.write(2)).await;
    assert!(second > first);
    let late = late().await;
    everywhere!(second, [one, two, reader, late], |cell: &dyn Reads| {
        assert_eq!(cell.value(), Some(2));
    });
}

#[mosaik::network_test(sim, seed = 1)]
async fn clear_empties(nodes: [Network; 4]) {
    let (one, two, reader, late) = four!(nodes, Limit, "clear");
    // Nothing to clear is no error, and a write.
    let empty = done(one.clear()).await;
    let written = done(two.write(1)).await;
    let version = done(one.clear()).await;
    assert!(empty < written && written < version);
    let late = late().await;
    everywhere!(version, [one, two, reader, late], |cell: &dyn Reads| {
        assert_eq!(cell.value(), None);
    });
    let version = done(two.write(3)).await;
    everywhere!(version, [one, two, reader, late], |cell: &dyn Reads| {
        assert_eq!(cell.value(), Some(3));
    });
}

#[mosaik::network_test(sim, seed = 1)]
async fn writes_return_the_previous_value(nodes: [Network; 4]) {
    let (one, two, reader, late) = four!(nodes, Limit, "answers");
    assert_eq!(done(one.clear_and_get()).await.1, None);
    assert_eq!(done(one.write_and_get(1)).await.1, None);
    assert_eq!(done(two.write_and_get(2)).await.1, Some(1));
    assert_eq!(done(one.clear_and_get()).await.1, Some(2));
    let (version, before) = done(two.write_and_get(3)).await;
    assert_eq!(before, None);
    let late = late().await;
    everywhere!(version, [one, two, reader, late], |cell: &dyn Reads| {
        assert_eq!(cell.value(), Some(3));
    });
}

#[mosaik::network_test(sim, seed = 1)]
async fn exchange_fills_replaces_and_empties(nodes: [Network; 4]) {
    let (one, two, reader, late) = four!(nodes, Limit, "exchange");
    let version = done(one.try_exchange(None, Some(1))).await.0;
    everywhere!(version, [one, two, reader], |cell: &dyn Reads| {
        assert_eq!(cell.value(), Some(1));
    });
    let version = done(two.try_exchange(Some(1), Some(2))).await.0;
    everywhere!(version, [one, two, reader], |cell: &dyn Reads| {
        assert_eq!(cell.value(), Some(2));
    });
    let version = done(one.try_exchange(Some(2), None)).await.0;
    let late = late().await;
    everywhere!(version, [one, two, reader, late], |cell: &dyn Reads| {
        assert_eq!(cell.value(), None);
    });
}

#[mosaik::network_test(sim, seed = 1)]
async fn compare_and_set_fails_on_mismatch([node]: [Network; 1]) {
    use mosaik::collections::{Cell, Error::Mismatch, Map, PriorityQueue};
    let (cell, map) = (Cell::<u8>::new(&node, "cell"), Map::<u8, u8>::new(&node, "map"));
    let queue = PriorityQueue::<u8, u8, u8>::new(&node, "queue");
    for when in [cell.when(), map.when(), queue.when()] {
        super::online(when).await;
    }
    done(cell.compare_and_set(None, Some(1))).await;
    assert_eq!(cell.compare_and_set(None, Some(2)).await, Err(Mismatch((None, Some(2)))));
    done(map.compare_and_set(0, None, Some(1))).await;
    assert_eq!(map.compare_and_set(0, None, Some(2)).await, Err(Mismatch((0, None, Some(2)))));
    done(queue.insert(9, 0, 7)).await;
    done(queue.compare_and_set_value(&0, 7, Some(1))).await;
    assert_eq!(queue.compare_and_set_value(&0, 7, None).await, Err(Mismatch(0)));
    assert_eq!([cell.read(), map.get(&0), queue.get(&0)], [Some(1); 3]);
}

#[mosaik::network_test(sim, seed = 1)]
async fn exchange_that_does_not_match_changes_nothing(nodes: [Network; 4]) {
    let (one, two, reader, late) = four!(nodes, Limit, "mismatch");
    let first = done(one.try_exchange(Some(1), Some(2))).await.0;
    assert_eq!(one.value(), None);
    done(two.write(5)).await;
    let second = done(one.try_exchange(None, Some(6))).await.0;
    let third = done(two.try_exchange(Some(4), None)).await.0;
    assert!(first < second && second < third, "they are writes");
    let late = late().await;
    everywhere!(third, [one, two, reader, late], |cell: &dyn Reads| {
        assert_eq!(cell.value(), Some(5));
    });
}

#[mosaik::network_test(sim, seed = 1)]
async fn try_exchange_reports_success(nodes: [Network; 2]) {
    let [one, two] =
        [0, 1].map(|node: usize| Limit::new_with_config(&nodes[node], "try", config()));
    online(one.when()).await;
    online(two.when()).await;
    assert!(done(one.try_exchange(None, None)).await.1, "nothing is nothing");
    assert!(!done(two.try_exchange(Some(1), None)).await.1, "nothing to remove");
    assert!(done(one.try_exchange(None, Some(1))).await.1, "fills");
    assert!(!done(two.try_exchange(None, Some(2))).await.1, "it is there now");
    assert!(!done(two.try_exchange(Some(3), Some(2))).await.1, "it is another value");
    assert!(done(two.try_exchange(Some(1), Some(2))).await.1, "replaces");
    assert!(done(two.try_exchange(Some(2), Some(2))).await.1, "by an equal one");
    assert!(done(one.try_exchange(Some(2), None)).await.1, "empties");
    assert_eq!(one.value(), None);
}

#[mosaik::network_test(sim, seed = 1)]
async fn concurrent_exchanges_have_one_winner(nodes: [Network; 3]) {
    let cells = nodes.map(|node| (Limit::new_with_config(&node, "race", config()), node));
    for (cell, _) in &cells {
        online(cell.when()).await;
    }
    let tries =
        cells.iter().zip(0..).map(|((cell, _), value)| cell.try_exchange(None, Some(value)));
    let tried = within(secs(10), "the exchanges", join_all(tries)).await;
    let won: Vec<u64> =
        tried.iter().zip(0..).filter(|(it, _)| it.as_ref().unwrap().1).map(|it| it.1).collect();
    assert_eq!(won.len(), 1);
    eventually(secs(5), "the value", || cells.iter().all(|(cell, _)| cell.read() == Some(won[0])))
        .await;
}

#[mosaik::network_test(sim, seed = 1)]
async fn concurrent_updates_are_not_lost(nodes: [Network; 3]) {
    let cells = nodes.map(|node| (Limit::new_with_config(&node, "update", config()), node));
    for (cell, _) in &cells {
        online(cell.when()).await;
    }
    let count = |cell: Limit| async move {
        for _ in 0..20 {
            while let Err(error) = cell.update(|n| Some(n.unwrap_or(0) + 1)).await {
                std::assert_matches!(error, Error::Conflict(()));
            }
        }
    };
    let counted = join_all(cells.iter().map(|(cell, _)| count(cell.clone())));
    within(secs(60), "updates", counted).await;
    eventually(secs(5), "the sum", || cells.iter().all(|(cell, _)| cell.read() == Some(60))).await;
    let (version, none) = done(cells[0].0.update(|_| None)).await;
    assert_eq!((none, cells[0].0.value(), cells[0].0.version()), (None, None, version));
}

#[mosaik::network_test(sim, seed = 1)]
async fn changes_are_reported_in_order_with_versions(nodes: [Network; 2]) {
    let writer = Limit::new_with_config(&nodes[0], "changes", config());
    let reader = Limit::reader_with_config(&nodes[1], "changes", config());
    online(writer.when()).await;
    online(reader.when()).await;
    let mut changes = reader.changes();
    let written = |value, before| CellChange::Written { value, before };
    done(writer.clear()).await;
    let mut expected = vec![(done(writer.write(1)).await, written(1, None))];
    // Also if it is equal.
    expected.push((done(writer.write(1)).await, written(1, Some(1))));
    done(writer.try_exchange(None, Some(7))).await;
    expected.push((done(writer.try_exchange(Some(1), Some(2))).await.0, written(2, Some(1))));
    expected.push((done(writer.clear()).await, CellChange::Cleared { before: 2 }));
    expected.push((done(writer.try_exchange(None, Some(3))).await.0, written(3, None)));
    let gone = done(writer.try_exchange(Some(3), None)).await.0;
    expected.push((gone, CellChange::Cleared { before: 3 }));
    for (version, change) in expected.clone() {
        let reported = within(secs(5), "a change", changes.next()).await.unwrap().unwrap();
        assert_eq!((reported.version, reported.change), (version, change));
    }
    assert!(changes.next().now_or_never().is_none());
    // Again, from a version on.
    let again: Vec<_> = writer.changes_since(expected[3].0).take(2).collect().await;
    let again: Vec<_> = again
        .into_iter()
        .map(|reported| reported.map(|reported| (reported.version, reported.change)))
        .collect();
    assert_eq!(again, [Ok(expected[4].clone()), Ok(expected[5].clone())]);
}

#[mosaik::network_test(sim, seed = 1)]
async fn snapshot_ignores_later_writes(nodes: [Network; 2]) {
    let cell = Limit::new_with_config(&nodes[0], "snapshot", config().snapshot_every(5));
    online(cell.when()).await;
    for value in 0..20 {
        done(cell.write(value)).await;
    }
    let (state, version) = cell.snapshot();
    let cleared = done(cell.clear()).await;
    assert_eq!((state.get(), state.is_some(), state.is_none()), (Some(19), true, false));
    assert_eq!((format!("{state:?}"), version.0.0 + 1), ("Some(19)".to_owned(), cleared.0.0));
    // A late reader gets one, whether there is a value or none.
    let late = Limit::reader_with_config(&nodes[1], "snapshot", config().snapshot_every(5));
    reach(late.when(), cleared).await;
    assert_eq!(late.value(), None);
    drop(late);
    let version = done(cell.write(4)).await;
    let late = Limit::reader_with_config(&nodes[1], "snapshot", config().snapshot_every(5));
    reach(late.when(), version).await;
    assert_eq!(late.value(), Some(4));
}

#[mosaik::network_test(sim, seed = 1)]
async fn failed_write_returns_its_input(nodes: [Network; 2]) {
    let blob = Cell::<Vec<u8>>::new_with_config(&nodes[0], "large", config());
    online(blob.when()).await;
    match blob.write(vec![7; 9 << 20]).await {
        Err(Error::TooLarge { value, .. }) => assert_eq!(value.len(), 9 << 20),
        other => panic!("{other:?}"),
    }
    done(blob.write(vec![7; 3 << 20])).await;
    assert_eq!(blob.read().unwrap().len(), 3 << 20);
    // Nobody is there to agree.
    let strict = config().with_quorum(Quorum::Strict(3));
    let lonely = Limit::new_with_config(&nodes[1], "lonely", strict);
    let refused = within(secs(10), "an answer", lonely.write(1)).await;
    std::assert_matches!(refused, Err(Error::Offline(1, _)));
    std::assert_matches!(lonely.write_and_get(2).await, Err(Error::Offline(2, _)));
    std::assert_matches!(lonely.clear().await, Err(Error::Offline(..)));
    let refused = lonely.try_exchange(None, Some(3)).await;
    std::assert_matches!(refused, Err(Error::Offline((None, Some(3)), _)));
    std::assert_matches!(lonely.update(|_| Some(1)).await, Err(Error::Offline(..)));
}

#[mosaik::network_test(sim, seed = 1)]
async fn id_and_kind_name_the_cell(nodes: [Network; 2]) {
    let writer = Cell::<String>::new(&nodes[0], "def");
    let reader = Cell::<String>::reader(&nodes[1], "def");
    let version = done(writer.write("a".into())).await;
    reach(reader.when(), version).await;
    eventually(secs(5), "the value", || reader.read().as_deref() == Some("a")).await;
    assert!(format!("{writer:?}").starts_with("Cell {"));
}
