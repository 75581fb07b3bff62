//! Members of a share group that stop in an orderly way.

use tokio::time::Instant;

use super::{scenario::*, *};

async fn assert_successor_gets_the_rest(n: &[Network], shuts_down: bool) {
    let producer = n[0].streams().produce::<u64>();
    let finished = FinishedItems::default();
    tokio::spawn(n[3].streams().consume::<u64>().count());
    let mut first = member(&n[1]);
    producer.when().subscribed().minimum_of(2).await;

    let restart = async {
        for _ in 0..100 {
            finished.push(first.recv().await.unwrap());
        }
        if shuts_down {
            n[1].leave().await;
        }
        drop(first);
        sleep(SECOND * 2).await;
        finished.read(member(&n[2]));
    };
    tokio::join!(restart, send_at(&producer, 0..500, 100));

    finished.assert_each_once(500, SECOND * 5).await;
    assert_eq!(lost(&n[0], &producer), []);
}

#[test]
fn successor_of_a_dropped_member_gets_each_remaining_item_once() {
    with_nodes(async |n| {
        assert_successor_gets_the_rest(&n, false).await;
    });
}

#[test]
fn successor_of_a_stopped_node_gets_each_remaining_item_once() {
    with_nodes(async |n| {
        assert_successor_gets_the_rest(&n, true).await;
    });
}

#[test]
fn drain_waits_for_the_item_in_hand_and_hands_back_the_rest() {
    with_nodes(async |n| {
        let producer = n[0].streams().produce::<u64>();
        let finished = FinishedItems::default();
        let worker = finished.work(member(&n[1]), SECOND * 3, SECOND * 3);
        producer.when().subscribed().await;

        send_at(&producer, 0..100, 100).await;
        let started = Instant::now();
        n[1].drain().await;
        assert!(started.elapsed() < SECOND * 3, "{:?}", started.elapsed());
        assert_eq!(finished.count(), 1);
        assert!(!worker.is_finished(), "an end of `main` would cut other work short");

        worker.abort();
        n[1].leave().await;
        finished.read(member(&n[2]));
        finished.assert_each_once(100, SECOND * 5).await;
    });
}

#[test]
fn work_in_a_drain_still_reaches_the_only_member_on_its_node() {
    with_nodes(async |n| {
        let producer = n[0].streams().produce::<u64>();
        let finished = FinishedItems::default();
        finished.read(n[0].streams().consumer::<u64>().include_local().in_group("pool").build());
        producer.when().subscribed().await;

        let guard = n[0].drain_guard();
        let work = async {
            guard.started().await;
            send_at(&producer, 0..10, 10).await;
            finished.assert_each_once(10, SECOND).await;
            drop(guard);
        };
        timeout(SECOND * 4, futures::future::join(n[0].drain(), work)).await.unwrap();
    });
}

#[test]
fn drain_does_not_wait_for_an_idle_member() {
    with_nodes(async |n| {
        let producer = n[0].streams().produce::<u64>();
        let finished = FinishedItems::default();
        finished.read(member(&n[1]));
        send_at(&producer, 0..10, 100).await;
        finished.assert_each_once(10, SECOND).await;
        timeout(SECOND / 10, n[1].drain()).await.unwrap();
    });
}

#[test]
fn stopping_producer_hands_a_busy_group_its_whole_backlog() {
    with_nodes(async |n| {
        let producer = n[0].streams().produce::<u64>();
        let finished = FinishedItems::default();
        finished.work(member(&n[1]), SECOND * 20, Duration::ZERO);
        send_at(&producer, 0..1200, 1000).await;
        n[0].leave().await;
        finished.assert_each_once(1200, SECOND * 30).await;
    });
}
