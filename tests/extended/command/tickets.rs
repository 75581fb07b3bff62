//! `mosaik ticket`, `mosaik bootstrap`, and networks that require tickets.

use std::{fs, path::Path};

use mosaik::{
    SecretKey,
    discovery::NodeTicket,
    tickets::{Expiration, Hs256, Jwt, JwtTicketBuilder, SharedKey},
};
use mosaik_tests::{lone, private_dir, unique_name};
use serde_json::Value;

use super::{RunningCommand, as_json, assert_has, fails, mosaik, observing, succeeds};

#[tokio::test]
async fn ticket_is_issued_shown_and_verified() {
    let directory = private_dir().unwrap();
    let run = |words: &str| {
        let mut command = mosaik(words);
        command.current_dir(&directory);
        command
    };
    let write = |name: &str, text: &str| fs::write(directory.path().join(name), text).unwrap();
    let pems = Path::new(env!("CARGO_MANIFEST_DIR")).join("../jwt");
    for name in ["rsa.pem", "rsa.pub.pem"] {
        write(name, &fs::read_to_string(pems.join(name)).unwrap().replace('\n', "\r\n"));
    }
    write("hs.key", &format!("{}\r\n", "aB".repeat(32)));
    write("seed.key", &"07".repeat(32));
    write("public.key", &SecretKey::from_bytes(&[7; 32]).public().to_string());
    let id = succeeds(&mut run("ticket key node.key")).await;
    assert_eq!(succeeds(&mut run("ticket key node.key")).await, id);
    assert_eq!(succeeds(run("ticket key").arg("node.key\r")).await, id);
    let issue = format!("ticket issue {id} --key hs.key --audience shop --issuer");
    write("ticket", &succeeds(run(&issue).args(["\"office\"", "--expires-in", "1h\r"])).await);
    let verify = "ticket verify ticket --key hs.key --issuer office";
    fails(&mut run(verify), "its audience is not accepted").await;
    succeeds(run(verify).args(["--audience", "shop"])).await;
    succeeds(run(verify).arg("--any-audience\r")).await;

    let ed = "--algorithm eddsa";
    for (signs, verifies, algorithm) in [
        ("hs.key", "hs.key", "HS256"),
        ("rsa.pem", "rsa.pub.pem", "RS256"),
        (&format!("seed.key {ed}"), &format!("public.key {ed}"), "EdDSA"),
    ] {
        let issue = format!("ticket issue {id} --key {signs} --issuer office --claim kind=3");
        write("ticket", &succeeds(&mut run(&issue)).await);
        let shown = as_json(&mut run("ticket show ticket")).await;
        assert_eq!(shown["header"]["alg"], algorithm);
        assert_eq!(shown["claims"]["kind"], 3);
        let verify = format!("ticket verify ticket --key {verifies} --issuer");
        assert_has(
            &succeeds(&mut run(&format!("{verify} office"))).await,
            &["valid for", id.trim()],
        );
        fails(&mut run(&format!("{verify} other")), "its issuer is not accepted").await;
    }
    fails(&mut run("ticket verify ticket --key hs.key"), "by another algorithm").await;
    fails(&mut run(&format!("ticket issue {id} --key rsa.pub.pem")), "must be a private key").await;
    write("secret", "my.shared.secret");
    fails(&mut run("peers --network n --offline --ticket secret"), "neither a JSON Web Token")
        .await;
    let other = "peers --network n --offline --ticket ticket";
    fails(&mut run(other), "give that node's key with --secret-key-file").await;
    fails(&mut run("ticket show hs.key"), "neither a JSON Web Token nor").await;

    let shared = "--key hs.key --algorithm shared";
    write("ticket", &succeeds(&mut run(&format!("ticket issue {id} {shared}"))).await);
    assert_has(&succeeds(&mut run("ticket show ticket")).await, &["kind shared key", "expires 2"]);
    succeeds(&mut run(&format!("ticket verify ticket {shared} --peer {id}"))).await;
    write(
        "ticket",
        &succeeds(&mut run(&format!("ticket issue {id} {shared} --expires-in 1ms"))).await,
    );
    fails(&mut run(&format!("ticket verify ticket {shared} --peer {id}")), "expired").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "long"]
async fn observer_needs_a_ticket_and_reports_a_missing_one() {
    let (name, directory) = (unique_name(), private_dir().unwrap());
    let (issuer, shared) = (Hs256::new([0xab; 32]), SharedKey::new("words"));
    let node = lone(&name).require_ticket(Jwt::with_key(issuer)).build().await.unwrap();
    let producer = node.streams().producer::<u8>().with_stream_id("guarded");
    let producer =
        producer.require_ticket(shared).online_when(|it| it.minimum_of(0)).build().unwrap();
    let own = JwtTicketBuilder::new(issuer).expires_at(Expiration::in_1h());
    node.discovery().add_ticket(own.build(&node.local().id())).unwrap();
    tokio::spawn(async move {
        let mut clock = tokio::time::interval(std::time::Duration::from_millis(50));
        while producer.send(7).await.is_ok() {
            clock.tick().await;
        }
    });
    let run = |words: &str| {
        let mut command = observing(&name, &node, words);
        command.current_dir(&directory);
        command
    };
    fails(&mut run("describe x --wait 1s"), "the network requires a ticket").await;

    fs::write(directory.path().join("issuer.key"), "ab".repeat(32)).unwrap();
    fs::write(directory.path().join("shared.key"), "words\n").unwrap();
    let id = succeeds(&mut run("ticket key node.key")).await;
    let ticket = succeeds(&mut run(&format!("ticket issue {id} --key issuer.key"))).await;
    fs::write(directory.path().join("ticket"), ticket).unwrap();
    let tap = "tap guarded -n 1 --secret-key-file node.key --ticket ticket";
    fails(&mut run(tap), "this node lacks a valid ticket for it").await;
    fails(&mut run(&format!("{tap} --subscribe")), "this node lacks a valid ticket for it").await;
    assert_eq!(as_json(&mut run(&format!("{tap} --shared-key-file shared.key"))).await["value"], 7);
}

/// There, the observer has the node's record before the node has judged it.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[cfg_attr(not(unix), ignore = "needs Unix")]
async fn local_observer_reports_a_missing_ticket() {
    let (name, directory) = (unique_name(), private_dir().unwrap());
    fs::write(directory.path().join("key"), "words").unwrap();
    let run = |words: &str| {
        let mut command = mosaik(words);
        command.args(["--offline", "--mdns=false", "--bind", "127.0.0.1:0", "--network", &name]);
        command.current_dir(&directory).env("MOSAIK_LOG", "off");
        command
    };
    let gate = "bootstrap --key key --algorithm shared --shared-key-file key --data-dir node";
    let mut bootstrap = RunningCommand::start(&mut run(gate));
    bootstrap.line().await;
    let patience = "--wait 30s --timeout 1s";
    fails(&mut run(&format!("streams {patience}")), "the network requires a ticket").await;
    assert_has(&succeeds(&mut run("peers --shared-key-file key")).await, &["role=bootstrap"]);
    assert_eq!(bootstrap.interrupt().await, Some(0));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn observer_does_not_take_the_key_of_a_service() {
    let (name, directory) = (unique_name(), private_dir().unwrap());
    let file = directory.path().join("service.key");
    succeeds(mosaik("ticket key").arg(&file)).await;
    let key: SecretKey = fs::read_to_string(&file).unwrap().trim().parse().unwrap();
    let service = lone(&name).with_secret_key(key).build().await.unwrap();
    let peers =
        as_json(observing(&name, &service, "peers").env("MOSAIK_SECRET_KEY_FILE", &file)).await;
    assert_eq!(peers[0]["id"], service.local().id().to_string());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[cfg_attr(not(unix), ignore = "needs Unix")]
async fn bootstrap_node_keeps_its_id_and_lets_nodes_in() {
    let (name, state, mut ids) = (unique_name(), private_dir().unwrap(), Vec::new());
    for _ in 0..2 {
        let words =
            format!("bootstrap --json --offline --mdns=false --bind 127.0.0.1:0 --network {name}");
        let mut bootstrap = RunningCommand::start(
            mosaik(&words).env("XDG_STATE_HOME", state.path()).env("MOSAIK_LOG", "error"),
        );
        let first: Value = serde_json::from_str(&bootstrap.line().await).unwrap();
        let ticket: NodeTicket = first["ticket"].as_str().unwrap().parse().unwrap();
        let node = lone(&name).build().await.unwrap();
        node.discovery().sync_with(ticket).await.unwrap();
        assert_has(&bootstrap.line().await, &["joined", &node.local().id().to_string()]);
        assert_eq!(bootstrap.interrupt().await, Some(0));
        ids.push(first["id"].clone());
    }
    assert_eq!(ids[0], ids[1]);
}
