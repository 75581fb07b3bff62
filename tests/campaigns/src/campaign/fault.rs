//! Faults injected into the nodes of a run.

use std::time::Duration;

use mosaik::{
    Network,
    testing::{DiskCondition, DiskFaults, Faults, LinkQuality},
};
use rand::{RngExt, rngs::StdRng, seq::SliceRandom};

/// The maximum clock skew in either direction.
const SKEW_MAX_MS: i64 = 10_000;

/// One thing that is done to the nodes.
#[derive(Clone, Debug, PartialEq)]
pub enum Fault {
    /// Splits the nodes in two.
    Partition(Vec<usize>, Vec<usize>),
    /// Lets nothing through in one direction.
    Cut {
        /// The sending node.
        from: usize,
        /// The node that no longer receives.
        to: usize,
    },
    /// Undoes that.
    Mend {
        /// The sending node.
        from: usize,
        /// The node that receives again.
        to: usize,
    },
    /// Undoes all cuts.
    Heal,
    /// Sets one direction between two nodes.
    Link {
        /// The sending node.
        from: usize,
        /// To whom.
        to: usize,
        /// The link's new quality.
        quality: LinkQuality,
    },
    /// Sets all links.
    Links(LinkQuality),
    /// Ends a node without a goodbye.
    Crash(usize),
    /// Starts it again.
    Restart(usize),
    /// Skews a node's clock by this many milliseconds; positive is ahead.
    Skew(usize, i64),
    /// The leader of a group hands on.
    StepDown,
    /// The leader of a group takes a node's member out; it comes back by itself.
    Evict(usize),
    /// A node's member leaves its group in good order.
    Leave(usize),
    /// It joins again.
    Rejoin(usize),
    /// Crashes a node, whose disk loses a part of what is not synced.
    CutPower(usize),
    /// Sets the condition of a node's disk.
    Disk(usize, DiskCondition),
    /// Flips a bit on a node's disk.
    FlipBit(usize),
}

impl Fault {
    /// Does it. Nodes that crash or start, and groups, are the caller's: they have more to it.
    pub(super) fn disturb(self, nodes: &[Network]) {
        match self {
            Self::Partition(a, b) => nodes.partition(&[&a, &b]),
            Self::Cut { from, to } => nodes.cut(from, to),
            Self::Mend { from, to } => nodes.mend(from, to),
            Self::Heal => nodes.heal(),
            Self::Link { from, to, quality } => nodes.set_link(from, to, quality),
            Self::Links(quality) => nodes.set_links(quality),
            Self::Skew(node, by_ms) => {
                let by = Duration::from_millis(by_ms.unsigned_abs());
                match by_ms < 0 {
                    true => nodes.set_clock_behind(node, by),
                    false => nodes.set_clock_ahead(node, by),
                }
            }
            Self::Disk(node, condition) => nodes.set_disk(node, condition),
            Self::FlipBit(node) => drop(nodes.flip_bit(node)),
            Self::Crash(_) | Self::Restart(_) | Self::CutPower(_) => {}
            Self::StepDown | Self::Evict(_) | Self::Leave(_) | Self::Rejoin(_) => {}
        }
    }

    /// The nodes in two halves, none of them empty.
    pub(super) fn partition(rng: &mut StdRng, nodes: usize) -> Self {
        let mut places: Vec<usize> = (0..nodes).collect();
        places.shuffle(rng);
        let second = places.split_off(rng.random_range(1..nodes));
        Self::Partition(places, second)
    }

    pub(super) fn skew(rng: &mut StdRng, node: usize) -> Self {
        Self::Skew(node, rng.random_range(-SKEW_MAX_MS..=SKEW_MAX_MS))
    }

    /// A worse link in one direction between two nodes, and what makes it good again.
    pub(super) fn link(rng: &mut StdRng, from: usize, to: usize) -> (Self, Self) {
        let quality = quality(rng);
        let good = LinkQuality::default();
        (Self::Link { from, to, quality }, Self::Link { from, to, quality: good })
    }

    /// The same of all links.
    pub(super) fn links(rng: &mut StdRng) -> (Self, Self) {
        (Self::Links(quality(rng)), Self::good_links())
    }

    pub(super) fn good_links() -> Self {
        Self::Links(LinkQuality::default())
    }
}

/// Two nodes.
pub(super) fn pair(rng: &mut StdRng, nodes: usize) -> (usize, usize) {
    let from = rng.random_range(0..nodes);
    (from, (from + rng.random_range(1..nodes)) % nodes)
}

fn quality(rng: &mut StdRng) -> LinkQuality {
    let mut quality = LinkQuality::default();
    if rng.random_bool(0.5) {
        quality.latency = Some(Duration::from_millis(rng.random_range(1..300)));
    }
    if rng.random_bool(0.5) {
        quality.jitter = Duration::from_millis(rng.random_range(1..50));
    }
    if rng.random_bool(0.5) {
        quality.loss = rng.random_range(0.0..0.2);
    }
    if rng.random_bool(0.3) {
        quality.bandwidth = Some(rng.random_range(50_000..5_000_000));
    }
    quality
}
