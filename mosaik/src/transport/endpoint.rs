//! A node's endpoint, over either backend.

use std::net::IpAddr;

use ::iroh::EndpointAddr;
use tokio::sync::watch;

use super::{
    connection::{Connection, LaneKind},
    error::DialError,
    iroh, sim,
};

#[derive(Debug)]
pub(super) enum Endpoint {
    Iroh(iroh::IrohEndpoint),
    Sim(sim::SimEndpoint),
}

impl Endpoint {
    pub(super) fn addr(&self) -> watch::Receiver<EndpointAddr> {
        match self {
            Self::Iroh(endpoint) => endpoint.addr(),
            Self::Sim(endpoint) => endpoint.addr(),
        }
    }

    /// Dials a peer. The caller applies the timeout.
    pub(super) async fn connect(
        &self,
        to: EndpointAddr,
        lane: LaneKind,
    ) -> Result<Connection, DialError> {
        match self {
            Self::Iroh(endpoint) => endpoint.connect(to, lane).await.map(Connection::Iroh),
            Self::Sim(endpoint) => endpoint.connect(to, lane).await.map(Connection::Sim),
        }
    }

    /// The next connection attempt; `None` once the endpoint is closed.
    pub(super) async fn accept(&self) -> Option<IncomingConnection> {
        match self {
            Self::Iroh(endpoint) => {
                endpoint.accept().await.map(|incoming| IncomingConnection::Iroh(Box::new(incoming)))
            }
            Self::Sim(endpoint) => {
                let (lane, connection) = endpoint.accept().await?;
                Some(IncomingConnection::Sim(lane, connection))
            }
        }
    }

    /// Closes all connections and frees the socket.
    pub(super) async fn close(&self) {
        match self {
            Self::Iroh(endpoint) => endpoint.close().await,
            Self::Sim(endpoint) => endpoint.close(),
        }
    }
}

/// A connection attempt.
#[derive(Debug)]
pub(super) enum IncomingConnection {
    Iroh(Box<iroh::IrohIncoming>),
    Sim(LaneKind, sim::SimConnection),
}

impl IncomingConnection {
    /// The dialler's IP address; `None` if the attempt is not direct.
    pub(super) fn source(&self) -> Option<IpAddr> {
        match self {
            Self::Iroh(incoming) => incoming.source(),
            Self::Sim(..) => None,
        }
    }

    /// Completes the handshake. `None`: it failed.
    pub(super) async fn establish(self) -> Option<(LaneKind, Connection)> {
        match self {
            Self::Iroh(incoming) => {
                let (lane, connection) = incoming.establish().await?;
                Some((lane, Connection::Iroh(connection)))
            }
            Self::Sim(lane, connection) => Some((lane, Connection::Sim(connection))),
        }
    }

    /// Returns true if the dialler's address has been validated.
    pub(super) fn is_validated(&self) -> bool {
        match self {
            Self::Iroh(incoming) => incoming.is_validated(),
            Self::Sim(..) => true,
        }
    }

    /// Sends a QUIC retry: the dialler validates its address by connecting again.
    pub(super) fn retry(self) {
        match self {
            Self::Iroh(incoming) => incoming.retry(),
            // Not reached: simulated addresses are always validated.
            Self::Sim(_, connection) => drop(connection),
        }
    }

    /// Refuses the attempt before doing any work for it.
    pub(super) fn refuse(self) {
        match self {
            Self::Iroh(incoming) => incoming.refuse(),
            Self::Sim(_, connection) => drop(connection),
        }
    }
}
