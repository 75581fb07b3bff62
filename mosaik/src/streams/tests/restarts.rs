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

fn local_member(node: &Network) -> Consumer<u64> {
    node.streams().consumer::<u64>().include_local().in_group("workers").build()
}

#[test]
fn work_in_a_drain_reaches_the_last_member_on_its_own_node() {
    for other in [None, Some("archive"), Some("workers")] {
        with_nodes(async |n| {
            let producer = n[0].streams().produce::<u64>();
            let finished = FinishedItems::default();
            finished.read(local_member(&n[0]));
            let _other =
                other.map(|group| n[1].streams().consumer::<u64>().in_group(group).build());
            producer.when().subscribed().minimum_of(1 + other.iter().count()).await;

            let guard = n[0].drain_guard();
            let work = async {
                sleep(SECOND).await;
                if other == Some("workers") {
                    n[1].drain().await;
                }
                send_at(&producer, 0..10, 10).await;
                finished.assert_each_once(10, SECOND).await;
                drop(guard);
            };
            timeout(SECOND * 4, futures::future::join(n[0].drain(), work)).await.unwrap();
        });
    }
}

#[test]
fn draining_member_begins_no_item_that_it_cannot_finish() {
    for is_local in [true, false] {
        with_nodes(async |n| {
            let producer = n[usize::from(!is_local)].streams().produce::<u64>();
            let finished = FinishedItems::default();
            let member = local_member(&n[0]);
            finished.work(member.clone(), SECOND * 4, SECOND / 3);
            send_at(&producer, 0..100, 1000).await;
            let _producer = is_local.then_some(producer);
            sleep(SECOND * 7 / 2).await;

            n[0].drain().await;
            n[0].leave().await;
            assert_eq!(member.stats().datums() as u64, finished.count());
            assert!(finished.count() > 10, "it uses the drain");
        });
    }
}

#[test]
fn only_member_may_be_away_for_minutes() {
    for has_archive in [true, false] {
        with_nodes(async |n| {
            let producer = n[0].streams().produce::<u64>();
            let finished = FinishedItems::default();
            if has_archive {
                tokio::spawn(n[3].streams().consume::<u64>().count());
            }
            let first = member(&n[1]);
            producer.when().subscribed().minimum_of(1 + usize::from(has_archive)).await;

            let restart = async {
                sleep(SECOND * 20).await;
                drop(first);
                sleep(SECOND * 120).await;
                finished.read(member(&n[2]));
            };
            tokio::join!(restart, send_at(&producer, 0..4000, 100));
            finished.assert_each_once(4000, SECOND * 5).await;
        });
    }
}

#[test]
fn group_without_members_is_given_up_once_it_holds_up_others() {
    with_nodes(async |n| {
        let producer = n[0].streams().produce::<Bytes>();
        tokio::spawn(n[3].streams().consume::<Bytes>().count());
        let first = n[1].streams().consumer::<Bytes>().in_group("workers").build();
        producer.when().subscribed().minimum_of(2).await;
        drop(first);
        sleep(SECOND * 20).await;

        for _ in 0..40 {
            timeout(SECOND * 2, producer.send(vec![7; 1 << 20].into())).await.unwrap().unwrap();
        }
        std::assert_matches!(lost(&n[0], &producer)[..], [("NoMember", 30..=33)]);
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
