//! Items that their type refuses.

use tokio::time::Instant;

use super::*;
use crate::streams::consumer::Event;

/// A number up to 100; any other one can be sent, but not read.
#[derive(Clone, Copy, Debug, PartialEq, Serialize, Deserialize)]
#[serde(try_from = "u32", into = "u32")]
struct Percent(u32);

impl TryFrom<u32> for Percent {
    type Error = String;

    fn try_from(number: u32) -> Result<Self, String> {
        match number {
            0..=100 => Ok(Self(number)),
            200 => panic!("on purpose"),
            _ => Err(format!("{number} %")),
        }
    }
}

impl From<Percent> for u32 {
    fn from(Percent(number): Percent) -> Self {
        number
    }
}

#[tokio::test(start_paused = true)]
async fn undecodable_item_is_reported_and_skipped() {
    let n = nodes(2).await;
    let producer = n[0].streams().producer::<Percent>().with_stream_id("percent").build().unwrap();
    let mut consumer = n[1].streams().consumer::<Percent>().with_stream_id("percent").build();
    let mut events = consumer.events();
    soon(producer.when().online()).await;
    let begun = Instant::now();
    // The first one is refused, too, and one panics.
    for number in [101, 1, 102, 200, 2] {
        producer.send(Percent(number)).await.unwrap();
    }
    assert_eq!(soon(consumer.recv()).await, Some(Percent(1)));
    assert_eq!(soon(consumer.recv()).await, Some(Percent(2)));
    assert!(begun.elapsed() < Duration::from_secs(1), "{:?}", begun.elapsed());
    assert_eq!((consumer.missed(), consumer.stats().datums()), (3, 2));
    let mut told = Vec::new();
    while let Ok(event) = events.try_recv() {
        if let Event::Undecodable { producer, error } = event {
            assert_eq!(producer, n[0].local().id());
            told.push(error.to_string());
        }
    }
    assert_eq!(told.len(), 3, "{told:?}");
    assert!(told[0].contains("101 %") && told[1].contains("102 %"), "{told:?}");
    assert!(told[2].contains("on purpose"), "{told:?}");
}

#[tokio::test(start_paused = true)]
async fn after_a_broken_connection_refused_values_do_not_come_again() {
    let n = nodes(2).await;
    let producer = n[0].streams().producer::<Percent>().with_stream_id("percent").build().unwrap();
    let mut consumer = n[1].streams().consumer::<Percent>().with_stream_id("percent").build();
    soon(producer.when().online()).await;
    for number in [1, 101, 102, 2] {
        producer.send(Percent(number)).await.unwrap();
    }
    assert_eq!(soon(consumer.recv()).await, Some(Percent(1)));
    assert_eq!(soon(consumer.recv()).await, Some(Percent(2)));
    let net = n[0].sim().unwrap().clone();
    net.partition(&[vec![n[0].local().id()], vec![n[1].local().id()]]);
    soon(producer.when().offline()).await;
    net.heal();
    timeout(Duration::from_secs(20), producer.when().online()).await.unwrap();
    producer.send(Percent(3)).await.unwrap();
    assert_eq!(soon(consumer.recv()).await, Some(Percent(3)));
    assert_eq!(consumer.missed(), 2);
}
