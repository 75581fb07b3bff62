//! Consumers that stop reading for longer than the stall timeout.

use super::{scenario::*, *};

#[test]
fn paused_share_group_loses_nothing() {
    with_nodes(async |n| {
        let producer = n[0].streams().produce::<u64>();
        let finished = FinishedItems::default();
        for node in &n[1..3] {
            finished.work(member(node), SECOND * 60, Duration::ZERO);
        }
        producer.when().subscribed().minimum_of(2).await;

        send_at(&producer, 0..6000, 100).await;
        finished.assert_each_once(6000, SECOND * 10).await;
        assert_eq!(lost(&n[0], &producer), []);
    });
}

#[test]
fn paused_share_group_loses_nothing_beside_a_reading_consumer() {
    with_nodes(async |n| {
        let producer = n[0].streams().produce::<u64>();
        let finished = FinishedItems::default();
        let archive = FinishedItems::default();
        finished.work(member(&n[1]), SECOND * 90, Duration::ZERO);
        archive.read(n[2].streams().consume());
        producer.when().subscribed().minimum_of(2).await;

        send_at(&producer, 0..6000, 1000).await;
        archive.assert_each_once(6000, SECOND).await;
        assert_eq!(finished.count(), 0, "the archive has not waited for the end of the pause");
        finished.assert_each_once(6000, SECOND * 90).await;
    });
}

#[test]
fn consumers_that_pause_together_lose_nothing() {
    with_nodes(async |n| {
        let producer = n[0].streams().produce::<u64>();
        let finished = FinishedItems::default();
        let other = FinishedItems::default();
        finished.work(n[1].streams().consume(), SECOND * 90, Duration::ZERO);
        other.work(n[2].streams().consume(), SECOND * 100, Duration::ZERO);
        producer.when().subscribed().minimum_of(2).await;

        send_at(&producer, 0..4000, 100).await;
        finished.assert_each_once(4000, SECOND * 100).await;
        other.assert_each_once(4000, SECOND * 100).await;
    });
}

#[test]
fn paused_member_outlasts_the_producers_last_handle() {
    with_nodes(async |n| {
        let producer = n[0].streams().produce::<u64>();
        let finished = FinishedItems::default();
        finished.work(member(&n[1]), SECOND * 90, Duration::ZERO);
        producer.when().subscribed().await;

        send_at(&producer, 0..1000, 1000).await;
        drop(producer);
        finished.assert_each_once(1000, SECOND * 100).await;
    });
}

#[test]
fn stalled_consumer_that_blocks_a_flush_is_cut_for_the_others() {
    with_nodes(async |n| {
        let mut producer = n[0].streams().produce::<Bytes>();
        let _stalled = n[1].streams().consume::<Bytes>();
        let reading = tokio::spawn(n[2].streams().consume::<Bytes>().take(30).count());
        producer.when().subscribed().minimum_of(2).await;

        for _ in 0..30 {
            let sending = SinkExt::send(&mut producer, vec![7; 100_000].into());
            timeout(SECOND * 35, sending).await.unwrap().unwrap();
        }
        assert_eq!(soon(reading).await.unwrap(), 30);
    });
}
