//! Notices that a bootstrap node has stopped.

use std::{future::pending, net::SocketAddr, time::Duration};

use tokio::time::sleep;

use super::{PeerConnector, redial::DELAY_MAX, request_id};
use crate::{
    id::PeerId,
    transport::{CloseReason, Link},
};

/// The interval at which a connection's traffic is sampled, beyond its round trip. It is longer than
/// that of a watched peer's keep-alives, and of a group's heartbeats.
const SAMPLE_INTERVAL: Duration = Duration::from_millis(300);
/// The number of samples in a row with traffic after which one without is suspicious.
const STEADY_SAMPLES: u32 = 3;

/// Waits until a node that was reached at these addresses has stopped or is cut off.
pub(super) async fn until_lost(id: PeerId, addresses: &[SocketAddr], reach: &PeerConnector) {
    let mut catalog = reach.shared().catalog_watch();
    while reach.is_alive(&id) {
        let link = tokio::select! {
            biased;
            link = reach.transport.link_up(&id) => link,
            _ = catalog.wait_for(|catalog| catalog.get(&id).is_none()) => return,
            () = sleep(DELAY_MAX) => continue,
        };

        let reason = tokio::select! {
            biased;
            reason = link.closed() => reason,
            () = until_replaced(&link, addresses, reach) => return,
        };
        tracing::debug!(peer = %id.fmt_short(), %reason, "the link to a bootstrap node ended");
        if !matches!(reason, CloseReason::Idle | CloseReason::Duplicate) {
            return;
        }
    }
}

/// Waits until another node responds at a connected peer's addresses. A killed process is often back
/// long before its connection times out. If it has kept its id, the request makes it wait for that.
async fn until_replaced(link: &Link, addresses: &[SocketAddr], reach: &PeerConnector) {
    // A new link has no samples yet, and its peer may be killed at once.
    let mut steady_samples = STEADY_SAMPLES;
    loop {
        until_traffic_stops(link, std::mem::take(&mut steady_samples)).await;
        if request_id(addresses, SAMPLE_INTERVAL, reach).await.is_some_and(|id| id != link.peer()) {
            return;
        }
    }
}

async fn until_traffic_stops(link: &Link, mut steady_samples: u32) {
    while let Some(before) = link.received_datagrams() {
        sleep(SAMPLE_INTERVAL + link.rtt().unwrap_or_default()).await;

        if link.received_datagrams() != Some(before) {
            steady_samples = STEADY_SAMPLES.min(steady_samples + 1);
        } else if std::mem::take(&mut steady_samples) == STEADY_SAMPLES {
            return;
        }
    }
    pending().await
}
