//! Taps and calls by schema.

use futures::{Stream, StreamExt, TryStreamExt, stream};
use mosaik::{
    Network,
    inspect::{InspectError, InspectRefusal, TapMode},
};
use mosaik_tests::{secs, within};
use tokio::time::sleep;

use super::{Reading, json, reading};

#[mosaik::network_test(sim)]
async fn tap_copies_items_and_is_not_a_consumer(nodes: [Network; 3]) {
    let (producer, peer) = (Reading::producer(&nodes[1]), nodes[1].local().id());
    let stream = *producer.stream_id();
    let remote = nodes[0].inspector().tap(peer, stream, TapMode::All).await.unwrap();
    let local = nodes[1].inspector().tap(peer, stream, TapMode::All).await.unwrap();
    sleep(secs(5)).await;
    assert!(!producer.is_online() && producer.consumers().count() == 0);

    let _consumer = Reading::consumer(&nodes[2]);
    producer.send(reading(21.5)).await.unwrap();
    drop(producer);
    for mut tap in [remote, local] {
        let batch = within(secs(5), "a datum", tap.next()).await.unwrap().unwrap();
        assert_eq!(batch.values, [json(r#"{"sensor":"roof","celsius":21.5}"#)]);
        assert_eq!(tap.next().await, Some(Err(InspectRefusal::NotFound.into())));
    }
}

#[mosaik::network_test(sim)]
async fn producer_waits_for_no_tap_and_each_counts_what_it_missed(nodes: [Network; 3]) {
    const COUNT: u64 = 20_000;
    let (producer, peer) = (Reading::producer(&nodes[1]), nodes[1].local().id());
    let tap = |mode| nodes[0].inspector().tap(peer, *producer.stream_id(), mode);
    let taps = [tap(TapMode::All).await.unwrap(), tap(TapMode::Sample).await.unwrap()];
    let taking = tokio::spawn(Reading::consumer(&nodes[2]).take(COUNT as usize).count());
    within(secs(5), "the consumer", producer.when().subscribed()).await;
    nodes.cut(1, 0);
    for _ in 0..COUNT {
        producer.send(reading(1.0)).await.unwrap();
    }
    within(secs(3), "all datums", taking).await.unwrap();
    nodes.heal();
    for (mut tap, most) in taps.into_iter().zip([4096, 10]) {
        let mut counted = 0;
        while counted < COUNT {
            let batch = within(secs(10), "a batch", tap.next()).await.unwrap().unwrap();
            assert!(batch.values.len() <= most);
            counted += batch.values.len() as u64 + batch.missed;
        }
        assert_eq!(counted, COUNT);
    }
}

#[mosaik::network_test(sim, timeout = "1h")]
async fn tap_goes_on_after_its_reader_has_paused(nodes: [Network; 3]) {
    const COUNT: u64 = 200;
    let (producer, peer) = (Reading::producer(&nodes[1]), nodes[1].local().id());
    let tap = nodes[0].inspector().tap(peer, *producer.stream_id(), TapMode::All);
    let mut tap = tap.await.unwrap();
    tokio::spawn(Reading::consumer(&nodes[2]).count());

    // Far more than the link buffers.
    for _ in 0..COUNT {
        producer.send(Reading { sensor: "x".repeat(50_000), celsius: 1.0 }).await.unwrap();
        sleep(secs(3)).await;
    }

    let mut counted = 0;
    while counted < COUNT {
        let batch = within(secs(10), "a batch", tap.next()).await.unwrap().unwrap();
        counted += batch.values.len() as u64 + batch.missed;
    }
    assert_eq!(counted, COUNT);
}

#[mosaik::function("inspect.warm")]
async fn warm(reading: Reading, by: u8) -> Result<Reading, Option<String>> {
    let celsius = reading.celsius + f64::from(by);
    if by > 0 { Ok(Reading { celsius, ..reading }) } else { Err(Some("not at all".into())) }
}

#[mosaik::function("inspect.count")]
async fn count() -> impl Stream<Item = u8> {
    stream::iter(1..=3)
}

#[mosaik::network_test(sim)]
async fn function_is_called_with_json(nodes: [Network; 2]) {
    let (warm, count) = (warm::serve(&nodes[1]).unwrap(), count::serve(&nodes[1]).unwrap());
    let call = async |function, request: &str| {
        let (peer, request) = (nodes[1].local().id(), json(request));
        let responses = nodes[0].inspector().call(peer, function, &request, secs(10)).await?;
        responses.map_ok(|it| it.to_string()).try_collect::<Vec<_>>().await
    };
    let warmer = call(*warm.function_id(), r#"[{"celsius":1,"sensor":"a"},2]"#).await;
    assert_eq!(warmer.unwrap(), [r#"{"sensor":"a","celsius":3.0}"#]);
    let own = call(*warm.function_id(), r#"[{"celsius":1,"sensor":"a"},0]"#).await;
    assert_eq!(own, Err(InspectError::Application(json(r#""not at all""#))));
    let misfit = call(*warm.function_id(), r#"[{"celsius":1,"sensor":"a"},256]"#).await;
    assert_eq!(misfit.unwrap_err().to_string(), "`value.1` must be u8");
    assert_eq!(warm.stats().served(), 2);
    assert_eq!(call(*count.function_id(), "null").await.unwrap(), ["1", "2", "3"]);
    assert_eq!(call("nothing".into(), "null").await, Err(InspectRefusal::NotFound.into()));
}
