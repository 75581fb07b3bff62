//! This node.

use std::{fmt, sync::Arc};

use iroh::{EndpointAddr, SecretKey};

use crate::{
    discovery::NodeTicket,
    id::{NetworkId, PeerId},
    transport::Transport,
    util::fmt::Short,
};

/// The id, addresses and key of this node.
#[derive(Clone)]
pub struct LocalNode(Arc<LocalNodeState>);

struct LocalNodeState {
    network_id: NetworkId,
    secret_key: SecretKey,
    transport: Transport,
}

impl LocalNode {
    #[cfg(test)]
    #[cfg(feature = "macros")]
    pub(crate) fn link(&self, peer: &PeerId) -> Option<crate::transport::Link> {
        self.0.transport.link(peer)
    }

    pub(super) fn new(network_id: NetworkId, secret_key: SecretKey, transport: Transport) -> Self {
        Self(Arc::new(LocalNodeState { network_id, secret_key, transport }))
    }

    /// The network that this node is in.
    #[must_use]
    pub fn network_id(&self) -> &NetworkId {
        &self.0.network_id
    }

    /// This node's id: the public half of its key.
    #[must_use]
    pub fn id(&self) -> PeerId {
        self.0.transport.id()
    }

    /// The id and all addresses at which this node is reached at the moment.
    #[must_use]
    pub fn addr(&self) -> EndpointAddr {
        self.0.transport.addr().borrow().clone()
    }

    /// Returns the id and addresses as one line of text, for another node's `--bootstrap`. It does
    /// not itself grant access to the network.
    #[must_use]
    pub fn ticket(&self) -> NodeTicket {
        NodeTicket::from(self.addr())
    }

    /// Returns the node's secret key. Anyone who has it can impersonate this node.
    #[must_use]
    pub fn secret_key(&self) -> &SecretKey {
        &self.0.secret_key
    }

    /// The iroh endpoint under this node.
    ///
    /// # Panics
    /// If the node is simulated: it has none.
    #[must_use]
    pub fn endpoint(&self) -> &iroh::Endpoint {
        self.0.transport.iroh_endpoint().expect("a simulated node has no iroh endpoint")
    }

    /// Returns immediately: a node is online as soon as it is built.
    pub async fn online(&self) {}
}

impl fmt::Debug for LocalNode {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("LocalNode")
            .field("id", &Short(self.id()))
            .field("addresses", &self.addr().addrs)
            .finish()
    }
}

impl fmt::Display for LocalNode {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.id().fmt(f)
    }
}
