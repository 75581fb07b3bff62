//! Machines that change their place or fall asleep while a stream runs.

use std::thread;

use mosaik_tests::secs;

use super::{ALONE, Outcome, stream};
use crate::{
    hosts::{Host, Ip, Lan},
    machine::Case,
    node::Node,
    servers::{self, Server},
};

pub const CASES: &[Case] = &[
    Case::new("moving::stream_survives_a_moved_producer", || to_another_lan(0, false)),
    Case::new("moving::stream_survives_a_moved_consumer", || to_another_lan(1, false)),
    Case::new("moving::stream_survives_a_moved_producer_with_a_relay", || to_another_lan(0, true)),
    Case::new("moving::stream_survives_a_moved_consumer_with_a_relay", || to_another_lan(1, true)),
    Case::new("moving::stream_resumes_after_a_minute_of_sleep", asleep).by_command(),
];

/// The producer, or the consumer, goes on from another address: nothing is lost.
fn to_another_lan(who: usize, is_relayed: bool) -> Outcome {
    let router = Host::new("router");
    let lans = [1, 2, 3].map(|number| Lan::new(&router, number, Ip::Both));
    let hosts = ["anna", "bert"].map(Host::new);
    lans[0].plug(&hosts[0]);
    lans[1].plug(&hosts[1]);
    let relay = is_relayed.then(|| Server::start("relay", &lans[2]));
    let flags = relay.as_ref().map_or(ALONE.map(str::to_owned).to_vec(), servers::relayed);
    let anna = Node::start(&hosts[0], &flags);
    if is_relayed {
        anna.has_relay();
    }
    // A connection follows the side that has dialled it: here the consumer.
    let bert = anna.invite(&hosts[1], &flags);
    bert.knows(1);
    stream(&anna, &bert);
    anna.goes_directly(&bert);
    Lan::unplug(&hosts[who]);
    lans[2].plug(&hosts[who]);
    let took = bert.receives(1000);
    eprintln!("1000 more numbers have come {took:?} after the move");
    assert_eq!(bert.request("missed"), "0");
    Ok(())
}

/// The consumer's machine sleeps for longer than the producer keeps its subscription. The consumer
/// reports the missed items.
fn asleep() -> Outcome {
    let lan = Lan::new(&Host::new("switch"), 1, Ip::Both);
    let hosts = ["anna", "bert"].map(Host::new);
    let [anna, bert] = hosts.each_ref().map(|host| {
        lan.plug(host);
        Node::start(host, &["--offline"])
    });
    bert.knows(1);
    stream(&anna, &bert);
    bert.paused(|| {
        hosts[1].ip("link set dev eth0 down");
        thread::sleep(secs(60));
        hosts[1].ip("link set dev eth0 up");
    });
    let took = bert.receives(1000);
    eprintln!(
        "1000 more numbers have come {took:?} after it woke up, {} less",
        bert.request("missed")
    );
    Ok(())
}
