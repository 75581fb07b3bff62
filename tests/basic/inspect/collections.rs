//! Reading, watching and writing collections without their types.

use std::collections::BTreeSet;

use futures::{StreamExt, stream::BoxStream};
use mosaik::{
    Network,
    collections::{Map, Vec as List, WorkQueue},
    inspect::{CollectionUpdate, CollectionView, EntryQuery, InspectError, InspectRefusal},
};
use mosaik_tests::{secs, within};
use tokio::time::{Instant, sleep};

use super::{json, only_group};

#[mosaik::replicated("inspect.every-kind")]
struct EveryKind {
    map: Map<String, u8>,
    list: List<char>,
    set: Set<i8>,
    cell: Cell<(u8, bool)>,
    once: Once<u8>,
    queue: PriorityQueue<u8, String, bool>,
    jobs: WorkQueue<String>,
}

async fn view(nodes: &[Network], query: &EntryQuery) -> Result<CollectionView, InspectError> {
    let group = only_group(nodes).await;
    nodes[0].inspector().collection(group.reported_by.unwrap(), group.id, query).await
}

fn query(field: Option<&str>, key: Option<&str>) -> EntryQuery {
    let mut query = EntryQuery::default();
    (query.field, query.key) = (field.map(Into::into), key.map(json));
    query
}

/// Returns each field as one line.
async fn read(view: &CollectionView) -> Vec<String> {
    let fields = view.read().await.unwrap().fields.into_iter();
    let line = |it: mosaik::inspect::FieldEntries| {
        let entries = serde_json::to_string(&it.entries).unwrap();
        format!("{} {} of {} {}: {entries}", it.name, it.kind, it.len, it.columns.join("/"))
    };
    fields.map(line).collect()
}

type Updates = BoxStream<'static, Result<CollectionUpdate, InspectError>>;

async fn changes(updates: &mut Updates, count: usize) -> Vec<String> {
    let mut lines = Vec::new();
    while lines.len() < count {
        match within(secs(5), "a change", updates.next()).await.unwrap().unwrap() {
            CollectionUpdate::Changes(changes) => {
                lines.extend(
                    changes.iter().map(|it| format!("{} {} {}", it.field, it.change, it.entry)),
                );
            }
            CollectionUpdate::Entries(_) => {}
        }
    }
    lines
}

#[mosaik::network_test(sim)]
async fn every_kind_shows_its_entries_and_its_changes(nodes: [Network; 2]) {
    let kinds = EveryKind::writer(&nodes[1]);
    within(secs(10), "the struct", kinds.when().online()).await;
    let all = view(&nodes, &EntryQuery::default()).await.unwrap();
    let mut updates = all.watch().await.unwrap();
    kinds.map().insert("b".into(), 2).await.unwrap();
    kinds.map().insert("a".into(), 1).await.unwrap();
    kinds.list().push_back('x').await.unwrap();
    kinds.set().insert(-4).await.unwrap();
    kinds.cell().write((5, true)).await.unwrap();
    kinds.once().write(6).await.unwrap();
    kinds.queue().insert(7, "k".into(), false).await.unwrap();
    kinds.jobs().push("job".into()).await.unwrap();
    let entries = read(&all).await;
    let job = entries[6].split("[[").nth(1).unwrap().split(',').next().unwrap();
    let expected = [
        r#"map map of 2 key/value: [["a",1],["b",2]]"#,
        r#"list vec of 1 index/value: [[0,"x"]]"#,
        "set set of 1 value: [[-4]]",
        "cell cell of 1 value: [[[5,true]]]",
        "once once of 1 value: [[6]]",
        r#"queue queue of 1 key/priority/value: [["k",7,false]]"#,
        &format!(r#"jobs work queue of 1 id/state/attempts/value: [[{job},"waiting",0,"job"]]"#),
    ];
    assert_eq!(entries, expected);
    kinds.map().remove(&"a".into()).await.unwrap();
    kinds.list().clear().await.unwrap();
    let expected = [
        r#"map inserted {"key":"b","value":2}"#,
        r#"map inserted {"key":"a","value":1}"#,
        r#"list inserted {"index":0,"value":"x"}"#,
        r#"set inserted {"value":-4}"#,
        r#"cell written {"value":[5,true]}"#,
        r#"once written {"value":6}"#,
        r#"queue inserted {"key":"k","priority":7,"value":false}"#,
        &format!(r#"jobs pushed {{"id":{job},"value":"job"}}"#),
        r#"map removed {"key":"a","value":1}"#,
        "list cleared {}",
    ];
    assert_eq!(changes(&mut updates, 10).await, expected);

    let one = view(&nodes, &query(Some("map"), Some(r#""b""#))).await.unwrap();
    assert_eq!(read(&one).await, [r#"map map of 1 key/value: [["b",2]]"#]);
    for query in [query(Some("mop"), None), query(None, Some("1"))] {
        let error = view(&nodes, &query).await.unwrap_err().to_string();
        assert_eq!(error, "name one of the fields map, list, set, cell, once, queue, jobs");
    }
    drop(kinds);
    assert_eq!(updates.next().await, Some(Err(InspectRefusal::NotFound.into())));
}

#[mosaik::network_test(sim)]
async fn large_collection_is_truncated_and_a_lagging_watch_restarts(nodes: [Network; 2]) {
    let map = Map::<u32, u32>::new(&nodes[1], "inspect.large");
    within(secs(10), "the map", map.when().online()).await;
    let last = view(&nodes, &query(None, Some("9999"))).await.unwrap();
    let mut updates = last.watch().await.unwrap();
    let entries = |update: Option<Result<CollectionUpdate, _>>| match update {
        Some(Ok(CollectionUpdate::Entries(mut it))) => it.fields.remove(0).entries,
        other => panic!("{other:?}"),
    };
    assert!(entries(updates.next().await).is_empty());
    map.extend((0..10_000).map(|key| (key, key + 1))).await.unwrap();
    assert_eq!(entries(updates.next().await), [[json("9999"), json("10000")]]);
    map.insert(1, 1).await.unwrap();
    map.insert(9999, 0).await.unwrap();
    assert_eq!(changes(&mut updates, 1).await, [r#" inserted {"key":9999,"value":0}"#]);

    let first = view(&nodes, &EntryQuery::default()).await.unwrap().read().await.unwrap();
    assert_eq!((first.fields[0].len, first.fields[0].entries.len()), (10_000, 1000));
}

#[mosaik::network_test(sim)]
async fn entries_beyond_four_megabytes_are_left_out(nodes: [Network; 2]) {
    let list = List::<String>::new(&nodes[1], "inspect.heavy");
    within(secs(10), "the list", list.when().online()).await;
    list.push_back("x".repeat(5_000_000)).await.unwrap();
    for _ in 0..5 {
        list.push_back("x".repeat(1_000_000)).await.unwrap();
    }
    let read = view(&nodes, &EntryQuery::default()).await.unwrap().read().await.unwrap();
    assert_eq!((read.fields[0].len, read.fields[0].entries.len()), (6, 4));
    let large = view(&nodes, &query(None, Some("0"))).await.unwrap().read().await.unwrap();
    assert_eq!(large.fields[0].entries.len(), 1);
}

#[mosaik::network_test(sim)]
async fn watch_of_an_index_sees_what_moves_its_element(nodes: [Network; 2]) {
    let list = List::<u8>::new(&nodes[1], "inspect.moving");
    within(secs(10), "the list", list.when().online()).await;
    list.extend([1, 2]).await.unwrap();
    let mut updates = view(&nodes, &query(None, Some("1"))).await.unwrap().watch().await.unwrap();
    list.push_front(0).await.unwrap();
    assert_eq!(changes(&mut updates, 1).await, [r#" inserted {"index":0,"value":0}"#]);
}

#[mosaik::network_test(sim)]
async fn every_kind_is_written_without_its_types(nodes: [Network; 2]) {
    let store = EveryKind::writer(&nodes[1]);
    within(secs(10), "the struct", store.when().online()).await;
    let put = async |field, entry: &[&str]| {
        let entry: Vec<_> = entry.iter().map(|it| json(it)).collect();
        view(&nodes, &query(field, None)).await?.put(&entry).await
    };
    let remove = async |field, key| view(&nodes, &query(Some(field), key)).await?.remove().await;
    let entries: [(_, &[_], _); 6] = [
        ("map", &[r#""ann""#, "0"], Some(r#""ann""#)),
        ("list", &[r#""x""#], Some("0")),
        ("set", &["-3"], Some("-3")),
        ("cell", &["[0, true]"], None),
        ("queue", &[r#""k""#, "9", "false"], Some(r#""k""#)),
        ("jobs", &[r#""mail""#], Some("0")),
    ];
    for (field, entry, _) in entries {
        put(Some(field), entry).await.unwrap();
    }
    put(Some("once"), &["0"]).await.unwrap();
    let all = view(&nodes, &query(None, None)).await.unwrap();
    let expected = [
        r#"map map of 1 key/value: [["ann",0]]"#,
        r#"list vec of 1 index/value: [[0,"x"]]"#,
        "set set of 1 value: [[-3]]",
        "cell cell of 1 value: [[[0,true]]]",
        "once once of 1 value: [[0]]",
        r#"queue queue of 1 key/priority/value: [["k",9,false]]"#,
        r#"jobs work queue of 1 id/state/attempts/value: [[0,"waiting",0,"mail"]]"#,
    ];
    assert_eq!(read(&all).await, expected);

    for (refusal, text) in [
        (put(Some("once"), &["1"]).await, "it has its value already"),
        (remove("once", None).await, "cannot be removed"),
        (put(Some("map"), &["1"]).await, "it takes KEY VALUE"),
        (put(Some("set"), &["300"]).await, "must be i8"),
        (put(None, &["1"]).await, "name one of the fields map, list"),
        (remove("map", None).await, "it takes KEY"),
        (remove("cell", Some("[0, true]")).await, "it takes no key"),
        (put(Some("jobs"), &[&format!("{:?}", "x".repeat(8 << 20))]).await, "larger than 8 MiB"),
    ] {
        let error = refusal.unwrap_err().to_string();
        assert!(error.contains(text), "{error}");
    }
    for (field, _, key) in entries {
        remove(field, key).await.unwrap();
        assert_eq!(remove(field, key).await.unwrap_err().to_string(), "there is no such entry");
    }
    let lengths: Vec<_> = all.read().await.unwrap().fields.iter().map(|it| it.len).collect();
    assert_eq!(lengths, [0, 0, 0, 0, 1, 0, 0]);
}

#[mosaik::network_test(sim)]
async fn written_key_is_readable_by_typed_handles(nodes: [Network; 2]) {
    let map = Map::<BTreeSet<u8>, u8>::new(&nodes[1], "inspect.sets");
    within(secs(10), "the map", map.when().online()).await;
    let view = view(&nodes, &query(None, None)).await.unwrap();
    view.put(&[json("[2, 1, 2]"), json("7")]).await.unwrap();
    assert_eq!(map.get(&[1, 2].into()), Some(7));
}

#[mosaik::network_test(sim)]
async fn write_is_awaited_through_a_short_outage(nodes: [Network; 3]) {
    let lists = [1, 2].map(|at| List::<u8>::writer(&nodes[at], "inspect.list"));
    for list in &lists {
        within(secs(30), "the list", list.when().online()).await;
    }
    // The second writer becomes a voter.
    sleep(secs(5)).await;
    let view = view(&nodes, &query(None, None)).await.unwrap();
    nodes.cut(1, 2);
    let (begun, entry) = (Instant::now(), [json("7")]);
    let (written, ()) = tokio::join!(view.put(&entry), async {
        sleep(secs(4)).await;
        nodes.heal();
    });
    assert!(written.is_ok() && begun.elapsed() >= secs(4), "{written:?}");
    assert_eq!(view.read().await.unwrap().fields[0].len, 1);
}
