//! Streams between versions of a type.

use super::{protocol::RESPONSE_LIMIT, *};
use crate::{
    discovery::credential::Expiration,
    schema::{Payload, schema_of, sealed::Sealed},
    streams::consumer::Event,
    tickets::{SharedKey, TrustZone},
};

const STREAM: &str = "readings";

#[derive(Debug, PartialEq, Serialize, Deserialize)]
struct Old {
    sensor: u8,
    unit: OldUnit,
}

#[derive(Debug, PartialEq, Serialize, Deserialize)]
struct New {
    note: Option<String>,
    unit: NewUnit,
    #[serde(alias = "sensor")]
    probe: u32,
}

#[derive(Debug, PartialEq, Serialize, Deserialize)]
enum OldUnit {
    Celsius,
}

#[derive(Debug, PartialEq, Serialize, Deserialize)]
enum NewUnit {
    Kelvin,
    Celsius,
}

fn old(sensor: u8) -> Old {
    Old { sensor, unit: OldUnit::Celsius }
}

fn new(probe: u32) -> New {
    New { note: None, unit: NewUnit::Celsius, probe }
}

fn produce<D: Payload>(node: &Network) -> Producer<D> {
    node.streams().producer::<D>().with_stream_id(STREAM).build().unwrap()
}

fn consumer<D: Payload>(node: &Network) -> consumer::Builder<'_, D, Named<D>> {
    node.streams().consumer::<D>().with_stream_id(STREAM)
}

async fn refusal<D>(consumer: &Consumer<D>) -> String {
    until(|| consumer.refusals().count() == 1).await;
    let (_, error) = consumer.refusals().next().unwrap();
    std::assert_matches!(error, SubscribeError::SchemaMismatch { .. });
    error.to_string()
}

#[tokio::test(start_paused = true)]
async fn both_versions_read_local_and_remote_producers_of_both_without_a_retry() {
    let n = nodes(2).await;
    let (older, newer) = (produce::<Old>(&n[0]), produce::<New>(&n[1]));
    let never = backoff::ConstantBuilder::new().with_delay(Duration::from_secs(30));
    let mut olds = consumer::<Old>(&n[1]).include_local().with_backoff(never).build();
    let mut news = consumer::<New>(&n[1]).include_local().with_backoff(never).build();
    soon(older.when().subscribed().minimum_of(2)).await;
    soon(newer.when().subscribed().minimum_of(2)).await;
    older.send(old(1)).await.unwrap();
    assert_eq!((soon(olds.recv()).await, soon(news.recv()).await), (Some(old(1)), Some(new(1))));
    let noted = || New { note: Some("warm".into()), ..new(2) };
    newer.send(noted()).await.unwrap();
    assert_eq!((soon(olds.recv()).await, soon(news.recv()).await), (Some(old(2)), Some(noted())));
}

#[tokio::test(start_paused = true)]
async fn items_that_the_older_version_cannot_hold_are_reported_and_skipped() {
    let n = nodes(2).await;
    let (producer, mut consumer) = (produce::<New>(&n[0]), consumer::<Old>(&n[1]).build());
    let mut events = consumer.events();
    // Between equal types, so many at the start would end the subscription.
    for _ in 0..20 {
        soon(producer.send(New { unit: NewUnit::Kelvin, ..new(1) })).await.unwrap();
    }
    producer.send(new(256)).await.unwrap();
    producer.send(new(255)).await.unwrap();
    assert_eq!((soon(consumer.recv()).await, consumer.missed()), (Some(old(255)), 21));
    let events: Vec<_> = std::iter::from_fn(|| events.try_recv().ok()).collect();
    for (at, reason) in [(1, "the variant `Old.unit.Kelvin`"), (21, "the range of `Old.sensor`")] {
        let Event::Undecodable { error, .. } = &events[at] else { panic!("{events:?}") };
        assert!(error.to_string().contains(reason), "{error}");
    }
}

#[tokio::test(start_paused = true)]
async fn unread_items_keep_their_version_when_the_producer_restarts_with_another() {
    let n = nodes(2).await;
    let mut consumer = consumer::<Old>(&n[1]).build();
    let newer = produce::<New>(&n[0]);
    soon(newer.send(new(1))).await.unwrap();
    drop(newer);
    let older = produce::<Old>(&n[0]);
    soon(older.send(old(2))).await.unwrap();
    assert_eq!(soon(consumer.recv()).await, Some(old(1)));
    assert_eq!(soon(consumer.recv()).await, Some(old(2)));
    drop(older);
    let newer = produce::<New>(&n[0]);
    soon(newer.send(new(3))).await.unwrap();
    assert_eq!(soon(consumer.recv()).await, Some(old(3)));
}

#[tokio::test(start_paused = true)]
async fn retained_and_resumed_items_are_converted() {
    let n = nodes(2).await;
    let producer = n[0].streams().producer::<Old>().with_stream_id(STREAM).retain(8);
    let producer = producer.online_when(|conditions| conditions.minimum_of(0)).build().unwrap();
    soon(producer.send(old(1))).await.unwrap();
    let mut consumer = consumer::<New>(&n[1]).build();
    assert_eq!(soon(consumer.recv()).await, Some(new(1)));
    let net = n[0].sim().unwrap();
    net.partition(&[vec![n[0].local().id()], vec![n[1].local().id()]]);
    soon(producer.when().unsubscribed()).await;
    producer.send(old(2)).await.unwrap();
    net.heal();
    let resumed = timeout(Duration::from_secs(20), consumer.recv()).await.unwrap();
    assert_eq!((resumed, consumer.missed()), (Some(new(2)), 0));
}

#[tokio::test(start_paused = true)]
async fn share_group_has_members_of_both_versions() {
    let n = nodes(2).await;
    let producer = produce::<New>(&n[0]);
    let olds = consumer::<Old>(&n[1]).in_group("workers").build();
    let news = consumer::<New>(&n[1]).in_group("workers").build();
    soon(producer.when().subscribed().minimum_of(2)).await;
    for probe in 0..100 {
        producer.send(new(probe)).await.unwrap();
    }
    let olds = olds.map(|item| (item.sensor.into(), true));
    let news = news.map(|item| (item.probe, false));
    let mut taken: Vec<_> = soon(futures::stream::select(olds, news).take(100).collect()).await;
    taken.sort_unstable();
    assert!(taken.iter().map(|item| item.0).eq(0..100), "{taken:?}");
    assert!(taken.iter().any(|item| item.1) && taken.iter().any(|item| !item.1), "{taken:?}");
}

#[tokio::test(start_paused = true)]
async fn sealed_values_are_converted_and_stay_sealed() {
    let n = nodes(2).await;
    let key = SharedKey::new("9f86d081884c7d65");
    for node in &n {
        node.discovery().add_ticket(key.issue(&node.local().id(), Expiration::Never)).unwrap();
    }
    let zone = TrustZone::new("billing").require(key);
    let producer = n[0].streams().producer::<Sealed<Old>>().with_stream_id(STREAM);
    let producer = producer.zone(&zone).build().unwrap();
    let mut sealed = consumer::<Sealed<New>>(&n[1]).zone(&zone).build();
    soon(producer.send(zone.seal(old(1)))).await.unwrap();
    assert_eq!(soon(sealed.recv()).await, Some(zone.seal(new(1))));
    refusal(&consumer::<New>(&n[1]).zone(zone).build()).await;
}

#[derive(Debug, PartialEq, Serialize, Deserialize)]
enum Switch {
    #[serde(alias = "Up")]
    On,
    Off,
}

#[tokio::test(start_paused = true)]
async fn equal_fingerprints_with_other_variant_names_are_resolved() {
    #[derive(Debug, PartialEq, Serialize, Deserialize)]
    enum Reordered {
        Off,
        #[serde(alias = "Up")]
        On,
    }
    assert_eq!(schema_of::<Switch>().fingerprint(), schema_of::<Reordered>().fingerprint());
    let n = nodes(2).await;
    let (producer, mut consumer) = (produce(&n[0]), consumer::<Reordered>(&n[1]).build());
    soon(producer.send(Switch::On)).await.unwrap();
    assert_eq!(soon(consumer.recv()).await, Some(Reordered::On));
}

#[tokio::test(start_paused = true)]
async fn refusal_names_the_incompatible_field_and_not_the_first_that_differs() {
    #[derive(Serialize, Deserialize)]
    struct Placed {
        sensor: u16,
        unit: OldUnit,
        place: String,
    }
    let n = nodes(2).await;
    let producer = produce::<Old>(&n[0]);
    let text = refusal(&consumer::<Placed>(&n[1]).build()).await;
    assert!(
        text.ends_with("`Placed.place` is no field at the producer and a string here"),
        "{text}"
    );
    assert!(!producer.is_online());
}

#[tokio::test(start_paused = true)]
async fn layout_that_is_too_large_is_refused() {
    #[derive(Serialize, Deserialize)]
    struct Large {
        sensor: u8,
        unit: OldUnit,
        #[serde(default = "long")]
        note: String,
    }
    fn long() -> String {
        "a".repeat(RESPONSE_LIMIT)
    }
    let n = nodes(2).await;
    let _producer = produce::<Large>(&n[0]);
    refusal(&consumer::<Old>(&n[1]).build()).await;
}
