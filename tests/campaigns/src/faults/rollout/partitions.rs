//! Partitions between nodes on loopback, in a network namespace of the run's own.

use std::process::Command;

use anyhow::{Result, ensure};

use super::processes::address;

/// Creates the routing table 7, whose packets vanish without an error for their sender.
pub fn prepare() -> Result<()> {
    execute(
        "ip link add sink type veth peer name drain
        echo 1 > /proc/sys/net/ipv4/conf/sink/route_localnet
        ip link set dev drain up
        ip link set dev sink arp off up
        ip route add default dev sink table 7
        ip rule add pref 100 lookup local
        ip rule del pref 0",
    )
}

/// Drops the datagrams from and to a node. Its `/readyz` stays reachable.
pub fn isolate(node: usize) -> Result<()> {
    let rule =
        |end| format!("ip rule add pref 10 ipproto udp {end} {} lookup 7", address(node).port());
    execute(&["sport", "dport"].map(rule).join("\n"))
}

pub fn heal() -> Result<()> {
    execute("ip rule flush table 7")
}

fn execute(script: &str) -> Result<()> {
    let output = Command::new("bash").args(["-ec", script]).output()?;
    ensure!(output.status.success(), "`{script}`: {}", String::from_utf8_lossy(&output.stderr));
    Ok(())
}
