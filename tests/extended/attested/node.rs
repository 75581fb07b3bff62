//! A node's own ticket: issuing and renewal.

use std::sync::{Mutex, mpsc};

use mosaik::{
    Network, discovery,
    tee::{ConfigFs, Endorsements, Evidence, EvidenceError, EvidenceSource, Platform, TeeError},
    tickets::Tdx,
};
use mosaik_tests::{eventually, node_log::NodeLog, secs};
use simulated_tee::{
    snp::Guest,
    tdx::{Domain, TcbEvaluation},
};
use tokio::time::sleep;

use super::*;

fn is_attested(node: &Network) -> bool {
    node.discovery().me().validate_ticket(&Domain::validator()).is_ok()
}

#[mosaik::network_test(sim)]
async fn missing_tee_interface_is_reported(node: Network) {
    node.tee().set_evidence_source(ConfigFs::at("/nowhere"));
    assert!(!node.tee().available());
    let error = node.tee().install_own_ticket().await.unwrap_err();
    std::assert_matches!(error, TeeError::Evidence(EvidenceError::Unsupported));
    assert_eq!(Guest::default().host(&node).platform(), Some(Platform::Snp));
}

#[mosaik::network_test(sim)]
async fn renewal_interrupts_no_stream(here: Network, there: Network) {
    let producer =
        here.streams().producer::<u64>().require_ticket(Domain::validator()).build().unwrap();
    let mut consumer = there.streams().consume::<u64>();
    Domain::default().host(&there).with_lifetime(secs(30)).install_own_ticket().await.unwrap();
    producer.when().subscribed().await;
    tokio::select! {
        () = sleep(secs(100)) => {}
        () = producer.when().unsubscribed() => panic!("the consumer was cut off"),
    }
    producer.send(7).await.unwrap();
    assert_eq!(consumer.recv().await, Some(7));
    assert_eq!(there.discovery().me().tickets_of(Tdx::CLASS).count(), 1);
}

#[mosaik::network_test(sim)]
async fn failed_renewal_is_logged_and_repeated(node: Network) {
    let log = NodeLog::listen();
    Domain::default().host(&node).with_lifetime(secs(30)).install_own_ticket().await.unwrap();
    node.tee().set_evidence_source(ConfigFs::at("/nowhere"));
    sleep(secs(31)).await;
    assert!(!is_attested(&node) && log.count("was not renewed") > 0);
    node.tee().set_evidence_source(Domain::default().configfs());
    sleep(secs(10)).await;
    assert!(is_attested(&node));
}

#[mosaik::network_test(sim)]
async fn removed_ticket_is_not_renewed(node: Network) {
    Domain::default().host(&node).with_lifetime(secs(30)).install_own_ticket().await.unwrap();
    node.discovery().remove_tickets_of(Tdx::CLASS);
    sleep(secs(60)).await;
    assert_eq!(node.discovery().me().tickets_of(Tdx::CLASS).count(), 0);
}

#[mosaik::network_test(sim)]
async fn new_collateral_gets_into_the_ticket(node: Network) {
    let (store, tee) = (Endorsements::new(), Domain::default().host(&node));
    tee.set_endorsements(store.clone());
    tee.install_own_ticket().await.unwrap();
    assert!(!is_attested(&node));
    store.add(&TcbEvaluation::default().collateral()).unwrap();
    sleep(secs(6)).await;
    assert!(is_attested(&node));
}

#[mosaik::network_test(sim)]
async fn revocation_cuts_a_connected_peer_off(here: Network, there: Network) {
    let store = Endorsements::new();
    let validator = Domain::validator().with_endorsements(store.clone());
    let producer = here.streams().producer::<u64>().require_ticket(validator).build().unwrap();
    let _consumer = there.streams().consume::<u64>();
    Domain::default().host(&there).install_own_ticket().await.unwrap();
    producer.when().subscribed().await;
    store
        .add(&TcbEvaluation { is_revoked: true, ..TcbEvaluation::default() }.collateral())
        .unwrap();
    mosaik_tests::within(secs(61), "the cut", producer.when().unsubscribed()).await;
}

/// Blocks until the sender is dropped.
struct HangingSource(Mutex<mpsc::Receiver<()>>);

impl EvidenceSource for HangingSource {
    fn platform(&self) -> Result<Platform, EvidenceError> {
        Ok(Platform::Tdx)
    }

    fn evidence(&self, _: &[u8; 64]) -> Result<Evidence, EvidenceError> {
        let _ = self.0.lock().unwrap().recv();
        Err(EvidenceError::Refused)
    }
}

#[mosaik::network_test(sim)]
async fn hardware_that_hangs_times_out(node: Network) {
    let ((_release, hang), tee) = (mpsc::channel(), node.tee());
    tee.set_evidence_source(HangingSource(hang.into()));
    let (ticket, ()) = tokio::join!(biased; tee.ticket(), tokio::time::advance(secs(91)));
    std::assert_matches!(ticket, Err(TeeError::Evidence(EvidenceError::TimedOut)));
}

#[test]
fn whole_network_can_require_attestation() {
    simulate(0, async |simulation| {
        let builder = simulation.builder().require_ticket(Domain::validator());
        let first = builder.clone().build().await.unwrap();
        let builder =
            builder.with_discovery(discovery::Config::builder().with_bootstrap(first.local().id()));
        let (second, outsider) =
            (builder.clone().build().await.unwrap(), builder.build().await.unwrap());
        sleep(secs(2)).await;
        for node in [&first, &second] {
            Domain::default().host(node).install_own_ticket().await.unwrap();
        }
        let knows = |node: &Network| first.discovery().catalog().get(&node.local().id()).is_some();
        eventually(secs(30), "admission", || knows(&second)).await;
        sleep(secs(30)).await;
        assert!(!knows(&outsider));
    });
}
