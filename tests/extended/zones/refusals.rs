//! Nodes that attestation refuses: their readiness, the reports and the log.

use mosaik::jiff::{SignedDuration, Timestamp};
use mosaik::{
    collections::{CollectionConfig, Map},
    testing::simulate,
    tickets::{Expiration, TicketValidator},
};
use mosaik_tests::{node_log::NodeLog, within};
use simulated_tee::{Validity, tdx::TcbEvaluation};
use tracing::Level;

use super::*;

pub(super) fn now() -> Timestamp {
    let Expiration::At(now) = Expiration::in_n_hours(0) else { unreachable!() };
    now
}

fn map(node: &Network, quorum: usize) -> Map<u64, u64> {
    Map::new_with_config(
        node,
        "map",
        CollectionConfig::default()
            .zone("bids")
            .with_quorum(mosaik::groups::Quorum::Strict(quorum)),
    )
}

/// Runs a node on a machine with this image, in a zone that allows another one or the same.
async fn boot(node: &Network, image: u8, allowed: u8) {
    Domain { mrtd: [image; 48], ..Domain::default() }
        .host(node)
        .install_own_ticket()
        .await
        .unwrap();
    node.zones()
        .define(TrustZone::new("bids").require(Domain::validator().require_mrtd([allowed; 48])));
}

#[mosaik::network_test(sim)]
async fn node_of_a_refused_image_is_ready_unless_it_serves_in_the_zone(node: Network) {
    let log = NodeLog::listen();
    boot(&node, 2, 1).await;
    let _consumer = node.streams().consumer::<u64>().zone("bids").build();
    within(secs(15), "readiness", node.readiness().wait()).await.unwrap();

    let handler = node.functions().handler().with_function_id("simulate").zone("bids");
    let handler = handler.serve(async |bid: u64, _| Ok::<_, ()>(bid));
    let is_refused =
        || node.readiness().reasons() == ["the zone \"bids\" refuses this node: measurement"];
    eventually(secs(1), "the refusal", is_refused).await;
    assert_eq!(log.count("refuses this node"), 0);
    sleep(secs(30)).await;
    assert_eq!(log.count("refuses this node: measurement"), 1);

    drop(handler);
    eventually(secs(1), "readiness", || node.readiness().is_ready()).await;
}

#[mosaik::network_test(sim)]
async fn refused_nodes_do_not_count_as_founders(nodes: [Network; 6]) {
    let mut maps = Vec::new();
    for (node, image) in nodes.iter().zip([2, 2, 2, 1, 1, 1]) {
        boot(node, image, 1).await;
        maps.push(map(node, 3));
        sleep(secs(1)).await;
    }
    within(secs(30), "the founding", maps[3].when().online()).await;
}

#[test]
fn node_that_pins_other_measurements_founds_nothing_and_says_why() {
    simulate(1, async |simulation| {
        let first = simulation.builder().build().await.unwrap();
        boot(&first, 1, 1).await;
        let of_first = map(&first, 1);
        of_first.when().online().await;

        // Each allows only its own measurements, as with `Tdx::from_local`.
        let other = simulation.builder().build().await.unwrap();
        other.discovery().dial(first.local().addr()).await;
        boot(&other, 2, 2).await;
        let of_other = map(&other, 1);
        assert!(timeout(secs(120), of_other.when().online()).await.is_err());
        let reasons = other.readiness().reasons().concat();
        assert!(reasons.contains("the zone \"bids\" has another policy on"), "{reasons}");
        assert!(first.readiness().is_ready());

        first.shutdown().await;
        within(secs(30), "the founding", other.readiness().wait()).await.unwrap();
    });
}

#[test]
fn end_of_collateral_is_warned_of_and_named_and_no_clock_is_blamed() {
    for cause in ["collateral_expired", "tcb_status"] {
        simulate(1, async |simulation| {
            let (log, nodes) = (NodeLog::listen_at(Level::INFO), simulation.nodes(3).await);
            let lasts = if cause == "tcb_status" {
                SignedDuration::from_hours(30 * 24)
            } else {
                SignedDuration::from_secs(15)
            };
            let validity =
                Validity { from: now() - SignedDuration::from_hours(24), until: now() + lasts };
            let collateral = TcbEvaluation { validity, ..TcbEvaluation::default() };
            let endorsements = collateral.endorsements();

            let mut maps = Vec::new();
            for node in &nodes {
                let tdx = Domain::validator().with_endorsements(endorsements.clone());
                node.zones().define(TrustZone::new("bids").require(tdx));
                Domain::default().host(node).set_endorsements(endorsements.clone());
                node.tee().install_own_ticket().await.unwrap();
                maps.push(map(node, 3));
            }
            sleep(secs(10)).await;
            let report = async || nodes[0].inspector().status(nodes[1].local().id()).await.unwrap();
            let is_warned = report().await.attestation.expiring_collateral(now()).is_some();
            assert_eq!(
                [is_warned, log.count("collateral expires at") > 0],
                [cause != "tcb_status"; 2]
            );

            if cause == "tcb_status" {
                let newer = TcbEvaluation { status: "OutOfDate", evaluation: 21, ..collateral };
                endorsements.add(&newer.collateral()).unwrap();
            }
            sleep(secs(70)).await;

            let report = report().await;
            let refusals = &report.attestation.refusals;
            assert!(
                !refusals.is_empty() && refusals.iter().all(|record| record.reason == cause),
                "{refusals:?}"
            );
            assert!(report.health.unwrap().unready.concat().contains(cause));
            assert_eq!(log.count("not_yet_valid"), 0, "{}", log.lines());
        });
    }
}

#[mosaik::network_test(sim)]
async fn end_of_collateral_that_only_a_validator_has_is_reported(nodes: [Network; 2]) {
    let validity = Validity {
        from: now() - SignedDuration::from_hours(24),
        until: now() + SignedDuration::from_hours(2 * 24),
    };
    let store = TcbEvaluation { validity, ..TcbEvaluation::default() }.endorsements();
    let producer = nodes[0].streams().producer::<u64>();
    let producer =
        producer.require_ticket(Domain::validator().with_endorsements(store).named("tdx"));
    let producer = producer.build().unwrap();

    Domain::default().host(&nodes[1]).install_own_ticket().await.unwrap();
    let _consumer = nodes[1].streams().consume::<u64>();
    producer.when().subscribed().await;

    let report = nodes[1].inspector().status(nodes[0].local().id()).await.unwrap();
    assert!(report.attestation.expiring_collateral(now()).is_some());
}

#[mosaik::network_test(sim, timeout = "1h")]
async fn renewal_under_a_clock_that_is_ahead_interrupts_no_stream(nodes: [Network; 2]) {
    let producer =
        nodes[0].streams().producer::<u64>().require_ticket(Domain::validator()).build().unwrap();
    let _consumer = nodes[1].streams().consume::<u64>();
    Domain::default().host(&nodes[1]).with_lifetime(secs(600)).install_own_ticket().await.unwrap();
    producer.when().subscribed().await;

    nodes.set_clock_ahead(1, secs(30));
    assert!(timeout(secs(1000), producer.when().unsubscribed()).await.is_err());
    assert_eq!(nodes[1].discovery().me().tickets().len(), 1);
}
