//! The peer source that dials the configured bootstrap nodes.

mod liveness;
mod name;
mod redial;

use std::{future::pending, io, net::SocketAddr, time::Duration};

use futures::future::{BoxFuture, join_all, select_ok};
use iroh::EndpointAddr;
use tokio::{
    net::{ToSocketAddrs, lookup_host},
    time::{Instant, sleep_until, timeout},
};

use self::{liveness::until_lost, name::NameFollower, redial::RedialSchedule};
use super::{PeerConnector, PeerSource};
use crate::{
    discovery::{
        bootstrap::{Bootstrap, BootstrapHost},
        config::Config,
    },
    id::PeerId,
    system::random::Random,
    transport::DialError,
};

const JITTER: f64 = 0.5;
/// The timeout for resolving a host name. After it, the attempt fails and is retried.
const RESOLVE_TIMEOUT: Duration = Duration::from_secs(5);
/// The most addresses of one name that are tried at once.
const MAX_ADDRESSES: usize = 16;

/// The reason why a bootstrap node was not reached.
#[derive(Debug, thiserror::Error)]
enum ContactError {
    #[error("its name is not resolved: {0}")]
    Unresolved(#[from] io::Error),
    #[error("no node with this network's name and secret responds at {0}: {1}")]
    Unidentified(SocketAddr, io::Error),
    #[error(transparent)]
    Dial(#[from] DialError),
}

impl ContactError {
    /// Returns true if no node is there: its address is silent, or its name is gone with its container.
    fn is_absence(&self) -> bool {
        match self {
            Self::Unresolved(_) => true,
            Self::Unidentified(_, error) => error.kind() == io::ErrorKind::TimedOut,
            Self::Dial(_) => false,
        }
    }
}

/// Dials each bootstrap node until it responds, and again whenever it falls silent, because a
/// restarted node may know no peers.
pub(in crate::discovery) struct BootstrapSource {
    nodes: Vec<Bootstrap>,
    random: Random,
}

impl BootstrapSource {
    /// `None` if no nodes were named.
    pub(in crate::discovery) fn new(config: &Config, random: Random) -> Option<Self> {
        let addresses = config.bootstrap_peers.iter().cloned().map(Bootstrap::Address);
        let hosts = config.bootstrap_hosts.iter().cloned().map(Bootstrap::Host);
        let nodes: Vec<_> = addresses
            .chain(hosts)
            .chain(config.bootstrap_names.iter().cloned().map(Bootstrap::Name))
            .collect();
        (!nodes.is_empty()).then_some(Self { nodes, random })
    }

    /// Returns the names under which the source reports its nodes.
    pub(in crate::discovery) fn node_names(&self) -> impl Iterator<Item = String> {
        self.nodes.iter().map(name_of)
    }

    /// Runs the dial loop for one bootstrap node.
    async fn dial_loop(&self, node: &Bootstrap, reach: &PeerConnector) {
        let (address, host) = match node {
            Bootstrap::Address(address) => (address.clone(), None),
            Bootstrap::Host(host) => (host.id.into(), Some(host)),
            Bootstrap::Name(name) => {
                return NameFollower::new(name, reach, &self.random).run().await;
            }
        };
        let name = name_of(node);
        if address.id == reach.shared().me() {
            return reach.search.on_own_bootstrap(&name);
        }

        let mut schedule = RedialSchedule::new();
        let mut retries = reach.search.retries();
        loop {
            let begun = Instant::now();
            let interval = schedule.request_interval(reach.live_peer_count());
            let contacted = contact(address.clone(), host, interval, reach).await;
            match &contacted {
                Ok(addresses) => {
                    schedule.on_reached();
                    reach.search.set_bootstrap_reached(&name, true);
                    until_lost(address.id, addresses, reach).await;
                    schedule.on_lost();
                    reach.search.set_bootstrap_reached(&name, false);
                }
                Err(error) => log_failure(&name, error, schedule.on_failure(error)),
            }

            let delay = match (contacted, interval) {
                (Err(error), Some(interval)) if error.is_absence() => interval,
                _ => self.random.jittered(schedule.next_delay(reach.live_peer_count()), JITTER),
            };
            tokio::select! {
                biased;
                () = sleep_until(begun + delay) => {}
                Ok(()) = retries.changed() => {}
            }
        }
    }
}

impl PeerSource for BootstrapSource {
    fn name(&self) -> &'static str {
        "discovery.bootstrap"
    }

    fn run(self: Box<Self>, reach: PeerConnector) -> BoxFuture<'static, ()> {
        Box::pin(async move {
            join_all(self.nodes.iter().map(|node| self.dial_loop(node, &reach))).await;
        })
    }
}

fn name_of(node: &Bootstrap) -> String {
    match node {
        Bootstrap::Address(EndpointAddr { id, .. }) | Bootstrap::Host(BootstrapHost { id, .. }) => {
            id.fmt_short().to_string()
        }
        Bootstrap::Name(name) => name.clone(),
    }
}

fn log_failure(name: &str, error: &ContactError, warns: bool) {
    if warns {
        tracing::warn!(
            "the bootstrap node {name} is not reached: {error}; retrying; check its id, host name, \
             UDP port, firewall and network name"
        );
    } else {
        tracing::debug!(name, %error, "a bootstrap node was not reached");
    }
}

/// Connects to a node whose id is known, and returns the IP addresses that were dialled.
async fn contact(
    mut address: EndpointAddr,
    host: Option<&BootstrapHost>,
    request_interval: Option<Duration>,
    reach: &PeerConnector,
) -> Result<Vec<SocketAddr>, ContactError> {
    if let Some(BootstrapHost { host, port, .. }) = host {
        let found = resolve((host.as_str(), *port)).await?;
        address = found.into_iter().take(MAX_ADDRESSES).fold(address, EndpointAddr::with_ip_addr);
    }
    let addresses: Vec<_> = address.ip_addrs().copied().take(MAX_ADDRESSES).collect();

    reach.transport.watch(address.id);

    // A dial leaves seconds between its packets. The requests make the node wait for the next one.
    let requests = async {
        if let Some(interval) = request_interval {
            tokio::time::sleep(interval).await;
            request_id(&addresses, interval, reach).await;
        }
        pending().await
    };
    tokio::select! {
        biased;
        contacted = reach.contact(address) => drop(contacted?),
        () = requests => {}
    }
    Ok(addresses)
}

/// Returns the id of the first other node that responds at one of the addresses.
async fn request_id(
    addresses: &[SocketAddr],
    interval: Duration,
    reach: &PeerConnector,
) -> Option<PeerId> {
    if addresses.is_empty() {
        return None;
    }

    let requests = addresses.iter().map(|address| {
        Box::pin(async move {
            let id = reach.transport.identify(*address, Some(interval)).await.ok();
            id.filter(|id| *id != reach.shared().me()).ok_or(())
        })
    });
    select_ok(requests).await.ok().map(|(id, _others)| id)
}

async fn resolve(host: impl ToSocketAddrs) -> io::Result<Vec<SocketAddr>> {
    Ok(timeout(RESOLVE_TIMEOUT, lookup_host(host)).await??.collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_numeric_host_is_resolved_without_any_name_service() {
        assert_eq!(resolve(("127.0.0.1", 7)).await.unwrap(), ["127.0.0.1:7".parse().unwrap()]);
    }
}
