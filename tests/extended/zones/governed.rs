//! Policies that change while the nodes run.

use std::{fs, path::PathBuf};

use mosaik::{
    groups::Storage,
    tee::Governed,
    testing::{Faults, simulate},
    tickets::{EdDsaSigningKey, Hs256, PolicyDocument, PolicyError, Snp, Ticket, TicketValidator},
};
use mosaik_tests::{files_in, node_log::NodeLog, private_dir, within};
use serde_json::json;
use simulated_tee::snp::Guest;

use super::*;

fn release_key() -> EdDsaSigningKey {
    EdDsaSigningKey::from_bytes([1; 32])
}

fn rules(epoch: u64, images: &[u8]) -> serde_json::Value {
    let images = Vec::from_iter(
        images.iter().map(|image| json!({ "mrtd": format!("{image:02x}").repeat(48) })),
    );
    json!({ "policy": "images", "epoch": epoch, "tdx": { "images": images } })
}

pub(super) fn document(epoch: u64, images: &[u8]) -> PolicyDocument {
    PolicyDocument::sign(&rules(epoch, images).to_string(), release_key()).unwrap()
}

fn policy(node: &Network) -> Governed {
    node.tee().governed("images", [release_key().verifying_key()]).with_tdx(Domain::validator())
}

pub(super) fn operators() -> SharedKey {
    SharedKey::new("on call")
}

/// Runs a node on a machine with this image, with the zone "bids" under the policy.
pub(super) async fn boot(node: &Network, image: u8) -> Governed {
    Domain { mrtd: [image; 48], ..Domain::default() }
        .host(node)
        .install_own_ticket()
        .await
        .unwrap();
    node.zones().define(TrustZone::new("bids").require(policy(node)).operators(operators()));
    policy(node)
}

fn epoch(policy: &Governed) -> Option<u64> {
    policy.document().map(|document| document.epoch())
}

#[mosaik::network_test(sim)]
async fn new_image_is_admitted_and_the_old_one_shut_out_without_a_restart(nodes: [Network; 4]) {
    let [source, old, new, operator] = &nodes;
    let policies = [boot(source, 2).await, boot(old, 1).await, boot(new, 3).await];
    let producer = source.streams().producer::<u64>().zone("bids").build().unwrap();
    let _consumers = [old, new].map(|node| node.streams().consumer::<u64>().zone("bids").build());
    let consumers = || Vec::from_iter(producer.consumers().map(|channel| *channel.peer().id()));

    sleep(secs(10)).await;
    assert_eq!(
        (consumers(), source.readiness().reasons().concat().contains("no_policy")),
        (vec![], true)
    );

    // The operator is not attested, and follows no policy itself.
    operator.discovery().replace_ticket(document(1, &[1, 2]).ticket()).unwrap();
    eventually(secs(10), "the old image", || consumers() == [old.local().id()]).await;

    operator.discovery().replace_ticket(document(2, &[2, 3]).ticket()).unwrap();
    eventually(secs(65), "the new image alone", || consumers() == [new.local().id()]).await;
    assert_eq!(policies.each_ref().map(epoch), [Some(2); 3]);

    let report = operator.inspector().status(source.local().id()).await.unwrap().attestation;
    assert_eq!(
        (report.policies["images"].epoch, &report.measurements["mrtd"]),
        (2, &"02".repeat(48))
    );
    let refusals =
        Vec::from_iter(report.refusals.iter().map(|record| (record.peer, &*record.reason)));
    assert_eq!(refusals, [(old.local().id(), "measurement")]);
}

#[mosaik::network_test(sim)]
async fn publication_interrupts_no_stream_and_no_group(nodes: [Network; 3]) {
    let mut policies = Vec::new();
    for node in &nodes {
        policies.push(boot(node, 1).await);
    }
    policies[0].adopt(&document(1, &[1])).unwrap();

    let config = mosaik::collections::CollectionConfig::default().zone("bids");
    let maps = nodes.each_ref().map(|node| {
        mosaik::collections::Map::<u64, u64>::new_with_config(node, "map", config.clone())
    });
    let producer = nodes[0].streams().producer::<u64>().zone("bids").build().unwrap();
    let _consumer = nodes[1].streams().consumer::<u64>().zone("bids").build();
    sleep(secs(20)).await;

    let publish = async {
        for epoch in 2..6 {
            policies[epoch as usize % 3].adopt(&document(epoch, &[1, 2])).unwrap();
            sleep(secs(70)).await;
        }
    };
    tokio::select! {
        () = publish => {}
        () = producer.when().unsubscribed() => panic!("the consumer was cut off"),
        _ = mosaik::futures::future::select_all(maps.iter().map(|map| Box::pin(map.when().offline()))) => panic!("a member went offline"),
    }
}

#[mosaik::network_test(sim)]
async fn peer_that_keeps_an_older_document_is_shut_out_within_three_minutes(nodes: [Network; 2]) {
    let [source, stuck] = &nodes;
    let policy = boot(source, 1).await;
    policy.adopt(&document(1, &[1])).unwrap();
    let producer =
        source.streams().producer::<u64>().require_ticket(policy.clone()).build().unwrap();

    // It follows no policy, and so stands for a node from which the host withholds documents.
    Domain { mrtd: [1; 48], ..Domain::default() }.host(stuck).install_own_ticket().await.unwrap();
    stuck.discovery().add_ticket(document(1, &[1]).ticket()).unwrap();
    let _consumer = stuck.streams().consume::<u64>();
    within(secs(10), "the consumer", producer.when().subscribed()).await;

    policy.adopt(&document(2, &[1])).unwrap();
    assert!(timeout(secs(55), producer.when().unsubscribed()).await.is_err());
    within(secs(10), "the cut", producer.when().unsubscribed()).await;
}

#[mosaik::network_test(sim)]
async fn forged_and_foreign_documents_are_ignored(nodes: [Network; 2]) {
    let log = NodeLog::listen();
    let policy = boot(&nodes[0], 1).await;
    policy.adopt(&document(2, &[1])).unwrap();
    assert_eq!(policy.adopt(&document(1, &[9])), Err(PolicyError::Outdated(2)));

    let forged =
        PolicyDocument::sign(&rules(9, &[9]).to_string(), EdDsaSigningKey::from_bytes([9; 32]));
    assert_eq!(policy.adopt(forged.as_ref().unwrap()), Err(PolicyError::Untrusted));
    nodes[1].discovery().add_ticket(forged.unwrap().ticket()).unwrap();
    sleep(secs(60)).await;
    assert_eq!((epoch(&policy), log.count("is ignored")), (Some(2), 1));

    assert!(nodes[0].tee().governed("staging", [Hs256::new([1; 32])]).fault().is_some());
}

#[mosaik::network_test(sim)]
async fn document_sets_the_images_and_the_firmware_of_each_platform(nodes: [Network; 3]) {
    use simulated_tee::tdx::TcbEvaluation;

    let policy = policy(&nodes[0]).with_snp(Guest::validator()).with_cca(Realm::validator());
    let collateral =
        Some(TcbEvaluation { status: "OutOfDate", advisories: vec!["SA-1"], ..Default::default() });
    Domain { mrtd: [1; 48], collateral, ..Domain::default() }
        .host(&nodes[1])
        .install_own_ticket()
        .await
        .unwrap();
    Guest { measurement: [2; 48], ..Guest::default() }
        .host(&nodes[2])
        .install_own_ticket()
        .await
        .unwrap();

    let (tdx, snp) = (json!([{ "mrtd": "01".repeat(48) }]), json!(["02".repeat(48)]));
    let cases = [
        (json!({ "images": tdx }), json!({ "images": [] }), [false, false]),
        (
            json!({ "images": tdx, "statuses": ["OutOfDate"] }),
            json!({ "images": snp }),
            [true, true],
        ),
        (
            json!({ "images": tdx, "statuses": ["OutOfDate"], "advisories": ["SA-2"] }),
            json!({ "images": snp, "min_tcb": { "microcode": 116 } }),
            [false, false],
        ),
        (
            json!({ "images": tdx, "statuses": ["OutOfDate"], "min_evaluation": 21 }),
            json!(null),
            [false, false],
        ),
    ];
    for (epoch, (tdx, snp, expected)) in (1..).zip(cases) {
        let rules = json!({ "policy": "images", "epoch": epoch, "tdx": tdx, "snp": snp });
        policy.adopt(&PolicyDocument::sign(&rules.to_string(), release_key()).unwrap()).unwrap();
        let passes = [1, 2].map(|at| nodes[at].discovery().me().validate_ticket(&policy).is_ok());
        assert_eq!(passes, expected, "{rules}");
    }
}

#[mosaik::network_test(sim)]
async fn policy_admits_no_guest_until_the_program_and_the_document_settle_all(node: Network) {
    let guest = Guest { measurement: [2; 48], ..Guest::default() };
    guest.host(&node).install_own_ticket().await.unwrap();
    let passes = |snp: &Snp| {
        node.discovery().me().validate_ticket(&policy(&node).with_snp(snp.clone())).is_ok()
    };
    let adopt = |epoch: u64, snp: serde_json::Value| {
        let rules = json!({ "policy": "images", "epoch": epoch, "snp": snp }).to_string();
        policy(&node).adopt(&PolicyDocument::sign(&rules, release_key()).unwrap()).unwrap();
    };

    let unstated = Snp::new().accept_root(simulated_tee::snp::root()).unwrap();
    let stated = unstated.clone().measurement_covers_image().allow_missing_revocation_lists();
    let images = ["02".repeat(48)];

    adopt(1, json!({ "images": images }));
    assert!(!passes(&stated) && passes(&stated.clone().allow_any_tcb()));
    adopt(2, json!({ "images": images, "min_tcb": { "snp": 8 } }));
    assert!(passes(&stated) && !passes(&unstated));
}

#[test]
fn restart_with_an_older_flag_keeps_the_stored_document() {
    simulate(1, async |simulation| {
        let builder = simulation.builder_with_disk().with_policy(document(1, &[1]));
        let mut nodes = [builder.build().await.unwrap()];
        let policy = boot(&nodes[0], 1).await;
        assert_eq!(epoch(&policy), Some(1));
        policy.adopt(&document(2, &[1])).unwrap();
        sleep(secs(1)).await;

        nodes.crash(0);
        nodes.restart(0).await;
        nodes[0].tee().attest_stored_key();
        assert_eq!(epoch(&boot(&nodes[0], 1).await), Some(2));
    });
}

#[test]
fn stored_document_that_cannot_be_read_and_given_one_of_another_policy_are_warned_of() {
    simulate(1, async |simulation| {
        let (log, directory) = (NodeLog::listen(), private_dir().unwrap());
        let builder = simulation.builder().data_dir(directory.path()).with_storage(Storage::Disk);
        let node = builder.clone().with_policy(document(1, &[1])).build().await.unwrap();
        let _ = policy(&node);
        let _ = node.tee().governed("staging", [release_key().verifying_key()]);
        assert_eq!(log.count("no given document of the policy \"staging\""), 1);

        let is_policy = |file: &PathBuf| file.extension().is_some_and(|it| it == "policy");
        let stored = || files_in(directory.path()).into_iter().find(is_policy);
        eventually(secs(10), "the stored document", || stored().is_some()).await;
        node.shutdown().await;

        let file = stored().unwrap();
        fs::remove_file(&file).and_then(|()| fs::create_dir(&file)).unwrap();
        assert_eq!(epoch(&policy(&builder.build().await.unwrap())), None);
        assert_eq!(log.count("the stored document of the policy images is ignored"), 1);
    });
}

#[mosaik::network_test(sim)]
async fn document_that_does_not_fit_is_shown_once_there_is_room(node: Network) {
    let policy = policy(&node);
    let filler = |at: u32| Ticket::new("filler".into(), at.to_le_bytes().to_vec().into());
    assert!((0..1000).any(|at| node.discovery().add_ticket(filler(at)).is_err()));

    let document = document(1, &[1]);
    let is_shown = || node.discovery().me().tickets().contains_key(&document.ticket().id());
    policy.adopt(&document).unwrap();
    sleep(secs(1)).await;
    assert!(!is_shown());

    (0..1000).for_each(|at| node.discovery().remove_ticket(filler(at).id()));
    eventually(secs(15), "the document", is_shown).await;
}

#[mosaik::network_test(sim)]
async fn second_definition_of_a_zone_in_use_is_warned_of(node: Network) {
    let log = NodeLog::listen();
    let zone = |image| {
        TrustZone::new("bids")
            .require(Domain::validator().require_rtmr2([image; 48]).named("images"))
    };
    node.zones().define(zone(0));
    let first = zone(1);
    node.zones().define(first.clone());
    let _consumer = node.streams().consumer::<u64>().zone("bids").build();
    node.zones().define(first);
    assert_eq!(log.count("is defined again"), 0);

    node.zones().define(zone(2));
    assert_eq!(log.count("is defined again"), 1);
}
