//! Nodes that reach each other directly.

use mosaik::NetworkId;

use super::{ALONE, Outcome, stream};
use crate::{
    hosts::{Host, Ip, Lan},
    machine::Case,
    node::Node,
};

pub const CASES: &[Case] = &[
    Case::new("lans::nodes_on_one_lan_meet_by_network_name", one_lan),
    Case::new("lans::nodes_on_one_lan_meet_by_a_random_id", random_id),
    Case::new("lans::unguarded_nodes_meet_only_on_their_machine", unguarded),
    Case::new("lans::nodes_meet_across_a_router", || two_lans(Ip::Both)),
    Case::new("lans::nodes_meet_across_a_router_without_ipv6", || two_lans(Ip::V4)),
    Case::new("lans::nodes_meet_across_a_router_without_ipv4", || two_lans(Ip::V6)),
    Case::new("lans::doctor_names_a_fallback_from_tcp", blocked_tcp),
];

/// Multicast DNS is all that nodes on one LAN need.
fn one_lan() -> Outcome {
    let lan = Lan::new(&Host::new("switch"), 1, Ip::Both);
    let nodes = ["anna", "bert", "carl"].map(|name| {
        let host = Host::new(name);
        lan.plug(&host);
        Node::start(&host, &["--offline"])
    });
    nodes.iter().for_each(|node| node.knows(2));
    Ok(())
}

fn random_id() -> Outcome {
    let lan = Lan::new(&Host::new("switch"), 1, Ip::Both);
    let id = NetworkId::random().to_string();
    let nodes = ["anna", "bert", "carl"].map(|name| {
        let host = Host::new(name);
        lan.plug(&host);
        Node::start(&host, &["--open=false", "--network", &id])
    });
    nodes.iter().for_each(|node| node.knows(2));
    Ok(())
}

/// Two open nodes on the LAN meet, and so have had the time to find the unguarded ones too.
fn unguarded() -> Outcome {
    let lan = Lan::new(&Host::new("switch"), 1, Ip::Both);
    let [home, bert, carl] = ["home", "bert", "carl"].map(Host::new);
    for host in [&home, &bert, &carl] {
        lan.plug(host);
    }

    let unguarded = [(); 2].map(|()| Node::start(&home, &["--open=false"]));
    unguarded.iter().for_each(|node| node.knows(1));
    let others = [&bert, &carl].map(|host| Node::start(host, &["--offline"]));
    others.iter().for_each(|node| node.knows(1));
    stream(&others[0], &others[1]);
    for node in unguarded.iter().chain(&others) {
        assert_eq!(node.request("peers"), "1");
    }

    // A rollout on one machine mixes nodes on all interfaces with those on loopback.
    drop(others);
    let open = Node::start(&home, &ALONE);
    stream(&open, &unguarded[0]);
    Ok(())
}

fn blocked_tcp() -> Outcome {
    let lan = Lan::new(&Host::new("switch"), 1, Ip::V4);
    let hosts = ["anna", "bert"].map(Host::new);
    for host in &hosts {
        lan.plug(host);
        host.block_tcp()?;
    }

    let flags = [&ALONE[..], &["--tcp-lanes"]].concat();
    let anna = Node::start(&hosts[0], &flags);
    let bert = anna.invite(&hosts[1], &flags);
    stream(&anna, &bert);

    let mut doctor = hosts[0].command(env!("CARGO_BIN_EXE_mosaik-command"));
    doctor.args(["doctor", "--network=reach", "--open"]).args(ALONE);
    doctor.args(["--bootstrap", &anna.request("ticket")]);
    let findings = String::from_utf8(doctor.output().unwrap().stdout).unwrap();
    assert!(findings.contains("by QUIC, since TCP has failed: no response"), "{findings}");
    Ok(())
}

/// Nodes on two LANs find each other through a shared bootstrap node.
fn two_lans(ip: Ip) -> Outcome {
    let host = |name| match ip {
        Ip::V4 => Host::new(name).without_ipv6(),
        Ip::V6 | Ip::Both => Host::new(name),
    };
    let router = host("router");
    let [near, far] = [1, 2].map(|number| Lan::new(&router, number, ip));
    let [anna, bert, carl] = ["anna", "bert", "carl"].map(host);
    near.plug(&anna);
    near.plug(&bert);
    far.plug(&carl);
    let bert = Node::start(&bert, &ALONE);
    let [anna, carl] = [anna, carl].map(|host| bert.invite(&host, &ALONE));
    for node in [&anna, &bert, &carl] {
        node.knows(2);
    }
    stream(&anna, &carl);
    Ok(())
}
