//! The types that an item can have, and the errors when the two ends differ.

use super::*;

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
struct Reading {
    sensor: u32,
    celsius: f32,
}

/// Neither serde nor `Clone`, `Sync` or `Debug`.
struct Opaque(std::cell::Cell<u8>);

#[derive(Debug, thiserror::Error)]
#[error("{0} bytes are no opaque value")]
struct NotOpaque(usize);

impl Datum for Opaque {
    type EncodeError = NotOpaque;
    type DecodeError = NotOpaque;

    fn encode(&self) -> Result<Bytes, NotOpaque> {
        match self.0.get() {
            255 => Err(NotOpaque(0)),
            value => Ok(Bytes::copy_from_slice(&[value])),
        }
    }

    fn decode(bytes: &[u8]) -> Result<Self, NotOpaque> {
        match bytes {
            [value] => Ok(Self((*value).into())),
            _ => Err(NotOpaque(bytes.len())),
        }
    }
}

#[tokio::test(start_paused = true)]
async fn producer_of_another_type_fails_without_panicking() {
    let n = nodes(1).await;
    let id = u64::derived_stream_id();
    let _first = n[0].streams().producer::<String>().with_stream_id(id).build().unwrap();
    let refused = n[0].streams().produce::<u64>();
    assert_eq!(*refused.stream_id(), id);
    assert!(!refused.is_online());
    std::assert_matches!(refused.send(1).await, Err(SendError::Closed(Some(1))));
    std::assert_matches!(refused.try_send(1), Err(SendError::Closed(Some(1))));
}

#[tokio::test(start_paused = true)]
async fn any_serde_type_streams_under_a_name_and_any_datum_without_serde() {
    let n = nodes(2).await;
    let named = n[0].streams().producer::<Reading>().with_max_consumers(3);
    let named = named.with_stream_id("readings").build().unwrap();
    assert_eq!(named.config().max_consumers, 3);
    let mut readings = n[1].streams().consumer::<Reading>().with_stream_id("readings").build();
    let opaque = n[0].streams().produce::<Opaque>();
    let mut opaques = n[1].streams().consume::<Opaque>();
    soon(named.when().online()).await;
    soon(opaque.when().online()).await;
    let reading = Reading { sensor: 1, celsius: 21.5 };
    named.send(reading.clone()).await.unwrap();
    assert_eq!(soon(readings.recv()).await, Some(reading));
    let failed = opaque.send(Opaque(255.into())).await;
    std::assert_matches!(failed, Err(SendError::Encoding(Opaque(_), _)));
    opaque.send(Opaque(7.into())).await.unwrap();
    assert_eq!(soon(opaques.recv()).await.unwrap().0.get(), 7);
}

#[tokio::test(start_paused = true)]
async fn types_that_differ_are_refused_with_both_fingerprints_and_the_field() {
    #[derive(Serialize, Deserialize)]
    struct Renamed {
        sensor: u32,
        kelvin: f32,
    }
    let n = nodes(2).await;
    let id = StreamId::from("readings");
    let producer = n[0].streams().producer::<Reading>().with_stream_id(id).build().unwrap();
    let consumer = n[1].streams().consumer::<Renamed>().with_stream_id(id).build();
    until(|| consumer.refusals().count() == 1).await;
    let (_, error) = consumer.refusals().next().unwrap();
    let SubscribeError::SchemaMismatch { producer: theirs, consumer: ours, difference } = &error
    else {
        panic!("{error}")
    };
    assert_eq!(*theirs, crate::schema::schema_of::<Reading>().fingerprint());
    assert_eq!(*ours, crate::schema::schema_of::<Renamed>().fingerprint());
    assert!(difference.is_some());
    let text = error.to_string();
    assert!(text.ends_with("is with `celsius` at the producer and with `kelvin` here"));
    assert!(!producer.is_online());
}

#[tokio::test(start_paused = true)]
async fn undecodable_items_end_only_their_channel() {
    let n = nodes(3).await;
    let id = StreamId::from("opaque");
    let good = n[0].streams().producer::<Opaque>().with_stream_id(id).build().unwrap();
    let bad = n[1].streams().producer::<String>().with_stream_id(id).build().unwrap();
    let mut consumer = n[2].streams().consumer::<Opaque>().with_stream_id(id).build();
    soon(consumer.when().subscribed().minimum_of(2)).await;
    for _ in 0..16 {
        bad.send("no".into()).await.unwrap();
    }
    let receiving = tokio::spawn(async move { (consumer.recv().await, consumer) });
    soon(bad.when().unsubscribed()).await;
    good.send(Opaque(3.into())).await.unwrap();
    let (received, consumer) = soon(receiving).await.unwrap();
    assert_eq!(received.unwrap().0.get(), 3);
    let refused: Vec<_> = consumer.refusals().collect();
    std::assert_matches!(&refused[..], [(peer, SubscribeError::Undecodable(_))]
        if *peer == n[1].local().id());
}

#[test]
fn handles_and_futures_have_their_auto_traits() {
    fn handle<T: Clone + Send + Sync + Unpin + std::fmt::Debug + 'static>() {}
    fn error<T: std::error::Error + Send + Sync + 'static>() {}
    fn future<T: Send + Sync + 'static>(_: impl Fn(When) -> T) {}
    fn sent<T: Send>(_: impl Fn(&'static Producer<Opaque>) -> T) {}
    handle::<Producer<Opaque>>();
    handle::<Consumer<Opaque>>();
    handle::<Streams>();
    handle::<crate::eligibility::Conditions>();
    error::<SendError<String>>();
    future(|when| when.online());
    future(|when| when.subscribed());
    sent(|producer| producer.send(Opaque(0.into())));
}
