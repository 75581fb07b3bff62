//! Proves that members have no path around the forwarder, which would make its faults ineffective.

use std::{fs, time::Duration};

use anyhow::{Context, Result, ensure};

use super::{
    cluster::ProcessCluster,
    forwarder::Forwarder,
    protocol::{FaultRunSpec, now_us},
    verdict::FaultRunVerdict,
};
use crate::{scaled, secs};

pub const NODES: usize = 3;
/// The time for members to read the packets that are already in their sockets.
const DRAIN: Duration = Duration::from_millis(300);

/// Stops the forwarder under a serving group. All members must go on sending, receive nothing and
/// complete no operation, until the forwarder runs again.
pub fn prove(spec: &FaultRunSpec) -> Result<FaultRunVerdict> {
    let forwarder = Forwarder::start(NODES, spec.seed, spec.carrier)?;
    let mut cluster = ProcessCluster::new(spec, NODES)?;
    cluster.revive()?;
    cluster.require_service()?;

    drop(forwarder);
    let stopped_us = now_us();
    cluster.sleep(scaled(DRAIN))?;
    let before =
        (0..NODES).map(|node| datagrams(&mut cluster, node)).collect::<Result<Vec<_>>>()?;
    cluster.sleep(secs(1))?;
    for (node, (received_before, sent_before)) in before.into_iter().enumerate() {
        let (received, sent) = datagrams(&mut cluster, node)?;
        ensure!(sent > sent_before, "node {node} sent nothing");
        ensure!(received == received_before, "node {node} received packets without the forwarder");
    }
    let mut later = cluster.history.operations.iter().filter(|it| it.invoked_us > stopped_us);
    ensure!(later.all(|it| it.found().is_none()), "an operation completed without the forwarder");

    let _forwarder = Forwarder::start(NODES, spec.seed, spec.carrier)?;
    cluster.require_service()?;
    Ok(FaultRunVerdict::default())
}

/// Returns the kernel's counts of UDP datagrams received and sent in a member's namespace.
fn datagrams(cluster: &mut ProcessCluster, node: usize) -> Result<(u64, u64)> {
    let table = fs::read_to_string(format!("/proc/{}/net/snmp", cluster.process(node)?.id()))?;
    let count = |name| {
        let mut rows = table.lines().filter(|row| row.starts_with("Udp:"));
        let column = rows.next()?.split(' ').position(|heading| heading == name)?;
        rows.next()?.split(' ').nth(column)?.parse().ok()
    };
    count("InDatagrams").zip(count("OutDatagrams")).context("the kernel has no UDP counters")
}
