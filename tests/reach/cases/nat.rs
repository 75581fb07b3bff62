//! Nodes behind home routers, which masquerade outgoing traffic and admit only replies.

use super::{ALONE, Outcome, stream};
use crate::{
    hosts::{Host, Ip, Lan},
    machine::{Case, Missing},
    node::Node,
    servers::{self, Server},
};

pub const CASES: &[Case] = &[
    Case::new("nat::node_behind_nat_reaches_a_public_node", one_home),
    Case::new("nat::nodes_behind_two_nats_meet_through_a_relay", two_homes),
    Case::new("nat::node_is_reached_through_a_forwarded_port", forwarded_port),
];

/// A node at home reaches one that is open to all, which answers by the way that is open then.
fn one_home() -> Outcome {
    let internet = Lan::new(&Host::new("internet"), 1, Ip::V4);
    let host = Host::new("server");
    internet.plug(&host);
    let server = Node::start(&host, &ALONE);
    let anna = server.invite(&home(&internet, 2, ["home", "anna"])?, &ALONE);
    server.knows(1);
    stream(&anna, &server);
    anna.request("serve");
    server.until("call 21", |answer| answer == "42");
    Ok(())
}

/// Nodes in two homes cannot reach each other, but both reach the relay.
fn two_homes() -> Outcome {
    let internet = Lan::new(&Host::new("internet"), 1, Ip::V4);
    let relay = Server::start("relay", &internet);
    let homes = [["home2", "anna"], ["home3", "bert"]];
    let [anna, bert] = [home(&internet, 2, homes[0])?, home(&internet, 3, homes[1])?];
    let flags = servers::relayed(&relay);
    let anna = Node::start(&anna, &flags);
    anna.has_relay();
    let bert = anna.invite(&bert, &flags);
    bert.knows(1);
    stream(&anna, &bert);
    assert!(anna.goes_by_relay(&bert));
    Ok(())
}

/// A node behind NAT is dialled at the address that it advertises.
fn forwarded_port() -> Outcome {
    let internet = Lan::new(&Host::new("internet"), 1, Ip::V4);
    let [router, host] = ["office", "server"].map(Host::new);
    let public = format!("{}:4800", internet.plug(&router)[0]);
    let private = format!("{}:4700", Lan::new(&router, 2, Ip::V4).plug(&host)[0]);
    router.masquerade()?;
    router.forward(4800, &private)?;
    let server =
        Node::start(&host, &[&ALONE[..], &["--bind", &private, "--advertise", &public]].concat());
    let anna = server.invite(&home(&internet, 3, ["home", "anna"])?, &ALONE);
    server.knows(1);
    stream(&server, &anna);
    Ok(())
}

/// The LAN of a home, and a host in it.
fn home(internet: &Lan, number: u8, [router, host]: [&'static str; 2]) -> Result<Host, Missing> {
    let [router, host] = [router, host].map(Host::new);
    internet.plug(&router);
    Lan::new(&router, number, Ip::V4).plug(&host);
    router.masquerade()?;
    Ok(host)
}
