//! Items arrive once, in order and whole, with every way of sending and receiving.

use super::*;

#[tokio::test(start_paused = true)]
async fn items_arrive_in_order_and_are_counted() {
    let n = nodes(2).await;
    let producer = n[0].streams().produce::<String>();
    let mut consumer = n[1].streams().consume::<String>();
    assert!(consumer.is_online() && !producer.is_online());
    soon(producer.when().subscribed()).await;
    assert!(producer.is_online());
    producer.send("test".into()).await.unwrap();
    for i in 0..500 {
        producer.send(i.to_string()).await.unwrap();
    }
    assert_eq!(soon(consumer.recv()).await.unwrap(), "test");
    let (ours, theirs) =
        (consumer.producers().next().unwrap(), producer.consumers().next().unwrap());
    assert_eq!((ours.stats().datums(), ours.stats().bytes()), (1, 5));
    assert_eq!(theirs.stats().datums(), 501);
    assert_eq!(*theirs.consumer_id(), n[1].local().id());
    assert_eq!(*ours.peer().id(), n[0].local().id());
    for i in 0..500 {
        assert_eq!(soon(consumer.next()).await.unwrap(), i.to_string());
    }
    assert_eq!(consumer.stats().datums(), 501);
    assert_eq!(ours.stats().bytes(), theirs.stats().bytes());
    assert_eq!(consumer.try_recv(), Err(TryRecvError::Empty));
}

#[tokio::test(start_paused = true)]
async fn every_consumer_gets_everything_from_every_producer() {
    let n = nodes(4).await;
    let producers = [n[0].streams().produce::<u64>(), n[1].streams().produce::<u64>()];
    let consumers = [n[2].streams().consume::<u64>(), n[3].streams().consume::<u64>()];
    for producer in &producers {
        soon(producer.when().subscribed().minimum_of(2)).await;
    }
    for i in 0..2000 {
        producers[(i % 2) as usize].send(i).await.unwrap();
    }
    for consumer in consumers {
        let received: Vec<u64> = soon(consumer.take(2000).collect()).await;
        for half in [0, 1] {
            let of_one: Vec<u64> = received.iter().copied().filter(|i| i % 2 == half).collect();
            assert_eq!(of_one, (0..1000).map(|i| 2 * i + half).collect::<Vec<_>>());
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_node_does_not_consume_its_own_producer() {
    let n = nodes(1).await;
    let producer = n[0].streams().produce::<u64>();
    let mut consumer = n[0].streams().consume::<u64>();
    sleep(Duration::from_secs(5)).await;
    assert!(!producer.is_online() && consumer.try_recv() == Err(TryRecvError::Empty));
}

#[tokio::test(start_paused = true)]
async fn a_send_while_offline_waits_and_goes_out_when_a_consumer_comes() {
    let n = nodes(2).await;
    let mut producer = n[0].streams().produce::<u64>();
    std::assert_matches!(producer.try_send(1), Err(SendError::Offline(1)));
    let other = producer.clone();
    let pending = tokio::spawn(async move { other.send(2).await });
    let mut sink = SinkExt::send(&mut producer, 3);
    assert!(timeout(Duration::from_secs(2), &mut sink).await.is_err());
    assert!(!pending.is_finished());
    let mut consumer = n[1].streams().consume::<u64>();
    soon(sink).await.unwrap();
    soon(pending).await.unwrap().unwrap();
    let mut received = [soon(consumer.recv()).await.unwrap(), soon(consumer.recv()).await.unwrap()];
    received.sort_unstable();
    assert_eq!(received, [2, 3]);
    drop(consumer);
    soon(producer.when().offline()).await;
    assert!(!producer.is_online() && producer.consumers().next().is_none());
    std::assert_matches!(producer.try_send(4), Err(SendError::Offline(4)));
    assert_eq!(SendError::Offline(4).into_datum(), Some(4));
}

#[tokio::test(start_paused = true)]
async fn a_slow_consumer_holds_the_producer_and_loses_nothing() {
    let n = nodes(2).await;
    let builder = n[0].streams().producer::<Vec<u8>>().with_buffer_size(16);
    let producer = builder.build().unwrap();
    let mut consumer = n[1].streams().consume::<Vec<u8>>();
    soon(producer.when().online()).await;
    // More than the window of the stream and of the ring together.
    let item = |i: u32| [i.to_le_bytes().as_slice(), &[7; 20_000]].concat();
    let sender = producer.clone();
    let sending = tokio::spawn(async move {
        for i in 0..200 {
            sender.send(item(i)).await.unwrap();
        }
    });
    sleep(Duration::from_secs(5)).await;
    assert!(!sending.is_finished(), "nobody has read anything yet");
    std::assert_matches!(producer.try_send(vec![]), Err(SendError::Full(_)));
    for i in 0..200 {
        assert_eq!(soon(consumer.recv()).await.unwrap(), item(i));
    }
    soon(sending).await.unwrap();
    producer.try_send(vec![]).unwrap();
    assert_eq!(soon(consumer.recv()).await.unwrap(), Vec::<u8>::new());
}

#[tokio::test(start_paused = true)]
async fn a_sink_gathers_flushes_and_closes() {
    let n = nodes(2).await;
    let mut producer = n[0].streams().produce::<u64>();
    let mut consumer = n[1].streams().consume::<u64>();
    soon(producer.when().online()).await;
    for i in 0..10 {
        producer.feed(i).await.unwrap();
    }
    sleep(Duration::from_secs(1)).await;
    assert_eq!(consumer.try_recv(), Err(TryRecvError::Empty));
    producer.flush().await.unwrap();
    for i in 0..10 {
        assert_eq!(soon(consumer.recv()).await, Some(i));
    }
    let narrow = n[0].streams().producer::<u32>().with_buffer_size(1).build().unwrap();
    let mut narrow_end = n[1].streams().consume::<u32>();
    soon(narrow.when().online()).await;
    let mut feeding = narrow.clone();
    feeding.feed(1).await.unwrap();
    narrow.try_send(2).unwrap();
    assert_eq!([soon(narrow_end.recv()).await, soon(narrow_end.recv()).await], [Some(1), Some(2)]);
    let mut second = producer.clone();
    producer.feed(10).await.unwrap();
    soon(producer.close()).await.unwrap();
    assert_eq!(soon(consumer.recv()).await, Some(10));
    std::assert_matches!(producer.send(11).await, Err(SendError::Closed(Some(11))));
    std::assert_matches!(producer.feed(11).await, Err(SendError::Closed(None)));
    second.feed(12).await.unwrap();
    drop((producer, second));
    assert_eq!(soon(consumer.recv()).await, Some(12), "dropping flushes");
}

#[tokio::test(start_paused = true)]
async fn item_parked_in_an_offline_sink_survives_its_handle() {
    let n = nodes(2).await;
    let (sink, mut undelivered) = tokio::sync::mpsc::unbounded_channel();
    let builder = n[0].streams().producer::<u64>().with_undelivered_sink(sink);
    let producer = builder.build().unwrap();
    for is_back in [false, true] {
        let consumer = n[1].streams().consume::<u64>();
        soon(producer.when().online()).await;
        let mut feeding = producer.clone();
        soon(std::future::poll_fn(|cx| feeding.poll_ready_unpin(cx))).await.unwrap();
        drop(consumer);
        soon(producer.when().offline()).await;
        feeding.start_send_unpin(7).unwrap();
        if is_back {
            let mut consumer = n[1].streams().consume::<u64>();
            soon(producer.when().online()).await;
            drop(feeding);
            assert_eq!(soon(consumer.recv()).await, Some(7));
            sleep(Duration::from_millis(100)).await;
        } else {
            drop(feeding);
            assert_eq!(undelivered.try_recv(), Ok(7));
        }
    }
    assert_eq!(undelivered.try_recv(), Err(TryRecvError::Empty));
}

#[tokio::test(start_paused = true)]
async fn a_cancelled_receive_takes_nothing() {
    let n = nodes(2).await;
    let producer = n[0].streams().produce::<u64>();
    let mut consumer = n[1].streams().consume::<u64>();
    soon(producer.when().online()).await;
    let mut twin = consumer.clone();
    let waiting = tokio::spawn(async move { twin.recv().await });
    for _ in 0..100 {
        assert!(consumer.recv().now_or_never().is_none());
        assert!(timeout(Duration::from_millis(1), consumer.next()).await.is_err());
    }
    producer.send(1).await.unwrap();
    assert_eq!(soon(waiting).await.unwrap(), Some(1), "a clone that waits is woken");
    producer.send(2).await.unwrap();
    assert_eq!(soon(consumer.recv()).await, Some(2));
}

#[tokio::test(start_paused = true)]
async fn flush_after_a_cancelled_flush_waits_for_later_items() {
    let n = nodes(2).await;
    let mut producer = n[0].streams().produce::<Bytes>();
    let mut consumer = n[1].streams().consume::<Bytes>();
    soon(producer.when().online()).await;
    producer.send(vec![1; 1_500_000].into()).await.unwrap();
    assert!(timeout(Duration::from_secs(1), producer.flush()).await.is_err());
    producer.send(vec![2; 15_000_000].into()).await.unwrap();
    assert_eq!(soon(consumer.recv()).await.unwrap().len(), 1_500_000);
    assert!(timeout(Duration::from_secs(1), producer.flush()).await.is_err());
    assert_eq!(soon(consumer.recv()).await.unwrap().len(), 15_000_000);
    soon(producer.flush()).await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn item_over_the_limit_is_refused_and_one_below_arrives() {
    let n = nodes(2).await;
    let producer = n[0].streams().produce::<String>();
    let mut consumer = n[1].streams().consume::<String>();
    soon(producer.when().online()).await;
    let refused = producer.send("x".repeat(frames::MAX_ITEM_BYTES)).await;
    std::assert_matches!(refused, Err(SendError::TooLarge { .. }));
    let large = "x".repeat(frames::MAX_ITEM_BYTES - 16);
    producer.send(large.clone()).await.unwrap();
    assert!(soon(consumer.recv()).await.unwrap() == large);
}

/// Many threads at once, so that a wake-up that is lost, or an item, shows.
#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
#[ignore = "long"]
async fn many_senders_and_slow_readers_lose_nothing() {
    const SENDERS: u64 = 6;
    const EACH: u64 = 2_000;
    let n = nodes(3).await;
    for buffer in [1, 3, 64] {
        let builder = n[0].streams().producer::<(u64, u64)>().with_buffer_size(buffer);
        let producer = builder.build().unwrap();
        let consumers: Vec<_> =
            n[1..].iter().map(|node| node.streams().consume::<(u64, u64)>()).collect();
        timeout(LIMIT, producer.when().subscribed().minimum_of(2)).await.unwrap();
        let senders =
            (0..SENDERS).map(|sender| tokio::spawn(send_each(producer.clone(), sender, EACH)));
        let readers = consumers
            .into_iter()
            .map(|consumer| tokio::spawn(receive_each(consumer, SENDERS as usize, SENDERS * EACH)));
        for task in senders.chain(readers).collect::<Vec<_>>() {
            timeout(LIMIT, task).await.unwrap().unwrap();
        }
    }
}

const LIMIT: Duration = Duration::from_secs(60);

/// Sends in every way there is.
async fn send_each(mut producer: Producer<(u64, u64)>, sender: u64, count: u64) {
    for number in 0..count {
        let mut item = (sender, number);
        match (sender + number) % 4 {
            0 => producer.feed(item).await.unwrap(),
            1 => SinkExt::send(&mut producer, item).await.unwrap(),
            2 => producer.send(item).await.unwrap(),
            _ => {
                while let Err(error) = producer.try_send(item) {
                    item = error.into_datum().unwrap();
                    tokio::task::yield_now().await;
                }
            }
        }
    }
    producer.flush().await.unwrap();
}

/// Receives with pauses, and checks each sender's order.
async fn receive_each(mut consumer: Consumer<(u64, u64)>, senders: usize, count: u64) {
    let mut next = vec![0; senders];
    for received in 0..count {
        let (sender, number) = consumer.next().await.unwrap();
        let expected = &mut next[usize::try_from(sender).unwrap()];
        assert_eq!(number, *expected);
        *expected += 1;
        if received % 97 == 0 {
            tokio::task::yield_now().await;
        }
    }
}

#[tokio::test(start_paused = true)]
async fn sink_sends_a_burst_without_waiting_and_stops_for_a_full_connection() {
    let n = nodes(2).await;
    let mut producer = n[0].streams().produce::<String>();
    let mut consumer = n[1].streams().consume::<String>();
    soon(producer.when().subscribed()).await;
    for number in 0..200 {
        soon(SinkExt::send(&mut producer, number.to_string())).await.unwrap();
        assert_eq!(soon(consumer.recv()).await.unwrap(), number.to_string());
    }
    sleep(Duration::from_secs(1)).await;

    for number in 0..100 {
        let sent =
            futures::FutureExt::now_or_never(SinkExt::send(&mut producer, number.to_string()));
        std::assert_matches!(sent, Some(Ok(())), "item {number} has waited");
    }
    for number in 0..100 {
        assert_eq!(soon(consumer.recv()).await.unwrap(), number.to_string());
    }

    let mut unread = SinkExt::send(&mut producer, "x".repeat(2 << 20));
    assert!(timeout(Duration::from_secs(1), &mut unread).await.is_err());
    let (sent, received) = soon(async { tokio::join!(unread, consumer.recv()) }).await;
    assert!(sent.is_ok() && received.unwrap().len() == 2 << 20);
}
