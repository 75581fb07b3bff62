//! Roles and readers, as the command shows and uses them.

use mosaik::{
    Network,
    groups::{Connect, Observe},
    network::Roles,
};
use mosaik_extended_tests::chain::{Chain, check, key};
use mosaik_tests::{discover_all, lone, secs, unique_name, within};
use serde_json::json;

use super::{as_json, assert_has, observing, outcome, succeeds};

const ROLES: [(&str, u16); 5] =
    [("api", 1), ("validator", 2), ("sequencer", 3), ("replica", 0), ("unused", 0)];

/// Starts a node for each role. Replicas have another build.
async fn start(network: &str, roles: &[&str]) -> Vec<Network> {
    let mut nodes = Vec::new();
    for role in roles {
        let builder = lone(network).with_roles(Roles::new(ROLES).unwrap().run(role).unwrap());
        let build = if *role == "replica" { "next" } else { "current" };
        nodes.push(builder.with_build_id(build).build().await.unwrap());
    }
    discover_all(&nodes).await;
    nodes
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long"]
async fn command_shows_roles_and_guards_their_last_nodes() {
    let name = unique_name();
    let roles = ["api", "sequencer", "sequencer", "sequencer", "replica", "validator", "validator"];
    let mut nodes = start(&name, &roles).await;
    let _client = Chain::client(&nodes[0], key());
    let _caller = check::caller(&nodes[0]);
    let members = [1, 2, 3].map(|at| Chain::join(&nodes[at], key()));
    let _reader = Chain::reader(&nodes[4], key());
    let _handlers = [5, 6].map(|at| check::serve(&nodes[at]).unwrap());
    for member in &members {
        within(secs(30), "the founding", member.when().online()).await;
    }
    for node in &nodes {
        within(secs(30), "readiness", node.readiness().wait()).await.unwrap();
    }

    let validators = nodes.split_off(5);
    let run = |words: &str| observing(&name, &nodes[0], words);
    let may_stop = |node: &Network| run(&format!("may-stop {}", node.local().id()));

    let status = succeeds(&mut run("status")).await;
    assert_has(
        &status,
        &["is healthy", "validator 2 2", "is read on", "with another build (next)"],
    );
    let peers = succeeds(&mut run("peers")).await;
    assert_has(&peers, &["ROLES", &format!("{} api", nodes[0].local().id().fmt_short())]);
    let topology = succeeds(&mut run("topology")).await;
    assert_has(&topology, &["role api (1 ready, wants 1)", "call tests.check", ": sequencer"]);

    let flows = as_json(&mut run("topology --roles")).await["flows"].take();
    let flow = |from, to, kind, name| json!({ "from": from, "to": to, "kind": kind, "name": name, "rate": 0.0 });
    let expected = [
        flow("api", "sequencer", "client", "tests.chain"),
        flow("api", "validator", "call", "tests.check"),
        flow("sequencer", "replica", "reader", "tests.chain"),
    ];
    assert_eq!(flows, json!(expected));

    // The only node of a role that wants one may stop, and so may one of two.
    succeeds(&mut may_stop(&nodes[0])).await;
    succeeds(&mut may_stop(&validators[0])).await;

    validators[0].clone().shutdown().await;
    let (code, output, _) = outcome(&mut may_stop(&validators[1])).await;
    assert_eq!(code, 1, "{output}");
    assert_has(&output, &["role validator no the node is its last ready one"]);
    let (code, output, _) = outcome(&mut run("status")).await;
    assert_eq!(code, 3, "{output}");
    assert_has(&output, &["validator has 1 of 2 nodes ready", "--role validator"]);

    validators[1].clone().shutdown().await;
    let (code, output, _) = outcome(&mut run("status")).await;
    assert_eq!(code, 3, "{output}");
    assert_has(&output, &["is degraded", "validator has no ready node"]);
}
