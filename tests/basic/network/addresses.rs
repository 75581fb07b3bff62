//! Listen addresses and invalid configurations.

use std::time::Duration;

use iroh::EndpointAddr;
use mosaik::network::{BindError, Error as NetworkError, TransportConfig, TransportConfigError};
use mosaik_tests::{lone, secs, unique_name, within};

#[tokio::test]
#[cfg_attr(not(target_os = "linux"), ignore = "needs Linux")]
async fn node_is_reached_at_each_of_its_addresses() {
    let name = unique_name();
    let second = || "127.0.0.2:0".parse().unwrap();
    let node = lone(&name).bind(second()).build().await.unwrap();
    let addresses: Vec<_> = node.local().addr().ip_addrs().copied().collect();
    assert_eq!(addresses.len(), 2, "{addresses:?}");
    for address in addresses {
        let other = lone(&name).build().await.unwrap();
        let one_way = EndpointAddr::new(node.local().id()).with_ip_addr(address);
        within(secs(5), "a way in", other.discovery().sync_with(one_way)).await.unwrap();
        other.shutdown().await;
    }
    let other = lone(&name).bind(second()).build().await.unwrap();
    let out = node.discovery().sync_with(other.local().addr());
    within(secs(5), "a way out", out).await.unwrap();
}

#[tokio::test]
async fn invalid_addresses_are_refused_before_startup() {
    let node = lone(&unique_name());
    let port = |port: u16| ([127, 0, 0, 1], port).into();
    let twice = node.clone().bind(port(1)).build().await;
    std::assert_matches!(twice, Err(NetworkError::Bind(BindError::InvalidAddress { .. })));
    let config = TransportConfig::default().with_idle_timeout(Duration::from_millis(500));
    let refused = node.with_transport(config).build().await;
    let late = matches!(
        refused,
        Err(NetworkError::TransportConfig(TransportConfigError::KeepAliveTooLate { .. }))
    );
    assert!(late, "{refused:?}");
}
