//! Faults of simulated disks, as methods of the nodes in a test.

use std::path::PathBuf;

use super::Faults;
use crate::{
    Network,
    system::disk::{DiskCondition, SimDisk},
};

/// Injects faults into the disks of simulated nodes: `nodes.cut_power(1)`.
///
/// In a function with `#[mosaik::network_test(sim, disk)]` the trait is in scope; elsewhere import
/// it. [`Faults::restart`] starts a node from its disk. It panics if the node's log is damaged and
/// its disk also refuses writes. Reads neither fail nor take time.
///
/// ```no_run
/// # async fn example(mut nodes: [mosaik::Network; 3]) -> anyhow::Result<()> {
/// use mosaik::testing::{DiskCondition, DiskFaults, Faults};
///
/// nodes.set_disk(0, DiskCondition::Full);
/// nodes.cut_power(1);
/// nodes.restart(1).await;
/// # Ok(()) }
/// ```
///
/// # Panics
/// Every method panics if the node has no simulated disk, or the index is out of bounds.
pub trait DiskFaults {
    /// Stops a node as [`Faults::crash`] does. Its disk keeps all that is synced, and a random part of
    /// the other sectors and directory entries.
    fn cut_power(&self, node: usize);

    /// Sets the condition of a node's disk. It lasts through restarts and power cuts.
    fn set_disk(&self, node: usize, condition: DiskCondition);

    /// Flips a random stored bit, which the node notices when it next reads that file. Returns the
    /// file, or `None` if the disk is empty.
    fn flip_bit(&self, node: usize) -> Option<PathBuf>;
}

impl DiskFaults for [Network] {
    fn cut_power(&self, node: usize) {
        self.crash(node);
        disk(&self[node]).cut_power();
    }

    fn set_disk(&self, node: usize, condition: DiskCondition) {
        disk(&self[node]).set_condition(condition);
    }

    fn flip_bit(&self, node: usize) -> Option<PathBuf> {
        disk(&self[node]).flip_bit()
    }
}

fn disk(node: &Network) -> &SimDisk {
    let disk = node.simulated().and_then(|node| node.disk());
    disk.expect("disk faults need simulated disks: `#[mosaik::network_test(sim, disk)]`")
}
