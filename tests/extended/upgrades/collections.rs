//! Collections and structs whose members run different versions of their types.

use std::{cell::Cell as Counter, time::Duration};

use mosaik::{
    Network,
    collections::{
        Cell, CollectionEvent, Error, Map, MapChange, Once, PriorityQueue, Set, TxError,
        Vec as List, WorkQueue,
    },
    futures::{FutureExt, StreamExt, future::join_all},
    inspect::{CollectionUpdate, EntryQuery},
    testing::LinkQuality,
};
use tokio::time::sleep;

use super::{let_members_catch_up, within};

mod old {
    use super::WorkQueue;

    #[mosaik::data]
    #[derive(Clone, Debug, PartialEq)]
    pub struct Order {
        pub id: u32,
        pub state: State,
    }

    #[mosaik::data]
    #[derive(Clone, Debug, PartialEq)]
    pub enum State {
        Open,
    }

    pub fn order(id: u32) -> Order {
        Order { id, state: State::Open }
    }

    #[mosaik::replicated("tests.shop", quorum = elastic)]
    pub struct Shop {
        pub map: Map<u8, Order>,
        pub set: Set<u8>,
        pub list: Vec<Order>,
        pub cell: Cell<Order>,
        pub once: Once<Order>,
        pub queue: PriorityQueue<String, u8, Order>,
        pub jobs: WorkQueue<Order>,
    }
}

/// Each value has other bytes than in `old`, and each field another number.
mod new {
    use super::WorkQueue;

    #[mosaik::data]
    #[derive(Clone, Debug, PartialEq)]
    pub struct Order {
        pub note: Option<String>,
        pub id: u32,
        pub state: State,
    }

    #[mosaik::data]
    #[derive(Clone, Debug, PartialEq)]
    pub enum State {
        Held,
        Open,
    }

    pub fn order(id: u32) -> Order {
        Order { note: None, id, state: State::Open }
    }

    pub fn noted(id: u32, note: &str) -> Order {
        Order { note: Some(note.into()), ..order(id) }
    }

    #[mosaik::replicated("tests.shop", quorum = elastic)]
    pub struct Shop {
        pub jobs: WorkQueue<Order>,
        pub map: Map<u8, Order>,
        pub set: Set<u8>,
        pub list: Vec<Order>,
        pub cell: Cell<Order>,
        pub once: Once<Order>,
        pub queue: PriorityQueue<String, u8, Order>,
        pub audit: Map<String, u64>,
    }
}

use new::{noted, order};

/// Starts three writers of the old version.
async fn found(nodes: &[Network]) -> Vec<old::ShopWriter> {
    let shops: Vec<_> = nodes[..3].iter().map(old::Shop::writer).collect();
    within(join_all(shops.iter().map(|shop| shop.when().online()))).await;
    let_members_catch_up().await;
    shops
}

/// Restarts a node as a writer of a version, and waits until it is ready.
macro_rules! replace {
    ($nodes:ident[$at:expr], $version:ident) => {{
        $nodes.restart($at).await;
        let shop = $version::Shop::writer(&$nodes[$at]);
        let_members_catch_up().await;
        assert_eq!($nodes[$at].readiness().reasons(), [""; 0]);
        shop
    }};
}

/// Puts the orders 1 to 8 into the fields.
macro_rules! fill {
    ($shop:expr, $version:ident) => {{
        let (shop, order) = (&$shop, $version::order);
        shop.map().insert_while_member(9, order(9)).await.unwrap();
        shop.map().insert_for(1, order(1), Duration::from_secs(3600)).await.unwrap();
        shop.map().remove(&9).await.unwrap();
        shop.set().insert(2).await.unwrap();
        shop.list().extend([order(3), order(4)]).await.unwrap();
        shop.cell().write(order(5)).await.unwrap();
        shop.once().write(order(6)).await.unwrap();
        shop.queue().insert("high".into(), 7, order(7)).await.unwrap();
        shop.jobs().push(order(8)).await.unwrap();
    }};
}

/// Lists the ids of all orders, field by field, and then the number of jobs.
macro_rules! ids {
    ($shop:expr) => {
        $shop.read(|it| {
            let mut ids = Vec::from_iter(it.map.iter().map(|(_, order)| order.id));
            ids.sort_unstable();
            ids.extend(it.set.iter().map(|id| u32::from(*id)));
            ids.extend(it.list.iter().map(|order| order.id));
            ids.extend(it.cell.get().into_iter().chain(it.once.get()).map(|order| order.id));
            ids.extend(it.queue.iter().map(|(_, _, order)| order.id));
            (ids, it.jobs.len())
        })
    };
}

fn filled() -> (Vec<u32>, usize) {
    ((1..=7).collect(), 1)
}

fn needs<T, V>(outcome: Result<T, Error<V>>) -> String {
    match outcome.err() {
        Some(Error::NotYet(_, refusal)) => refusal.needs,
        other => panic!("expected `NotYet`, found {other:?}"),
    }
}

#[mosaik::network_test(sim, seed = 1)]
async fn each_kind_refuses_a_new_field_until_the_switch(mut nodes: [Network; 2]) {
    macro_rules! open {
        ($node:expr, $value:ty) => {
            (
                Map::<u8, $value>::new($node, "kind"),
                List::<$value>::new($node, "kind"),
                Cell::<$value>::new($node, "kind"),
                Once::<$value>::new($node, "kind"),
                PriorityQueue::<u8, u8, $value>::new($node, "kind"),
                WorkQueue::<$value>::new($node, "kind"),
            )
        };
    }
    let old = open!(&nodes[0], old::Order);
    let_members_catch_up().await;
    let (map, list, cell, once, queue, jobs) = open!(&nodes[1], new::Order);
    let_members_catch_up().await;
    let refusals = [
        needs(map.insert(1, noted(1, "a")).await),
        needs(list.extend([order(1), noted(1, "a")]).await),
        needs(cell.write(noted(1, "a")).await),
        needs(once.write(noted(1, "a")).await),
        needs(queue.insert(1, 1, noted(1, "a")).await),
        needs(jobs.push(noted(1, "a")).await),
    ];
    assert_eq!(refusals, ["the field `Order.note`"; 6]);
    let held = new::Order { state: new::State::Held, ..order(1) };
    assert_eq!(needs(cell.write(held).await), "the variant `Order.state.Held`");
    assert_eq!(map.upgrade_status().unwrap().holds[0].peer, nodes[0].local().id());
    let version = map.insert(1, order(1)).await.unwrap();
    within(old.0.when().reaches(version)).await;
    assert_eq!(old.0.get(&1), Some(old::order(1)));

    let mut events = map.events();
    drop(old);
    let_members_catch_up().await;
    nodes.restart(0).await;
    let _new = open!(&nodes[0], new::Order);
    within(async { while !matches!(events.recv().await, Ok(CollectionEvent::Upgraded)) {} }).await;
    let_members_catch_up().await;
    assert_eq!(map.insert_and_get(1, noted(1, "a")).await.unwrap().1, Some(order(1)));
    list.push_back(noted(1, "a")).await.unwrap();
    cell.write(noted(1, "a")).await.unwrap();
    once.write(noted(1, "a")).await.unwrap();
    queue.insert(1, 1, noted(1, "a")).await.unwrap();
    jobs.push(noted(1, "a")).await.unwrap();
}

#[mosaik::network_test(sim, seed = 1)]
async fn mixed_members_decide_alike_and_roll_back(mut nodes: [Network; 3]) {
    let olds = found(&nodes).await;
    fill!(olds[1], old);
    let shop = replace!(nodes[0], new);
    assert_eq!(ids!(shop), filled());

    let (map, cell, queue) = (shop.map(), shop.cell(), shop.queue());
    map.compare_and_set(1, Some(order(1)), Some(order(10))).await.unwrap();
    map.entry(1).update(|it| it.map(|it| order(it.id + 1))).await.unwrap();
    assert!(map.renew(&1, Duration::from_secs(7200)).await.unwrap().1);
    std::assert_matches!(cell.compare_and_set(Some(order(0)), None).await, Err(Error::Mismatch(_)));
    assert_eq!(cell.write_and_get(order(15)).await.unwrap().1, Some(order(5)));
    assert_eq!(shop.once().write_and_get(order(0)).await.unwrap().1, Some(order(6)));
    assert_eq!(shop.list().pop_front_and_get().await.unwrap().1, Some(order(3)));
    queue.compare_and_set_value(&7, order(7), Some(order(17))).await.unwrap();
    assert_eq!(queue.pop_min_and_get().await.unwrap().1, Some(("high".into(), 7, order(17))));
    let job = within(shop.jobs().take()).await.unwrap();
    assert_eq!(*job, order(8));
    assert!(job.done().await.unwrap());

    let runs = Counter::new(0);
    let copy = shop.transaction(|tx| {
        runs.set(runs.get() + 1);
        tx.require(tx.audit().is_empty() && tx.list().contains(&order(4)), "it has changed")?;
        tx.list().extend(tx.map().entries().into_iter().map(|(_, order)| order));
        Ok(())
    });
    assert_eq!((copy.await, runs.get()), (Ok(()), 1));
    let copy = olds[1].transaction(|tx| {
        tx.list().extend(tx.cell().get());
        Ok(())
    });
    copy.await.unwrap();

    assert_eq!(needs(shop.audit().insert("a".into(), 1).await), "the field `audit`");
    assert!(!shop.audit().renew(&"a".into(), Duration::from_secs(1)).await.unwrap().1);
    let audited = shop.transaction(|tx| Ok(tx.audit().insert_and_get("a".into(), 1))).await;
    std::assert_matches!(audited, Err(TxError::NotYet(_)));
    map.insert_for(2, order(2), Duration::from_secs(1)).await.unwrap();
    let_members_catch_up().await;
    let expected = (vec![11, 2, 4, 11, 15, 15, 6], 0);
    assert_eq!([ids!(shop), ids!(olds[2])], [(); 2].map(|()| expected.clone()));

    // The member that comes back gets its state from a new one.
    let others = [replace!(nodes[1], new), shop];
    assert_eq!(ids!(replace!(nodes[0], old)), expected);
    assert_eq!(ids!(others[0]), expected);
}

#[mosaik::network_test(sim, seed = 1)]
async fn switch_keeps_the_state_and_reruns_transactions_in_flight(mut nodes: [Network; 3]) {
    let olds = found(&nodes).await;
    fill!(olds[0], old);
    let [shop, _second] = [replace!(nodes[0], new), replace!(nodes[1], new)];
    let mut changes = shop.map().changes();
    nodes.set_links(LinkQuality::default().with_latency(Duration::from_millis(50)));
    let (runs, done) = (Counter::new(0), Counter::new(0));
    // The response to this read is equal in both formats, and nothing changes it.
    let read = async |start: u64, shop: &new::ShopWriter| {
        sleep(Duration::from_millis(start * 30)).await;
        while shop.when().upgraded().now_or_never().is_none() {
            let mut read = shop.transaction(|tx| {
                runs.set(runs.get() + 1);
                Ok(tx.set().len())
            });
            while (&mut read).await == Err(TxError::Timeout) {}
            done.set(done.get() + 1);
        }
    };
    let reads = join_all((0..8).map(|start| read(start, &shop)));
    let (_, last) = within(async { tokio::join!(reads, async { replace!(nodes[2], new) }) }).await;
    assert!(runs.get() > done.get(), "no transaction has run again");

    assert_eq!([ids!(shop), ids!(last)], [filled(), filled()]);
    assert!(changes.next().now_or_never().is_none(), "the switch is no change");
    shop.map().compare_and_set(1, Some(order(1)), Some(noted(1, "a"))).await.unwrap();
    shop.audit().insert("a".into(), 1).await.unwrap();
    let change = changes.next().await.unwrap().unwrap().change;
    assert_eq!(
        change,
        MapChange::Inserted { key: 1, value: noted(1, "a"), before: Some(order(1)) }
    );

    nodes.restart(0).await;
    let _late = old::Shop::writer(&nodes[0]);
    let_members_catch_up().await;
    let reasons = nodes[0].readiness().reasons().concat();
    assert!(
        reasons.contains("in the value of the work queue `jobs`, the field `Order.note`"),
        "{reasons}"
    );
}

#[mosaik::network_test(sim, disk, seed = 1)]
async fn stopped_struct_and_its_backup_open_with_newer_types(mut nodes: [Network; 4]) {
    let (olds, mut backup) = (found(&nodes).await, Vec::new());
    fill!(olds[0], old);
    within(olds[0].map().backup(&mut backup)).await.unwrap();
    for node in 0..3 {
        nodes.crash(node);
    }
    for node in 0..3 {
        nodes.restart(node).await;
    }
    nodes.partition(&[&[0, 1, 2], &[3]]);
    let shops = nodes.each_ref().map(new::Shop::writer);
    within(shops[3].when().online()).await;
    within(shops[3].map().restore(&backup[..])).await.unwrap();
    for shop in &shops {
        within(shop.when().upgraded()).await;
        assert_eq!(ids!(shop), filled());
        shop.audit().insert("a".into(), 1).await.unwrap();
    }
    nodes.restart(0).await;
    let refused = old::Shop::writer(&nodes[0]).map().failure().unwrap().to_string();
    assert!(refused.contains("`Order.note` is in use on disk and missing here"), "{refused}");
}

#[mosaik::network_test(sim, seed = 1)]
async fn old_reader_follows_the_switch_until_it_meets_a_new_variant(mut nodes: [Network; 6]) {
    let olds = found(&nodes).await;
    let (reader, ahead) = (old::Shop::reader(&nodes[3]), new::Shop::reader(&nodes[4]));
    fill!(olds[0], old);
    let_members_catch_up().await;
    assert_eq!(ids!(ahead), filled());
    let mut changes = reader.map().changes();
    let shops = [replace!(nodes[0], new), replace!(nodes[1], new), replace!(nodes[2], new)];
    let shop = &shops[0];
    within(shop.when().upgraded()).await;
    let late = old::Shop::reader(&nodes[5]);
    assert!(changes.next().now_or_never().is_none(), "the switch is no change");
    let view = nodes[4]
        .inspector()
        .collection(nodes[3].local().id(), *reader.group_id(), &map_query())
        .await
        .unwrap();
    let mut updates = view.watch().await.unwrap();

    // To the old type these values are equal, and the transactions read a field that it lacks.
    let version = shop.map().insert(1, noted(1, "a")).await.unwrap();
    let exchanged = shop.map().try_exchange(1, Some(noted(1, "b")), None).await;
    assert!(!exchanged.unwrap().1);
    let count = || {
        shop.transaction(|tx| {
            let count = tx.audit().get(&"count".into()).unwrap_or(0);
            tx.audit().insert("count".into(), count + 1);
            tx.list().extend(tx.map().get(&1));
            Ok(())
        })
    };
    assert_eq!(join_all([count(), count()]).await, [Ok(()), Ok(())]);
    let_members_catch_up().await;
    let expected = (vec![1, 2, 3, 4, 1, 1, 5, 6, 7], 1);
    assert_eq!([ids!(reader), ids!(late), ids!(ahead)], [(); 3].map(|()| expected.clone()));
    assert_eq!(changes.next().await.unwrap().unwrap().version, version);

    let entry = serde_json::to_string(&view.read().await.unwrap().fields[0].entries[0]).unwrap();
    assert_eq!(entry, r#"[1,{"id":1,"state":"Open"}]"#);
    let change = loop {
        if let CollectionUpdate::Changes(changes) = within(updates.next()).await.unwrap().unwrap() {
            break changes[0].entry.to_string();
        }
    };
    assert_eq!(change, r#"{"key":1,"value":{"id":1,"state":"Open"}}"#);
    let writer = old::Shop::writer(&nodes[3]).map().failure().unwrap().to_string();
    assert!(writer.contains("can only read it"), "{writer}");

    // Its backup has what its types lack.
    let mut backup = Vec::new();
    within(reader.map().backup(&mut backup)).await.unwrap();

    shop.cell().write(new::Order { state: new::State::Held, ..order(0) }).await.unwrap();
    shop.set().clear().await.unwrap();
    let_members_catch_up().await;
    nodes.restart(5).await;
    let joining = old::Shop::reader(&nodes[5]);
    let_members_catch_up().await;
    for reader in [&reader, &joining] {
        let failure = reader.map().failure().unwrap().to_string();
        assert!(failure.contains("cell `cell`, the variant `Order.state.Held`"), "{failure}");
    }
    assert_eq!(ids!(reader), expected);

    nodes.partition(&[&[0, 1, 2, 3, 4], &[5]]);
    nodes.restart(5).await;
    let restored = new::Shop::writer(&nodes[5]);
    within(restored.when().online()).await;
    within(restored.map().restore(&backup[..])).await.unwrap();
    assert_eq!(restored.map().get(&1), Some(noted(1, "a")));
    assert_eq!(restored.audit().get(&"count".into()), Some(2));
}

#[mosaik::network_test(sim, seed = 1)]
#[ignore = "long"]
async fn readers_of_the_first_and_the_last_type_follow_two_switches(mut nodes: [Network; 5]) {
    let writers = [0, 1, 2].map(|at| List::<u8>::new(&nodes[at], "widths"));
    let first = List::<u8>::reader(&nodes[3], "widths");
    let last = List::<i32>::reader(&nodes[4], "widths");
    let_members_catch_up().await;
    let (first_changes, last_changes) = (first.changes(), last.changes());
    writers[0].push_back(200).await.unwrap();
    macro_rules! roll {
        ($value:ty) => {{
            let mut writers = Vec::new();
            for at in 0..3 {
                nodes.restart(at).await;
                writers.push(List::<$value>::new(&nodes[at], "widths"));
                let_members_catch_up().await;
            }
            within(writers[0].when().upgraded()).await;
            writers[0].push_back(201).await.unwrap();
            writers
        }};
    }
    let _second = roll!(u16);
    let third = roll!(i32);
    assert!(within(first_changes.take(3).all(async |it| it.is_ok())).await);
    assert!(within(last_changes.take(3).all(async |it| it.is_ok())).await);
    third[0].push_back(-1).await.unwrap();
    let_members_catch_up().await;
    assert_eq!(Vec::from_iter(first.iter()), [200, 201, 201]);
    assert_eq!(Vec::from_iter(last.iter()), [200, 201, 201, -1]);
    assert!(first.failure().unwrap().to_string().contains("the range of"));
}

fn map_query() -> EntryQuery {
    let mut query = EntryQuery::default();
    query.field = Some("map".into());
    query
}

#[mosaik::network_test(sim, seed = 1)]
async fn reformed_half_does_not_take_a_new_field_for_empty(mut nodes: [Network; 3]) {
    let _olds = found(&nodes).await;
    let few = replace!(nodes[0], new);
    let copy_count = || {
        few.transaction(|tx| {
            tx.set().insert(tx.audit().len() as u8);
            Ok(())
        })
    };
    copy_count().await.unwrap();

    nodes.partition(&[&[0], &[1, 2]]);
    sleep(Duration::from_secs(60)).await;
    std::assert_matches!(copy_count().await, Err(mosaik::collections::TxError::NotYet(_)));
}

#[mosaik::network_test(sim, seed = 1)]
async fn writes_of_an_old_half_are_replayed_across_the_switch(mut nodes: [Network; 3]) {
    let olds = found(&nodes).await;
    fill!(olds[0], old);
    let [many, _third] = [replace!(nodes[1], new), replace!(nodes[2], new)];
    nodes.partition(&[&[0], &[1, 2]]);
    sleep(Duration::from_secs(60)).await;
    within(many.map().upgrade()).await.unwrap();
    many.list().push_front(noted(20, "a")).await.unwrap();
    many.jobs().push(noted(21, "a")).await.unwrap();

    let few = &olds[0];
    few.list().pop_front().await.unwrap();
    few.queue().pop_min_and_get().await.unwrap();
    few.cell().compare_and_set(Some(old::order(5)), Some(old::order(15))).await.unwrap();
    let moved = few.transaction(|tx| {
        tx.list().extend(tx.map().take(&1).into_iter().chain(tx.list().pop_back()));
        Ok(())
    });
    moved.await.unwrap();
    few.jobs().push(old::order(9)).await.unwrap();
    for _ in 0..2 {
        within(few.jobs().take()).await.unwrap().done().await.unwrap();
    }

    let mut events = many.map().events();
    nodes.heal();
    loop {
        if let CollectionEvent::Replayed { dropped, .. } = within(events.recv()).await.unwrap() {
            break assert_eq!(dropped, []);
        }
    }
    assert_eq!(ids!(many), (vec![2, 20, 1, 4, 15, 6], 1));
    assert_eq!(*within(many.jobs().take()).await.unwrap(), noted(21, "a"));
}

#[mosaik::network_test(sim, seed = 1)]
async fn incompatible_change_is_refused_with_its_path(mut nodes: [Network; 2]) {
    mod renamed {
        #[mosaik::replicated("tests.stock")]
        pub struct Stock {
            pub articles: Map<u8, u8>,
        }
    }
    mod narrow {
        #[mosaik::replicated("tests.stock")]
        pub struct Stock {
            pub items: Map<u8, u8>,
        }
    }
    #[mosaik::replicated("tests.stock")]
    struct Stock {
        items: Map<u8, u8>,
        urgent: PriorityQueue<u8, u8, u8>,
    }

    let _open = (
        Map::<old::Order, u8>::new(&nodes[0], "keys"),
        Set::<u16>::new(&nodes[0], "keys"),
        PriorityQueue::<u16, u8, u8>::new(&nodes[0], "keys"),
        Stock::writer(&nodes[0]),
    );
    let_members_catch_up().await;
    macro_rules! assert_refused {
        ($open:expr, $($text:literal),*) => {
            nodes.restart(1).await;
            let _handle = $open;
            let_members_catch_up().await;
            let reasons = nodes[1].readiness().reasons().concat();
            assert!([$($text),*].iter().all(|text| reasons.contains(text)), "{reasons}");
        };
    }
    assert_refused!(
        Map::<new::Order, u8>::new(&nodes[1], "keys"),
        "in the key, `Order` is",
        "`migrate`"
    );
    assert_refused!(
        Set::<u32>::reader(&nodes[1], "keys"),
        "in the element",
        "u32 here and u16 there"
    );
    assert_refused!(
        PriorityQueue::<u32, u8, u8>::new(&nodes[1], "keys"),
        "in the priority",
        "by their bytes"
    );
    assert_refused!(renamed::Stock::writer(&nodes[1]), "`articles` here", "keep the name");
    assert_refused!(narrow::Stock::reader(&nodes[1]), "the field `urgent` is in use there");
}
