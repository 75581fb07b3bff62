//! The worker by itself, beside nodes that know each other.

use std::time::Duration;

use tokio::{sync::oneshot::error::TryRecvError, time::sleep};

use super::{super::ProducerConfig, *};
use crate::{
    discovery::credential::Ticket,
    streams::{
        protocol::VERSION,
        tests::{
            dated::{Dated, valid_until},
            nodes, until,
        },
    },
};

#[tokio::test(start_paused = true)]
async fn expiry_check_uses_the_renewed_ticket() {
    let n = nodes(2).await;
    let (discovery, peer) = (n[0].discovery(), n[1].local().id());
    let now = discovery.date();
    let knows = |ticket: &Ticket| {
        let catalog = discovery.catalog();
        discovery.want_tickets(peer);
        catalog
            .get(&peer)
            .is_some_and(|record| record.tickets().iter().any(|(_, known)| known == ticket))
    };
    let (old, new) = [20, 2000].map(|s| valid_until(now + Duration::from_secs(s))).into();
    n[1].discovery().add_ticket(old.clone()).unwrap();
    until(|| knows(&old)).await;

    let mut config = ProducerConfig::new("stream".into(), *n[0].network_id());
    config.ticket_validators.push(Arc::new(Dated));
    let (requests, receiver) = futures::channel::mpsc::unbounded();
    let core = Arc::new(ProducerState::new(config, 1, None, requests, None));
    let mut worker = Worker::new(core, receiver, discovery.clone(), n[0].local().id());
    let request = Subscribe {
        version: VERSION,
        stream: "stream".into(),
        fingerprint: None,
        slot: 1,
        consumer: 1,
        from: From::Retained,
        group: None,
        layout: None,
        reads_requests: true,
    };
    let info = PeerInfo::new(discovery.catalog().get(&peer).unwrap().clone(), None);
    let run = info.update_version().start();
    let mut permit = worker.join(info, run, request).unwrap();
    n[1].discovery().replace_ticket(new.clone()).unwrap();
    until(|| knows(&new)).await;
    sleep(Duration::from_secs(25)).await;
    // Both are ready: which comes first is left to chance.
    worker.reauthorize_expiring(worker.discovery.date().into());
    assert_eq!(permit.ended.try_recv(), Err(TryRecvError::Empty));
}

#[test]
fn subscriber_request_stays_small() {
    assert!(size_of::<SubscriberRequest>() <= 24, "{}", size_of::<SubscriberRequest>());
}
