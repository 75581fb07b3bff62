//! Sends and receives in `select!`, dropped half way and tried again.

use tokio::time::interval;

use super::*;

#[tokio::test(start_paused = true)]
async fn cancelled_and_retried_operations_deliver_once_and_in_order() {
    for in_group in [false, true] {
        let n = nodes(2).await;
        let (sink, mut undelivered) = tokio::sync::mpsc::unbounded_channel();
        let builder = n[0].streams().producer::<u64>().with_buffer_size(16);
        let producer = builder.with_undelivered_sink(sink).build().unwrap();
        let builder = n[1].streams().consumer::<u64>();
        let consumer = if in_group { builder.in_group("workers") } else { builder }.build();
        let receiving = tokio::spawn(receive(consumer));
        let dropped = timeout(Duration::from_secs(60), send(&producer)).await.unwrap();
        assert!(dropped > 0, "every send went through at once");
        timeout(Duration::from_secs(60), receiving).await.unwrap().unwrap();
        assert_eq!(undelivered.try_recv(), Err(TryRecvError::Empty));
    }
}

const COUNT: u64 = 3_000;

/// Sends in every way that can be dropped; says how often one was.
async fn send(producer: &Producer<u64>) -> u64 {
    let mut sink = producer.clone();
    let mut ticks = interval(Duration::from_millis(1));
    let (mut next, mut dropped) = (0, 0);
    while next < COUNT {
        let sending = async {
            match next % 3 {
                0 => producer.send(next).await.is_ok(),
                1 => sink.feed(next).await.is_ok(),
                _ => producer.send_timeout(next, Duration::from_millis(2)).await.is_ok(),
            }
        };
        tokio::select! {
            sent = sending => next += u64::from(sent),
            _ = ticks.tick() => dropped += 1,
        }
    }
    loop {
        tokio::select! {
            flushed = sink.flush() => return flushed.map(|()| dropped).unwrap(),
            _ = ticks.tick() => {}
        }
    }
}

async fn receive(mut consumer: Consumer<u64>) {
    let mut expected = 0;
    while expected < COUNT {
        tokio::select! {
            received = consumer.next() => {
                assert_eq!(received, Some(expected));
                expected += 1;
            }
            () = sleep(Duration::from_millis(1)) => {}
        }
    }
    // Received items are acknowledged a little later.
    sleep(Duration::from_secs(1)).await;
}
