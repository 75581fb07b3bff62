//! Round-trip times: as measured on the connections in use, and by pings to those peers that
//! something on this node could use.

use std::{collections::HashSet, mem::DropGuard, sync::Arc, time::Duration};

use futures::{StreamExt, stream};
use iroh::EndpointAddr;
use tokio::sync::watch;

use super::{
    config::Config,
    reach::PeerConnector,
    request::{DiscoveryRequest, send_request},
};
use crate::{id::PeerId, system::random::Random};

/// The fraction by which probe intervals vary at random.
const JITTER: f64 = 0.5;
/// The most peers probed at once. The others wait.
const PROBES: usize = 16;
/// The relative change at which an estimate is reported again, since predicates may depend on it.
const CHANGE: f64 = 0.1;

/// A smoothed round-trip time, by RFC 6298: each sample counts an eighth.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Estimate {
    smoothed: Duration,
    reported: Duration,
}

impl Estimate {
    pub(super) fn of(sample: Duration) -> Self {
        Self { smoothed: sample, reported: sample }
    }

    /// Adds a sample. Returns true if the estimate changed noticeably since it was last reported.
    pub(super) fn take(&mut self, sample: Duration) -> bool {
        self.smoothed = self.smoothed * 7 / 8 + sample / 8;
        let change = self.smoothed.abs_diff(self.reported).as_secs_f64();
        let is_noticeable = change > self.reported.as_secs_f64() * CHANGE;
        if is_noticeable {
            self.reported = self.smoothed;
        }
        is_noticeable
    }

    pub(super) fn smoothed(&self) -> Duration {
        self.smoothed
    }

    pub(super) fn reported(&self) -> Duration {
        self.reported
    }
}

/// The peers that are being probed.
#[derive(Clone, Debug, Default)]
pub(super) struct Probes(Arc<watch::Sender<HashSet<PeerId>>>);

impl Probes {
    /// Measures the time to a peer: that of the link that is up, or else by a ping. One at a time
    /// for each peer; others wait for it. Cancel safe.
    pub(super) async fn probe(&self, reach: &PeerConnector, to: EndpointAddr) {
        let peer = to.id;
        if !self.0.send_if_modified(|probed| probed.insert(peer)) {
            // This cannot fail, because `self` holds the sender.
            let _ = self.0.subscribe().wait_for(|probed| !probed.contains(&peer)).await;
            return;
        }

        let _probing = DropGuard::new(peer, |peer| {
            self.0.send_if_modified(|probed| probed.remove(&peer));
        });
        if let Some(sample) = measure(reach, to).await {
            reach.shared().sample_rtt(&peer, sample);
        }
    }
}

async fn measure(reach: &PeerConnector, to: EndpointAddr) -> Option<Duration> {
    if let Some(rtt) = reach.transport.link(&to.id).and_then(|link| link.rtt()) {
        return Some(rtt);
    }

    let peer = to.id;
    let link = match reach.connect(to).await {
        Ok(link) => link,
        Err(error) => {
            tracing::debug!(peer = %peer.fmt_short(), %error, "a peer could not be probed");
            return None;
        }
    };

    match send_request(reach.shared(), &link, &DiscoveryRequest::Ping).await {
        Ok((_, took)) => Some(took),
        Err(error) => {
            tracing::debug!(peer = %peer.fmt_short(), %error, "a ping was not answered");
            link.rtt()
        }
    }
}

/// Periodically probes all peers that this node could use.
pub(super) async fn run(reach: PeerConnector, probes: Probes, config: Arc<Config>, random: Random) {
    loop {
        tokio::time::sleep(random.jittered(config.rtt_probe_interval, JITTER)).await;
        let peers = reach.shared().indexes().used_peers();
        let probes = peers.into_iter().map(|to| probes.probe(&reach, to));
        stream::iter(probes).buffer_unordered(PROBES).for_each(async |_| {}).await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MS: Duration = Duration::from_millis(1);

    #[test]
    fn each_sample_counts_an_eighth() {
        let mut estimate = Estimate::of(80 * MS);
        estimate.take(160 * MS);
        assert_eq!(estimate.smoothed(), 90 * MS);
        estimate.take(10 * MS);
        assert_eq!(estimate.smoothed(), 80 * MS);
    }

    #[test]
    fn only_a_noticeable_change_is_reported() {
        let mut estimate = Estimate::of(100 * MS);
        assert!(!estimate.take(150 * MS));
        assert!(estimate.take(150 * MS), "now it is 11 % more");
        assert!(!estimate.take(150 * MS));
        assert!((0..100).any(|_| estimate.take(10 * MS)));
        for _ in 0..100 {
            estimate.take(10 * MS);
        }
        assert!(estimate.smoothed() < 11 * MS);
    }
}
