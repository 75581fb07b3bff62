//! Consumers that are disconnected for longer than the resume window, while their nodes run.

use std::assert_matches;

use tokio::time::Instant;

use super::{scenario::*, *};
use crate::{
    functions::Preference,
    streams::consumer::{Event, Gap},
};

/// Cuts node 1 off, and waits until the resume window of its consumer has passed.
async fn disconnect(n: &[Network]) {
    // Time for acknowledgements, without which items would count as lost.
    sleep(SECOND).await;
    n.partition(&[&[1], &[0, 2, 3]]);
    sleep(SECOND * 30).await;
}

/// A producer that stays online without consumers.
fn eager_producer<D: crate::schema::Datum>(node: &Network) -> Producer<D> {
    node.streams().producer().online_when(|consumers| consumers.minimum_of(0)).build().unwrap()
}

#[test]
fn only_consumer_gets_every_item_after_a_long_outage() {
    with_nodes(async |n| {
        let producer = n[0].streams().produce::<u64>();
        let finished = FinishedItems::default();
        finished.read(n[1].streams().consume());

        let failing = async {
            sleep(SECOND * 10).await;
            n.partition(&[&[1], &[0, 2, 3]]);
            sleep(SECOND * 120).await;
            n.heal();
        };
        tokio::join!(failing, send_at(&producer, 0..600, 10));
        finished.assert_each_once(600, SECOND).await;
        assert_eq!(lost(&n[0], &producer), []);
    });
}

#[test]
fn absent_consumer_gets_what_the_others_got_meanwhile() {
    with_nodes(async |n| {
        let producer = n[0].streams().produce::<u64>();
        let (absent, present) = (FinishedItems::default(), FinishedItems::default());
        absent.read(n[1].streams().consume());
        present.read(n[2].streams().consume());
        producer.when().subscribed().minimum_of(2).await;

        disconnect(&n).await;
        send_at(&producer, 0..10_000, 100).await;
        present.assert_each_once(10_000, SECOND).await;
        n.heal();
        absent.assert_each_once(10_000, SECOND * 60).await;
        assert_eq!(lost(&n[0], &producer), []);
    });
}

#[test]
fn send_does_not_wait_for_an_absent_consumer_whose_items_do_not_fit() {
    with_nodes(async |n| {
        let producer = eager_producer::<Bytes>(&n[0]);
        let mut consumer = n[1].streams().consume::<Bytes>();
        producer.when().subscribed().await;
        disconnect(&n).await;

        let item = Bytes::from(vec![7; 1 << 20]);
        let begun = Instant::now();
        for _ in 0..40 {
            producer.send(item.clone()).await.unwrap();
        }
        assert_eq!(begun.elapsed(), Duration::ZERO);

        n.heal();
        producer.when().subscribed().await;
        producer.send(Bytes::new()).await.unwrap();
        assert_eq!((soon(consumer.recv()).await, consumer.missed()), (Some(Bytes::new()), 40));
        assert!(lost(&n[0], &producer).iter().any(|(cause, _)| *cause == "Disconnected"));
    });
}

#[test]
fn shutdown_does_not_wait_for_an_absent_consumer() {
    with_nodes(async |n| {
        let producer = eager_producer::<u64>(&n[0]);
        let meter = n[0].streams().0.registry.get(producer.stream_id()).unwrap().meter.clone();
        let _consumer = n[1].streams().consume::<u64>();
        producer.when().subscribed().await;
        disconnect(&n).await;
        send_at(&producer, 0..10, 10).await;

        let begun = Instant::now();
        n[0].leave().await;
        assert!(begun.elapsed() < SECOND, "{:?}", begun.elapsed());
        assert_eq!(meter.lost.counts(), [("ProducerEnded", 10)]);
    });
}

#[test]
fn both_ends_report_the_gap_after_discovery_has_forgotten_them() {
    with_nodes(async |n| {
        let producer = eager_producer::<u64>(&n[0]);
        let of_all = n[1].streams().consume::<u64>();
        let of_one = n[1].streams().consumer::<u64>().prefer(Preference::Nearest).build();
        producer.when().subscribed().minimum_of(2).await;
        disconnect(&n).await;
        send_at(&producer, 0..10, 10).await;

        sleep(SECOND * 400).await;
        assert!(n[1].discovery().catalog().get(&n[0].local().id()).is_none());
        assert_eq!(lost(&n[0], &producer), [("Disconnected", 20)]);

        n.heal();
        producer.when().subscribed().minimum_of(2).await;
        producer.send(10).await.unwrap();
        for mut consumer in [of_all, of_one] {
            assert_eq!((soon(consumer.recv()).await, consumer.missed()), (Some(10), 10));
        }
    });
}

#[test]
fn producer_that_dies_for_good_leaves_a_gap_of_unknown_size() {
    with_nodes(async |n| {
        let producer = n[0].streams().produce::<u64>();
        let consumer = n[1].streams().consume::<u64>();
        producer.when().subscribed().await;
        sleep(SECOND).await;

        let mut events = consumer.events();
        n.crash(0);
        assert_matches!(events.recv().await, Ok(Event::Disconnected { .. }));
        let gap = Gap { producer: n[0].local().id(), missed: None };
        assert_eq!(events.recv().await, Ok(Event::Gap(gap)));
    });
}
