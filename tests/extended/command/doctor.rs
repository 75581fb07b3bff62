//! `mosaik doctor`, on a healthy network and on broken ones.

use std::net::{TcpListener, UdpSocket};

use mosaik::{
    collections::{CollectionConfig, Map},
    groups::{GroupKey, Quorum},
    tickets::{DryRun, SharedKey},
};
use mosaik_tests::{discover_all, lone, secs, strangers, unique_name, within};

use super::{assert_has, fails, observing, outcome, succeeds};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn healthy_network_passes_and_a_taken_port_does_not() {
    let name = unique_name();
    let node = lone(&name).build().await.unwrap();
    let map = Map::<u8, u8>::new(&node, "doctor.map");
    within(secs(30), "the map", map.when().online()).await;
    let healthy = succeeds(&mut observing(&name, &node, "doctor")).await;
    let passed =
        ["ok bind", "skipped relay", "ok bootstrap", "ok peers 1 found", "ok clock", "ok groups"];
    assert_has(&healthy, &passed);
    assert_has(&healthy, &["warning quorum doctor.map tolerates no failure"]);

    let taken = UdpSocket::bind("127.0.0.1:0").unwrap();
    let words = format!("doctor --bind {}", taken.local_addr().unwrap());
    let (code, output, _) = outcome(&mut observing(&name, &node, &words)).await;
    assert_eq!(code, 1);
    assert_has(&output, &["problem bind", "stop the program that has the port", "ok peers"]);

    let taken = TcpListener::bind("127.0.0.1:0").unwrap();
    let words = format!("doctor --storage disk --prometheus-addr {}", taken.local_addr().unwrap());
    let (_, output, _) = outcome(&mut observing(&name, &node, &words)).await;
    assert_has(&output, &["problem bind metrics cannot be served", "ok peers"]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn node_without_inspection_is_healthy() {
    let name = unique_name();
    let node = lone(&name).with_inspection(false).build().await.unwrap();
    let output = succeeds(&mut observing(&name, &node, "doctor")).await;
    assert_has(&output, &["1 responded", "ok clock", "skipped streams no peer has reported"]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn wrong_secret_is_reported() {
    let name = unique_name();
    let node = lone(&name).secret("right").build().await.unwrap();
    let mut doctor = observing(&name, &node, "doctor --wait 1s");
    let (code, output, _) = outcome(doctor.env("MOSAIK_NETWORK_SECRET", "wrong")).await;
    assert_eq!(code, 1);
    assert_has(&output, &["problem bootstrap", "its name or its secret differs", "problem peers"]);
    fails(&mut observing(&name, &node, "peers --wait 1s"), "its name or its secret differs").await;
    let fingerprint = format!("has the fingerprint {:?}", node.network_id());
    assert!(output.contains("has the fingerprint") && !output.contains(&fingerprint), "{output}");
    let mut doctor = observing(&name, &node, "doctor");
    doctor.env("MOSAIK_NETWORK_SECRET", "'right'\n").env("MOSAIK_BOOTSTRAPS", "");
    let (_, output, notes) = outcome(&mut doctor).await;
    assert_has(&output, &[&fingerprint, "ok bootstrap"]);
    assert_has(&notes, &["SECRET has a line end and quotes", "did you mean MOSAIK_BOOTSTRAP?"]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn mismatched_settings_are_reported_with_their_nodes() {
    let name = unique_name();
    let nodes = strangers(&name, 2).await;
    let [a, b] = [&nodes[0], &nodes[1]];
    a.discovery().add_labels(("name", "ada")).unwrap();
    let strict = CollectionConfig::default().with_quorum(Quorum::Strict(3));
    let _maps =
        (Map::<u8, u8>::new(a, "scores"), Map::<u8, u8>::new_with_config(b, "scores", strict));
    let _groups = [a, b].map(|node| super::running::join_total(node, GroupKey::random()));
    let _producer = a.streams().producer::<u8>().with_stream_id("prices").build().unwrap();
    let _consumers =
        ["prices", "prizes"].map(|it| b.streams().consumer::<f32>().with_stream_id(it).build());
    let _unread = a.streams().producer::<u8>().with_stream_id("orders").build().unwrap();
    let handler = a.functions().handler().with_function_id("echo");
    let _handler = handler.serve(|number: u8, _| async move { Ok::<_, ()>(number) }).unwrap();
    let _caller = b.functions().caller::<u8, u8, ()>().with_function_id("square").build();
    discover_all(&nodes).await;
    let (code, output, _) = outcome(&mut observing(&name, a, "doctor")).await;
    assert_eq!(code, 1);
    assert_has(
        &output,
        &[
            "problem streams prices has different types",
            "warning streams prizes has no producer",
            "warning streams orders has no consumer",
            "note functions no node reports a caller of echo",
            "warning functions square has no handler",
            "problem groups the members of scores differ in quorum: `majority, Replay` on",
            "(ada); `strict 3` on",
            "warning groups command.total has different ids",
            "problem groups command.total accepts no commands",
        ],
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "long"]
async fn dead_peers_share_one_line() {
    let name = unique_name();
    let node = lone(&name).build().await.unwrap();

    // Nodes whose runtime ends before them announce no departure.
    let (network, address) = (name.clone(), node.local().addr());
    let crash = move || {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
        let jobs = runtime.block_on(strangers(&network, 5));
        for job in &jobs {
            runtime.block_on(job.discovery().sync_with(address.clone())).unwrap();
        }
        drop(runtime);
    };
    tokio::task::spawn_blocking(crash).await.unwrap();

    let (_, _, notes) = outcome(&mut observing(&name, &node, "status")).await;
    assert_eq!(notes.matches("no report from").count(), 1, "{notes}");
    assert_has(&notes, &["and 2 more"]);

    let (_, findings, _) = outcome(&mut observing(&name, &node, "doctor")).await;
    assert_eq!(findings.matches("a dead node leaves").count(), 1, "{findings}");
    assert_has(&findings, &["and 2 more"]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn empty_share_group_is_a_finding_and_a_dry_run_hides_no_handler() {
    let name = unique_name();
    let nodes = strangers(&name, 2).await;
    discover_all(&nodes).await;

    let producer = nodes[0].streams().producer::<u8>().with_stream_id("jobs").build().unwrap();
    let member =
        nodes[1].streams().consumer::<u8>().with_stream_id("jobs").in_group("pool").build();
    within(secs(30), "the member", producer.when().subscribed()).await;
    drop(member);
    within(secs(30), "its end", producer.when().unsubscribed()).await;

    let validator = DryRun(SharedKey::new("00112233445566778899aabbccddeeff"));
    let handler = nodes[0].functions().handler().with_function_id("echo");
    let handler = handler.require_ticket(validator);
    let _handler = handler.serve(async |number: u8, _| Ok::<_, ()>(number)).unwrap();
    let caller = nodes[1].functions().caller::<u8, u8, ()>().with_function_id("echo").build();
    caller.call(1).await.unwrap();

    let output = succeeds(&mut observing(&name, &nodes[0], "doctor")).await;
    assert_has(&output, &["has a share group without a member"]);
    assert!(!output.contains("has no handler"), "{output}");
}
