//! Keys, names, secrets and addresses.

use mosaik::{Network, NetworkId, discovery::NodeTicket, network::Error};
use mosaik_tests::{lone, secs, unique_name, within};

#[tokio::test]
async fn data_directory_keeps_the_node_id() {
    let (name, dir) = (unique_name(), tempfile::tempdir().unwrap());
    let first = lone(&name).data_dir(dir.path()).build().await.unwrap();
    let id = first.local().id();
    let taken = lone(&name).data_dir(dir.path()).build().await;
    std::assert_matches!(taken, Err(Error::DataDirInUse { .. }));
    within(secs(5), "the shutdown", first.shutdown()).await;
    let second = lone(&name).data_dir(dir.path()).build().await.unwrap();
    assert_eq!(second.local().id(), id);
}

#[tokio::test]
async fn node_id_is_fresh_without_a_data_directory() {
    let name = unique_name();
    let (a, b) = (lone(&name).build().await.unwrap(), lone(&name).build().await.unwrap());
    assert_ne!(a.local().id(), b.local().id());
}

#[tokio::test]
async fn port_in_use_is_a_clear_error() {
    let name = unique_name();
    let first = lone(&name).build().await.unwrap();
    let taken = *first.local().addr().ip_addrs().next().expect("it is bound");
    let second = Network::builder(name.as_str()).offline().bind(taken).build().await;
    let error = second.expect_err("the port is taken");
    std::assert_matches!(error, Error::Bind(_));
    assert!(error.to_string().contains("in use"), "{error}");
}

#[tokio::test]
async fn network_must_be_named() {
    let unnamed = mosaik::network::NetworkBuilder::default().offline().build().await;
    std::assert_matches!(unnamed, Err(Error::MissingNetworkId));
}

#[tokio::test]
async fn advertised_address_is_part_of_the_ticket() {
    let outside = "203.0.113.7:4433".parse().unwrap();
    let node = lone(&unique_name()).open().advertise(outside).build().await.unwrap();
    let ticket: NodeTicket = node.local().ticket().to_string().parse().unwrap();
    assert_eq!(ticket.address(), &node.local().addr());
    assert!(ticket.address().ip_addrs().any(|addr| *addr == outside));
}

#[tokio::test]
async fn address_that_nobody_can_dial_is_not_advertised() {
    for text in ["0.0.0.0:4433", "[::]:4433", "203.0.113.7:0"] {
        let address = text.parse().unwrap();
        let refused = lone(&unique_name()).advertise(address).build().await;
        std::assert_matches!(refused, Err(Error::Advertised { address: it }) if it == address);
    }
}

#[tokio::test]
async fn secret_separates_networks_of_the_same_name() {
    let name = unique_name();
    let open = lone(&name).build().await.unwrap();
    let closed = lone(&name).secret("sesame").build().await.unwrap();
    assert_eq!(open.network_id(), &NetworkId::from(name.as_str()));
    assert_ne!(open.network_id(), closed.network_id());
    let sync = open.discovery().sync_with(closed.local().addr());
    within(secs(5), "a sync across networks", sync).await.expect("it ends without a fault");
    assert_eq!(open.discovery().catalog().peers_count(), 0);
    assert_eq!(closed.discovery().catalog().peers_count(), 0);
}

#[tokio::test]
async fn quick_restart_waits_for_the_previous_process() {
    let (name, dir) = (unique_name(), tempfile::tempdir().unwrap());
    let first = lone(&name).data_dir(dir.path()).build().await.unwrap();
    let id = first.local().id();
    let again = lone(&name).data_dir(dir.path()).build();
    let (again, ()) = tokio::join!(again, first.shutdown());
    assert_eq!(again.unwrap().local().id(), id);
}
