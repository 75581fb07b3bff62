//! Nodes on the same LAN, found by multicast DNS: no server, no internet.

mod message;
mod schedule;
mod sockets;

use std::{collections::BTreeSet, io, net::IpAddr, time::Duration};

use futures::future::BoxFuture;
use iroh::EndpointAddr;
use rand::{RngExt, rngs::StdRng};
use tokio::{
    sync::watch,
    time::{Instant, sleep, sleep_until},
};

#[cfg(any(test, feature = "fuzzing"))]
pub(in crate::discovery) use self::message::fuzzing;
use self::{
    message::{MdnsMessage, MdnsService},
    schedule::MdnsSchedule,
    sockets::Sockets,
};
use super::{PeerConnector, PeerSource};
use crate::{discovery::derived::mdns_label, system::random::Random};

const NAME: &str = "discovery.mdns";
/// The interval between retries on interfaces where multicast was unavailable.
const RETRY: Duration = Duration::from_secs(15);

/// Sends a query without questions from these addresses, and waits until it comes back.
#[cfg(feature = "cli")]
pub(crate) async fn probe_multicast(lan: &BTreeSet<IpAddr>) -> io::Result<()> {
    let [high, low] = Random::from_system().bytes();
    let query = [high, low, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0];
    let sockets = Sockets::open()?;
    sockets.join(lan);
    sockets.send(&query, lan).await;
    let mut packet = vec![0; 9000];
    while sockets.receive(&mut packet).await? != query.len() || !packet.starts_with(&query) {}
    Ok(())
}

/// Advertises this node on the LAN and finds peers there.
///
/// A node that listens on loopback only sends nothing.
pub(in crate::discovery) struct MdnsSource(StdRng);

impl MdnsSource {
    pub(in crate::discovery) fn new(random: &Random) -> Self {
        Self(random.fork())
    }
}

impl PeerSource for MdnsSource {
    fn name(&self) -> &'static str {
        NAME
    }

    fn run(self: Box<Self>, reach: PeerConnector) -> BoxFuture<'static, ()> {
        Box::pin(async move {
            let service = MdnsService::new(&mdns_label(reach.shared().network_id()));
            let mut rng = self.0;
            let mut addresses = reach.transport.addr();

            while let Some(lan) = next_lan(&mut addresses).await {
                let served = match Sockets::open() {
                    Ok(sockets) => {
                        let service = &service;
                        let reach = &reach;
                        let rng = &mut rng;
                        MdnsResponder { service, reach, sockets, lan, rng }
                            .run(&mut addresses)
                            .await
                    }
                    Err(error) => Err(error),
                };
                if let Err(error) = served {
                    tracing::debug!(%error, "nodes on the LAN are not found by multicast");
                    sleep(RETRY).await;
                }
            }
        })
    }
}

/// Runs multicast DNS for one set of LAN addresses.
struct MdnsResponder<'a> {
    service: &'a MdnsService,
    reach: &'a PeerConnector,
    sockets: Sockets,
    lan: BTreeSet<IpAddr>,
    rng: &'a mut StdRng,
}

impl MdnsResponder<'_> {
    /// Sends queries and responses until the node's LAN addresses change.
    async fn run(mut self, addresses: &mut watch::Receiver<EndpointAddr>) -> io::Result<()> {
        self.sockets.join(&self.lan);
        let mut schedule = MdnsSchedule::new(Instant::now(), self.delay());
        let mut rescan = Instant::now() + RETRY;
        let mut buffer = vec![0; message::MAX_BYTES];

        loop {
            tokio::select! {
                received = self.sockets.receive(&mut buffer) => {
                    let length = received?;
                    if self.on_packet(&buffer[..length]).await == Some(MdnsMessage::Question) {
                        schedule.on_query(Instant::now(), self.delay());
                    }
                }
                changed = addresses.changed() => {
                    if changed.is_err() || on_lan(&addresses.borrow()) != self.lan {
                        return Ok(());
                    }
                    schedule.announce(Instant::now());
                }
                () = sleep_until(schedule.next()) => {
                    let due = schedule.take_due(Instant::now());
                    if due.question {
                        self.sockets.send(self.service.question(), &self.lan).await;
                    }
                    if due.answer {
                        let answer = self.service.response(&addresses.borrow());
                        self.sockets.send(&answer, &self.lan).await;
                    }
                }
                () = sleep_until(rescan) => {
                    rescan = Instant::now() + RETRY;
                    // An interface may have come up, or come back, with the address that it had.
                    if self.sockets.join(&self.lan) {
                        schedule = MdnsSchedule::new(Instant::now(), self.delay());
                    }
                }
            }
        }
    }

    /// Returns a random delay, so that nodes do not all respond to a packet at once.
    fn delay(&mut self) -> Duration {
        Duration::from_millis(self.rng.random_range(20..=120))
    }

    /// Decodes a packet and reports the peers in it to the worker.
    async fn on_packet(&self, packet: &[u8]) -> Option<MdnsMessage> {
        let mut message = self.service.read(packet)?;
        if let MdnsMessage::Answer(nodes) = &mut message {
            let me = self.reach.shared().me();
            for node in nodes.drain(..).filter(|node| node.id != me) {
                self.reach.found(NAME, node).await;
            }
        }
        Some(message)
    }
}

/// Waits until the node has LAN addresses and returns them. `None` if the transport is gone.
async fn next_lan(addresses: &mut watch::Receiver<EndpointAddr>) -> Option<BTreeSet<IpAddr>> {
    let address = addresses.wait_for(|address| !on_lan(address).is_empty()).await;
    address.ok().map(|address| on_lan(&address))
}

/// The addresses at which others on the LAN could reach the node.
fn on_lan(address: &EndpointAddr) -> BTreeSet<IpAddr> {
    address.ip_addrs().map(|address| address.ip()).filter(|ip| !ip.is_loopback()).collect()
}

#[cfg(test)]
mod tests {
    use iroh::SecretKey;

    use super::*;

    #[test]
    fn loopback_node_advertises_no_address() {
        let node = |address: &str| {
            let id = SecretKey::from_bytes(&[1; 32]).public();
            EndpointAddr::new(id).with_ip_addr(address.parse().unwrap())
        };
        assert!(on_lan(&node("127.0.0.1:1")).is_empty());
        assert!(on_lan(&node("[::1]:1")).is_empty());
        assert_eq!(on_lan(&node("192.0.2.1:1")).len(), 1);
        let both = node("127.0.0.1:1").with_ip_addr("192.0.2.1:1".parse().unwrap());
        assert_eq!(on_lan(&both), BTreeSet::from(["192.0.2.1".parse().unwrap()]));
    }
}
