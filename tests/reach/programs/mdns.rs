//! Nodes on one LAN, with no bootstrap peers.
//!
//! The LAN is a pair of virtual interfaces in network namespaces of the test's own, so that nothing
//! is sent on the real one.

use mosaik_tests::{NodeProcess, netns, unique_name};

use super::{Outcome, Program, is_permitted};

pub(super) const PROGRAMS: &[Program] = &[
    ("mdns::nodes_on_one_lan_find_each_other", nodes_on_one_lan_find_each_other),
    ("mdns::other_networks_on_one_lan_stay_apart", other_networks_on_one_lan_stay_apart),
    ("mdns::nodes_meet_on_a_lan_that_comes_up_later", nodes_meet_on_a_lan_that_comes_up_later),
];

/// Two hosts with a cable between them: the first becomes the node whose output is read.
const CABLE: &str = r#"
set -e
ip link set lo up
ip link add v0 type veth peer name v1
unshare -n sleep 600 &
other=$!
until [ "$(readlink /proc/$other/ns/net)" != "$(readlink /proc/self/ns/net)" ]; do
    sleep 0.02
done
ip link set v1 netns $other
there() { nsenter -t $other -n "$@"; }
there ip link set lo up
there ip addr add 10.77.0.2/24 dev v1
there ip link set v1 up
"#;

/// The first host has its address, and both have a router.
const LAN: &str = r"
ip addr add 10.77.0.1/24 dev v0
ip link set v0 up
ip route add default dev v0
there ip route add default dev v1
";

/// The first host gets its address once the node there has opened its socket.
const LATE: &str = r"
{
    until [ $(cat /proc/net/udp /proc/net/udp6 | wc -l) -gt 2 ]; do
        sleep 0.02
    done
    ip addr add 10.77.0.1/24 dev v0
    ip link set v0 up
} &
";

fn pair(hosts: &str, first: &str, second: &str) -> NodeProcess {
    let node = env!("CARGO_BIN_EXE_test-node");
    let script = format!("{CABLE}{hosts}\nthere {node} {second} >/dev/null &\nexec {node} {first}");
    let arguments = netns::machine(&script);
    let arguments: Vec<_> = arguments.iter().map(String::as_str).collect();
    NodeProcess::start("unshare", &arguments)
}

fn lan_of_two(first: &str, second: &str) -> NodeProcess {
    pair(LAN, first, second)
}

/// They find each other offline.
fn nodes_on_one_lan_find_each_other() -> Outcome {
    is_permitted(&format!("{CABLE}{LAN}"))?;
    let name = unique_name();
    let node = lan_of_two(&format!("{name} mdns"), &format!("{name} mdns"));
    let line = node.line();
    assert!(line.starts_with("discovered "), "{line}");
    Ok(())
}

/// Nodes of other networks, and those that want none of it, are not found.
fn other_networks_on_one_lan_stay_apart() -> Outcome {
    is_permitted(&format!("{CABLE}{LAN}"))?;
    let (name, other) = (unique_name(), unique_name());
    for (first, second) in [
        (format!("{name} mdns"), format!("{other} mdns")),
        (format!("{name} mdns"), format!("{name} no-mdns")),
    ] {
        let node = lan_of_two(&first, &second);
        // A LAN of two finds itself within a second or two.
        assert_eq!(node.line_within(mosaik_tests::secs(4)), None);
    }
    Ok(())
}

/// A node that started before there was a LAN discovers others once there is one.
fn nodes_meet_on_a_lan_that_comes_up_later() -> Outcome {
    is_permitted(&format!("{CABLE}{LAN}"))?;
    let name = unique_name();
    // Nor does it take a router.
    let node = pair(LATE, &format!("{name} mdns"), &format!("{name} mdns"));
    let line = node.line_within(mosaik_tests::secs(40));
    assert!(line.as_ref().is_some_and(|line| line.starts_with("discovered ")), "{line:?}");
    Ok(())
}
