//! Waiting items move from a busy member of a share group to an idle one.

use super::{scenario::*, *};

#[test]
fn items_behind_a_long_one_move_to_an_idle_member() {
    with_nodes(async |n| {
        let producer = n[0].streams().produce::<u64>();
        let finished = FinishedItems::default();
        finished.work(member(&n[1]), SECOND * 20, Duration::ZERO);
        finished.read(member(&n[2]));
        producer.when().subscribed().minimum_of(2).await;

        for item in 0..100 {
            producer.send(item).await.unwrap();
        }
        timeout(SECOND * 3, until(|| finished.count() == 99)).await.unwrap();
        finished.assert_each_once(100, SECOND * 20).await;

        // The member that has returned its items takes new ones.
        n[2].leave().await;
        send_at(&producer, 100..200, 100).await;
        finished.assert_each_once(200, SECOND).await;
    });
}

#[test]
fn items_move_after_the_producers_last_handle_is_dropped() {
    with_nodes(async |n| {
        let producer = n[0].streams().produce::<u64>();
        let finished = FinishedItems::default();
        finished.work(member(&n[1]), SECOND * 20, Duration::ZERO);
        finished.read(member(&n[2]));
        producer.when().subscribed().minimum_of(2).await;

        for item in 0..100 {
            producer.send(item).await.unwrap();
        }
        drop(producer);
        timeout(SECOND * 3, until(|| finished.count() == 99)).await.unwrap();
        finished.assert_each_once(100, SECOND * 20).await;
    });
}

#[test]
fn new_members_share_the_backlog() {
    with_nodes(async |n| {
        let producer = n[0].streams().produce::<u64>();
        let finished = FinishedItems::default();
        let each = SECOND / 10;
        finished.work(member(&n[1]), each, each);
        send_at(&producer, 0..300, 3000).await;

        for node in &n[2..] {
            finished.work(member(node), each, each);
        }
        // One member needs 30 s, and three need 10 s.
        finished.assert_each_once(300, SECOND * 14).await;
    });
}

#[test]
fn stalled_members_items_move_although_no_other_is_idle() {
    with_nodes(async |n| {
        let producer = n[0].streams().produce::<u64>();
        let finished = FinishedItems::default();
        finished.work(member(&n[1]), SECOND * 500, Duration::ZERO);
        let mut busy = member(&n[2]);
        producer.when().subscribed().minimum_of(2).await;

        let reading = async {
            while !busy.recv_delivery().await.unwrap().redelivered {
                sleep(SECOND / 50).await;
            }
        };
        tokio::select! {
            () = send_at(&producer, 0..u64::MAX, 1000) => {}
            moved = timeout(SECOND * 60, reading) => moved.unwrap(),
        }
    });
}

#[test]
fn members_that_poll_in_turn_get_their_items() {
    with_nodes(async |n| {
        let producer = n[0].streams().produce::<u64>();
        let finished = FinishedItems::default();
        let mut members = [member(&n[1]), member(&n[2])];
        producer.when().subscribed().minimum_of(2).await;

        send_at(&producer, 0..10, 100).await;
        for turn in 0..6 {
            while let Ok(item) = members[turn % 2].try_recv() {
                finished.push(item);
            }
            sleep(SECOND * 5).await;
        }
        finished.assert_each_once(10, Duration::ZERO).await;
    });
}

#[test]
fn uneven_workers_read_each_item_once_over_a_poor_link() {
    with_nodes(async |n| {
        let producer = n[0].streams().produce::<u64>();
        let finished = FinishedItems::default();
        n.set_links(LinkQuality::default().with_latency(SECOND / 7).with_loss(0.02));
        for node in &n[1..] {
            let (mut member, finished) = (member(node), finished.clone());
            tokio::spawn(async move {
                while let Some(item) = member.recv().await {
                    sleep(if item % 97 == 0 { SECOND * 3 } else { SECOND / 100 }).await;
                    finished.push(item);
                }
            });
        }

        send_at(&producer, 0..2000, 50).await;
        drop(producer);
        finished.assert_each_once(2000, SECOND * 60).await;
    });
}

#[test]
fn items_move_from_a_member_that_is_busy_with_another_producer() {
    with_nodes(async |n| {
        let [slow, quick] = [0, 1].map(|at| n[at].streams().produce::<u64>());
        let finished = FinishedItems::default();
        finished.work(member(&n[2]), SECOND * 5, Duration::ZERO);
        finished.work(member(&n[3]), SECOND * 100, Duration::ZERO);
        slow.when().subscribed().minimum_of(2).await;
        quick.when().subscribed().minimum_of(2).await;
        sleep(SECOND).await;

        send_at(&slow, 0..2, 10).await;
        send_at(&quick, 2..6, 10).await;
        timeout(SECOND * 7, until(|| finished.count() == 5)).await.unwrap();
        finished.assert_each_once(6, SECOND * 100).await;
    });
}
