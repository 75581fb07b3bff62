//! Consumers whose node is killed, beside healthy ones.

use tokio::time::Instant;

use super::{scenario::*, *};

async fn assert_others_go_on(mut n: Vec<Network>, victim: Consumer<u64>, restarts: bool) {
    let producer = n[0].streams().produce::<u64>();
    let finished = FinishedItems::default();
    finished.read(n[1].streams().consume());
    tokio::spawn(victim.count());
    producer.when().subscribed().minimum_of(2).await;

    let killing = async {
        sleep(SECOND).await;
        n.crash(2);
        if restarts {
            sleep(SECOND / 2).await;
            n.restart(2).await;
        }
    };
    tokio::join!(killing, send_at(&producer, 0..20_000, 1000));

    finished.assert_each_once(20_000, SECOND).await;
    assert!(finished.longest_pause() < SECOND * 3 / 2, "{:?}", finished.longest_pause());

    // A share group waits for a successor, and a consumer until discovery forgets its node.
    if !restarts {
        assert_eq!(lost(&n[0], &producer), []);
        sleep(SECOND * 610).await;
    }
    assert_eq!(lost(&n[0], &producer).len(), 1);
}

#[test]
fn killed_consumer_does_not_stop_the_others() {
    with_nodes(async |n| {
        let victim = n[2].streams().consume();
        assert_others_go_on(n, victim, false).await;
    });
}

#[test]
fn restarted_consumer_does_not_stop_the_others() {
    with_nodes(async |n| {
        let victim = n[2].streams().consume();
        assert_others_go_on(n, victim, true).await;
    });
}

#[test]
fn restart_that_is_known_before_the_connection_breaks_frees_the_items() {
    with_nodes(async |mut n| {
        let producer = n[0].streams().produce::<u64>();
        for node in &n[1..3] {
            tokio::spawn(node.streams().consume::<u64>().count());
        }
        producer.when().subscribed().minimum_of(2).await;

        // The new run's record reaches the producer only through the other nodes.
        n.cut(2, 0);
        n.crash(2);
        send_at(&producer, 0..1, 10).await;
        n.restart(2).await;
        sleep(SECOND * 30).await;
        assert_eq!(lost(&n[0], &producer), [("ConsumerRestarted", 1)]);
    });
}

#[test]
fn killed_share_group_does_not_stop_the_others() {
    with_nodes(async |n| {
        let victim = member(&n[2]);
        assert_others_go_on(n, victim, false).await;
    });
}

#[test]
fn items_are_kept_up_to_a_limit_and_until_the_node_restarts() {
    with_nodes(async |mut n| {
        let producer =
            n[0].streams().producer::<Bytes>().with_resume_window(Duration::MAX).build().unwrap();
        for node in &n[1..3] {
            tokio::spawn(node.streams().consume::<Bytes>().count());
        }
        producer.when().subscribed().minimum_of(2).await;

        n.crash(2);
        let item = Bytes::from(vec![7; 1 << 20]);
        for _ in 0..32 {
            soon(producer.send(item.clone())).await.unwrap();
        }
        assert!(producer.send_timeout(item.clone(), SECOND * 10).await.is_err());

        n.restart(2).await;
        soon(producer.send(item)).await.unwrap();
        assert_eq!(lost(&n[0], &producer), [("ConsumerRestarted", 32)]);
    });
}

#[test]
fn slow_consumer_on_a_live_node_still_slows_the_producer() {
    with_nodes(async |n| {
        let producer = n[0].streams().produce::<u64>();
        let finished = FinishedItems::default();
        finished.read(n[1].streams().consume());
        FinishedItems::default().work(member(&n[2]), SECOND * 20, Duration::ZERO);
        producer.when().subscribed().minimum_of(2).await;

        let started = Instant::now();
        send_at(&producer, 0..3000, 1000).await;
        assert!(started.elapsed() > SECOND * 20);
    });
}
