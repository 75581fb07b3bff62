//! Nodes that stop right after they have sent something.

use tokio::time::Instant;

use super::*;
use crate::testing::{Faults, LinkQuality};

/// The first node sends so many items of so many bytes with `send`, and stops; nobody reads before
/// it has. Then the consumers read until nothing comes; how many items came, in all.
async fn received(
    members: usize,
    sizes: &[usize],
    send: impl AsyncFn(Producer<Bytes>, Vec<Bytes>),
) -> usize {
    let mut n = nodes(1 + u8::try_from(members.max(1)).unwrap()).await;
    let consumers: Vec<_> = n[1..]
        .iter()
        .map(|node| match members {
            0 => node.streams().consume::<Bytes>(),
            _ => node.streams().consumer::<Bytes>().in_group("workers").build(),
        })
        .collect();
    let producer = n[0].streams().produce::<Bytes>();
    soon(producer.when().subscribed().minimum_of(consumers.len())).await;
    send(producer, sizes.iter().map(|size| vec![7; *size].into()).collect()).await;
    let begun = Instant::now();
    n.remove(0).shutdown().await;
    assert!(begun.elapsed() < Duration::from_millis(500), "{:?}", begun.elapsed());
    let mut count = 0;
    for mut consumer in consumers {
        while let Ok(item) = timeout(Duration::from_secs(5), consumer.recv()).await {
            assert!(sizes.contains(&item.expect("the consumer's node is there").len()));
            count += 1;
        }
        assert_eq!(consumer.missed(), 0);
    }
    count
}

async fn send_all(producer: &Producer<Bytes>, items: Vec<Bytes>) {
    for item in items {
        producer.send(item).await.unwrap();
    }
}

#[tokio::test(start_paused = true)]
async fn shutdown_delivers_items_to_an_idle_consumer() {
    for sizes in [&[10; 1][..], &[10; 100], &[1_000_000; 1], &[1_000_000; 4], &[15_000_000]] {
        // The result is the same if the handle is kept.
        let kept = std::cell::Cell::new(None);
        let count = received(0, sizes, async |producer, items| {
            send_all(&producer, items).await;
            kept.set(Some(producer));
        });
        assert_eq!(count.await, sizes.len());
        let count = received(0, sizes, async |producer, items| send_all(&producer, items).await);
        assert_eq!(count.await, sizes.len());
    }
}

/// The first report of the consumer takes longer than a stopping node waits for one on a LAN.
#[tokio::test(start_paused = true)]
async fn shutdown_delivers_items_over_a_slow_link() {
    let mut n = nodes(2).await;
    let slow = LinkQuality::default().with_latency(Duration::from_millis(300));
    n.set_links(slow.with_bandwidth(2_000_000));
    let mut consumer = n[1].streams().consume::<Bytes>();
    let producer = n[0].streams().produce::<Bytes>();
    timeout(Duration::from_secs(30), producer.when().subscribed()).await.unwrap();
    send_all(&producer, vec![vec![7; 1_000_000].into(); 3]).await;
    n.remove(0).shutdown().await;
    for number in 0..3 {
        let received = timeout(Duration::from_secs(10), consumer.recv()).await;
        std::assert_matches!(received, Ok(Some(_)), "{number} of 3 have arrived");
    }
}

/// Stops a node that has just sent 4 MB in `count` items over a link of so many bytes a second.
/// Returns the time that this took, and the number of items that arrived.
async fn shut_down_with_backlog(count: usize, bandwidth: u64, is_read: bool) -> (Duration, usize) {
    // A simulated link delivers up to 896 KiB at once, and is silent until then.
    let config =
        discovery::Config::builder().with_graceful_departure_window(Duration::from_secs(4));
    let mut n = nodes_with(2, config).await;
    n.set_links(LinkQuality::default().with_bandwidth(bandwidth));
    let mut consumer = n[1].streams().consume::<Bytes>();
    let reading = tokio::spawn(async move {
        if !is_read {
            sleep(Duration::from_secs(20)).await;
        }
        let mut received = 0;
        while let Ok(Some(_)) = timeout(Duration::from_secs(20), consumer.recv()).await {
            received += 1;
        }
        received
    });

    let producer = n[0].streams().produce::<Bytes>();
    send_all(&producer, vec![vec![7; 4_000_000 / count].into(); count]).await;
    let begun = Instant::now();
    n.remove(0).shutdown().await;
    (begun.elapsed(), reading.await.unwrap())
}

#[tokio::test(start_paused = true)]
async fn shutdown_goes_on_delivering_while_items_arrive() {
    for (count, is_read) in [(400, true), (400, false), (1, true), (1, false)] {
        let (took, received) = shut_down_with_backlog(count, 600_000, is_read).await;
        assert_eq!(received, count, "after {took:?}, is_read: {is_read}");
    }
}

#[tokio::test(start_paused = true)]
async fn shutdown_stops_delivering_when_its_goodbye_is_due() {
    let (took, received) = shut_down_with_backlog(400, 300_000, true).await;
    assert!(took >= Duration::from_secs(8) && took <= Duration::from_secs(9), "{took:?}");
    assert!((70..400).contains(&received), "{received}");
}

#[tokio::test(start_paused = true)]
async fn shutdown_delivers_unflushed_items() {
    let kept = std::cell::Cell::new(None);
    let count = received(0, &[10; 100], async |mut producer, items| {
        for item in items {
            producer.feed(item).await.unwrap();
        }
        kept.set(Some(producer));
    });
    assert_eq!(count.await, 100);
}

#[tokio::test(start_paused = true)]
async fn shutdown_delivers_items_to_a_group_once() {
    let count = received(2, &[10; 100], async |producer, items| send_all(&producer, items).await);
    assert_eq!(count.await, 100);
}

#[tokio::test(start_paused = true)]
async fn send_refused_at_shutdown_returns_the_item() {
    let mut n = nodes(2).await;
    let producer = n[0].streams().produce::<u64>();
    let mut consumer = n[1].streams().consume::<u64>();
    soon(producer.when().online()).await;
    let sending = tokio::spawn(async move {
        for i in 0.. {
            if let Err(error) = producer.send(i).await {
                return error.into_datum().unwrap();
            }
            tokio::task::yield_now().await;
        }
        unreachable!()
    });
    for i in 0..1000 {
        assert_eq!(soon(consumer.recv()).await, Some(i));
    }
    let stopping = tokio::spawn(n.remove(0).shutdown());
    for i in 1000.. {
        match timeout(Duration::from_secs(5), consumer.recv()).await {
            Ok(received) => assert_eq!(received, Some(i)),
            Err(_) => {
                assert_eq!(soon(sending).await.unwrap(), i, "sent and lost");
                break;
            }
        }
    }
    soon(stopping).await.unwrap();
}
