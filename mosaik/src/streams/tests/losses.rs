//! A reliable producer counts each item that it gives up.

use super::{scenario::*, *};

#[test]
fn items_of_a_cut_consumer_are_counted_as_it_misses_them() {
    with_nodes(async |n| {
        let producer = n[0].streams().produce::<u64>();
        let finished = FinishedItems::default();
        let mut stalled = n[1].streams().consume::<u64>();
        finished.read(n[2].streams().consume());
        producer.when().subscribed().minimum_of(2).await;

        send_at(&producer, 0..6000, 100).await;
        producer.when().subscribed().minimum_of(2).await;
        producer.send(6000).await.unwrap();
        while soon(stalled.recv()).await != Some(6000) {}
        assert!(stalled.missed() > 1000);
        assert_eq!(lost(&n[0], &producer), [("TooSlow", stalled.missed())]);
    });
}

#[test]
fn late_successor_learns_what_its_group_has_lost() {
    with_nodes(async |n| {
        let producer = n[0].streams().produce::<u64>();
        let finished = FinishedItems::default();
        finished.read(n[3].streams().consume());
        let first = member(&n[1]);
        producer.when().subscribed().minimum_of(2).await;

        send_at(&producer, 0..10, 10).await;
        drop(first);
        send_at(&producer, 10..100, 10).await;
        sleep(SECOND * 610).await;
        assert_eq!(lost(&n[0], &producer), [("NoMember", 100)]);
        send_at(&producer, 100..200, 10).await;

        let mut second = member(&n[2]);
        producer.when().subscribed().minimum_of(2).await;
        producer.send(200).await.unwrap();
        assert_eq!((soon(second.recv()).await, second.missed()), (Some(200), 200));
        assert_eq!(lost(&n[0], &producer), [("NoMember", 200)]);
    });
}

#[test]
fn only_the_unread_items_of_a_dropped_consumer_are_counted() {
    with_nodes(async |n| {
        let producer = n[0].streams().produce::<u64>();
        let consumer = n[1].streams().consume::<u64>();
        send_at(&producer, 0..10, 10).await;
        assert_eq!(consumer.take(7).count().await, 7);
        producer.when().unsubscribed().await;
        assert_eq!(lost(&n[0], &producer), [("ConsumerLeft", 3)]);
    });
}

#[test]
fn items_of_a_consumer_that_is_no_longer_allowed_are_counted() {
    with_nodes(async |n| {
        let barred = Tag::from("barred");
        let producer = n[0]
            .streams()
            .producer::<u64>()
            .require(move |peer| !peer.tags().contains(&barred))
            .build()
            .unwrap();
        let _consumer = n[1].streams().consume::<u64>();
        send_at(&producer, 0..10, 10).await;
        n[1].discovery().add_tags(barred);
        producer.when().unsubscribed().await;
        assert_eq!(lost(&n[0], &producer), [("NotAllowed", 10)]);
    });
}

#[test]
fn items_that_a_stopping_node_cannot_deliver_are_counted() {
    with_nodes(async |n| {
        let producer = n[0].streams().produce::<u64>();
        let finished = FinishedItems::default();
        let meter = n[0].streams().0.registry.get(producer.stream_id()).unwrap().meter.clone();
        finished.read(n[1].streams().consume());
        producer.when().subscribed().await;

        n.partition(&[&[0], &[1]]);
        send_at(&producer, 0..10, 100).await;
        n[0].leave().await;
        assert_eq!(meter.lost.counts(), [("ProducerEnded", 10)]);
    });
}

#[test]
fn items_on_a_lane_that_breaks_while_the_producer_ends_are_counted() {
    with_nodes(async |n| {
        let producer = n[0].streams().produce::<u64>();
        let meter = n[0].streams().0.registry.get(producer.stream_id()).unwrap().meter.clone();
        let mut consumer = n[1].streams().consume::<u64>();
        producer.send(0).await.unwrap();
        assert_eq!(soon(consumer.recv()).await, Some(0));
        sleep(SECOND).await;

        for item in 1..=10 {
            producer.send(item).await.unwrap();
        }
        drop(producer);
        // Less than the latency: the items and the producer's last message are on their way.
        sleep(SECOND / 500).await;
        n[1].streams().0.transport.link(&n[0].local().id()).unwrap().break_bulk_lane();

        until(|| !meter.lost.counts().is_empty()).await;
        assert_eq!(meter.lost.counts(), [("ProducerEnded", 10)]);
    });
}
