//! Values that are written once.

use mosaik::{
    Network,
    collections::{Cell, Error, Once, OnceChange},
    futures::{FutureExt, StreamExt, future::join_all},
    groups::Quorum,
};
use mosaik_tests::{eventually, secs, within};

use super::{config, done, everywhere, four, online, reach};

type Seed = Once<u64>;

/// Read access common to writers and readers.
trait Reads {
    fn value(&self) -> Option<u64>;
}

impl<const W: bool> Reads for Once<u64, W> {
    /// However it is read, it is the same.
    fn value(&self) -> Option<u64> {
        let value = self.read();
        assert_eq!((self.is_some(), self.is_none()), (value.is_some(), value.is_none()));
        assert_eq!(self.await_value().now_or_never(), value);
        value
    }
}

#[mosaik::network_test(sim, seed = 1)]
async fn new_once_is_empty(nodes: [Network; 4]) {
    let (one, two, reader, late) = four!(nodes, Seed, "empty");
    let late = late().await;
    for once in [&one as &dyn Reads, &two, &reader, &late] {
        assert_eq!(once.value(), None);
    }
    assert_eq!((late.version().0.0, late.group_id()), (0, one.group_id()));
}

#[mosaik::network_test(sim, seed = 1)]
async fn first_write_wins(nodes: [Network; 4]) {
    let (one, two, reader, late) = four!(nodes, Seed, "once");
    let first = done(one.write(1)).await;
    assert_eq!(one.value(), Some(1), "the writer shows it at once");
    everywhere!(first, [two, reader], |once: &dyn Reads| assert_eq!(once.value(), Some(1)));
    // Later ones are writes that change nothing.
    let second = done(two.write(2)).await;
    let third = done(one.write(3)).await;
    assert!(first < second && second < third);
    let late = late().await;
    everywhere!(third, [one, two, reader, late], |once: &dyn Reads| {
        assert_eq!(once.value(), Some(1));
    });
}

#[mosaik::network_test(sim, seed = 1)]
async fn write_reports_whether_it_was_first(nodes: [Network; 4]) {
    let (one, two, reader, late) = four!(nodes, Seed, "answers");
    let (first, was_first) = done(two.try_write(1)).await;
    assert!(was_first);
    let (second, was_first) = done(one.try_write(1)).await;
    assert!(!was_first && second > first, "an equal value is not the first");
    let late = late().await;
    everywhere!(second, [one, two, reader, late], |once: &dyn Reads| {
        assert_eq!(once.value(), Some(1));
    });
}

#[mosaik::network_test(sim, seed = 1)]
async fn write_returns_the_winning_value(nodes: [Network; 4]) {
    let (one, two, reader, late) = four!(nodes, Seed, "counts");
    assert_eq!(done(one.write_and_get(4)).await.1, None);
    let (version, counts) = done(two.write_and_get(5)).await;
    assert_eq!(counts, Some(4));
    let late = late().await;
    everywhere!(version, [one, two, reader, late], |once: &dyn Reads| {
        assert_eq!(once.value(), Some(4));
    });
}

#[mosaik::network_test(sim, seed = 1, seeds = 3)]
async fn concurrent_writes_have_one_winner(nodes: [Network; 4]) {
    let [one, two, three, four] = nodes;
    let writers = [&one, &two, &three].map(|node| Seed::new_with_config(node, "race", config()));
    let reader = Seed::reader_with_config(&four, "race", config());
    for writer in &writers {
        online(writer.when()).await;
    }
    let values = reader.await_value();
    let writes = writers
        .iter()
        .zip(10..)
        .flat_map(|(writer, value)| [writer.try_write(value), writer.try_write(value + 100)]);
    let written = within(secs(10), "the writes", join_all(writes)).await;
    let first: Vec<usize> = (0..6).filter(|it| written[*it].as_ref().unwrap().1).collect();
    let [first] = first[..] else { panic!("{first:?} were first") };
    let value = [10, 110, 11, 111, 12, 112][first];
    let last = written.iter().map(|it| it.as_ref().unwrap().0).max().unwrap();
    assert_eq!(within(secs(10), "the value", values).await, value);
    let [one, two, three] = writers;
    everywhere!(last, [one, two, three, reader], |once: &dyn Reads| {
        assert_eq!(once.value(), Some(value));
    });
}

#[mosaik::network_test(sim, seed = 1)]
async fn await_value_returns_an_existing_value_immediately(nodes: [Network; 4]) {
    let (one, two, reader, late) = four!(nodes, Seed, "there");
    let version = done(one.write(7)).await;
    let late = late().await;
    everywhere!(version, [one, two, reader, late], |once: &dyn Reads| {
        assert_eq!(once.value(), Some(7));
    });
    assert_eq!(reader.await_value().now_or_never(), Some(7));
    // Also when nobody else is there any more.
    drop((one, two));
    within(secs(60), "the end of the writers", reader.when().offline()).await;
    assert_eq!(reader.await_value().now_or_never(), Some(7));
}

#[mosaik::network_test(sim, seed = 1)]
async fn await_value_resolves_on_every_member(nodes: [Network; 4]) {
    let (one, two, reader, late) = four!(nodes, Seed, "waiting");
    let waiting = [one.await_value().boxed(), two.await_value().boxed()];
    let waiting = waiting.into_iter().chain([reader.await_value().boxed()]);
    let waiting = tokio::spawn(join_all(waiting));
    tokio::time::sleep(secs(2)).await;
    assert!(!waiting.is_finished());
    done(two.write(8)).await;
    assert_eq!(within(secs(5), "the value", waiting).await.unwrap(), [8, 8, 8]);
    assert_eq!(within(secs(5), "the value", late().await.await_value()).await, 8);
}

/// The wait starts before any writer exists.
#[mosaik::network_test(sim, seed = 1)]
async fn await_value_can_start_offline(nodes: [Network; 2]) {
    let reader = Seed::reader_with_config(&nodes[0], "early", config());
    let waiting = tokio::spawn(reader.await_value());
    tokio::time::sleep(secs(3)).await;
    let writer = Seed::new_with_config(&nodes[1], "early", config());
    done(writer.write(5)).await;
    assert_eq!(within(secs(20), "the value", waiting).await.unwrap(), 5);
}

#[mosaik::network_test(sim, seed = 1)]
async fn write_before_the_first_poll_is_not_missed(nodes: [Network; 2]) {
    let writer = Seed::new_with_config(&nodes[0], "poll", config());
    let reader = Seed::reader_with_config(&nodes[1], "poll", config());
    online(writer.when()).await;
    online(reader.when()).await;
    let values = [writer.await_value().boxed(), reader.await_value().boxed()];
    let version = done(writer.write(5)).await;
    reach(reader.when(), version).await;
    assert_eq!(join_all(values).now_or_never(), Some(vec![5, 5]));
}

#[mosaik::network_test(sim, seed = 1)]
async fn await_value_is_cancel_safe(nodes: [Network; 1]) {
    let once = Seed::new_with_config(&nodes[0], "cancel", config());
    online(once.when()).await;
    let mut value = Box::pin(once.await_value());
    for _ in 0..3 {
        assert!(tokio::time::timeout(secs(1), value.as_mut()).await.is_err());
        assert!(tokio::time::timeout(secs(1), once.await_value()).await.is_err());
    }
    done(once.write(6)).await;
    assert_eq!((value.now_or_never(), once.value()), (Some(6), Some(6)));
}

#[mosaik::network_test(sim, seed = 1)]
async fn change_is_reported_once(nodes: [Network; 2]) {
    let writer = Seed::new_with_config(&nodes[0], "changes", config());
    let reader = Seed::reader_with_config(&nodes[1], "changes", config());
    online(writer.when()).await;
    online(reader.when()).await;
    let mut changes = reader.changes();
    let first = done(writer.write(1)).await;
    let second = done(writer.write(2)).await;
    let reported = within(secs(5), "the change", changes.next()).await.unwrap().unwrap();
    assert_eq!((reported.version, reported.change), (first, OnceChange::Written { value: 1 }));
    reach(reader.when(), second).await;
    assert!(changes.next().now_or_never().is_none());
    let mut again = writer.changes_since(first);
    assert!(again.next().now_or_never().is_none());
}

#[mosaik::network_test(sim, seed = 1)]
async fn late_reader_gets_a_snapshot(nodes: [Network; 2]) {
    let config = config().snapshot_every(5);
    let writer = Seed::new_with_config(&nodes[0], "snapshot", config.clone());
    online(writer.when()).await;
    let (state, _) = writer.snapshot();
    for value in 0..20 {
        done(writer.write(value)).await;
    }
    assert_eq!((state.get(), state.is_none(), state.is_some()), (None, true, false));
    let (state, version) = writer.snapshot();
    assert_eq!((state.get(), format!("{state:?}")), (Some(0), "Some(0)".to_owned()));
    let late = Seed::reader_with_config(&nodes[1], "snapshot", config);
    assert_eq!(within(secs(20), "the value", late.await_value()).await, 0);
    reach(late.when(), version).await;
    assert_eq!(late.value(), Some(0));
}

#[mosaik::network_test(sim, seed = 1)]
async fn failed_write_returns_its_input(nodes: [Network; 2]) {
    let blob = Once::<Vec<u8>>::new_with_config(&nodes[0], "large", config());
    online(blob.when()).await;
    match blob.write(vec![7; 9 << 20]).await {
        Err(Error::TooLarge { value, .. }) => assert_eq!(value.len(), 9 << 20),
        other => panic!("{other:?}"),
    }
    assert!(done(blob.try_write(vec![7; 3])).await.1, "that was no write");
    // Nobody is there to agree.
    let strict = config().with_quorum(Quorum::Strict(3));
    let lonely = Seed::new_with_config(&nodes[1], "lonely", strict);
    let refused = within(secs(10), "an answer", lonely.write(1)).await;
    std::assert_matches!(refused, Err(Error::Offline(1, _)));
    std::assert_matches!(lonely.try_write(2).await, Err(Error::Offline(2, _)));
    std::assert_matches!(lonely.write_and_get(3).await, Err(Error::Offline(3, _)));
}

#[mosaik::network_test(sim, seed = 1)]
async fn id_and_kind_name_the_once(nodes: [Network; 2]) {
    let writer = Once::<String>::new(&nodes[0], "def");
    let reader = Once::<String>::reader(&nodes[1], "def");
    let version = done(writer.write("a".into())).await;
    reach(reader.when(), version).await;
    eventually(secs(5), "the value", || reader.read().as_deref() == Some("a")).await;
    assert!(format!("{writer:?}").starts_with("Once {"));
    // A cell under the same id is another collection.
    let cell = Cell::<String>::new(&nodes[0], "def");
    assert_ne!(cell.group_id(), writer.group_id());
}
