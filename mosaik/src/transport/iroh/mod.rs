//! The backend for real networks: QUIC by iroh.

mod address_server;
mod bound;
mod connection;
mod endpoint;
mod identify;
mod options;
mod relays;
mod sockets;

pub use address_server::{AddressServer, AddressServerError};
pub(super) use connection::{IrohConnection, IrohRecvStream, IrohSendStream};
pub(super) use endpoint::{IrohEndpoint, IrohIncoming};
pub(super) use identify::{IdProtocol, IdRequests};
pub use options::AddressServices;
pub(crate) use options::{EndpointOptions, Internet};
pub use sockets::BindError;
pub(super) use sockets::machine_addresses;
