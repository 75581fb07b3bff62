//! The peer source that dials the configured bootstrap nodes.

use std::{io, time::Duration};

use futures::future::{BoxFuture, join_all};
use iroh::EndpointAddr;
use tokio::{
    net::lookup_host,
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
/// The most addresses taken from one name. Further ones are ignored.
const MAX_ADDRESSES: usize = 16;
/// The number of consecutive failures after which one warning is logged. They take 10 s to 30 s.
const WARN_AFTER: u32 = 5;

/// The reason why a bootstrap node was not reached.
#[derive(Debug, thiserror::Error)]
enum ContactError {
    #[error("its name is not resolved: {0}")]
    Unresolved(#[from] io::Error),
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
        let nodes: Vec<_> = addresses.chain(hosts).collect();
        (!nodes.is_empty()).then_some(Self { nodes, random })
    }

    /// Runs the dial loop for one bootstrap node.
    async fn dial_loop(&self, node: &Bootstrap, reach: &PeerConnector) {
        let id = id_of(node);
        if id == reach.shared().me() {
            return;
        }
        let mut delays = delays();
        let mut failures = Failures::default();
        loop {
            match contact(node, reach).await {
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

    /// Waits until the node is disconnected and its heartbeat is overdue.
    async fn wait_for_silence(&self, id: &PeerId, reach: &PeerConnector) {
        loop {
            sleep(self.random.jittered(DELAY_MAX, JITTER)).await;
            // Heartbeats are infrequent in a large network.
            let missed_at = reach.shared().read(|state| state.missed_at(id));
            let is_linked = reach.transport.link(id).is_some();
            if !is_linked && missed_at.is_none_or(|at| at < reach.shared().now()) {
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

fn id_of(node: &Bootstrap) -> PeerId {
    match node {
        Bootstrap::Address(address) => address.id,
        Bootstrap::Host(host) => host.id,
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

async fn contact(node: &Bootstrap, reach: &PeerConnector) -> Result<Link, ContactError> {
    let address = match node {
        Bootstrap::Address(address) => address.clone(),
        Bootstrap::Host(host) => resolve(host).await?,
    };
    Ok(reach.contact(address).await?)
}

/// Asks for the addresses of a host, anew each time.
async fn resolve(host: &BootstrapHost) -> io::Result<EndpointAddr> {
    let addresses = timeout(RESOLVE_TIMEOUT, lookup_host((host.host.as_str(), host.port)))
        .await
        .map_err(|_| io::Error::from(io::ErrorKind::TimedOut))??;
    let mut to = EndpointAddr::new(host.id);
    for address in addresses.take(MAX_ADDRESSES) {
        to = to.with_ip_addr(address);
    }
    Ok(to)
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
        let id = iroh::SecretKey::from_bytes(&[1; 32]).public();
        let host = BootstrapHost { id, host: "127.0.0.1".into(), port: 7 };
        let address = resolve(&host).await.unwrap();
        assert_eq!(address, EndpointAddr::new(id).with_ip_addr("127.0.0.1:7".parse().unwrap()));
    }
}
