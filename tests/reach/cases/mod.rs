//! The reachability cases and their shared helpers.

mod addresses;
mod containers;
mod lans;
mod moving;
mod nat;
mod relay;
mod rollouts;

use crate::{
    machine::{Case, Missing},
    node::Node,
};

type Outcome = Result<(), Missing>;

/// Returns all cases, the longest first.
pub fn all() -> Vec<Case> {
    [
        &rollouts::cases(),
        relay::CASES,
        moving::CASES,
        containers::CASES,
        nat::CASES,
        addresses::CASES,
        lans::CASES,
    ]
    .concat()
}

/// The flags of a node that finds nobody by itself, and uses no server.
const ALONE: [&str; 2] = ["--offline", "--mdns=false"];

/// Numbers go from one node to the other, in order.
fn stream(producer: &Node, consumer: &Node) {
    producer.request("produce");
    consumer.request("consume");
    consumer.receives(100);
}
