//! The worker by itself, beside nodes that know each other.

use std::time::Duration;

use futures::channel::mpsc;
use tokio::time::sleep;

use super::{dial_queue::MAX_DIALS, *};
use crate::{
    discovery::credential::Ticket,
    streams::{
        consumer::{ConsumerConfig, context::ProducerDialRace},
        tests::{
            dated::{Dated, valid_until},
            nodes, until,
        },
    },
    system::tasks::Tasks,
};

fn worker(network: &crate::Network, config: ConsumerConfig) -> Worker {
    let core = Arc::new(ConsumerState::new(config, None, 1, &network.streams().0));
    let (reports, received) = mpsc::unbounded();
    let context = SubscriptionContext {
        transport: network.streams().0.transport.clone(),
        discovery: network.discovery().clone(),
        random: crate::system::random::Random::from_seed(1),
        reports,
        tasks: Tasks::new(),
    };
    Worker::new(core, context, received)
}

#[tokio::test(start_paused = true)]
async fn expiry_check_uses_the_renewed_ticket() {
    let n = nodes(2).await;
    let (discovery, peer) = (n[0].discovery().clone(), n[1].local().id());
    let _producer = n[1].streams().producer::<u64>().with_stream_id("stream").build().unwrap();
    let entry = || discovery.catalog().get(&peer).cloned();
    let knows = |ticket: &Ticket| {
        discovery.want_tickets(peer);
        entry().is_some_and(|record| record.tickets().values().any(|known| known == ticket))
    };
    let now = discovery.date();
    let (old, new) = [20, 2000].map(|s| valid_until(now + Duration::from_secs(s))).into();
    n[1].discovery().add_ticket(old.clone()).unwrap();
    until(|| {
        knows(&old) && entry().is_some_and(|record| record.streams().contains(&"stream".into()))
    })
    .await;

    let mut config = ConsumerConfig::new("stream".into(), None);
    config.ticket_validators.push(Arc::new(Dated));
    let mut worker = worker(&n[0], config);
    worker.follow_if_eligible(entry().unwrap(), 0);
    let followed = |worker: &Worker| {
        worker.subscriptions.get(&peer).map(|handle| (handle.number, handle.until))
    };
    let before = followed(&worker).expect("its ticket is valid");
    n[1].discovery().replace_ticket(new.clone()).unwrap();
    until(|| knows(&new)).await;
    sleep(Duration::from_secs(25)).await;
    // Both are ready, the catalog and the date: which comes first is left to chance.
    worker.reauthorize_expiring(worker.context.discovery.date().into());
    let after = followed(&worker).expect("it was renewed in time");
    assert!(after.0 == before.0 && after.1 != before.1, "{after:?}");
}

/// Entries of producers that do not exist.
fn phantoms(count: usize) -> Vec<PeerEntry> {
    let peer = |number: usize| {
        let mut seed = [7; 32];
        seed[..8].copy_from_slice(&number.to_le_bytes());
        iroh::SecretKey::from_bytes(&seed).public()
    };
    (0..count).map(|number| PeerEntry::new("network", peer(number))).collect()
}

#[tokio::test(start_paused = true)]
#[ignore = "long"]
async fn dials_of_unreachable_producers_are_limited_and_rotate() {
    let n = nodes(1).await;
    let mut worker = worker(&n[0], ConsumerConfig::new("stream".into(), None));
    let entries = phantoms(3 * MAX_DIALS);
    entries.iter().for_each(|entry| worker.apply(PeerDelta::Added(entry.clone())));
    let begun = Instant::now();
    let mut dialled = std::collections::BTreeMap::<PeerId, u32>::new();
    while dialled.len() < entries.len() || dialled.values().any(|tries| *tries < 2) {
        worker.dial_waiting(Instant::now());
        assert_eq!(worker.subscriptions.peers().count(), MAX_DIALS);
        let due = worker.waiting.next_exchange();
        tokio::select! {
            Some(report) = worker.reports.next() => {
                if let Report::Unreached { peer, .. } = &report {
                    *dialled.entry(*peer).or_default() += 1;
                }
                worker.handle_report(report);
            }
            () = sleep_until(due) => {}
        }
        assert!(begun.elapsed() < Duration::from_secs(600), "{} were sought", dialled.len());
    }
    // A newcomer does not wait for all these.
    let newcomer = &phantoms(3 * MAX_DIALS + 1)[3 * MAX_DIALS];
    worker.apply(PeerDelta::Added(newcomer.clone()));
    worker.dial_waiting(Instant::now());
    assert!(worker.subscriptions.contains(newcomer.id()));
    entries.iter().for_each(|entry| worker.apply(PeerDelta::Removed(*entry.id())));
    assert!(worker.waiting.is_empty());
}

#[tokio::test(start_paused = true)]
async fn reached_producer_is_not_replaced() {
    let n = nodes(1).await;
    let mut worker = worker(&n[0], ConsumerConfig::new("stream".into(), None));
    let entries = phantoms(MAX_DIALS + 2);
    let (dialled, newcomers) = entries.split_at(MAX_DIALS);
    dialled.iter().for_each(|entry| worker.follow_if_eligible(entry.clone(), 1));
    // One that the worker would give up for another is reached before it can.
    let last = worker.subscriptions.peers().last().unwrap();
    assert!(worker.subscriptions.get(&last).unwrap().dial.reach());
    newcomers.iter().for_each(|entry| worker.apply(PeerDelta::Added(entry.clone())));
    worker.dial_waiting(Instant::now());
    assert!(worker.subscriptions.contains(&last), "it stays");
    assert!(newcomers.iter().all(|entry| worker.subscriptions.contains(entry.id())));
    assert_eq!(worker.subscriptions.peers().count(), MAX_DIALS + 1);
    // And one that was given up subscribes to nothing.
    let dial = ProducerDialRace::default();
    assert!(dial.give_up() && !dial.reach() && dial.give_up());
}

#[tokio::test(start_paused = true)]
async fn ineligible_queued_producer_loses_its_refusal() {
    let n = nodes(1).await;
    let mut config = ConsumerConfig::new("stream".into(), None);
    config.ticket_validators.push(Arc::new(Dated));
    let mut worker = worker(&n[0], config);
    let entry = phantoms(1).remove(0);
    let error = crate::streams::error::SubscribeError::NoCapacity;
    worker.core.set_refusal(*entry.id(), Some(error));
    worker.follow_if_eligible(entry, 1);
    assert!(worker.core.refusals.lock().is_empty());
}
