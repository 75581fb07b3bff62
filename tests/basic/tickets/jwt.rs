//! JSON Web Tokens, between nodes and between implementations.

use std::{
    env,
    io::Write,
    process::{Command, Stdio},
};

use mosaik::jiff::SignedDuration;
use mosaik::{
    Network, PeerId, SecretKey,
    collections::{CollectionConfig, Map},
    discovery::PeerEntry,
    functions::CallError,
    futures::StreamExt,
    groups::{ConsensusConfig, GroupKey, Quorum},
    tickets::{
        EdDsaSigningKey, Es256SigningKey, Es384SigningKey, Expiration, Hs256, Hs384, Hs512, JwkSet,
        Jwt, JwtAlgorithm, JwtTicketBuilder, SigningKey, Ticket, VerifyingKey,
    },
};
use mosaik_tests::{Counter, node_log::NodeLog, secs, within};
use serde_json::{Value, json};
use tracing::Level;

use super::{pass, until};

const ALGORITHMS: [JwtAlgorithm; 12] = [
    JwtAlgorithm::Hs256,
    JwtAlgorithm::Hs384,
    JwtAlgorithm::Hs512,
    JwtAlgorithm::Es256,
    JwtAlgorithm::Es384,
    JwtAlgorithm::EdDsa,
    JwtAlgorithm::Rs256,
    JwtAlgorithm::Rs384,
    JwtAlgorithm::Rs512,
    JwtAlgorithm::Ps256,
    JwtAlgorithm::Ps384,
    JwtAlgorithm::Ps512,
];

/// The subject of the tokens that `pyjwt.py` generated.
fn subject() -> PeerId {
    SecretKey::from_bytes(&[0; 32]).public()
}

/// A key from the fields of an entry in `tokens.json`.
fn verifying_key(algorithm: JwtAlgorithm, entry: &Value) -> VerifyingKey {
    match algorithm {
        JwtAlgorithm::Hs256 => Hs256::hex(entry["secret"].as_str().unwrap()).into(),
        JwtAlgorithm::Hs384 => Hs384::hex(entry["secret"].as_str().unwrap()).into(),
        JwtAlgorithm::Hs512 => Hs512::hex(entry["secret"].as_str().unwrap()).into(),
        _ => VerifyingKey::from_pem(algorithm, entry["public"].as_str().unwrap()).unwrap(),
    }
}

#[test]
fn tokens_of_pyjwt_pass() {
    let entries: Vec<Value> = serde_json::from_str(include_str!("../../jwt/tokens.json")).unwrap();
    assert_eq!(entries.len(), ALGORITHMS.len());
    for algorithm in ALGORITHMS {
        let entry = entries.iter().find(|entry| entry["alg"] == algorithm.name()).unwrap();
        let token = entry["token"].as_str().unwrap().to_owned();
        let peer =
            PeerEntry::new("net", subject()).add_ticket(Ticket::new(Jwt::CLASS, token.into()));
        let jwt = Jwt::with_key(verifying_key(algorithm, entry));
        let strict = jwt.allow_issuer("pyjwt").allow_audience("mosaik").require_claim("level", 3);
        let until = peer.validate_ticket(&strict).unwrap();
        assert_eq!(until.to_string(), "2100-01-01T00:00:00Z", "{algorithm:?}");
        assert!(peer.validate_ticket(&strict.require_subject("another")).is_err());
    }
}

/// Returns a JWK set of HMAC keys, each of which repeats one base64 digit.
fn key_set(digits: &[&str]) -> String {
    let key = |digit: &&str| json!({ "kty": "oct", "alg": "HS256", "k": digit.repeat(44) });
    json!({ "keys": digits.iter().map(key).collect::<Vec<_>>() }).to_string()
}

#[test]
fn skipped_keys_are_logged_with_their_cause() {
    let log = NodeLog::listen();
    let keys = json!({ "keys": [
        { "kty": "oct", "alg": "HS256", "k": "a".repeat(44) },
        { "kty": "RSA", "kid": "old", "n": "AQAB", "e": "AQAB" },
        { "kty": "OKP", "kid": "new", "crv": "Ed448", "x": "AQAB" },
        { "kty": "RSA", "use": "enc" },
    ]});
    JwkSet::from_json(&keys.to_string()).unwrap();
    for words in [r#"key 2 (kid "old")"#, "2,048", r#"key 3 (kid "new")"#, "unsupported"] {
        assert_eq!(log.count(words), 1, "{}", log.lines());
    }
    assert_eq!(log.count("is used without key"), 2);
}

#[mosaik::network_test(sim)]
async fn key_order_is_named_in_the_refusal_or_ignored(nodes: [Network; 2]) {
    let log = NodeLog::listen();
    let sets = [key_set(&["a", "b"]), key_set(&["b", "a"])];
    let key = EdDsaSigningKey::from_bytes([4; 32]);
    let office = JwtTicketBuilder::new(key.clone()).expires_in(SignedDuration::from_hours(24));
    let join = |index: usize, name: &str, set: JwkSet| {
        let group = nodes[index].groups().with_key(GroupKey::from_secret(name));
        let members = Jwt::with_key_set(set).add_key(key.verifying_key());
        let group = group.with_state_machine(Counter::default()).with_quorum(Quorum::Majority);
        group.require_ticket(members).join()
    };
    for node in &nodes {
        node.discovery().add_ticket(office.build(&node.local().id())).unwrap();
    }
    let _ordered = [0, 1].map(|at| join(at, "ordered", JwkSet::from_json(&sets[at]).unwrap()));
    until("the refusal", || log.count("JwkSet::from_json_unordered") > 0).await;
    let unordered =
        [0, 1].map(|at| join(at, "unordered", JwkSet::from_json_unordered(&sets[at]).unwrap()));
    until("a bond", || unordered.iter().all(|group| group.bonds().len() == 1)).await;
}

/// Returns a signing key for `algorithm`, and the verification key to pass to PyJWT.
fn signing_key(algorithm: JwtAlgorithm) -> (SigningKey, Value) {
    let hex = |bytes: &[u8]| bytes.iter().map(|byte| format!("{byte:02x}")).collect::<String>();
    match algorithm {
        JwtAlgorithm::Hs256 => (Hs256::new([5; 32]).into(), json!({ "secret": hex(&[5; 32]) })),
        JwtAlgorithm::Hs384 => (Hs384::new([5; 48]).into(), json!({ "secret": hex(&[5; 48]) })),
        JwtAlgorithm::Hs512 => (Hs512::new([5; 64]).into(), json!({ "secret": hex(&[5; 64]) })),
        JwtAlgorithm::Es256 => {
            let key = Es256SigningKey::random();
            (key.clone().into(), json!({ "point": hex(key.verifying_key().as_bytes()) }))
        }
        JwtAlgorithm::Es384 => {
            let key = Es384SigningKey::random();
            (key.clone().into(), json!({ "point": hex(key.verifying_key().as_bytes()) }))
        }
        JwtAlgorithm::EdDsa => {
            let key = EdDsaSigningKey::random();
            (key.clone().into(), json!({ "point": hex(key.verifying_key().as_bytes()) }))
        }
        _ => {
            let key = SigningKey::from_pem(algorithm, include_bytes!("../../jwt/rsa.pem")).unwrap();
            (key, json!({ "public": include_str!("../../jwt/rsa.pub.pem") }))
        }
    }
}

#[test]
#[ignore = "needs PyJWT, which `.ci/full` installs; `MOSAIK_PYTHON` names the Python that has it"]
fn our_tokens_pass_in_pyjwt() {
    let python = env::var("MOSAIK_PYTHON").unwrap_or_else(|_| "python3".to_owned());
    let tokens = ALGORITHMS.map(|algorithm| {
        let (key, mut entry) = signing_key(algorithm);
        let office =
            JwtTicketBuilder::new(key).issuer("pyjwt").audience("mosaik").claim("level", 3);
        let ticket = office.expires_at(Expiration::in_1h()).build(&subject());
        entry["alg"] = algorithm.name().into();
        entry["token"] = std::str::from_utf8(ticket.data()).unwrap().into();
        entry
    });
    let script = concat!(env!("CARGO_MANIFEST_DIR"), "/jwt/pyjwt.py");
    let mut checker = Command::new(python);
    checker.args([script, "check"]).stdin(Stdio::piped()).stdout(Stdio::piped());
    let mut checker = checker.spawn().unwrap();
    write!(checker.stdin.take().unwrap(), "{}", json!(tokens)).unwrap();
    let output = checker.wait_with_output().unwrap();
    let passed = String::from_utf8(output.stdout).unwrap();
    assert!(output.status.success());
    assert_eq!(passed.lines().collect::<Vec<_>>(), ALGORITHMS.map(JwtAlgorithm::name));
}

#[mosaik::network_test(sim, seed = 1, seeds = 3)]
#[ignore = "long"]
async fn membership_follows_tokens(nodes: [Network; 2]) {
    let log = NodeLog::listen_at(Level::INFO);
    let [desk, ann] = nodes;
    let key = EdDsaSigningKey::from_bytes([4; 32]);
    let members = Jwt::with_key(key.verifying_key());
    let office = JwtTicketBuilder::new(key);
    let ticket = |seconds| {
        office.clone().expires_in(SignedDuration::from_secs(seconds)).build(&ann.local().id())
    };
    let news = desk.streams().producer::<u64>().require_ticket(members.clone()).build().unwrap();
    let config = CollectionConfig::default().require_ticket(members.clone());
    desk.discovery()
        .add_ticket(
            office.clone().expires_in(SignedDuration::from_hours(24)).build(&desk.local().id()),
        )
        .unwrap();
    let board = Map::<u64, u64>::writer_with_config(&desk, "tests.board", config.clone());
    within(secs(20), "the board", board.when().online()).await;
    within(secs(10), "a write", board.insert(1, 1)).await.unwrap();

    let mut heard = ann.streams().consume::<u64>();
    let read = Map::<u64, u64>::reader_with_config(&ann, "tests.board", config);
    pass(secs(30)).await;
    assert_eq!((news.consumers().count(), read.len()), (0, 0));
    let name = ann.local().id().fmt_short();
    assert!(
        log.count(&format!("{name} shows no ticket that the validator")) > 0,
        "{}",
        log.lines()
    );

    ann.discovery().add_ticket(ticket(60)).unwrap();
    until("the subscription", || news.consumers().count() == 1).await;
    until("the board", || read.get(&1) == Some(1)).await;
    within(secs(10), "a send", news.send(1)).await.unwrap();
    assert_eq!(within(secs(10), "its arrival", heard.next()).await, Some(1));

    // A refresh interrupts nothing, and without one it is over.
    pass(secs(50)).await;
    ann.discovery().replace_ticket(ticket(60)).unwrap();
    pass(secs(50)).await;
    assert_eq!(news.consumers().count(), 1);
    pass(secs(12)).await;
    assert_eq!(news.consumers().count(), 0);
    // The members of a group allow for clocks that differ.
    pass(secs(55)).await;
    within(secs(10), "a write", board.insert(2, 2)).await.unwrap();
    pass(secs(20)).await;
    assert_eq!(read.get(&2), None, "the board is closed as well");
    assert!(log.count(&format!("{name} shows no ticket that the validator")) > 1);
    assert!(log.count(": expired") > 0, "{}", log.lines());

    let last = ticket(1000);
    ann.discovery().replace_ticket(last.clone()).unwrap();
    until("the subscription", || news.consumers().count() == 1).await;
    until("the board", || read.get(&2) == Some(2)).await;
    ann.discovery().remove_ticket(last.id());
    let took = until("the end", || news.consumers().count() == 0).await;
    assert!(took < secs(1), "{took:?}");
    pass(secs(1)).await;
    within(secs(10), "a write", board.insert(3, 3)).await.unwrap();
    pass(secs(20)).await;
    assert_eq!(read.get(&3), None);
}

#[mosaik::network_test(sim, seed = 1, seeds = 3)]
#[ignore = "long"]
async fn groups_and_functions_enforce_tokens(nodes: [Network; 2]) {
    let key = Es256SigningKey::random();
    let members = Jwt::with_key(key.verifying_key());
    let office = JwtTicketBuilder::new(key);
    let show = |node: &Network, seconds| {
        let ticket = office.clone().expires_in(SignedDuration::from_secs(seconds));
        node.discovery().replace_ticket(ticket.build(&node.local().id())).unwrap();
    };
    show(&nodes[0], 86_400);
    show(&nodes[1], 60);
    let join = |node: &Network| {
        let group = node.groups().with_key(GroupKey::from_secret("tokens"));
        let group = group.with_state_machine(Counter::default()).with_quorum(Quorum::Elastic);
        let group = group.with_consensus_config(ConsensusConfig::fast());
        group.require_ticket(members.clone()).join()
    };
    let groups = nodes.each_ref().map(join);
    let handler = nodes[0].functions().handler().with_function_id("tests.tokens");
    let handler = handler.require_ticket(members.clone());
    let _handler = handler.serve(async |number: u64, _| Ok::<u64, ()>(number)).unwrap();
    let caller = nodes[1].functions().caller::<u64, u64, ()>().with_function_id("tests.tokens");
    let caller = caller.require_caller_ticket(members.clone()).build();

    until("a bond", || groups.iter().all(|group| group.bonds().len() == 1)).await;
    assert_eq!(within(secs(10), "an answer", caller.call(1)).await.unwrap(), 1);
    pass(secs(62)).await;
    until("the end of the bond", || groups[0].bonds().is_empty()).await;
    let refused = caller.call_with_timeout(1, secs(3)).await;
    std::assert_matches!(refused, Err(CallError::Rejected(_)));
    show(&nodes[1], 600);
    until("a bond again", || groups.iter().all(|group| group.bonds().len() == 1)).await;
    assert_eq!(within(secs(10), "an answer", caller.call(1)).await.unwrap(), 1);
}
