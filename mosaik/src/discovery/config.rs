//! The configuration of discovery.

use std::{path::PathBuf, time::Duration};

use iroh::EndpointAddr;
use serde::{Deserialize, Serialize};

use super::{
    bootstrap::{Bootstrap, BootstrapHost, split_host},
    label::{self, Label},
};
use crate::{
    discovery::credential::Ticket,
    id::{PeerId, Tag},
    util::{
        config::{config_error, validate},
        many::IntoIterOrSingle,
    },
};

/// The longest configurable duration: a year. A longer one fails validation.
const SPAN_MAX: Duration = Duration::from_secs(365 * 24 * 60 * 60);
/// The largest event backlog, which is allocated up front. A larger one fails validation.
const BACKLOG_MAX: usize = 1 << 20;

/// The timing, peer sources and initial record of discovery. Built with [`Config::builder`].
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Config {
    /// The number of events that a listener may fall behind before it loses the oldest. Default
    /// 100.
    pub events_backlog: usize,
    /// Bootstrap nodes at fixed addresses. Default none.
    pub bootstrap_peers: Vec<EndpointAddr>,
    /// Bootstrap nodes whose host names are resolved at every attempt. Default none.
    pub bootstrap_hosts: Vec<BootstrapHost>,
    /// Names, each as `host:port`, all of whose addresses are bootstrap nodes. Default none.
    #[serde(default)]
    pub bootstrap_names: Vec<String>,
    /// The tags that this node starts with. Default none.
    pub tags: Vec<Tag>,
    /// The labels that this node starts with. If a name repeats, the last wins. Default none.
    #[serde(default)]
    pub labels: Vec<Label>,
    /// The tickets that this node starts with. Default none.
    pub tickets: Vec<Ticket>,
    /// The silence after which a peer is dropped, with a `PeerDeparted` event. Default 5 minutes.
    pub purge_after: Duration,
    /// The most that a peer's clock may be ahead of this node's. Records dated later are refused
    /// and counted. Default 50 s.
    pub max_time_drift: Duration,
    /// The interval between this node's heartbeats. Default 45 s.
    pub announce_interval: Duration,
    /// The fraction of `announce_interval` by which each interval varies at random, from 0 to 1.
    /// Default 0.5.
    pub announce_jitter: f32,
    /// The time that a departing node waits for peers to acknowledge its departure. For a distant
    /// connected peer it extends to eight round trips, and a second more with TCP lanes, at most 5 s.
    /// Default 500 ms.
    pub graceful_departure_window: Duration,
    /// Enables discovery of this user's nodes on this machine through a directory. Default true.
    pub local: bool,
    /// The directory for local discovery. Other users must not be able to read it. Default: both
    /// `mosaik` in the user's runtime directory and `mosaik-<uid>` in the temporary one, where
    /// usable. On Windows it is `mosaik` in the user's temporary directory.
    pub local_directory: Option<PathBuf>,
    /// Enables discovery on the LAN by multicast DNS. Default true. A node sends nothing if it
    /// listens on loopback only or lacks the feature `mdns`.
    ///
    /// It uses all IPv4 interfaces, but only the system's preferred IPv6 interface.
    pub mdns: bool,
    /// Disables the DHT, through which nodes find each other anywhere on the internet. Default
    /// false. A node also skips the DHT if it is
    /// [offline](crate::network::NetworkBuilder::offline), listens on loopback only, or lacks the
    /// feature `dht`.
    #[serde(default)]
    pub no_dht_bootstrap: bool,
    /// Nodes of a DHT of your own, as `host:port`. Default none: the public Mainline DHT is used.
    #[serde(default)]
    pub dht_nodes: Vec<String>,
    /// The interval between round-trip time probes of the peers that this node could use. Each
    /// interval varies by up to half. Default 30 s.
    pub rtt_probe_interval: Duration,
    /// The round-trip time above which a peer is left out of [`Catalog::peers`] and not consumed
    /// from. Default none.
    ///
    /// [`Catalog::peers`]: super::Catalog::peers
    pub max_rtt: Option<Duration>,
    /// True if the node stays on its machine, because its network is unguarded.
    #[serde(skip)]
    pub(crate) is_confined: bool,
}

impl Default for Config {
    fn default() -> Self {
        Self {
            events_backlog: 100,
            bootstrap_peers: Vec::new(),
            bootstrap_hosts: Vec::new(),
            bootstrap_names: Vec::new(),
            tags: Vec::new(),
            labels: Vec::new(),
            tickets: Vec::new(),
            purge_after: Duration::from_secs(300),
            max_time_drift: Duration::from_secs(50),
            announce_interval: Duration::from_secs(45),
            announce_jitter: 0.5,
            graceful_departure_window: Duration::from_millis(500),
            local: true,
            local_directory: None,
            mdns: true,
            no_dht_bootstrap: false,
            dht_nodes: Vec::new(),
            rtt_probe_interval: Duration::from_secs(30),
            max_rtt: None,
            is_confined: false,
        }
    }
}

impl Config {
    /// Starts from the defaults.
    pub fn builder() -> ConfigBuilder {
        ConfigBuilder::default()
    }

    /// Returns the ids of all bootstrap nodes.
    pub fn bootstrap_peers_ids(&self) -> Vec<PeerId> {
        let addresses = self.bootstrap_peers.iter().map(|address| address.id);
        addresses.chain(self.bootstrap_hosts.iter().map(|host| host.id)).collect()
    }
}

/// Changes the defaults of a [`Config`].
///
/// ```
/// use std::time::Duration;
/// use mosaik::discovery::Config;
///
/// let config = Config::builder()
///     .with_tags(["sensor", "roof"])
///     .with_purge_after(Duration::from_secs(120))
///     .build()
///     .unwrap();
/// assert_eq!(config.tags.len(), 2);
/// ```
#[derive(Clone, Debug, Default)]
#[must_use]
pub struct ConfigBuilder(Config);

config_error!(ConfigBuilderError);

impl ConfigBuilder {
    /// Sets [`Config::graceful_departure_window`].
    pub fn with_graceful_departure_window(mut self, window: Duration) -> Self {
        self.0.graceful_departure_window = window;
        self
    }

    /// Sets how many events a slow listener may fall behind.
    pub fn with_events_backlog(mut self, events: usize) -> Self {
        self.0.events_backlog = events;
        self
    }

    /// Adds bootstrap nodes: addresses, ids, [`NodeTicket`](super::NodeTicket)s or [`Bootstrap`]s
    /// parsed from text.
    pub fn with_bootstrap<V>(mut self, nodes: impl IntoIterOrSingle<Bootstrap, V>) -> Self {
        for node in nodes.into_many() {
            match node {
                Bootstrap::Address(address) => self.0.bootstrap_peers.push(address),
                Bootstrap::Host(host) => self.0.bootstrap_hosts.push(host),
                Bootstrap::Name(name) => self.0.bootstrap_names.push(name),
            }
        }
        self
    }

    /// Adds tags that this node starts with.
    pub fn with_tags<V>(mut self, tags: impl IntoIterOrSingle<Tag, V>) -> Self {
        self.0.tags.extend(tags.into_many());
        self
    }

    /// Adds labels that this node starts with: pairs such as `("zone", "eu")`.
    pub fn with_labels<V>(mut self, labels: impl IntoIterOrSingle<Label, V>) -> Self {
        self.0.labels.extend(labels.into_many());
        self
    }

    /// Names the site, rack or machine with which this node fails, as the label `failure-domain`. Groups
    /// [spread their votes](crate::guide::operating#spreading-voters-over-sites) over the domains.
    pub fn with_failure_domain(self, domain: impl Into<String>) -> Self {
        self.with_labels(Label::from((label::FAILURE_DOMAIN, domain)))
    }

    /// Adds tickets that this node starts with. Where other nodes
    /// [require](crate::network::NetworkBuilder::require_ticket) one of everybody, it has to be
    /// there from the start.
    pub fn with_tickets<V>(mut self, tickets: impl IntoIterOrSingle<Ticket, V>) -> Self {
        self.0.tickets.extend(tickets.into_many());
        self
    }

    /// Sets after how long a silence a peer is dropped.
    pub fn with_purge_after(mut self, silence: Duration) -> Self {
        self.0.purge_after = silence;
        self
    }

    /// Sets how far a peer's clock may be ahead of ours.
    pub fn with_max_time_drift(mut self, drift: Duration) -> Self {
        self.0.max_time_drift = drift;
        self
    }

    /// Sets the interval between this node's heartbeats.
    pub fn with_announce_interval(mut self, interval: Duration) -> Self {
        self.0.announce_interval = interval;
        self
    }

    /// Sets the part of the interval by which it varies at random: each is uniform in
    /// `interval * (1 - jitter ..= 1 + jitter)`.
    pub fn with_announce_jitter(mut self, jitter: f32) -> Self {
        self.0.announce_jitter = jitter;
        self
    }

    /// Sets whether nodes of this user on this machine find each other.
    pub fn with_local(mut self, local: bool) -> Self {
        self.0.local = local;
        self
    }

    /// Sets the directory through which nodes of this user find each other. It is created if it
    /// does not exist, and not used unless it belongs to this user alone.
    pub fn with_local_directory(mut self, directory: impl Into<PathBuf>) -> Self {
        self.0.local_directory = Some(directory.into());
        self
    }

    /// Sets whether nodes on the same LAN find each other by multicast DNS.
    pub fn with_mdns(mut self, mdns: bool) -> Self {
        self.0.mdns = mdns;
        self
    }

    /// Sets whether nodes find each other through the DHT.
    pub fn with_dht(mut self, dht: bool) -> Self {
        self.0.no_dht_bootstrap = !dht;
        self
    }

    /// Adds nodes of a DHT of your own, each as `host:port`: it is used instead of the public one.
    /// A node without an IPv4 address is skipped with a warning.
    pub fn with_dht_nodes<T: Into<String>>(mut self, nodes: impl IntoIterator<Item = T>) -> Self {
        self.0.dht_nodes.extend(nodes.into_iter().map(Into::into));
        self
    }

    /// Sets how often round-trip times are measured.
    pub fn with_rtt_probe_interval(mut self, interval: Duration) -> Self {
        self.0.rtt_probe_interval = interval;
        self
    }

    /// Sets the round-trip time above which peers are not used.
    pub fn with_max_rtt(mut self, rtt: Duration) -> Self {
        self.0.max_rtt = Some(rtt);
        self
    }

    /// Checks the configuration.
    ///
    /// # Errors
    /// [`ConfigBuilderError::ValidationError`] if a value is outside its range.
    pub fn build(self) -> Result<Config, ConfigBuilderError> {
        let config = self.0;
        let labels = config.labels.iter().cloned().map(Label::into_parts).collect();
        label::check(&labels)
            .map_err(|error| ConfigBuilderError::ValidationError(error.to_string()))?;

        let longest = config.announce_interval.as_secs_f64();
        let longest = longest * (1.0 + f64::from(config.announce_jitter));
        let checks = [
            (config.events_backlog > 0, "events_backlog must be at least 1"),
            (config.events_backlog <= BACKLOG_MAX, "events_backlog must be at most 1,048,576"),
            (config.purge_after <= SPAN_MAX, "purge_after must be at most 365 days"),
            (config.max_time_drift <= SPAN_MAX, "max_time_drift must be at most 365 days"),
            (
                config.graceful_departure_window <= SPAN_MAX,
                "graceful_departure_window must be at most 365 days",
            ),
            (
                !config.rtt_probe_interval.is_zero() && config.rtt_probe_interval <= SPAN_MAX,
                "rtt_probe_interval must be longer than zero and at most 365 days",
            ),
            (config.max_rtt != Some(Duration::ZERO), "max_rtt must be longer than zero"),
            (
                config.dht_nodes.iter().all(|node| split_host(node).is_some()),
                "dht_nodes must each be a host with a port, such as `node.example.org:6881`",
            ),
            (!config.purge_after.is_zero(), "purge_after must be longer than zero"),
            (!config.announce_interval.is_zero(), "announce_interval must be longer than zero"),
            (
                (0.0..=1.0).contains(&config.announce_jitter),
                "announce_jitter must be between 0 and 1",
            ),
            (
                longest < config.purge_after.as_secs_f64(),
                "announce_interval with announce_jitter must be shorter than purge_after: peers \
                 would drop this node between its signs of life",
            ),
        ];
        validate(&checks).map_err(ConfigBuilderError::ValidationError)?;

        Ok(config)
    }
}

#[cfg(test)]
mod tests {
    use iroh::SecretKey;

    use super::*;

    #[test]
    fn the_defaults_are_valid_and_serialise() {
        let config = Config::builder().build().unwrap();
        assert_eq!(config, Config::default());
        let json = serde_json::to_string(&config).unwrap();
        assert_eq!(serde_json::from_str::<Config>(&json).unwrap(), config);
    }

    #[test]
    fn bootstrap_nodes_of_all_kinds_add_up() {
        let id = |seed| SecretKey::from_bytes(&[seed; 32]).public();
        let host: Bootstrap = format!("{}@localhost:1", id(3)).parse().unwrap();
        let config = Config::builder()
            .with_bootstrap(id(1))
            .with_bootstrap(EndpointAddr::new(id(2)))
            .with_bootstrap([host])
            .with_bootstrap(vec![id(4), id(5)])
            .build()
            .unwrap();
        assert_eq!(config.bootstrap_peers_ids(), [1, 2, 4, 5, 3].map(id));
    }

    #[test]
    fn values_outside_their_range_are_refused() {
        let refused = [
            Config::builder().with_events_backlog(0),
            Config::builder().with_purge_after(Duration::ZERO),
            Config::builder().with_announce_interval(Duration::ZERO),
            Config::builder().with_events_backlog(usize::MAX),
            Config::builder().with_purge_after(Duration::MAX),
            Config::builder().with_max_time_drift(Duration::MAX),
            Config::builder().with_announce_interval(Duration::MAX),
            Config::builder().with_announce_interval(Duration::from_secs(300)),
            // It varies by half.
            Config::builder().with_announce_interval(Duration::from_secs(200)),
            Config::builder().with_rtt_probe_interval(Duration::ZERO),
            Config::builder().with_max_rtt(Duration::ZERO),
            Config::builder().with_dht_nodes(["localhost"]),
            Config::builder().with_labels(("zone", "x".repeat(60))),
            Config::builder().with_labels((0..17).map(|number| (number.to_string(), "x"))),
            Config::builder().with_announce_jitter(1.5),
            Config::builder().with_announce_jitter(f32::NAN),
        ];
        for builder in refused {
            let Err(ConfigBuilderError::ValidationError(text)) = builder.build() else {
                panic!("it is accepted")
            };
            assert!(!text.contains("  "), "{text}");
        }
        let regular = Config::builder().with_announce_jitter(0.0);
        assert!(regular.with_announce_interval(Duration::from_secs(200)).build().is_ok());
    }
}
