//! The peer source that dials the configured bootstrap nodes.

use std::{collections::BTreeMap, io, net::SocketAddr, time::Duration};

use futures::future::{BoxFuture, join_all};
use iroh::EndpointAddr;
use rand::seq::SliceRandom;
use tokio::{
    net::{ToSocketAddrs, lookup_host},
    time::{sleep, timeout},
};

use super::{PeerConnector, PeerSource};
use crate::{
    discovery::{
        bootstrap::{Bootstrap, BootstrapHost},
        config::Config,
    },
    id::PeerId,
    system::random::Random,
    transport::{CloseReason, DialError, Link},
    util::backoff::Backoff,
};

const DELAY_MIN: Duration = Duration::from_millis(250);
/// The longest delay between dials of a bootstrap node, before jitter.
const DELAY_MAX: Duration = Duration::from_secs(30);
/// The shortest time that a restart takes.
const RESTART: Duration = Duration::from_secs(2);
const JITTER: f64 = 0.5;
/// The timeout for resolving a host name. After it, the attempt fails and is retried.
const RESOLVE_TIMEOUT: Duration = Duration::from_secs(5);
/// The most addresses of one name that are tried at once.
const MAX_ADDRESSES: usize = 16;
/// The number of consecutive failures after which one warning is logged. They take 10 s to 30 s.
const WARN_AFTER: u32 = 5;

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
    /// Returns true if the next attempt will fail, too.
    fn is_lasting(&self) -> bool {
        matches!(self, Self::Dial(DialError::Refused(CloseReason::DifferentNetwork)))
    }
}

/// Dials each bootstrap node until it responds, and again whenever it falls silent, because a
/// restarted node knows no peers.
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

    /// Runs the dial loop for one bootstrap node.
    async fn dial_loop(&self, node: &Bootstrap, reach: &PeerConnector) {
        let (address, host) = match node {
            Bootstrap::Address(address) => (address.clone(), None),
            Bootstrap::Host(host) => (host.id.into(), Some(host)),
            Bootstrap::Name(name) => return self.follow_name(name, reach).await,
        };
        let id = address.id;
        if id == reach.shared().me() {
            return;
        }
        let mut delays = delays();
        let mut failures = Failures::default();
        loop {
            match contact(address.clone(), host, reach).await {
                Ok(link) => {
                    delays = self::delays();
                    failures = Failures::default();
                    let reason = link.closed().await;
                    tracing::debug!(peer = %id.fmt_short(), %reason, "the link to a bootstrap node ended");
                    match reason {
                        CloseReason::Idle => self.wait_for_silence(&id, reach).await,
                        // It needs a moment to come back.
                        CloseReason::GracefulShutdown => sleep(RESTART).await,
                        _ => {}
                    }
                }
                Err(error) if failures.should_warn(&error) => {
                    let peer = id.fmt_short();
                    tracing::warn!("the bootstrap node {peer} is not reached: {error}; retrying");
                }
                Err(error) => {
                    tracing::debug!(peer = %id.fmt_short(), %error, "a bootstrap node was not reached");
                }
            }
            // The iterator has no end.
            let delay = delays.next().unwrap_or(DELAY_MAX);
            sleep(self.random.jittered(delay, JITTER)).await;
        }
    }

    /// Keeps contacting the nodes at a name that this one has no sign of life from, so that halves meet.
    async fn follow_name(&self, name: &str, reach: &PeerConnector) {
        let mut ids = BTreeMap::<SocketAddr, PeerId>::new();
        let mut failures = Failures::default();
        for delay in delays() {
            match self.contact_name(name, &mut ids, reach).await {
                Ok(()) => failures = Failures::default(),
                Err(error) if failures.should_warn(&error) => {
                    tracing::warn!("the bootstrap node {name} is not reached: {error}; retrying");
                }
                Err(error) => tracing::debug!(name, %error, "a bootstrap node was not reached"),
            }
            sleep(self.random.jittered(delay, JITTER)).await;
        }
    }

    /// `ids` holds the nodes that earlier calls have found. An error counts only if no other node is there.
    async fn contact_name(
        &self,
        name: &str,
        ids: &mut BTreeMap<SocketAddr, PeerId>,
        reach: &PeerConnector,
    ) -> Result<(), ContactError> {
        let me = reach.shared().me();
        let mut addresses = resolve(name).await?;
        ids.retain(|address, id| addresses.contains(address) && (*id == me || is_alive(id, reach)));
        addresses.retain(|address| !ids.contains_key(address));
        addresses.shuffle(&mut self.random.fork());
        let contacts = addresses.into_iter().take(MAX_ADDRESSES).map(|address| async move {
            let id = reach
                .transport
                .identify(address)
                .await
                .map_err(|error| ContactError::Unidentified(address, error))?;
            if id != me && (!is_alive(&id, reach) || reach.transport.links().is_empty()) {
                reach.contact(EndpointAddr::new(id).with_ip_addr(address)).await?;
            }
            Ok((address, id))
        });
        let outcomes: Vec<Result<_, ContactError>> = join_all(contacts).await;
        ids.extend(outcomes.iter().flatten().copied());
        let error = outcomes.into_iter().find_map(Result::err);
        error.filter(|_| ids.values().all(|id| *id == me)).map_or(Ok(()), Err)
    }

    /// Waits until the node is disconnected and its heartbeat is overdue.
    async fn wait_for_silence(&self, id: &PeerId, reach: &PeerConnector) {
        loop {
            sleep(self.random.jittered(DELAY_MAX, JITTER)).await;
            if !is_alive(id, reach) {
                return;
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

fn delays() -> Backoff {
    Backoff::new(DELAY_MIN, DELAY_MAX)
}

/// The attempts that have failed since the node was reached last.
#[derive(Debug, Default)]
struct Failures {
    count: u32,
    are_known: bool,
}

impl Failures {
    /// Counts a failure. Returns true if a warning is due, which happens once.
    fn should_warn(&mut self, error: &ContactError) -> bool {
        self.count += 1;
        let should_warn = !self.are_known && (error.is_lasting() || self.count >= WARN_AFTER);
        self.are_known |= should_warn;
        should_warn
    }
}

/// Returns true if a peer is connected, or its heartbeat is not overdue. Those are rare in a large network.
fn is_alive(id: &PeerId, reach: &PeerConnector) -> bool {
    let missed_at = reach.shared().read(|state| state.missed_at(id));
    reach.transport.link(id).is_some() || missed_at.is_some_and(|at| at >= reach.shared().now())
}

async fn contact(
    mut address: EndpointAddr,
    host: Option<&BootstrapHost>,
    reach: &PeerConnector,
) -> Result<Link, ContactError> {
    if let Some(BootstrapHost { host, port, .. }) = host {
        let found = resolve((host.as_str(), *port)).await?;
        address = found.into_iter().take(MAX_ADDRESSES).fold(address, EndpointAddr::with_ip_addr);
    }
    Ok(reach.contact(address).await?)
}

async fn resolve(host: impl ToSocketAddrs) -> io::Result<Vec<SocketAddr>> {
    Ok(timeout(RESOLVE_TIMEOUT, lookup_host(host)).await??.collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn delays_grow_to_half_a_minute_and_never_end() {
        let delays: Vec<_> = delays().take(50).collect();
        assert_eq!(delays[0], DELAY_MIN);
        assert_eq!(delays[1], DELAY_MIN * 2);
        assert_eq!(delays[49], DELAY_MAX);
        assert_eq!(delays.len(), 50);
    }

    #[test]
    fn unreachable_node_is_logged_once() {
        let (late, other) =
            (DialError::TimedOut, DialError::Refused(CloseReason::DifferentNetwork));
        let warnings = |errors: Vec<DialError>| {
            let mut failures = Failures::default();
            let warnings = errors.into_iter().map(|error| failures.should_warn(&error.into()));
            warnings.collect::<Vec<_>>()
        };
        let several = warnings(vec![late; 8]);
        assert_eq!(several, [false, false, false, false, true, false, false, false]);
        assert_eq!(warnings(vec![other.clone(), other]), [true, false]);
    }

    #[tokio::test]
    async fn a_numeric_host_is_resolved_without_any_name_service() {
        assert_eq!(resolve(("127.0.0.1", 7)).await.unwrap(), ["127.0.0.1:7".parse().unwrap()]);
    }
}
