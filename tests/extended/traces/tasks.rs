//! The spans around a node's tasks.

use mosaik::{StreamId, collections::Map};
use mosaik_tests::nodes;
use opentelemetry::SpanId;
use tracing::info_span;

use super::*;

#[tokio::test]
async fn task_span_names_its_subsystem_and_owner_and_has_no_parent() {
    let recording = Recording::of(&["mosaik::tasks", "mosaik::groups"]);
    let [a, b] = nodes().await;
    let (producer, _consumer, map) = info_span!(target: "test", "spawner").in_scope(|| {
        let producer = a.streams().producer::<u8>().with_stream_id("numbers").build().unwrap();
        let consumer = b.streams().consumer::<u8>().with_stream_id("numbers").build();
        (producer, consumer, Map::<u8, u8>::new(&a, "map"))
    });
    // No task keeps it open.
    recording.only("spawner");
    tokio::join!(producer.when().subscribed(), map.when().online());
    let (of_a, of_b, network) = (id_of(&a), id_of(&b), a.network_id().short().to_string());
    let stream = Some(StreamId::from("numbers").short().to_string());
    let group = Some(map.group_id().short().to_string());
    tokio::join!(a.shutdown(), b.shutdown());

    let spans = recording.collector.spans();
    for (task, ids) in [
        ("streams.producer", [&of_a, &None, &stream, &None]),
        ("streams.subscription", [&of_b, &of_a, &stream, &None]),
        ("transport.streams", [&of_a, &of_b, &None, &None]),
        ("discovery.worker", [&of_b, &None, &None, &None]),
        ("groups.worker", [&of_a, &None, &None, &group]),
        ("collections.keeper", [&of_a, &None, &None, &group]),
        ("telemetry.sampler", [&of_a, &None, &None, &None]),
        ("network.goodbye", [&of_a, &None, &None, &None]),
    ] {
        let mut spans = spans.iter().filter(|span| field(span, "task").as_deref() == Some(task));
        let span = spans.find(|span| field(span, "node") == *ids[0]).expect(task);
        assert_eq!(span.name, task.split_once('.').unwrap().0);
        assert_eq!(span.parent_span_id, SpanId::INVALID, "{task}");
        assert_eq!(field(span, "network").as_ref(), Some(&network), "{task}");
        let found = ["node", "peer", "stream", "group"].map(|key| field(span, key));
        assert_eq!(found.each_ref(), ids, "{task}");
    }
    assert_eq!(field(&recording.only("group"), "name").unwrap(), "map map");
}
