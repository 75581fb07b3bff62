//! Consumers that follow the producer that they prefer, in regions that are far apart.

use std::time::Duration;

use mosaik::{
    Network, PeerId,
    functions::Preference,
    streams::{
        Consumer, Producer,
        consumer::{Event, Gap},
    },
    tag,
    testing::LinkQuality,
};
use mosaik_tests::{secs, within};
use tokio::{
    sync::broadcast,
    time::{Instant, interval},
};

const TICK: Duration = Duration::from_millis(20);

/// Sends the same numbers as all others that do, one each tick from `begun` on.
fn tick(node: &Network, begun: Instant) -> Producer<u64> {
    let next = begun.elapsed().as_millis() / TICK.as_millis();
    let next = u64::try_from(next).unwrap();
    let producer = node.streams().producer::<u64>().in_series("ticks", next).retain(5_000);
    let producer = producer.online_when(|consumers| consumers.minimum_of(0)).build().unwrap();
    let sender = producer.clone();
    tokio::spawn(async move {
        let mut ticks = interval(TICK);
        let mut number = next;
        while sender.send(number).await.is_ok() {
            ticks.tick().await;
            number += 1;
        }
    });
    producer
}

/// Reads until items come steadily from `producer`, and returns the time that the switch took.
async fn follows(consumer: &mut Consumer<u64>, next: &mut u64, producer: PeerId) -> Duration {
    let begun = Instant::now();
    let mut since = None;
    while since.is_none_or(|since: Instant| since.elapsed() < secs(30)) {
        let delivery = within(secs(60), "a tick", consumer.recv_delivery()).await.unwrap();
        assert_eq!(delivery.datum, *next, "lost or repeated");
        *next += 1;
        match delivery.producer == producer {
            true => since = since.or(Some(Instant::now())),
            false => since = None,
        }
        assert!(begun.elapsed() < secs(300), "it stays with {}", delivery.producer);
    }
    since.unwrap() - begun
}

/// The producers that were connected, and the gaps.
fn drain_events(events: &mut broadcast::Receiver<Event>) -> (Vec<PeerId>, usize) {
    let (mut connected, mut gaps) = (Vec::new(), 0);
    while let Ok(event) = events.try_recv() {
        match event {
            Event::Connected { producer } => connected.push(producer),
            Event::Gap(Gap { .. }) => gaps += 1,
            _ => {}
        }
    }
    (connected, gaps)
}

#[mosaik::network_test(sim, seed = 1, seeds = 3)]
#[ignore = "long"]
async fn consumer_switches_to_a_better_producer_without_loss(nodes: [Network; 4]) {
    for (region, latency_ms) in [(1, 5), (2, 40), (3, 150)] {
        let quality = LinkQuality::default().with_latency(Duration::from_millis(latency_ms));
        nodes.set_link(0, region, quality.clone());
        nodes.set_link(region, 0, quality);
    }
    let id = |at: usize| nodes[at].local().id();
    let begun = Instant::now();
    let mut producers = vec![tick(&nodes[3], begun)];
    let consumer = nodes[0].streams().consumer::<u64>().prefer(Preference::Nearest);
    let mut consumer = consumer.build();
    let mut events = consumer.events();
    let mut next = 0;
    follows(&mut consumer, &mut next, id(3)).await;
    for region in [2, 1] {
        producers.push(tick(&nodes[region], begun));
        let took = follows(&mut consumer, &mut next, id(region)).await;
        assert!(took < secs(60), "{took:?}");
    }
    // The next best one takes over from one that has died.
    nodes.crash(1);
    follows(&mut consumer, &mut next, id(2)).await;
    let (connected, gaps) = drain_events(&mut events);
    assert_eq!((connected, gaps), (vec![id(3), id(2), id(1), id(2)], 0));
    assert_eq!(consumer.missed(), 0);
}

#[mosaik::network_test(sim, seed = 1, seeds = 3)]
#[ignore = "long"]
async fn consumer_keeps_one_of_two_equal_producers_until_a_tag_outranks_it(nodes: [Network; 3]) {
    for producer in [1, 2] {
        let quality = LinkQuality::default()
            .with_latency(Duration::from_millis(20))
            .with_jitter(Duration::from_millis(5));
        nodes.set_link(0, producer, quality.clone());
        nodes.set_link(producer, 0, quality);
    }
    let begun = Instant::now();
    let _producers = [tick(&nodes[1], begun), tick(&nodes[2], begun)];
    let consumer = nodes[0].streams().consumer::<u64>().prefer(Preference::Tag(tag!("new")));
    let mut consumer = consumer.build();
    let mut events = consumer.events();
    let first = within(secs(30), "a tick", consumer.recv_delivery()).await.unwrap();
    let mut next = first.datum + 1;
    while begun.elapsed() < secs(300) {
        assert_eq!(within(secs(9), "a tick", consumer.recv()).await, Some(next));
        next += 1;
    }
    assert_eq!(drain_events(&mut events), (vec![first.producer], 0));
    let other = (1..3).find(|at| nodes[*at].local().id() != first.producer).unwrap();
    nodes[other].discovery().add_tags("new");
    let took = follows(&mut consumer, &mut next, nodes[other].local().id()).await;
    assert!(took < secs(10), "{took:?}");
}
