//! Requests for a node's id, through a proxy that counts their bytes.

use std::time::Duration;

use mosaik::{Network, PeerId, network::TransportConfig};
use mosaik_tests::{lone, secs, strangers, unique_name};
use tokio::{net::UdpSocket, time::sleep};

/// Returns the id, the bytes to the node, and those from it. The sender's address `is_forged` if it gets none.
async fn identify(
    from: &Network,
    node: &Network,
    is_forged: bool,
) -> (Option<PeerId>, usize, usize) {
    let target = *node.local().addr().ip_addrs().next().unwrap();
    let proxy = UdpSocket::bind("127.0.0.1:0").await.unwrap();
    let mut bytes = [0, 0];
    let forward = async {
        let mut buffer = vec![0; 65_536];
        let mut sender = None;
        loop {
            let Ok((length, source)) = proxy.recv_from(&mut buffer).await else { continue };
            bytes[usize::from(source == target)] += length;
            let sender = *sender.get_or_insert(source);
            if source == sender || !is_forged {
                proxy
                    .send_to(&buffer[..length], if source == sender { target } else { sender })
                    .await
                    .unwrap();
            }
        }
    };
    let request = async {
        let id = from.inspector().identify(proxy.local_addr().unwrap()).await.ok();
        // Retransmissions count too.
        sleep(Duration::from_millis(500)).await;
        id
    };
    let id = tokio::select! { id = request => id, never = forward => never };
    (id, bytes[0], bytes[1])
}

#[tokio::test]
async fn node_sends_its_id_only_to_its_network_and_in_fewer_bytes() {
    let name = unique_name();
    let nodes = strangers(&name, 2).await;
    let (id, request, response) = identify(&nodes[0], &nodes[1], false).await;
    assert_eq!(id, Some(nodes[1].local().id()));
    assert!(response <= request, "{response} for {request}");

    let hurried =
        || lone(&name).with_transport(TransportConfig::default().with_dial_timeout(secs(1)));
    let (id, request, response) =
        identify(&hurried().build().await.unwrap(), &nodes[1], true).await;
    assert!(id.is_none() && response < request / 5, "{response} for {request}");
    let other = hurried().secret("another").build().await.unwrap();
    std::assert_matches!(identify(&other, &nodes[1], false).await, (None, 1.., 0));
}
