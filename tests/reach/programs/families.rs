//! Nodes on hosts that have addresses of one family only.

use mosaik_tests::{NodeProcess, netns, private_dir, unique_name};

use super::{Outcome, Program, is_permitted};

pub(super) const PROGRAMS: &[Program] = &[
    ("families::nodes_meet_without_ipv6", || meet(WITHOUT_IPV6)),
    ("families::nodes_meet_without_ipv4", || meet(WITHOUT_IPV4)),
];

const WITHOUT_IPV6: &str = "
set -e
echo 1 > /proc/sys/net/ipv6/conf/all/disable_ipv6
ip link set lo up
";

const WITHOUT_IPV4: &str = "
set -e
ip link set lo up
ip addr del 127.0.0.1/8 dev lo
";

/// Starts two nodes on such a host, with the addresses that they take by themselves.
fn meet(host: &str) -> Outcome {
    is_permitted(host)?;
    for mode in ["everywhere", "unguarded"] {
        meet_as(host, mode);
    }
    Ok(())
}

fn meet_as(host: &str, mode: &str) {
    let directory = private_dir().unwrap();
    let node = format!(
        "{} {} {mode} {}",
        env!("CARGO_BIN_EXE_test-node"),
        unique_name(),
        directory.path().display()
    );
    let arguments = netns::machine(&format!("{host}\n{node} >/dev/null &\nexec {node}"));
    let arguments: Vec<_> = arguments.iter().map(String::as_str).collect();
    let line = NodeProcess::start("unshare", &arguments).line();
    assert!(line.starts_with("discovered "), "{mode}: {line}");
}
