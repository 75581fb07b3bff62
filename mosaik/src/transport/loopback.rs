//! The link from a node to itself, over connections in memory. Calls and subscriptions take the same
//! path on it as between peers.

use std::time::Duration;

use iroh::EndpointAddr;
use tokio::sync::mpsc;

use super::{
    Clocks, DialError, Link, Transport, VERSION,
    connection::{Connection, SideLaneKind},
    hello::{CAPABILITIES, ConnectionTag, HelloClaim},
    session::accept_streams,
    sim::{SimConfig, SimConnection, SimNet},
};

impl Transport {
    /// Like [`Transport::connect`], and also reaches this node.
    pub(crate) async fn reach(&self, to: EndpointAddr) -> Result<Link, DialError> {
        if to.id != self.id() {
            return self.connect(to).await;
        }
        Ok(self.0.loopback.get_or_init(|| self.open_loopback()).clone())
    }

    fn open_loopback(&self) -> Link {
        let latency = Duration::ZERO..=Duration::ZERO;
        let (net, id) = (SimNet::new(0, SimConfig { latency, ..SimConfig::default() }), self.id());
        let lane = || <[_; 2]>::from(SimConnection::pair(&net, id, id)).map(Connection::Sim);
        let claim = HelloClaim {
            peer: id,
            version: VERSION,
            capabilities: CAPABILITIES,
            tag: ConnectionTag::default(),
            start: self.start(),
            holds: None,
            clocks: Clocks::default(),
        };
        // No signal is needed, since the bulk lane is open from the start.
        let [near, far] = lane().map(|control| {
            let (signals, tokens) = (mpsc::channel(1).0, self.0.tokens.clone());
            Link::new(claim.clone(), control, None, signals, tokens, self.0.config.dial_timeout)
        });
        let (transport, link, [near_bulk, far_bulk]) = (self.clone(), near.clone(), lane());
        self.0.tasks.spawn("transport.loopback", async move {
            futures::join!(
                near.serve_lane(SideLaneKind::Bulk, &transport, near_bulk),
                far.serve_lane(SideLaneKind::Bulk, &transport, far_bulk),
                accept_streams(transport.clone(), far.clone()),
            );
        });
        link
    }
}
