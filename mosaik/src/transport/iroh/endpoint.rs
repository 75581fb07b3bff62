//! Binding, dialling and accepting with iroh.

use std::{collections::VecDeque, net::IpAddr, sync::Arc, time::Duration};

use iroh::{
    EndpointAddr, TransportAddr, Watcher,
    endpoint::{self, ConnectOptions, ConnectWithOptsError, ConnectingError, ServerConfig},
};
use tokio::sync::{oneshot, watch};

use super::{
    IdProtocol,
    bound::BoundEndpoint,
    connection::{IrohConnection, reason_of},
    options::{EndpointOptions, builder, quic_config},
    sockets::{BindError, sockets},
};
use crate::{
    id::PeerId,
    system::tasks::Tasks,
    transport::{
        config::Config,
        connection::{LaneKind, SideLaneKind},
        error::DialError,
    },
    util::sync::Mutex,
};

/// The keep-alive interval of the control lane that this node dials to a watched peer.
const WATCHED_KEEP_ALIVE: Duration = Duration::from_millis(200);
/// The most watched peers. A further one replaces the oldest.
const MAX_WATCHED: usize = 4;

#[derive(Clone, Debug)]
pub(in crate::transport) struct IrohEndpoint {
    bound: Arc<BoundEndpoint>,
    addr: watch::Receiver<EndpointAddr>,
    sides: Arc<SideLaneConfigs>,
    config: Arc<Config>,
    watched: Arc<Mutex<VecDeque<PeerId>>>,
}

impl IrohEndpoint {
    pub(in crate::transport) async fn bind(
        options: EndpointOptions,
        config: &Config,
        tasks: &Tasks,
    ) -> Result<Self, BindError> {
        let sockets = sockets(&options.bind).await?;
        let inner = builder(&options, &sockets, config)?
            .bind()
            .await
            .map_err(|error| BindError::Bind(format!("{error:#}")))?;

        super::relays::watch_named(&inner, &options.internet, tasks);
        let addr = follow_addr(&inner, &options, tasks);
        let sides = Arc::new(SideLaneConfigs::new(&inner, config));
        let bound = Arc::new(BoundEndpoint::new(inner));
        Ok(Self { bound, addr, sides, config: Arc::new(config.clone()), watched: Arc::default() })
    }

    pub(in crate::transport) fn inner(&self) -> &endpoint::Endpoint {
        self.bound.endpoint()
    }

    pub(in crate::transport) fn addr(&self) -> watch::Receiver<EndpointAddr> {
        self.addr.clone()
    }

    pub(in crate::transport) fn watch(&self, peer: PeerId) {
        let mut watched = self.watched.lock();
        watched.retain(|other| *other != peer);
        watched.push_front(peer);
        watched.truncate(MAX_WATCHED);
    }

    pub(in crate::transport) async fn connect(
        &self,
        to: EndpointAddr,
        lane: LaneKind,
    ) -> Result<IrohConnection, DialError> {
        let mut config = Config::clone(&self.config);
        if matches!(lane, LaneKind::Control) && self.watched.lock().contains(&to.id) {
            config.keep_alive = config.keep_alive.min(WATCHED_KEEP_ALIVE);
        }

        let options = ConnectOptions::new().with_transport_config(quic_config(&config, lane));
        let connecting = self
            .inner()
            .connect_with_opts(to, lane.alpn(), options)
            .await
            .map_err(|error| dial_error(&error))?;
        let connection = connecting.await.map_err(|error| handshake_error(&error))?;
        IrohConnection::new(connection).map_err(|error| DialError::Failed(error.to_string()))
    }

    /// The next connection attempt; `None` once the endpoint is closed.
    pub(in crate::transport) async fn accept(&self) -> Option<IrohIncoming> {
        let inner = self.inner().accept().await?;
        Some(IrohIncoming { inner, sides: self.sides.clone() })
    }

    /// Closes all connections and frees the sockets. If this future is dropped, closing continues
    /// as long as the runtime lives: a connection to an unresponsive peer is slow to drain.
    pub(in crate::transport) async fn close(&self) {
        let (done, closed) = oneshot::channel::<()>();
        let bound = self.bound.clone();
        // Not one of the node's tasks, so shutdown does not wait for it.
        Tasks::new().spawn_uncancelled("transport.close", async move {
            bound.close().await;
            drop((bound, done));
        });
        // Dropping the sender signals completion.
        let _ = closed.await;
    }
}

/// The QUIC server configurations for accepting side lanes.
#[derive(Debug)]
struct SideLaneConfigs {
    bulk: Arc<ServerConfig>,
    log: Arc<ServerConfig>,
}

impl SideLaneConfigs {
    fn new(inner: &endpoint::Endpoint, config: &Config) -> Self {
        let accept = |lane: LaneKind| {
            let builder = inner.create_server_config_builder(vec![lane.alpn().to_vec()]);
            Arc::new(builder.set_transport_config(quic_config(config, lane)).build())
        };
        Self {
            bulk: accept(LaneKind::Side(SideLaneKind::Bulk)),
            log: accept(LaneKind::Side(SideLaneKind::Log)),
        }
    }

    fn config(&self, side: SideLaneKind) -> Arc<ServerConfig> {
        match side {
            SideLaneKind::Bulk => self.bulk.clone(),
            SideLaneKind::Log => self.log.clone(),
        }
    }
}

/// A connection attempt whose handshake has not begun.
#[derive(Debug)]
pub(in crate::transport) struct IrohIncoming {
    inner: endpoint::Incoming,
    sides: Arc<SideLaneConfigs>,
}

impl IrohIncoming {
    /// The dialler's IP address; `None` if the attempt is not direct.
    pub(in crate::transport) fn source(&self) -> Option<IpAddr> {
        match self.inner.remote_addr() {
            endpoint::IncomingAddr::Ip(addr) => Some(addr.ip().to_canonical()),
            _ => None,
        }
    }

    /// Completes the handshake. `None`: it failed, or asked for a lane we do not know.
    pub(in crate::transport) async fn establish(self) -> Option<(LaneKind, IrohConnection)> {
        let accepting = match requested_lane(&self.inner) {
            Some(side) => self.inner.accept_with(self.sides.config(side)),
            None => self.inner.accept(),
        };
        let connection = accepting.ok()?.await.ok()?;
        let lane = LaneKind::from_alpn(connection.alpn())?;
        Some((lane, IrohConnection::new(connection).ok()?))
    }

    /// Returns the protocol of an attempt that only requests this node's id.
    pub(in crate::transport) fn id_protocol(&self) -> Option<IdProtocol> {
        self.inner
            .decrypt()?
            .alpns()?
            .flatten()
            .find_map(|alpn| IdProtocol::from_alpn(alpn.as_ref()))
    }

    /// Returns true if the attempt offers this ALPN protocol.
    pub(super) fn offers(&self, protocol: &[u8]) -> bool {
        let offered = self.inner.decrypt().and_then(|initial| initial.alpns());
        offered.is_some_and(|alpns| alpns.flatten().any(|alpn| alpn == protocol))
    }

    /// Drops the attempt without a response.
    pub(in crate::transport) fn ignore(self) {
        self.inner.ignore();
    }

    /// Returns true if the dialler's address has been validated.
    pub(in crate::transport) fn is_validated(&self) -> bool {
        self.inner.remote_addr_validated()
    }

    /// Sends a QUIC retry: the dialler validates its address by connecting again.
    pub(in crate::transport) fn retry(self) {
        // This fails only if the address is already validated.
        let _ = self.inner.retry();
    }

    pub(in crate::transport) fn refuse(self) {
        self.inner.refuse();
    }
}

/// Returns the side lane that the first packet's ALPN names, if any. The lane determines the
/// windows, which must be chosen before the handshake.
fn requested_lane(incoming: &endpoint::Incoming) -> Option<SideLaneKind> {
    let initial = incoming.decrypt()?;
    initial.alpns()?.flatten().find_map(|alpn| match LaneKind::from_alpn(alpn.as_ref())? {
        LaneKind::Side(side) => Some(side),
        LaneKind::Control => None,
    })
}

/// Watches the endpoint's addresses, and adds those that the operator advertises.
fn follow_addr(
    inner: &endpoint::Endpoint,
    options: &EndpointOptions,
    tasks: &Tasks,
) -> watch::Receiver<EndpointAddr> {
    let advertise: Vec<_> = options.advertise.iter().copied().map(TransportAddr::Ip).collect();
    let complete = move |mut addr: EndpointAddr| {
        addr.addrs.extend(advertise.iter().cloned());
        addr
    };

    let mut watcher = inner.watch_addr();
    let (sender, receiver) = watch::channel(complete(watcher.get()));

    tasks.spawn("transport.addr", async move {
        while let Ok(addr) = watcher.updated().await {
            sender.send_if_modified(|known| {
                let addr = complete(addr);
                let changed = *known != addr;
                *known = addr;
                changed
            });
        }
    });
    receiver
}

fn dial_error(error: &ConnectWithOptsError) -> DialError {
    match error {
        ConnectWithOptsError::SelfConnect { .. } => DialError::Myself,
        ConnectWithOptsError::NoAddress { .. } => DialError::NoAddress,
        ConnectWithOptsError::EndpointClosed { .. } => DialError::ShuttingDown,
        other => DialError::Failed(format!("{other:#}")),
    }
}

fn handshake_error(error: &ConnectingError) -> DialError {
    /// QUIC's code for the TLS alert `unknown_ca`, with which iroh refuses a key that it has not dialled.
    const OTHER_KEY: u64 = 0x130;

    match error {
        ConnectingError::ConnectionError {
            source: iroh::endpoint::ConnectionError::TransportError(alert),
            ..
        } if u64::from(alert.code) == OTHER_KEY => {
            DialError::Failed("a node with another id has its address".into())
        }
        ConnectingError::ConnectionError { source, .. } => match reason_of(source.clone()) {
            crate::transport::close::CloseReason::TimedOut => DialError::TimedOut,
            crate::transport::close::CloseReason::Failed => DialError::Failed(format!("{error:#}")),
            reason => DialError::Refused(reason),
        },
        other => DialError::Failed(format!("{other:#}")),
    }
}
