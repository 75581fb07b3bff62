//! Nodes that have nothing but a relay in common, until there is a direct path.

use super::{Outcome, stream};
use crate::{
    hosts::{Host, Ip, Lan},
    machine::Case,
    node::Node,
    servers::{self, Server},
};

pub const CASES: &[Case] = &[
    Case::new("relay::path_turns_direct_when_a_link_appears", || {
        from_relay_to_direct(Opening::Cable)
    }),
    Case::new("relay::path_turns_direct_when_a_router_opens", || {
        from_relay_to_direct(Opening::Router)
    })
    .by_command(),
];

/// The event that opens the direct path.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Opening {
    /// The hosts are connected to another LAN.
    Cable,
    /// The router between them lets packets through. The nodes are not notified, and iroh tries
    /// once a minute.
    Router,
}

/// Streams, functions and groups work through the relay; then their traffic moves, and does without it.
fn from_relay_to_direct(opening: Opening) -> Outcome {
    let router = Host::new("router");
    let [near, middle, far] = [1, 2, 3].map(|number| Lan::new(&router, number, Ip::V4));
    let hosts = ["anna", "bert", "carl"].map(Host::new);
    near.plug(&hosts[0]);
    far.plug(&hosts[1]);
    far.plug(&hosts[2]);
    near.set_cut(&far, true);
    let relay = Server::start("relay", &middle);
    let flags = servers::relayed(&relay);
    let anna = Node::start(&hosts[0], &flags);
    anna.has_relay();
    let [bert, carl] = [1, 2].map(|other| anna.invite(&hosts[other], &flags));
    bert.knows(2);
    stream(&anna, &bert);
    bert.request("serve");
    anna.until("call 21", |answer| answer == "42");
    // The group needs two of them, and all three to begin.
    for node in [&anna, &bert, &carl] {
        node.request("join");
    }
    assert_eq!(anna.request("add 1"), "1");
    assert_eq!(bert.request("add 2"), "3");
    assert!(anna.goes_by_relay(&bert));

    match opening {
        Opening::Cable => {
            let cable = Lan::new(&Host::new("cable"), 4, Ip::V4);
            hosts.iter().for_each(|host| drop(cable.connect(host, "eth1")));
        }
        Opening::Router => near.set_cut(&far, false),
    }
    anna.goes_directly(&bert);
    relay.stop();
    assert_eq!(anna.request("call 4"), "8");
    assert_eq!(bert.request("add 3"), "6");
    bert.receives(100);
    Ok(())
}
