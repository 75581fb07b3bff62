//! The lifetimes of producers, consumers and subscriptions.

use super::*;

#[tokio::test(start_paused = true)]
async fn one_stream_has_one_producer_on_a_node() {
    let n = nodes(2).await;
    let streams = n[0].streams();
    let first = streams.producer::<u64>().with_buffer_size(7).build().unwrap();
    let Err(BuilderError::AlreadyExists(second)) = streams.producer::<u64>().build() else {
        panic!("there are two")
    };
    assert_eq!(second.config().buffer_size, 7);
    let other_name = streams.producer::<u64>().with_stream_id("other").build().unwrap();
    let id = *first.stream_id();
    let mismatch = streams.producer::<String>().with_stream_id(id).build();
    let Err(BuilderError::TypeMismatch { stream_id, existing, requested }) = mismatch else {
        panic!("two types in one stream")
    };
    assert_eq!((stream_id, existing, requested), (id, "u64", "alloc::string::String"));
    let catalog = || n[0].discovery().catalog().local().streams().clone();
    assert!(catalog().contains(&id) && catalog().contains(other_name.stream_id()));
    drop(first);
    assert!(catalog().contains(&id));
    drop(second);
    assert!(!catalog().contains(&id), "the last handle is gone");
    let anew = streams.producer::<String>().with_stream_id(id).build().unwrap();
    assert!(catalog().contains(anew.stream_id()));
}

#[tokio::test(start_paused = true)]
async fn items_arrive_after_the_producer_is_dropped() {
    let n = nodes(2).await;
    let producer = n[0].streams().produce::<u64>();
    let mut consumer = n[1].streams().consume::<u64>();
    soon(producer.when().online()).await;
    for i in 0..1000 {
        producer.send(i).await.unwrap();
    }
    drop(producer);
    sleep(Duration::from_secs(2)).await;
    for i in 0..1000 {
        assert_eq!(soon(consumer.recv()).await, Some(i));
    }
    assert_eq!(consumer.producers().count(), 0);
    let again = n[0].streams().produce::<u64>();
    soon(again.when().online()).await;
    again.send(1000).await.unwrap();
    assert_eq!(soon(consumer.recv()).await, Some(1000));
}

#[tokio::test(start_paused = true)]
async fn a_producer_that_was_dropped_while_its_window_was_full_is_not_shown_as_refusing() {
    let n = nodes(2).await;
    let producer = n[0].streams().producer::<Vec<u8>>().with_buffer_size(16).build().unwrap();
    let mut consumer = n[1].streams().consume::<Vec<u8>>();
    soon(producer.when().online()).await;
    let mut sent = 0;
    while producer.send_timeout(vec![7; 100_000], Duration::from_secs(1)).await.is_ok() {
        sent += 1;
    }
    drop(producer);
    sleep(Duration::from_secs(2)).await;
    for _ in 0..sent {
        assert!(soon(consumer.recv()).await.is_some());
    }
    sleep(Duration::from_secs(2)).await;
    assert_eq!(consumer.refusals().collect::<Vec<_>>(), []);
    assert_eq!(consumer.producers().count(), 0);
}

#[tokio::test(start_paused = true)]
async fn the_end_of_the_network_ends_both_ends() {
    let mut n = nodes(2).await;
    let producer = n[0].streams().produce::<u64>();
    let mut consumer = n[1].streams().consume::<u64>();
    soon(consumer.when().subscribed()).await;
    soon(producer.when().online()).await;
    let second = n.pop().unwrap();
    soon(second.shutdown()).await;
    assert_eq!(soon(consumer.recv()).await, None);
    assert_eq!(consumer.try_recv(), Err(TryRecvError::Disconnected));
    assert!(!consumer.is_online());
    soon(producer.when().unsubscribed()).await;
    let first = n.pop().unwrap();
    soon(first.shutdown()).await;
    std::assert_matches!(producer.send(1).await, Err(SendError::Closed(Some(1))));
    assert!(!producer.is_online());
    soon(producer.when().offline()).await;
}

#[tokio::test(start_paused = true)]
async fn broken_connection_is_restored_and_reported_at_both_ends() {
    let n = nodes(2).await;
    let net = n[0].sim().unwrap().clone();
    let producer = n[0].streams().produce::<u64>();
    let mut consumer = n[1].streams().consume::<u64>();
    soon(producer.when().online()).await;
    producer.send(1).await.unwrap();
    assert_eq!(soon(consumer.recv()).await, Some(1));
    let channel = producer.consumers().next().unwrap();
    net.partition(&[vec![n[0].local().id()], vec![n[1].local().id()]]);
    soon(channel.disconnected()).await;
    soon(producer.when().offline()).await;
    assert_eq!(channel.state(), State::Terminated);
    soon(consumer.when().unsubscribed()).await;
    net.heal();
    timeout(Duration::from_secs(40), producer.when().online()).await.unwrap();
    producer.send(2).await.unwrap();
    assert_eq!(soon(consumer.recv()).await, Some(2));
}

#[tokio::test(start_paused = true)]
async fn subscriptions_leave_nothing_behind() {
    let n = nodes(2).await;
    let producer = n[0].streams().produce::<u64>();
    let tasks = || n[0].running_tasks() + n[1].running_tasks();
    let mut first = 0;
    for round in 0..50 {
        let mut consumer = n[1].streams().consume::<u64>();
        soon(producer.when().online()).await;
        producer.send(round).await.unwrap();
        assert_eq!(soon(consumer.recv()).await, Some(round));
        drop(consumer);
        soon(producer.when().offline()).await;
        sleep(Duration::from_millis(100)).await;
        if round == 0 {
            first = tasks();
        }
    }
    assert_eq!(tasks(), first);
}

#[tokio::test(start_paused = true)]
async fn producer_that_needs_no_consumer_is_online_at_once() {
    let n = nodes(1).await;
    let producer =
        n[0].streams().producer::<u64>().online_when(|c| c.minimum_of(0)).build().unwrap();
    assert!(producer.is_online());
    producer.send(1).await.unwrap();
    producer.try_send(2).unwrap();
}
