//! Connections between peers: admission, lanes and streams.
//!
//! Everything above this module sees admitted peers ([`Link`]) and their streams; it neither
//! knows nor can tell whether bytes travel by QUIC (`iroh`), by TCP (`tcp`) or in memory (`sim`).

use std::{
    collections::HashMap,
    io,
    net::SocketAddr,
    sync::{Arc, OnceLock, atomic::Ordering::Relaxed},
    time::Duration,
};

use ::iroh::{EndpointAddr, SecretKey};
use bytes::Bytes;
use futures::future::BoxFuture;
use tokio::{
    sync::{Semaphore, broadcast, watch},
    time::{Instant, sleep, timeout},
};

use crate::{
    id::{NetworkId, PeerId},
    system::{clock::Clock, random::Random, tasks::Tasks},
    telemetry::Metered,
    util::sync::Mutex,
};

mod accept;
mod access_log;
mod address_change;
mod batcher;
mod bulk;
mod close;
mod config;
mod connection;
mod dial;
mod endpoint;
mod error;
mod fallback;
#[cfg(any(test, feature = "fuzzing"))]
pub(crate) mod fuzzing;
mod handshakes;
mod hello;
mod iroh;
mod kept;
mod keyring;
mod kind;
mod lane;
mod lasting;
mod link;
mod log;
mod loopback;
mod message;
mod meter;
mod peers;
mod request;
mod scope;
mod session;
mod side;
pub(crate) mod sim;
mod slots;
mod stream;
mod tcp;
#[cfg(test)]
mod tests;
mod tokens;

#[cfg(feature = "dht")]
pub(crate) use self::scope::AddressScope;
pub(crate) use self::{
    access_log::AccessLog,
    bulk::BulkSlot,
    connection::Binding,
    error::{MessageError, OpenError, StreamError},
    hello::{Capability, Clocks, VERSION},
    iroh::{EndpointOptions, Internet},
    keyring::{AccessKey, Keyring},
    kind::StreamKind,
    link::{LEAST_UNUSED, Link},
    log::LogSlot,
    message::{MessageReader, MessageWriter, decode_message, decode_opening, log_version_refusal},
    request::{Exchange, MessageSender, ReceiveLimits, RequestError},
    stream::{RecvStream, SendStream},
};
pub use self::{
    access_log::AccessRecord,
    close::CloseReason,
    config::{Config, ConfigError},
    error::DialError,
    iroh::{AddressServer, AddressServerError, AddressServices, BindError},
    keyring::{RotatedKeys, RotationReport},
};
use self::{
    connection::{Connection, LaneKind},
    endpoint::Endpoint,
    hello::{ConnectionTag, NetworkKey},
    kind::StreamQuotas,
    meter::{TransportCounters, TransportMeter},
    peers::ConnectionTable,
    tcp::TcpEndpoint,
    tokens::Tokens,
};

/// Capacity of the link event channel. A receiver that lags must reread [`Transport::links`].
const EVENTS_BACKLOG: usize = 1024;
/// Maximum concurrent dials. Further dials wait, for at most half of their dial timeout.
const MAX_DIALS: usize = 32;
/// Round trips to the farthest peer that one departure step may take, if
/// `graceful_departure_window` is shorter. After that, groups and streams are left as they are. The
/// longest step, a leadership transfer followed by the member's removal, takes about five.
const DEPARTURE_ROUND_TRIPS: u32 = 8;
/// The cap on how far slow links extend a departure step. After it the step is abandoned.
const LONGEST_DEPARTURE: Duration = Duration::from_secs(5);
/// Timeout for closing all connections. The remaining ones time out at the peers.
const CLOSE_TIMEOUT: Duration = Duration::from_millis(500);
/// Extra time, after the peers have acknowledged the close, for connections that are not yet
/// admitted and for unanswered dials. The remaining ones time out at the peers.
const LAST_WORDS: Duration = Duration::from_millis(10);
/// The attempts to get a random UDP port whose number is also free for TCP.
const BIND_ATTEMPTS: u32 = 8;

/// Tracks the hellos in progress.
#[derive(Debug, Default)]
struct HelloTracker {
    under_way: usize,
    /// True once the node is leaving and refuses new peers.
    refused: bool,
}

/// Decides whether to admit a peer during the hello. Offers and bodies are opaque to the transport.
pub(crate) trait Admission: Send + Sync + 'static {
    /// Builds the offer: a summary of this node's data and of its knowledge of the peer.
    fn offer(&self, peer: PeerId) -> Bytes;
    /// Returns the data that the peer lacks, according to its offer.
    fn bodies(&self, peer: PeerId, offer: &[u8]) -> Result<Bytes, CloseReason>;
    /// Admits or refuses the peer. `bodies` is empty if they did not arrive in time.
    fn admit(&self, peer: PeerId, offer: &[u8], bodies: &[u8]) -> Result<(), CloseReason>;
    /// Reports that the peer has admitted or refused this node.
    fn on_verdict(&self, _by: PeerId, _outcome: Result<(), CloseReason>) {}
    /// Returns proof that a newer run of the peer exists; empty if there is none.
    fn newer_run(&self, _peer: PeerId) -> Bytes {
        Bytes::new()
    }
    /// Handles a peer's proof that a newer run of this node exists.
    fn on_newer_run(&self, _proof: &[u8]) {}
}

/// A link went up or down.
#[derive(Clone, Debug)]
pub(crate) enum LinkEvent {
    Up(Link),
    Down { peer: PeerId, reason: CloseReason },
}

type ControlStreamHandler =
    Arc<dyn Fn(Link, SendStream, RecvStream) -> BoxFuture<'static, ()> + Send + Sync>;
type Lookup = dyn Fn(PeerId) -> BoxFuture<'static, Option<EndpointAddr>> + Send + Sync;

/// The inputs for creating a transport.
#[derive(Debug)]
pub(crate) struct TransportSetup {
    pub(crate) network: NetworkId,
    pub(crate) keyring: Keyring,
    pub(crate) secret_key: SecretKey,
    /// Microseconds since 1970 at which this run of the node began.
    pub(crate) start: u64,
    pub(crate) config: Config,
    pub(crate) clock: Clock,
    pub(crate) random: Random,
    pub(crate) tasks: Tasks,
}

/// The node's connections. Clones share them.
#[derive(Clone, derive_more::Debug)]
#[debug("Transport {{ id: {:?}, .. }}", _0.id)]
pub(crate) struct Transport(Arc<TransportState>);

struct TransportState {
    id: PeerId,
    start: watch::Sender<u64>,
    key: NetworkKey,
    keyring: Keyring,
    id_requests: iroh::IdRequests,
    config: Config,
    clock: Clock,
    tasks: Tasks,
    endpoint: Endpoint,
    /// `None` without [`EndpointOptions::tcp_lanes`], and in a simulation.
    tcp: Option<Arc<TcpEndpoint>>,
    counts: Arc<TransportCounters>,
    peers: Mutex<ConnectionTable>,
    dials: Mutex<HashMap<PeerId, dial::PendingDial>>,
    /// Limits concurrent dials, because a peer can make this node dial peers that do not exist.
    dial_permits: Semaphore,
    hellos: watch::Sender<HelloTracker>,
    handlers: Mutex<HashMap<StreamKind, ControlStreamHandler>>,
    admission: OnceLock<Arc<dyn Admission>>,
    lookup: OnceLock<Arc<Lookup>>,
    events: broadcast::Sender<LinkEvent>,
    tokens: Arc<Tokens>,
    loopback: OnceLock<Link>,
}

impl Transport {
    /// Binds a node's sockets; nothing is accepted before [`Transport::listen`].
    pub(crate) async fn bind(
        parts: TransportSetup,
        options: EndpointOptions,
    ) -> Result<Self, BindError> {
        let TransportSetup { config, secret_key, tasks, .. } = &parts;
        let counts = Arc::<TransportCounters>::default();
        let has_fixed_ports = options.bind.iter().any(|address| address.port() != 0);
        let mut attempts_left = if has_fixed_ports { 1 } else { BIND_ATTEMPTS };

        loop {
            let endpoint = iroh::IrohEndpoint::bind(options.clone(), config, tasks).await?;
            let bind_tcp = || {
                let addresses = endpoint.inner().bound_sockets();
                let idle = config.idle_timeout;
                TcpEndpoint::bind(&addresses, secret_key, idle, counts.clone(), tasks.clone())
            };
            let error = match options.tcp_lanes.then(bind_tcp).transpose() {
                Ok(tcp) => return Ok(Self::new(parts, Endpoint::Iroh(endpoint), tcp, counts)),
                Err(error) => error,
            };

            endpoint.close().await;
            attempts_left -= 1;
            if attempts_left == 0 {
                return Err(BindError::Bind(error.to_string()));
            }
        }
    }

    /// A node on a simulated network.
    pub(crate) fn simulated(parts: TransportSetup, net: &sim::SimNet) -> Self {
        let endpoint = sim::SimEndpoint::bind(parts.secret_key.public(), net.clone());
        Self::new(parts, Endpoint::Sim(endpoint), None, Arc::default())
    }

    fn new(
        parts: TransportSetup,
        endpoint: Endpoint,
        tcp: Option<TcpEndpoint>,
        counts: Arc<TransportCounters>,
    ) -> Self {
        Self(Arc::new(TransportState {
            id: parts.secret_key.public(),
            start: watch::Sender::new(parts.start),
            key: NetworkKey::new(&parts.network),
            keyring: parts.keyring,
            id_requests: iroh::IdRequests::new(
                &parts.network,
                &parts.secret_key.public(),
                parts.start,
            ),
            config: parts.config,
            clock: parts.clock,
            tasks: parts.tasks,
            endpoint,
            tcp: tcp.map(Arc::new),
            counts,
            peers: Mutex::default(),
            dials: Mutex::default(),
            dial_permits: Semaphore::new(MAX_DIALS),
            hellos: watch::Sender::default(),
            handlers: Mutex::default(),
            admission: OnceLock::new(),
            lookup: OnceLock::new(),
            events: broadcast::Sender::new(EVENTS_BACKLOG),
            tokens: Arc::new(Tokens::new(parts.random)),
            loopback: OnceLock::new(),
        }))
    }

    /// Sets the admission policy. Call it before [`Transport::listen`].
    pub(crate) fn set_admission(&self, admission: Arc<dyn Admission>) {
        // Set once, by the network that owns this transport.
        let _ = self.0.admission.set(admission);
    }

    /// Sets the address look-up for peers that are dialled by id alone.
    pub(crate) fn set_lookup(&self, lookup: Arc<Lookup>) {
        let _ = self.0.lookup.set(lookup);
    }

    /// From now on streams of this kind are given to `handler`, each in a task of its own.
    pub(crate) fn serve<F, Fut>(&self, kind: StreamKind, handler: F)
    where
        F: Fn(Link, SendStream, RecvStream) -> Fut + Send + Sync + 'static,
        Fut: Future<Output = ()> + Send + 'static,
    {
        let handler: ControlStreamHandler =
            Arc::new(move |link, send, recv| Box::pin(handler(link, send, recv)));
        self.0.handlers.lock().insert(kind, handler);
        for link in self.links() {
            self.allow_streams(&link);
        }
    }

    pub(crate) fn keyring(&self) -> &Keyring {
        &self.0.keyring
    }

    pub(crate) fn id(&self) -> PeerId {
        self.0.id
    }

    /// The start time of this run of the node, in microseconds since 1970.
    pub(crate) fn start(&self) -> u64 {
        *self.0.start.borrow()
    }

    /// The start time that a connected peer has given in its hello.
    pub(crate) fn start_of(&self, peer: &PeerId) -> Option<u64> {
        self.0.peers.lock().start(peer)
    }

    /// Watches the start time.
    pub(crate) fn starts(&self) -> watch::Receiver<u64> {
        self.0.start.subscribe()
    }

    /// Changes the start time and closes all links, which peers attribute to the earlier run.
    pub(crate) fn renew(&self, start: u64) {
        self.0.start.send_replace(start);
        self.close_links(CloseReason::Superseded);
    }

    /// Closes all links at once.
    pub(crate) fn close_links(&self, reason: CloseReason) {
        self.0.peers.lock().close_all(reason);
    }

    /// The node's own addresses, as they change.
    pub(crate) fn addr(&self) -> watch::Receiver<EndpointAddr> {
        self.0.endpoint.addr()
    }

    /// The iroh endpoint, if this node is on that backend.
    pub(crate) fn iroh_endpoint(&self) -> Option<&::iroh::Endpoint> {
        match &self.0.endpoint {
            Endpoint::Iroh(endpoint) => Some(endpoint.inner()),
            Endpoint::Sim(_) => None,
        }
    }

    /// Returns the source of the transport's metrics.
    pub(crate) fn meter(&self) -> Arc<dyn Metered> {
        Arc::new(TransportMeter::new(self.0.counts.clone(), &self.0.endpoint))
    }

    /// The link to a peer, if one is up.
    pub(crate) fn link(&self, peer: &PeerId) -> Option<Link> {
        self.0.peers.lock().link(peer).filter(|link| !link.is_closed())
    }

    /// Waits until a link to the peer is up, without dialling. Cancel safe.
    pub(crate) async fn link_up(&self, peer: &PeerId) -> Link {
        dial::link_up(self, peer, &mut self.events()).await
    }

    /// All links that are up.
    pub(crate) fn links(&self) -> Vec<Link> {
        self.0.peers.lock().links()
    }

    /// The timeout of one departure step: `window`, extended if round trips are long, or a TCP lane may
    /// have to move to QUIC.
    pub(crate) fn departure_window(&self, window: Duration) -> Duration {
        let needed = |link: &Link| {
            let fallback = match link.supports(Capability::TcpLanes) {
                true => fallback::FALLBACK_TIME,
                false => Duration::ZERO,
            };
            fallback + link.rtt().unwrap_or_default() * DEPARTURE_ROUND_TRIPS
        };
        let longest = self.links().iter().map(needed).max().unwrap_or_default();
        window.max(longest.min(LONGEST_DEPARTURE))
    }

    /// Returns the time within which the connection to a killed peer ends.
    pub(crate) fn detection_time(&self) -> Duration {
        self.0.config.idle_timeout.saturating_add(self.0.config.keep_alive)
    }

    /// Links that go up or down from now on.
    pub(crate) fn events(&self) -> broadcast::Receiver<LinkEvent> {
        self.0.events.subscribe()
    }

    /// Closes connections to runs of the peer older than `start`. While one is open, the new run
    /// cannot be dialled under the same id.
    pub(crate) fn saw_incarnation(&self, peer: &PeerId, start: u64) {
        self.0.peers.lock().supersede(peer, start);
    }

    /// Refuses new peers from now on and waits for the hellos in progress, so that there is a link
    /// to every peer that admitted this node. Bounded by the hello timeout. Cancel safe.
    pub(crate) async fn finish_hellos(&self) {
        self.0.hellos.send_modify(|hellos| hellos.refused = true);
        let mut hellos = self.0.hellos.subscribe();
        // The sender lives in this transport.
        let _ = hellos.wait_for(|hellos| hellos.under_way == 0).await;
    }

    /// Tells all peers that this node leaves, and frees its sockets; bounded to half a second.
    ///
    /// QUIC keeps a closed connection while it drains, especially an unanswered one. This does not
    /// wait for draining; the sockets are freed when it ends.
    pub(crate) async fn close(&self) {
        let connections = self.0.peers.lock().connections();
        self.close_links(CloseReason::GracefulShutdown);
        if let Some(tcp) = &self.0.tcp {
            tcp.close();
        }

        let acknowledged = async {
            for connection in &connections {
                connection.close_acknowledged().await;
            }
            sleep(LAST_WORDS).await;
        };
        tokio::select! {
            () = self.0.endpoint.close() => {}
            () = acknowledged => {}
            () = sleep(CLOSE_TIMEOUT) => tracing::debug!("not all peers acknowledged the close"),
        }
    }

    fn holds(&self, peer: &PeerId) -> Option<ConnectionTag> {
        self.0.peers.lock().holds(peer)
    }

    /// Starts accepting connections. Set the admission and the handlers first.
    pub(crate) fn listen(&self) {
        if self.iroh_endpoint().is_some() {
            let changes = address_change::follow_address_changes(self.clone());
            self.0.tasks.spawn("transport.address_changes", changes);
        }
        if let Some(tcp) = self.0.tcp.clone() {
            self.0.tasks.spawn("transport.accept_tcp", accept::accept_tcp_lanes(self.clone(), tcp));
        }
        self.0.tasks.spawn("transport.accept", accept::accept_connections(self.clone()));
    }

    /// The admitted link to this peer: the one that is up, or a new one.
    ///
    /// Concurrent callers share one dial. Bounded by the dial timeout. Cancel safe: the dial goes
    /// on for the others, and its link is closed as unused if there are none.
    pub(crate) async fn connect(&self, to: EndpointAddr) -> Result<Link, DialError> {
        if to.id == self.id() {
            return Err(DialError::Myself);
        }
        if let Some(link) = self.link(&to.id) {
            return Ok(link);
        }

        let mut events = self.0.events.subscribe();
        let peer = to.id;
        tokio::select! {
            biased;
            outcome = dial::dialled(self, to) => outcome,
            // The peer dialled us, which may be the only direction that works: stop waiting for our
            // dial.
            link = dial::link_up(self, &peer, &mut events) => Ok(link),
        }
    }

    /// Returns the id that this network's node at an address claims. With an `interval`, the request is
    /// repeated that often. Bounded by the dial timeout.
    pub(crate) async fn identify(
        &self,
        address: SocketAddr,
        interval: Option<Duration>,
    ) -> io::Result<PeerId> {
        if self.iroh_endpoint().is_none() {
            return Err(io::Error::other("a simulated node reaches no IP address"));
        }
        timeout(self.0.config.dial_timeout, self.0.id_requests.send(address, interval)).await?
    }

    /// Keeps steady traffic on the links that this node dials to a peer from now on, so that
    /// [`Link::received_datagrams`] shows its end at once.
    pub(crate) fn watch(&self, peer: PeerId) {
        if let Endpoint::Iroh(endpoint) = &self.0.endpoint {
            endpoint.watch(peer);
        }
    }

    /// Returns the time at which another node of this network first requested this node's id.
    pub(crate) fn first_id_request(&self) -> Option<Instant> {
        self.0.id_requests.first_received()
    }

    /// Like [`Transport::connect`], and also reaches this node.
    pub(crate) async fn reach(&self, to: EndpointAddr) -> Result<Link, DialError> {
        if to.id != self.id() {
            return self.connect(to).await;
        }
        Ok(self.0.loopback.get_or_init(|| loopback::open_loopback(self)).clone())
    }

    async fn dial_lane(&self, to: EndpointAddr, lane: LaneKind) -> Result<Connection, DialError> {
        let peer: PeerId = to.id;
        let connection = self.0.endpoint.connect(to, lane).await?;
        self.0.counts.opened();

        // QUIC authenticates the id that was dialled; a mismatch would be a defect of the backend.
        if connection.remote_id() == peer {
            Ok(connection)
        } else {
            connection.close(CloseReason::ProtocolViolation);
            Err(DialError::Failed("somebody else answered".into()))
        }
    }

    /// Sets the peer's stream limit from the quotas of the stream kinds that are served.
    fn allow_streams(&self, link: &Link) {
        let shares: usize = self.0.handlers.lock().keys().map(|kind| kind.share()).sum();
        link.0.lasting.quotas.fetch_max(u32::try_from(shares).unwrap_or(u32::MAX / 4), Relaxed);
        link.allow_streams();
    }
}
