//! The link from a node to itself, over connections in memory. Calls and subscriptions take the same
//! path on it as between peers.

use std::time::Duration;

use tokio::sync::mpsc;

use super::{
    Clocks, Link, Transport, VERSION,
    connection::{Connection, SideLaneKind},
    hello::{CAPABILITIES, ConnectionTag, HelloClaim},
    lane::LaneConnection,
    session::accept_streams,
    sim::{SimConfig, SimConnection, SimNet},
};

pub(super) fn open_loopback(transport: &Transport) -> Link {
    let latency = Duration::ZERO..=Duration::ZERO;
    let net = SimNet::new(0, SimConfig { latency, ..SimConfig::default() });
    let id = transport.id();
    let lane = || <[_; 2]>::from(SimConnection::pair(&net, id, id)).map(Connection::Sim);

    let claim = HelloClaim {
        peer: id,
        version: VERSION,
        capabilities: CAPABILITIES,
        tag: ConnectionTag::default(),
        start: transport.start(),
        holds: None,
        clocks: Clocks::default(),
    };

    // No signal is needed, since the bulk lane is open from the start.
    let [near, far] = lane().map(|control| {
        let signals = mpsc::channel(1).0;
        let tokens = transport.0.tokens.clone();
        Link::new(claim.clone(), control, None, signals, tokens, transport.0.config.dial_timeout)
    });

    let [near_bulk, far_bulk] = lane().map(LaneConnection::Quic);

    let this = transport.clone();
    let link = near.clone();
    transport.0.tasks.spawn("transport.loopback", async move {
        futures::join!(
            near.serve_lane(SideLaneKind::Bulk, &this, near_bulk),
            far.serve_lane(SideLaneKind::Bulk, &this, far_bulk),
            accept_streams(this.clone(), far.clone()),
        );
    });
    link
}
