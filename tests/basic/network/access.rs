//! A network with only a name stays on its machine, and works there without any option.

use std::{fs, net::SocketAddr};

use mosaik::{
    Network, NetworkId, SecretKey,
    collections::Map,
    discovery::{Bootstrap, Config, NodeTicket},
    futures::StreamExt,
    groups::GroupKey,
    iroh::{EndpointAddr, RelayMode},
    network::{Error, NetworkBuilder, RotatedKeys},
    tickets::{DryRun, SharedKey},
};
use mosaik_tests::{eventually, lone, node_log::NodeLog, secs, unique_name, within};
use tracing::Level;

/// An address for documentation, which no machine has.
fn elsewhere() -> SocketAddr {
    ([203, 0, 113, 7], 4700).into()
}

fn nobody() -> EndpointAddr {
    EndpointAddr::new(SecretKey::from_bytes(&[1; 32]).public())
}

fn dialling(node: &str) -> NetworkBuilder {
    let node: Bootstrap = node.parse().unwrap();
    Network::builder(unique_name()).with_discovery(Config::builder().with_bootstrap(node))
}

#[tokio::test]
async fn nodes_without_options_meet_stream_and_share_a_map() {
    let name = unique_name();
    let here = Network::new(&name).await.unwrap();
    let there = Network::new(&name).await.unwrap();
    let knows_one = |node: &Network| node.discovery().catalog().peers_count() == 1;
    eventually(secs(10), "each other", || knows_one(&here) && knows_one(&there)).await;

    let producer = here.streams().produce::<u64>();
    let mut consumer = there.streams().consume::<u64>();
    within(secs(10), "a send", producer.send(7)).await.unwrap();
    assert_eq!(within(secs(10), "its arrival", consumer.next()).await, Some(7));

    let writer = Map::<String, u64>::writer(&here, "scores");
    let reader = Map::<String, u64>::reader(&there, "scores");
    within(secs(20), "the map", writer.when().online()).await;
    within(secs(10), "a write", writer.insert("ann".to_owned(), 3)).await.unwrap();
    eventually(secs(10), "its copy", || reader.get(&"ann".to_owned()) == Some(3)).await;
}

#[tokio::test]
async fn unguarded_node_listens_on_loopback_and_says_so() {
    let log = NodeLog::listen_at(Level::INFO);
    let node = Network::new(unique_name()).await.unwrap();

    let sockets = node.local().endpoint().bound_sockets();
    assert!(!sockets.is_empty() && sockets.iter().all(|socket| socket.ip().is_loopback()));
    let ways = "others are found on this machine, through no bootstrap node; relays are off";
    for words in [ways, "the node stays on this machine"] {
        assert_eq!(log.count(words), 1, "{}", log.lines());
    }
}

#[tokio::test]
async fn unguarded_node_refuses_each_setting_for_other_machines() {
    let named = || Network::builder(unique_name());
    let ticket = |address| NodeTicket::from(address).to_string();
    let relay = || "https://relay.invalid".parse().unwrap();
    let own_dht = Config::builder().with_dht_nodes(["127.0.0.1:1"]);

    for (builder, action) in [
        (named().bind("0.0.0.0:0".parse().unwrap()), "listen at 0.0.0.0:0"),
        (named().offline().bind("[::]:0".parse().unwrap()), "listen at [::]:0"),
        (named().advertise(elsewhere()), "advertise 203.0.113.7:4700"),
        (dialling("203.0.113.7:4700"), "dial 203.0.113.7"),
        (dialling("my-app.invalid:4700"), "dial my-app.invalid"),
        (dialling(&format!("{}@my-app.invalid:4700", nobody().id)), "dial my-app.invalid"),
        (dialling(&ticket(nobody().with_ip_addr(elsewhere()))), "dial 203.0.113.7:4700"),
        (dialling(&ticket(nobody().with_relay_url(relay()))), "dial https://relay.invalid"),
        (named().with_relay_mode(RelayMode::custom([relay()])), "use a relay"),
        (named().with_address_server("dns:ids.invalid".parse().unwrap()), "use an address server"),
        (named().with_discovery(own_dht), "use a DHT"),
    ] {
        let error = builder.build().await.unwrap_err();
        let text = error.to_string();
        std::assert_matches!(error, Error::Unguarded { .. }, "{text}");
        assert!(
            [action, "mosaik new-id", "--open"].iter().all(|words| text.contains(words)),
            "{text}"
        );
    }
}

#[tokio::test]
async fn unguarded_node_dials_loopback() {
    let name = unique_name();
    let first = lone(&name).build().await.unwrap();
    let port = first.local().addr().ip_addrs().next().unwrap().port();

    for host in ["127.0.0.1", "localhost"] {
        let bootstrap: Bootstrap = format!("{host}:{port}").parse().unwrap();
        let discovery = Config::builder().with_local(false).with_bootstrap(bootstrap);
        let node = Network::builder(&name).with_discovery(discovery).build().await.unwrap();
        let knows_first = || node.discovery().catalog().get(&first.local().id()).is_some();
        eventually(secs(10), host, knows_first).await;
    }
}

#[tokio::test]
async fn secret_tickets_a_random_id_or_open_lift_the_confinement() {
    let named = || lone(&unique_name());
    let key = || SharedKey::new("9f86d081884c7d659a2feaa0c55ad015");

    for (builder, is_confined) in [
        (named(), true),
        (named().require_ticket(DryRun(key())), true),
        (named().with_group_key(GroupKey::random()), true),
        (lone(&NetworkId::from(unique_name()).to_string()), true),
        (named().secret("q8R0ZtJ3b1uE5yXw2KfNcA"), false),
        (named().with_rotated_secrets(RotatedKeys::new("q8R0ZtJ3b1uE5yXw2KfNcA")), false),
        (named().require_ticket(key()), false),
        (lone(&NetworkId::random().to_string()), false),
        (named().open(), false),
    ] {
        let node = builder.clone().build().await.unwrap();
        assert_eq!(node.is_confined(), is_confined, "{builder:?}");
        assert_eq!(builder.advertise(elsewhere()).build().await.is_err(), is_confined);
    }
}

#[tokio::test]
async fn unguarded_node_refuses_a_directory_that_remembers_other_machines() {
    let directory = tempfile::tempdir().unwrap();
    let builder = lone(&unique_name()).data_dir(directory.path());
    let remember = |address| {
        let ticket = NodeTicket::from(nobody().with_ip_addr(address));
        fs::write(directory.path().join("peers"), format!("peer {ticket}\n")).unwrap();
    };

    remember(elsewhere());
    let error = builder.clone().build().await.unwrap_err();
    std::assert_matches!(error, Error::UnguardedPeers { .. });
    assert!(error.to_string().contains("MOSAIK_OPEN=true"), "{error}");

    let silent = std::net::UdpSocket::bind("127.0.0.1:0").unwrap();
    remember(silent.local_addr().unwrap());
    builder.build().await.unwrap();
}

#[tokio::test]
async fn unguarded_node_restarts_after_an_open_peer_on_its_machine() {
    let (name, directory) = (unique_name(), tempfile::tempdir().unwrap());
    let builder = lone(&name).data_dir(directory.path());
    let node = builder.clone().build().await.unwrap();
    let open = lone(&name).open().advertise(elsewhere()).build().await.unwrap();
    let plain = lone(&name).build().await.unwrap();
    for peer in [&open, &plain] {
        within(secs(5), "a sync", peer.discovery().sync_with(node.local().addr())).await.unwrap();
    }

    let remembered = || fs::read_to_string(directory.path().join("peers")).unwrap_or_default();
    let ticket = plain.local().ticket().to_string();
    eventually(secs(10), "the file of peers", || remembered().contains(&ticket)).await;
    node.shutdown().await;
    builder.build().await.unwrap();
}

#[tokio::test]
async fn empty_secret_is_an_error() {
    let named = || lone(&unique_name());
    for builder in [
        named().secret(""),
        named().secret("\n").open(),
        named().with_rotated_secrets(RotatedKeys::new("")),
        named().with_rotated_secrets(RotatedKeys::new("new").with_previous("")),
        named().with_group_key(GroupKey::from_secret("")),
        named().with_rotated_keys("ledger", RotatedKeys::new("")),
    ] {
        let refused = builder.build().await;
        std::assert_matches!(refused, Err(Error::EmptySecret { .. }));
    }
}
