//! Eligibility of producers and consumers, which is checked whenever a peer's record changes.

use super::*;

#[tokio::test(start_paused = true)]
async fn waiting_consumer_takes_a_freed_permit() {
    let n = nodes(3).await;
    let producer = n[0].streams().producer::<u64>().with_max_consumers(1).build().unwrap();
    let first = n[1].streams().consume::<u64>();
    soon(first.when().subscribed()).await;
    let second = n[2].streams().consume::<u64>();
    let producer_id = n[0].local().id();
    until(|| second.refusals().any(|refusal| refusal == (producer_id, SubscribeError::NoCapacity)))
        .await;
    assert_eq!(producer.consumers().count(), 1);
    drop(first);
    timeout(Duration::from_secs(2), second.when().subscribed()).await.unwrap();
    assert_eq!(second.refusals().count(), 0);
}

#[tokio::test(start_paused = true)]
async fn producer_checks_consumers_when_their_records_change() {
    let n = nodes(2).await;
    let paid = Tag::from("paid");
    let producer = n[0].streams().producer::<u64>();
    let producer = producer.require(move |peer| peer.tags().contains(&paid)).build().unwrap();
    let consumer = n[1].streams().consume::<u64>();
    let refusal = (n[0].local().id(), SubscribeError::NotAllowed);
    until(|| consumer.refusals().any(|found| found == refusal)).await;
    for _ in 0..3 {
        n[1].discovery().add_tags(paid);
        timeout(Duration::from_secs(3), producer.when().subscribed()).await.unwrap();
        assert!(producer.when().subscribed().with_tags(paid) == true);
        n[1].discovery().remove_tags(paid);
        timeout(Duration::from_secs(3), producer.when().unsubscribed()).await.unwrap();
        until(|| consumer.refusals().any(|found| found == refusal)).await;
    }
}

#[tokio::test(start_paused = true)]
async fn producer_uses_the_current_rtt_but_ignores_its_changes() {
    let n = nodes(2).await;
    let producer = n[0].streams().producer::<u64>();
    let producer = producer.require(|peer| peer.rtt_below(Duration::from_millis(100)));
    let producer = producer.build().unwrap();
    let _consumer = n[1].streams().consume::<u64>();
    soon(producer.when().subscribed()).await;
    let far = LinkQuality::default().with_latency(Duration::from_millis(200));
    n[0].sim().unwrap().set_links(&far);
    sleep(Duration::from_secs(100)).await;
    assert_eq!(producer.consumers().count(), 1);
    n[1].discovery().add_tags("changed");
    soon(producer.when().unsubscribed()).await;
}

#[tokio::test(start_paused = true)]
async fn nothing_is_consumed_from_a_producer_while_it_is_too_far_away() {
    let config = discovery::Config::builder().with_rtt_probe_interval(Duration::from_secs(1));
    let n = nodes_with(2, config.with_max_rtt(Duration::from_millis(100))).await;
    let producer = n[0].streams().producer::<u64>().online_when(|c| c.minimum_of(0));
    let producer = producer.build().unwrap();
    let mut consumer = n[1].streams().consume::<u64>();
    soon(producer.when().subscribed()).await;
    tokio::spawn(async move {
        for i in 0..1_000_000 {
            producer.send(i).await.unwrap();
            sleep(Duration::from_millis(10)).await;
        }
    });
    let far = LinkQuality::default().with_latency(Duration::from_millis(200));
    for _ in 0..2 {
        assert!(soon(consumer.recv()).await.is_some());
        n[0].sim().unwrap().set_links(&far);
        until_reading(&mut consumer, |consumer| consumer.producers().count() == 0).await;
        while consumer.try_recv().is_ok() {}
        let more = timeout(Duration::from_secs(60), consumer.recv()).await;
        assert!(more.is_err(), "{more:?}");
        assert_eq!(consumer.refusals().count(), 0);
        n[0].sim().unwrap().set_links(&LinkQuality::default());
        let near = timeout(Duration::from_secs(60), consumer.recv()).await;
        assert!(near.unwrap().is_some());
    }
}

/// Receives until a condition holds.
async fn until_reading(consumer: &mut Consumer<u64>, holds: impl Fn(&Consumer<u64>) -> bool) {
    let reading = async {
        while !holds(consumer) {
            let _ = timeout(Duration::from_millis(100), consumer.recv()).await;
        }
    };
    timeout(Duration::from_secs(60), reading).await.expect("it takes too long");
}

#[tokio::test(start_paused = true)]
async fn consumer_uses_the_published_rtt() {
    let config = discovery::Config::builder().with_rtt_probe_interval(Duration::from_secs(1));
    let n = nodes_with(2, config).await;
    let _producer = n[0].streams().produce::<u64>();
    let consumer = n[1].streams().consumer::<u64>();
    let consumer = consumer.require(|peer| peer.rtt_below(Duration::from_millis(100))).build();
    soon(consumer.when().subscribed()).await;
    let far = LinkQuality::default().with_latency(Duration::from_millis(60));
    n[0].sim().unwrap().set_links(&far);
    // The change of the entry comes while the smoothed time is still short.
    n[0].discovery().add_tags("changed");
    sleep(Duration::from_millis(500)).await;
    assert_eq!(consumer.producers().count(), 1);
    timeout(Duration::from_secs(60), consumer.when().unsubscribed()).await.unwrap();
    n[0].sim().unwrap().set_links(&LinkQuality::default());
    timeout(Duration::from_secs(60), consumer.when().subscribed()).await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn consumer_checks_producers_when_their_records_change() {
    let n = nodes(3).await;
    let good = Tag::from("good");
    let producers = [n[0].streams().produce::<u64>(), n[1].streams().produce::<u64>()];
    let consumer = n[2].streams().consumer::<u64>();
    let consumer = consumer
        .require(move |peer| peer.tags().contains(&good))
        .online_when(|c| c.minimum_of(1))
        .build();
    sleep(Duration::from_secs(3)).await;
    assert!(!consumer.is_online() && consumer.producers().count() == 0);
    n[0].discovery().add_tags(good);
    timeout(Duration::from_secs(3), consumer.when().online()).await.unwrap();
    assert!(producers[0].is_online() && !producers[1].is_online());
    n[0].discovery().remove_tags(good);
    timeout(Duration::from_secs(3), consumer.when().offline()).await.unwrap();
    timeout(Duration::from_secs(3), producers[0].when().offline()).await.unwrap();
}
