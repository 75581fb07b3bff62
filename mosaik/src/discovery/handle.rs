//! The handle through which applications and the upper layers use discovery.

use std::{
    collections::{BTreeMap, BTreeSet},
    fmt,
    sync::Arc,
    time::Duration,
};

use futures::future::join_all;
use iroh::EndpointAddr;
use jiff::Timestamp;
use tokio::{
    sync::{broadcast, oneshot, watch},
    time::timeout,
};
use tokio_util::sync::CancellationToken;

use super::{
    Catalog, ClockSkew, Config, Description, Error, Event, HelloSections, Label, PeerDeltas,
    PeerEntry, PeerInfo, Refusals, SignedPeerEntry, SourceOptions, TicketRefusals,
    credential::{Denial, Ticket, TicketClass},
    meter::DiscoveryMeter,
    reach::PeerConnector,
    request::{DiscoveryRequest, DiscoveryRequestError, DiscoveryResponse, send_request},
    rtt::Probes,
    search::PeerSearch,
    shared::DiscoveryState,
    worker::Command,
};
use crate::{
    id::{FunctionId, GroupId, PeerId, StreamId, Tag, UniqueId},
    system::{random::Random, tasks::Tasks},
    telemetry::Metered,
    transport::{DialError, Link},
    util::many::IntoIterOrSingle,
};

/// The time after which [`Discovery::dial`] returns. A sync in progress continues.
const DIAL_TIME: Duration = Duration::from_secs(5);

/// A handle to a node's catalog of peers and to its own record. Clones share their state.
///
/// It is handed out by the network. Handles may outlive the network; the catalog then
/// stays as it was.
#[derive(Clone)]
pub struct Discovery {
    pub(super) reach: PeerConnector,
    pub(super) tasks: Tasks,
    pub(super) config: Arc<Config>,
    pub(super) probes: Probes,
    pub(super) network_name: Arc<str>,
}

impl Discovery {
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
        self.tasks.until_cancelled(join_all(dials.collect::<Vec<_>>())).await;
    }

    /// Returns true if the node stays on its machine, because its network is unguarded.
    pub(crate) fn is_confined(&self) -> bool {
        self.config.is_confined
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
    ///
    /// ```no_run
    /// # async fn example(network: mosaik::Network) -> anyhow::Result<()> {
    /// for peer in network.discovery().catalog().peers() {
    ///     println!("{} produces {} streams", peer.id(), peer.streams().len());
    /// }
    /// # Ok(()) }
    /// ```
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
    ///
    /// ```no_run
    /// # async fn example(network: mosaik::Network) -> anyhow::Result<()> {
    /// use mosaik::discovery::Event;
    ///
    /// let mut events = network.discovery().events();
    /// while let Ok(event) = events.recv().await {
    ///     if let Event::PeerDiscovered(peer) = event {
    ///         println!("{} has joined", peer.id());
    ///     }
    /// }
    /// # Ok(()) }
    /// ```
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
        let reach = self.reach.clone();
        let peer = peer.into();
        self.tasks.for_peer(&peer.id).spawn("discovery.sync", async move {
            let _ = done.send(reach.sync_with(peer).await);
        });
        async move { outcome.await.unwrap_or(Err(Error::Cancelled)) }
    }

    /// Adds a signed record to this node's catalog without an event. Returns true if it belongs to
    /// this network and is new, or newer than the known one.
    ///
    /// An edited copy of [`me`](Self::me) becomes this node's record, and is announced, unless the record
    /// has changed since the copy was taken. [`add_tags`](Self::add_tags) and its like cannot miss so.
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
        self.shared().change(|state, effects| state.visible.remove_unsigned(&peer, effects))
    }

    /// Removes all unsigned records; returns whether there were any.
    pub fn clear_unsigned(&self) -> bool {
        self.shared().change(|state, effects| state.visible.clear_unsigned(effects))
    }

    /// Tags this node; visible in its catalog at return, then announced. Tags that do not fit into
    /// a record (256 KiB in all) are refused with a warning in the log.
    ///
    /// ```no_run
    /// # async fn example(network: mosaik::Network) -> anyhow::Result<()> {
    /// network.discovery().add_tags(mosaik::tag!("indoor"));
    /// # Ok(()) }
    /// ```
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

    /// Like [`Discovery::replace_ticket`], with two tickets of one class.
    #[cfg(feature = "tee")]
    pub(crate) fn replace_tickets(&self, [one, other]: [Ticket; 2]) -> Result<(), Error> {
        self.shared()
            .edit(|entry| entry.remove_tickets_of(one.class).add_ticket(one).add_ticket(other))
    }

    /// Returns the counts of refused input by reason, since the node started.
    pub fn refusals(&self) -> &Refusals {
        self.shared().refusals()
    }

    /// Asks a peer what an id stands for: a stream, or anything else that it has
    /// [described](Discovery::set_description). `None` if the peer does not know. Names are not
    /// gossiped, so the peer is dialled if need be. For this node itself it answers at once.
    ///
    /// Bounded to about 10 s. Cancel safe.
    ///
    /// # Errors
    /// [`Error::Unreachable`], [`Error::Interrupted`] or [`Error::Timeout`] depending on the step
    /// that failed, and [`Error::Cancelled`] if the network was shut down.
    pub async fn describe(
        &self,
        peer: impl Into<EndpointAddr>,
        id: impl Into<UniqueId>,
    ) -> Result<Option<Description>, Error> {
        let peer = peer.into();
        let id = id.into();
        let to = peer.id;
        if to == self.shared().me() {
            return Ok(self.shared().descriptions.get(&id));
        }

        let link = self.reach.connect(peer).await.map_err(|error| match error {
            DialError::ShuttingDown => Error::Cancelled,
            source => Error::Unreachable { peer: to, source: source.into() },
        })?;

        match send_request(self.shared(), &link, &DiscoveryRequest::Describe(id)).await {
            Ok((DiscoveryResponse::Description(description), _)) => Ok(description),
            // The peer's release does not know this request.
            Ok(_) | Err(DiscoveryRequestError::Unknown) => Ok(None),
            Err(DiscoveryRequestError::TimedOut) => Err(Error::Timeout(to)),
            Err(source) => Err(Error::Interrupted { peer: to, source: source.into() }),
        }
    }

    /// Sets the description that peers can request for an id, such as a tag. Streams set their own.
    pub fn set_description(&self, id: impl Into<UniqueId>, description: Description) {
        self.shared().descriptions.insert(id.into(), description);
    }

    /// Removes the description of an id.
    pub fn remove_description(&self, id: impl Into<UniqueId>) {
        self.shared().descriptions.remove(&id.into());
    }

    /// The round-trip time to a peer: that of the connection to it, or else as it was last
    /// measured. `None` if it never was, or the peer has departed since.
    pub fn rtt(&self, peer: &PeerId) -> Option<Duration> {
        let in_use = self.reach.transport.link(peer).and_then(|link| link.rtt());
        in_use.or_else(|| self.shared().read(|state| state.visible.rtt(peer)))
    }

    /// A peer of the catalog, or this node itself, with the round-trip time to it as far as it is
    /// known.
    pub fn peer_info(&self, peer: &PeerId) -> Option<PeerInfo> {
        Some(PeerInfo::new(self.catalog().get(peer)?.clone(), self.rtt(peer)))
    }

    /// Watches the latest clock skew that made this node or a peer refuse the other's record. Skew
    /// is also logged, once an hour for each peer.
    ///
    /// A peer that is already connected keeps the node's last record for as long as the connection
    /// lasts, so their streams and calls go on. It sees no changes of that record, such as new tags
    /// or functions.
    pub fn clock_skew(&self) -> watch::Receiver<Option<ClockSkew>> {
        self.shared().skews.subscribe()
    }

    /// Connects to a peer, at these addresses and those that are known besides.
    pub(crate) async fn connect(&self, peer: EndpointAddr) -> Result<Link, DialError> {
        self.reach.connect(peer).await
    }

    /// The streams that something on this node consumes.
    pub(crate) fn followed_streams(&self) -> BTreeSet<StreamId> {
        self.shared().indexes().followed_streams()
    }

    /// Returns the round-trip time last reported to watchers. Predicates use it because they run
    /// again only when it changes, not when the live value does.
    pub(crate) fn reported_rtt(&self, peer: &PeerId) -> Option<Duration> {
        self.shared().read(|state| state.visible.reported_rtt(peer))
    }

    /// Returns true if the round-trip time to a peer is known to exceed `max_rtt`.
    pub(crate) fn is_too_far(&self, peer: &PeerId) -> bool {
        self.catalog().is_too_far(peer)
    }

    /// Returns true if `max_rtt` is configured.
    pub(crate) fn has_max_rtt(&self) -> bool {
        self.config.max_rtt.is_some()
    }

    /// Measures the round-trip time to a peer that something on this node could use; it is dialled
    /// if need be. Bounded to about 10 s. Cancel safe.
    pub(crate) async fn probe(&self, peer: EndpointAddr) {
        self.probes.probe(&self.reach, peer).await;
    }

    /// Returns a token that is cancelled when a later node with the same key stops this one.
    pub(crate) fn superseded(&self) -> &CancellationToken {
        self.shared().superseded()
    }

    /// Returns the tracker that counts and logs refused tickets.
    pub(crate) fn ticket_refusals(&self) -> &TicketRefusals {
        &self.shared().ticket_refusals
    }

    /// Returns the source of discovery's metrics.
    pub(crate) fn meter(&self) -> Arc<dyn Metered> {
        Arc::new(DiscoveryMeter(self.shared().clone()))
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
        self.shared().indexes().stream_peers(stream)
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
        self.shared().indexes().function_peers(function).with_local(self.record_watch())
    }

    /// Watches the peers that have a tag, this node included.
    pub(crate) fn tagged_peers(&self, tag: Tag) -> PeerDeltas {
        self.shared().indexes().tagged_peers(tag).with_local(self.record_watch())
    }

    /// Like [`Self::group_peers`], with this node.
    pub(crate) fn group_members(&self, group: GroupId) -> PeerDeltas {
        self.group_peers(group).with_local(self.record_watch())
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
        self.shared().indexes().group_peers(group)
    }

    /// Returns the time left until a peer is purged if it stays silent.
    pub(crate) fn remembered_for(&self, peer: &PeerId) -> Option<Duration> {
        let purged_at = self.shared().read(|state| state.purged_at(peer))?;
        Some(Duration::from_micros(purged_at.saturating_sub(self.shared().now())))
    }

    /// Returns true if a peer has missed its heartbeat: it has died, or reaches no node that this one does.
    pub(crate) fn is_silent(&self, peer: &PeerId) -> bool {
        let due_at = self.shared().read(|state| state.heartbeat_due_at(peer));
        due_at.is_some_and(|at| at < self.shared().now())
    }

    /// Returns those of `peers` that died on this machine, each with the start of the dead run in
    /// microseconds since 1970. A peer may have restarted since. `None` stands for all peers, also those
    /// that the catalog has forgotten.
    pub(crate) async fn died_here(&self, peers: Option<Vec<PeerId>>) -> BTreeMap<PeerId, u64> {
        let Some(directory) = self.reach.book.local.clone() else { return BTreeMap::new() };
        let shared = self.shared().clone();
        let check = move || {
            let peers = peers.unwrap_or_else(|| directory.registered_peers());
            let death = |peer| Some((peer, directory.died(&peer, &shared)?));
            peers.into_iter().filter_map(death).collect()
        };
        self.tasks.blocking("discovery.local.died", check).await.unwrap_or_default()
    }

    /// Schedules a fetch of a peer's missing tickets: at once, then with a backoff of up to 30 s
    /// while its record names them. Their arrival shows as a change of its record in the catalog.
    pub(crate) fn want_tickets(&self, peer: PeerId) {
        self.shared().want_tickets(peer);
    }

    /// Returns the tickets of a peer that have arrived, and schedules a fetch of the others.
    pub(crate) fn tickets_to_relay(&self, peer: PeerId) -> Vec<Ticket> {
        let Some(record) = self.shared().read(|state| state.record(&peer)) else {
            return Vec::new();
        };
        if record.lacks_tickets() {
            self.want_tickets(peer);
        }
        record.tickets().values().cloned().collect()
    }

    /// Takes tickets of a peer from another node, as far as the peer's signed record names them.
    pub(crate) fn add_relayed_tickets(&self, peer: &PeerId, mut tickets: Vec<Ticket>) {
        let lacking = self.shared().lacking_tickets(peer);
        tickets.retain(|ticket| lacking.contains(&ticket.id()));
        if !tickets.is_empty() {
            self.shared().attach_tickets(peer, tickets);
        }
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

    /// Returns true if the peer is connected, and its run is another than the one that had this start.
    pub(crate) fn has_restarted(&self, peer: &PeerId, start: u64) -> bool {
        // After a clock was set back, the catalog may keep the record of a run that has ended.
        self.catalog().get(peer).is_some_and(|entry| {
            entry.has_restarted_since(start)
                && self.reach.transport.start_of(peer) == Some(entry.update_version().start())
        })
    }

    /// Returns the label `name` of the peers that have left the catalog, oldest first.
    pub(crate) fn departed_names(&self) -> Vec<(PeerId, String)> {
        self.shared().read(|state| state.visible.departed_names.clone().into())
    }

    /// The date by this node's clock.
    pub(crate) fn date(&self) -> Timestamp {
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

    /// Returns true on the simulated network.
    pub(crate) fn is_simulated(&self) -> bool {
        self.reach.transport.iroh_endpoint().is_none()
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

        let (done, departed) = oneshot::channel();
        let goodbye = async {
            if self.reach.commands.send(Command::Depart(done)).await.is_ok() {
                let _ = departed.await;
            }
        };
        let _ = timeout(window, goodbye).await;
    }

    pub(super) fn shared(&self) -> &Arc<DiscoveryState> {
        self.reach.shared()
    }

    fn warn(&self, edited: Result<(), Error>) {
        if let Err(error) = edited {
            tracing::warn!(%error, "{}", super::shared::NOT_CHANGED);
        }
    }

    /// Returns the progress of the search for this node's network.
    pub(crate) fn search(&self) -> &PeerSearch {
        &self.reach.search
    }

    /// Begins to look for peers; to be called once the transport admits them.
    pub(crate) fn start_sources(&self, options: SourceOptions<'_>, random: &Random) {
        super::start::run_sources(&self.reach, &self.config, options, random, &self.tasks);
    }
}

impl fmt::Debug for Discovery {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Discovery").field("catalog", &self.catalog()).finish_non_exhaustive()
    }
}
