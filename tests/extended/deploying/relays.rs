//! A relay on loopback, whose certificate no public authority has signed.

use base64::{Engine, prelude::BASE64_STANDARD};
use iroh::{RelayMode, RelayUrl};
use iroh_relay::server::{CertConfig, Server, ServerConfig, testing};
use mosaik::{
    Network, discovery,
    network::{AddressServices, NetworkBuilder, TlsRoots},
};
use mosaik_tests::{eventually, node_log::NodeLog, secs, unique_name};

/// Returns the relay, a node that uses it, and the relay's certificate.
async fn relay_and_node() -> (Server, NetworkBuilder, TlsRoots) {
    let (certificates, server_config) = testing::self_signed_tls_certs_and_config();
    let mut relay = testing::relay_config();
    relay.tls.as_mut().unwrap().cert = CertConfig::Manual { server_config };
    let mut config = ServerConfig::default();
    config.relay = Some(relay);
    let server = Server::spawn(config).await.unwrap();

    let url: RelayUrl = format!("https://{}", server.https_addr().unwrap()).parse().unwrap();
    let node = Network::builder(unique_name().as_str())
        .secret("a secret")
        .bind("127.0.0.1:0".parse().unwrap())
        .with_discovery(discovery::Config::builder().with_dht(false).with_mdns(false))
        .with_address_services(AddressServices::Disabled)
        .with_relay_mode(RelayMode::custom([url]));

    let text = BASE64_STANDARD.encode(&certificates[0]);
    let pem = format!("-----BEGIN CERTIFICATE-----\n{text}\n-----END CERTIFICATE-----\n");
    (server, node, TlsRoots::from_pem(pem).unwrap())
}

fn has_relay(node: &Network) -> bool {
    node.local().addr().relay_urls().next().is_some()
}

#[tokio::test]
async fn node_that_trusts_the_certificate_reaches_the_relay() {
    let (relay, node, roots) = relay_and_node().await;
    let node = node.with_tls_roots(roots).build().await.unwrap();
    let is_served = || has_relay(&node) && relay.metrics().server.accepts.get() > 0;
    eventually(secs(20), "the relay serves the node", is_served).await;
}

#[tokio::test]
#[ignore = "long"]
async fn node_without_the_certificate_warns_of_its_relay() {
    let log = NodeLog::listen();
    let (_relay, node, _) = relay_and_node().await;
    let node = node.build().await.unwrap();

    eventually(secs(30), "the warning", || {
        log.count("no relay is reached (https://127.0.0.1:") == 1
    })
    .await;
    assert!(!has_relay(&node));
}
