//! Peer discovery: records, the catalog that holds them, and the protocols that spread them.
//!
//! Every node signs a record, its [`PeerEntry`], with its addresses and what it offers. Records
//! spread by gossip and catalog syncs, so that the [`Catalog`]s of all nodes converge. A peer
//! leaves the catalog when it announces its departure or is silent for `purge_after`.
//!
//! A first peer is found in the local directory of the machine, by multicast DNS, through the
//! Mainline DHT or by a bootstrap node; see [`Config`].

mod admission;
mod ask;
mod beat;
mod bootstrap;
mod catalog;
mod config;
mod derived;
mod description;
mod entry;
mod error;
mod event;
#[cfg(any(test, feature = "fuzzing"))]
pub(crate) mod fuzzing;
mod gate;
mod gossip;
mod incarnation;
mod label;
mod meter;
mod node_ticket;
mod peer_info;
mod purged;
mod questions;
mod reach;
mod refusal;
mod rtt;
mod samples;
mod shared;
mod skew;
mod sources;
mod sync;
#[cfg(test)]
mod tests;
pub(crate) mod ticket;
mod ticket_refusals;
mod version;
mod worker;

use std::{collections::BTreeMap, fmt, io, sync::Arc, time::Duration};

use chrono::{DateTime, Utc};
use futures::future::join_all;
use iroh::{EndpointAddr, SecretKey};
use tokio::{
    sync::{broadcast, mpsc, oneshot, watch},
    time::timeout,
};

pub(crate) use admission::HelloSections;
pub use bootstrap::{Bootstrap, BootstrapError, BootstrapHost};
pub use catalog::Catalog;
pub(crate) use catalog::{PeerDelta, PeerDeltas};
pub use config::{Config, ConfigBuilder, ConfigBuilderError, IntoConfig};
pub use description::Description;
pub use entry::{PeerEntry, SignedPeerEntry};
pub use error::Error;
pub use event::{AnnounceEvent, Event};
pub(crate) use gate::CatalogGate;
pub use label::Label;
pub use node_ticket::{NodeTicket, NodeTicketError};
pub use peer_info::PeerInfo;
pub use refusal::{Refusal, Refusals};
#[doc(hidden)]
pub use samples::made_up_entries;
pub use skew::ClockSkew;
#[cfg(feature = "cli")]
pub(crate) use sources::{probe_dht, probe_multicast};
pub(crate) use ticket_refusals::TicketRefusals;
pub use version::PeerEntryVersion;

use crate::{
    discovery::ticket::{Denial, Ticket, TicketClass},
    id::{FunctionId, GroupId, NetworkId, PeerId, StreamId, Tag, UniqueId},
    system::{clock::Clock, random::Random, tasks::Tasks},
    telemetry::Metered,
    transport::{StreamKind, Transport},
    util::many::IntoIterOrSingle,
};
use gossip::{Gossip, Neighbors};
use reach::{AddressBook, PeerConnector};
use rtt::Probes;
use shared::DiscoveryState;
use sources::{BootstrapSource, LocalDirectory, LocalSource, PeerSource};
use worker::{CatalogSyncLimiter, Command, DiscoveryInputs, Worker};

/// The capacity of the worker's queues. Beyond it, commands wait and notices are dropped.
const COMMANDS_BACKLOG: usize = 256;
/// The time after which [`Discovery::dial`] returns. A sync in progress continues.
const DIAL_TIME: Duration = Duration::from_secs(5);

/// A handle to a node's catalog of peers and to its own record. Clones share their state.
///
/// It is handed out by the network. Handles may outlive the network; the catalog then
/// stays as it was.
#[derive(Clone)]
pub struct Discovery {
    reach: PeerConnector,
    tasks: Tasks,
    config: Arc<Config>,
    probes: Probes,
    network_name: Arc<str>,
}

/// The arguments of [`Discovery::start`].
pub(crate) struct DiscoveryParts {
    pub(crate) network_id: NetworkId,
    /// The network's name in logs.
    pub(crate) network_name: Arc<str>,
    pub(crate) secret_key: SecretKey,
    /// Not yet listening: its handlers and its address book are set here.
    pub(crate) transport: Transport,
    pub(crate) clock: Clock,
    pub(crate) random: Random,
    /// Cancelled only after [`Discovery::depart`].
    pub(crate) tasks: Tasks,
    pub(crate) config: Config,
    /// The gate that admits peers. Without one, all are admitted.
    pub(crate) gate: Option<Box<dyn CatalogGate>>,
}

impl Discovery {
    /// Starts discovery. At return, this node can be found on this machine.
    ///
    /// # Errors
    /// [`Error::TooLarge`] if the configured tags do not fit into a record.
    pub(crate) fn start(parts: DiscoveryParts) -> Result<Self, Error> {
        let DiscoveryParts { network_id, secret_key, transport, clock, random, .. } = parts;
        let DiscoveryParts { tasks, config, gate, network_name, .. } = parts;
        let addresses = transport.addr();
        let address = addresses.borrow().clone();
        let (notices_sender, notices) = mpsc::channel(COMMANDS_BACKLOG);
        // A full queue may drop notices: the hello of a peer's new run also closes the old
        // connections, and the other notices recur.
        let on_notice = move |notice| {
            let _ = notices_sender.try_send(notice);
        };
        let start = transport.start();
        let me = secret_key.public();
        let shared =
            DiscoveryState::new(network_id, secret_key, clock, &config, start, address, on_notice)?;
        let shared = Arc::new(shared.with_gate(gate));
        let local = open_local_directory(&config, &network_id, me, &shared);
        let book = AddressBook { shared, local, tasks: tasks.clone() };
        let (commands, commands_received) = mpsc::channel(COMMANDS_BACKLOG);
        let gossip = Gossip {
            shared: book.shared.clone(),
            neighbors: Arc::new(Neighbors::new(me, config.announce_interval)),
            commands: commands.clone(),
        };
        let reach = PeerConnector { book, transport, commands };
        serve(&reach, gossip.clone());
        let inputs = DiscoveryInputs {
            commands: commands_received,
            links: reach.transport.events(),
            addresses,
            notices,
        };
        let worker = Worker::new(reach.clone(), &config, random.clone(), tasks.clone(), gossip);
        tasks.spawn("discovery.worker", worker.run(inputs));
        let (config, probes) = (Arc::new(config), Probes::default());
        let probing = rtt::run(reach.clone(), probes.clone(), config.clone(), random);
        tasks.spawn("discovery.rtt", probing);
        Ok(Self { reach, tasks, config, probes, network_name })
    }

    /// Begins to look for peers; to be called once the transport admits them.
    pub(crate) fn look_for_peers(&self, random: &Random) {
        run_sources(&self.reach, &self.config, random, &self.tasks);
    }

    /// Dials these nodes and joins the network through them: connects, exchanges catalogs, and
    /// becomes their neighbour. Nodes can be given by id alone if their addresses are known.
    ///
    /// Best effort: returns when each has been reached or has failed (after 5 s at most), without
    /// saying which. An exchange that takes longer goes on. Cancel safe.
    pub async fn dial<V>(&self, nodes: impl IntoIterOrSingle<EndpointAddr, V>) {
        let dials = nodes.into_many().map(|node| {
            let this = self.clone();
            async move {
                let peer = node.id;
                let dial = async {
                    match this.reach.contact(node).await {
                        Ok(link) => this.sync_with(link.peer()).await,
                        Err(source) => Err(Error::Unreachable { peer, source: source.into() }),
                    }
                };
                let outcome = timeout(DIAL_TIME, dial).await.unwrap_or(Err(Error::Timeout(peer)));
                if let Err(error) = outcome {
                    tracing::debug!(peer = %peer.fmt_short(), %error, "dialling a peer failed");
                }
            }
        });
        self.tasks.entered(join_all(dials.collect::<Vec<_>>())).await;
    }

    /// Returns the network's name in logs.
    pub(crate) fn network_name(&self) -> &str {
        &self.network_name
    }

    /// This node's own signed record, with a fresh heartbeat.
    pub fn me(&self) -> SignedPeerEntry {
        self.shared().local()
    }

    /// Returns a snapshot of the peers that this node knows.
    pub fn catalog(&self) -> Catalog {
        self.shared().catalog()
    }

    /// Returns a receiver that always holds the latest catalog. It closes when the node ends.
    pub fn catalog_watch(&self) -> watch::Receiver<Catalog> {
        self.shared().catalog_watch()
    }

    /// Peers that are discovered, change or depart from now on.
    ///
    /// A listener that falls more than `events_backlog` events behind loses the oldest and is
    /// told so; the catalog then has what it missed.
    pub fn events(&self) -> broadcast::Receiver<Event> {
        self.shared().events()
    }

    /// Closes the channels of the catalog and of events, once the node has ended.
    pub(crate) fn close(&self) {
        self.shared().close();
    }

    /// Exchanges catalogs with a peer, which is dialled if need be: when this resolves, both
    /// sides hold each other and all that either knew. With a peer of another network nothing is
    /// exchanged, and that is no error.
    ///
    /// Begins at once and goes on when the future is dropped. Bounded to about a minute. A peer
    /// answers a few in a row at once, then about one in a second.
    ///
    /// # Errors
    /// [`Error::Unreachable`], [`Error::Interrupted`] or [`Error::Timeout`] depending on the step
    /// that failed, and [`Error::Cancelled`] if the network was shut down.
    pub fn sync_with(
        &self,
        peer: impl Into<EndpointAddr>,
    ) -> impl Future<Output = Result<(), Error>> + Send + Sync + 'static {
        let (done, outcome) = oneshot::channel();
        let (reach, peer) = (self.reach.clone(), peer.into());
        self.tasks.for_peer(&peer.id).spawn("discovery.sync", async move {
            let _ = done.send(reach.sync_with(peer).await);
        });
        async move { outcome.await.unwrap_or(Err(Error::Cancelled)) }
    }

    /// Adds a signed record to this node's catalog without an event. Returns true if it belongs to
    /// this network and is new, or newer than the known one.
    pub fn feed(&self, entry: SignedPeerEntry) -> bool {
        self.shared().feed(entry)
    }

    /// Adds an unsigned record that only this node knows; returns whether that changed anything.
    /// Refused for this node itself, for other networks, and where a signed record is known.
    pub fn insert(&self, entry: impl Into<PeerEntry>) -> bool {
        let entry = entry.into();
        self.shared().change(|state, effects| state.insert_unsigned(entry, effects))
    }

    /// Removes an unsigned record; returns whether there was one.
    pub fn remove(&self, peer: PeerId) -> bool {
        self.shared().change(|state, effects| state.remove_unsigned(&peer, effects))
    }

    /// Removes all unsigned records; returns whether there were any.
    pub fn clear_unsigned(&self) -> bool {
        self.shared().change(|state, effects| state.clear_unsigned(effects))
    }

    /// Tags this node; visible in its catalog at return, then announced. Tags that do not fit into
    /// a record (256 KiB in all) are refused with a warning in the log.
    pub fn add_tags<V>(&self, tags: impl IntoIterOrSingle<Tag, V>) {
        self.warn(self.try_add_tags(tags));
    }

    /// As [`Discovery::add_tags`], but returns an error if the tags do not fit.
    ///
    /// # Errors
    /// [`Error::TooLarge`]: no tag was added.
    pub fn try_add_tags<V>(&self, tags: impl IntoIterOrSingle<Tag, V>) -> Result<(), Error> {
        let tags: Vec<Tag> = tags.into_many().collect();
        self.shared().edit(|entry| entry.add_tags(tags))
    }

    /// Removes tags of this node; visible in its catalog at return, then announced.
    pub fn remove_tags<V>(&self, tags: impl IntoIterOrSingle<Tag, V>) {
        let tags: Vec<Tag> = tags.into_many().collect();
        self.warn(self.shared().edit(|entry| entry.remove_tags(tags)));
    }

    /// Labels this node; visible in its catalog at return, then announced. A label replaces one
    /// with the same name.
    ///
    /// ```
    /// # #[tokio::main(flavor = "current_thread")]
    /// # async fn main() -> anyhow::Result<()> {
    /// # let network = mosaik::Network::builder("label-docs").offline().build().await?;
    /// network.discovery().add_labels([("zone", "eu"), ("rack", "7")])?;
    /// assert_eq!(network.discovery().me().label("zone"), Some("eu"));
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Errors
    /// [`Error::InvalidLabel`], [`Error::TooManyLabels`] or [`Error::TooLarge`]: no label was
    /// added.
    pub fn add_labels<V>(&self, labels: impl IntoIterOrSingle<Label, V>) -> Result<(), Error> {
        let labels: Vec<Label> = labels.into_many().collect();
        self.shared().edit(|entry| entry.add_labels(labels))
    }

    /// Removes the labels of these names from this node; visible in its catalog at return, then
    /// announced.
    pub fn remove_labels<V>(&self, names: impl IntoIterOrSingle<String, V>) {
        let names: Vec<String> = names.into_many().collect();
        self.warn(self.shared().edit(|entry| entry.remove_labels(names)));
    }

    /// Adds a ticket to this node's record; visible in its catalog at return, then announced. Nodes
    /// that require the ticket admit this node as soon as they receive it.
    ///
    /// To extend access before it expires, [replace](Discovery::replace_ticket) the ticket: that
    /// interrupts nothing.
    ///
    /// # Errors
    /// [`Error::TicketsTooLarge`] if the tickets of this node would take more than 64 KiB,
    /// [`Error::TooLarge`] if its record would. Nothing changed then.
    pub fn add_ticket(&self, ticket: Ticket) -> Result<(), Error> {
        self.shared().edit(|entry| entry.add_ticket(ticket))
    }

    /// Removes a ticket from this node's record. Access that depends on it ends within a second at
    /// all connected nodes.
    pub fn remove_ticket(&self, id: UniqueId) {
        self.warn(self.shared().edit(|entry| entry.remove_ticket(id)));
    }

    /// Removes all tickets of a class, as [`Discovery::remove_ticket`].
    pub fn remove_tickets_of(&self, class: TicketClass) {
        self.warn(self.shared().edit(|entry| entry.remove_tickets_of(class)));
    }

    /// Replaces all tickets of this ticket's class with it.
    ///
    /// # Errors
    /// As [`Discovery::add_ticket`].
    pub fn replace_ticket(&self, ticket: Ticket) -> Result<(), Error> {
        let class = ticket.class;
        self.shared().edit(|entry| entry.remove_tickets_of(class).add_ticket(ticket))
    }

    /// Returns the counts of refused input by reason, since the node started.
    pub fn refusals(&self) -> &Refusals {
        self.shared().refusals()
    }

    /// Returns the tracker that counts and logs refused tickets.
    pub(crate) fn ticket_refusals(&self) -> &TicketRefusals {
        &self.shared().ticket_refusals
    }

    /// Returns the source of discovery's metrics.
    pub(crate) fn meter(&self) -> Arc<dyn Metered> {
        Arc::new(meter::DiscoveryMeter(self.shared().clone()))
    }

    /// Advertises that this node produces a stream; visible in its catalog at return, then
    /// announced.
    pub(crate) fn add_stream(&self, stream: StreamId) -> Result<(), Error> {
        self.shared().edit(|entry| entry.add_streams(stream))
    }

    /// Advertises that this node does not produce a stream any more.
    pub(crate) fn remove_stream(&self, stream: StreamId) -> Result<(), Error> {
        self.shared().edit(|entry| entry.remove_streams(stream))
    }

    /// Watches the producers of a stream, excluding this node.
    pub(crate) fn stream_peers(&self, stream: StreamId) -> PeerDeltas {
        self.shared().stream_peers(stream)
    }

    /// Advertises that this node serves a function; visible in its catalog at return, then
    /// announced.
    pub(crate) fn add_function(&self, function: FunctionId) -> Result<(), Error> {
        self.shared().edit(|entry| entry.add_functions(function))
    }

    /// Advertises that this node does not serve a function any more.
    pub(crate) fn remove_function(&self, function: FunctionId) -> Result<(), Error> {
        self.shared().edit(|entry| entry.remove_functions(function))
    }

    /// Watches the peers that serve a function, this node included.
    pub(crate) fn function_peers(&self, function: FunctionId) -> PeerDeltas {
        self.shared().function_peers(function).with_local(self.record_watch())
    }

    pub(crate) fn record_watch(&self) -> watch::Receiver<PeerEntry> {
        self.shared().record.subscribe()
    }

    /// Advertises that this node takes part in a group; visible in its catalog at return, then
    /// announced.
    pub(crate) fn add_group(&self, group: GroupId) -> Result<(), Error> {
        self.shared().edit(|entry| entry.add_groups(group))
    }

    /// Advertises that this node does not take part in a group any more.
    pub(crate) fn remove_group(&self, group: GroupId) -> Result<(), Error> {
        self.shared().edit(|entry| entry.remove_groups(group))
    }

    /// Watches the peers that take part in a group, excluding this node.
    pub(crate) fn group_peers(&self, group: GroupId) -> PeerDeltas {
        self.shared().group_peers(group)
    }

    /// Returns the time left until a peer is purged if it stays silent.
    pub(crate) fn remembered_for(&self, peer: &PeerId) -> Option<Duration> {
        let purged_at = self.shared().read(|state| state.purged_at(peer))?;
        Some(Duration::from_micros(purged_at.saturating_sub(self.shared().now())))
    }

    /// Returns those of `peers` that died on this machine, each with the start of the dead run in
    /// microseconds since 1970. A peer may have restarted since.
    pub(crate) async fn died_here(&self, peers: Vec<PeerId>) -> BTreeMap<PeerId, u64> {
        let Some(directory) = self.reach.book.local.clone() else { return BTreeMap::new() };
        let shared = self.shared().clone();
        let died = move |peer| Some((peer, directory.died(&peer, &shared)?));
        let look = move || peers.into_iter().filter_map(died).collect();
        self.tasks.blocking("discovery.local.died", look).await.unwrap_or_default()
    }

    /// Schedules a fetch of a peer's missing tickets: at once, then with a backoff of up to 30 s
    /// while its record names them. Their arrival shows as a change of its record in the catalog.
    pub(crate) fn want_tickets(&self, peer: PeerId) {
        self.shared().want_tickets(peer);
    }

    /// Checks that the gate admits a peer now. Without a gate, all are admitted.
    pub(crate) fn admits(&self, peer: &PeerId) -> Result<(), Denial> {
        self.shared().admits(peer)
    }

    /// Returns true if the peer announced its departure and has not returned. A departure is kept
    /// for `purge_after`.
    pub(crate) fn has_departed(&self, peer: &PeerId) -> bool {
        self.shared().read(|state| state.has_departed(peer))
    }

    /// The date by this node's clock.
    pub(crate) fn date(&self) -> DateTime<Utc> {
        self.shared().date()
    }

    /// Returns the largest tolerated clock difference.
    pub(crate) fn max_time_drift(&self) -> Duration {
        self.config.max_time_drift
    }

    /// Returns the timeout for announcing this node's departure.
    pub(crate) fn departure_window(&self) -> Duration {
        self.config.graceful_departure_window
    }

    /// Discovery's part in hellos. It holds no transport, so a transport may hold it.
    pub(crate) fn hello(&self) -> HelloSections {
        HelloSections::new(self.shared().clone())
    }

    /// Announces this node's departure and stops gossiping. Returns when all connected peers have
    /// acknowledged it or `window` has passed. Call it before cancelling the node's tasks.
    pub(crate) async fn depart(&self, window: Duration) {
        if let Some(directory) = self.reach.book.local.clone() {
            let leave = move || directory.leave();
            self.tasks.blocking("discovery.local.leave", leave).await;
        }
        let (heard, departed) = oneshot::channel();
        let goodbye = async {
            if self.reach.commands.send(Command::Depart(heard)).await.is_ok() {
                let _ = departed.await;
            }
        };
        let _ = timeout(window, goodbye).await;
    }

    fn shared(&self) -> &Arc<DiscoveryState> {
        self.reach.shared()
    }

    fn warn(&self, edited: Result<(), Error>) {
        if let Err(error) = edited {
            tracing::warn!(%error, "the entry of this node was not changed");
        }
    }
}

impl fmt::Debug for Discovery {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Discovery").field("catalog", &self.catalog()).finish_non_exhaustive()
    }
}

/// Writes this node's record into the local directory. A node that cannot is found by other ways,
/// and tries again later.
fn open_local_directory(
    config: &Config,
    network: &NetworkId,
    me: PeerId,
    shared: &DiscoveryState,
) -> Option<Arc<LocalDirectory>> {
    if !config.local {
        return None;
    }
    let directory = LocalDirectory::new(config.local_directory.as_deref(), network, me);
    match directory.keep(&shared.local()) {
        Err(error) if error.kind() == io::ErrorKind::Unsupported => return None,
        Err(error) => {
            tracing::warn!(%error, "cannot use the local directory; check its permissions");
        }
        Ok(()) => {}
    }
    Some(Arc::new(directory))
}

fn serve(reach: &PeerConnector, gossip: Gossip) {
    // The transport keeps these for good: they must not hold the transport itself.
    let book = reach.book.clone();
    reach.transport.set_lookup(Arc::new(move |peer| {
        let book = book.clone();
        Box::pin(async move { book.lookup(&peer).await })
    }));
    reach.transport.serve(StreamKind::Gossip, move |link, send, recv| {
        let gossip = gossip.clone();
        async move { gossip.answer(link, send, recv).await }
    });
    let (shared, commands) = (reach.shared().clone(), reach.commands.clone());
    let turns = Arc::new(CatalogSyncLimiter::new());
    reach.transport.serve(StreamKind::Sync, move |link, send, recv| {
        let (shared, commands, turns) = (shared.clone(), commands.clone(), turns.clone());
        async move { worker::answer_sync(&shared, &turns, &commands, link, send, recv).await }
    });
    let shared = reach.shared().clone();
    reach.transport.serve(StreamKind::Ask, move |link, send, recv| {
        let shared = shared.clone();
        async move { ask::answer(&shared, &link, send, recv).await }
    });
}

fn run_sources(reach: &PeerConnector, config: &Config, random: &Random, tasks: &Tasks) {
    let local = reach.book.local.clone().map(|directory| LocalSource::new(directory, random));
    let bootstrap = BootstrapSource::new(config, random.clone());
    #[cfg(feature = "mdns")]
    let mdns =
        config.mdns.then(|| Box::new(sources::MdnsSource::new(random)) as Box<dyn PeerSource>);
    #[cfg(not(feature = "mdns"))]
    let mdns = None;
    #[cfg(feature = "dht")]
    let dht = (!config.no_dht_bootstrap).then(|| {
        let source = sources::DhtSource::new(config.dht_nodes.clone(), random.clone());
        Box::new(source) as Box<dyn PeerSource>
    });
    #[cfg(not(feature = "dht"))]
    let dht = None;
    let sources = [
        local.map(|source| Box::new(source) as Box<dyn PeerSource>),
        bootstrap.map(|source| Box::new(source) as Box<dyn PeerSource>),
        mdns,
        dht,
    ];
    for source in sources.into_iter().flatten() {
        tasks.spawn(source.name(), source.run(reach.clone()));
    }
}
