//! Nodes that are found by their ids, at an address server of their own.

use super::{Outcome, stream};
use crate::{
    hosts::{Host, Ip, Lan},
    machine::Case,
    node::Node,
    servers::{DOMAIN, Server},
};

pub const CASES: &[Case] = &[
    Case::new("addresses::node_is_found_by_id", || find_by_id(false, false)),
    Case::new("addresses::node_is_found_by_id_with_a_relay", || find_by_id(true, false)),
    Case::new("addresses::node_is_found_by_id_with_dns", || find_by_id(false, true)),
    Case::new("addresses::node_is_found_by_id_with_dns_and_a_relay", || find_by_id(true, true)),
];

/// A node is dialled by its id. With a relay that is the only way to it. With `by_dns`, the other one
/// asks for its address by DNS.
fn find_by_id(is_relayed: bool, by_dns: bool) -> Outcome {
    let router = Host::new("router");
    let [near, middle, far] = [1, 2, 3].map(|number| Lan::new(&router, number, Ip::Both));
    let hosts = ["anna", "bert"].map(Host::new);
    near.plug(&hosts[0]);
    far.plug(&hosts[1]);
    let addresses = Server::start(if by_dns { "names" } else { "addresses" }, &middle);
    let relay = is_relayed.then(|| Server::start("relay", &middle));
    if is_relayed {
        near.set_cut(&far, true);
    }
    let relay_url = relay.as_ref().map_or("none".to_owned(), |relay| relay.url(""));
    let url = addresses.url("/pkarr");
    let flags = ["--mdns=false", "--relay", &relay_url, "--address-server", &url];
    let anna = Node::start(&hosts[0], &flags);
    if is_relayed {
        anna.has_relay();
    }
    let domain = format!("dns:{DOMAIN}");
    let mut flags = flags.to_vec();
    if by_dns {
        addresses.answer_dns();
        flags[4] = &domain;
    }
    let bert = Node::start(&hosts[1], &[&flags[..], &["--bootstrap", &anna.id()]].concat());
    bert.knows(1);
    stream(&anna, &bert);
    assert_eq!(anna.goes_by_relay(&bert), is_relayed);
    Ok(())
}
