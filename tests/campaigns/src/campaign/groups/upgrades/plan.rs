//! The steps of one rollout, as plain values derived from the seed alone.

use std::time::Duration;

use mosaik::{
    groups::{OnRivals, Quorum},
    private::DeliberateFault,
};
use rand::{RngExt, SeedableRng, rngs::StdRng, seq::SliceRandom};

use super::versions::TypeChange::{self, ByHand, Field, Migrate};
use crate::campaign::fault::{Fault, pair};

/// The rollout generated from one seed.
#[derive(Clone, Debug)]
pub struct UpgradePlan {
    /// The difference between the old and the new program.
    pub change: TypeChange,
    /// The number of nodes, all of which are members.
    pub nodes: usize,
    /// The group's quorum.
    pub quorum: Quorum,
    /// The rule for the halves of an elastic group.
    pub on_rivals: OnRivals,
    /// True if the members keep their logs on simulated disks.
    pub has_disks: bool,
    /// The number of commands between two snapshots.
    pub snapshot_every: u64,
    /// True if no node is killed, and the network has no faults.
    pub is_calm: bool,
    /// The steps, in order.
    pub steps: Vec<UpgradeStep>,
}

/// A step of a rollout. Each but `Disturb` ends when the nodes that it has started are ready.
#[derive(Clone, Debug, PartialEq)]
pub enum UpgradeStep {
    /// Stops or kills a node, and starts the new or the old program on it.
    Deploy { node: usize, is_new: bool, is_killed: bool },
    /// Kills nodes after a pause, and starts the same programs again. Their disks lose power.
    Kill { after: Duration, nodes: Vec<usize> },
    /// Schedules a fault of the network and its end, while the next steps go on.
    Disturb { after: Duration, fault: Fault, lasts: Duration },
    /// Asks for the switch that is held by hand.
    Switch,
}

impl UpgradePlan {
    /// The plan of a seed. With a deliberate fault it is one in which that shows.
    #[must_use]
    pub fn new(seed: u64, deliberate: Option<DeliberateFault>) -> Self {
        let rng = &mut StdRng::seed_from_u64(seed);
        let change = if deliberate.is_some() { Field } else { TypeChange::in_turn(seed) };
        let (strict, elastic) = (Quorum::Strict, Quorum::Elastic);
        let (nodes, quorum) = [
            (3, strict(3)),
            (3, strict(3)),
            (4, strict(3)),
            (5, strict(5)),
            (3, elastic),
            (3, elastic),
            (3, elastic),
            (5, elastic),
        ][rng.random_range(0..8)];
        let replays = quorum == elastic && rng.random_bool(0.8);
        let mut plan = Self {
            change,
            nodes,
            quorum,
            on_rivals: if replays { OnRivals::Replay } else { OnRivals::KeepWinner },
            has_disks: rng.random_bool(0.5),
            snapshot_every: [5, 50, 20_000][rng.random_range(0..3)],
            is_calm: deliberate.is_some() || rng.random_bool(0.15),
            steps: Vec::new(),
        };
        for (node, is_new) in change.deployments(nodes, rng) {
            if !plan.is_calm {
                plan.add_faults(rng);
            }
            let is_killed = !plan.is_calm && rng.random_bool(0.3);
            plan.steps.push(UpgradeStep::Deploy { node, is_new, is_killed });
        }
        if !plan.is_calm {
            plan.add_faults(rng);
        }
        if change == ByHand && plan.new_nodes() == nodes {
            plan.steps.push(UpgradeStep::Switch);
        }
        plan
    }

    /// Returns the number of nodes that run the new program after the steps so far.
    fn new_nodes(&self) -> usize {
        self.steps.iter().fold(0, |count, step| match step {
            UpgradeStep::Deploy { is_new: true, .. } => count + 1,
            UpgradeStep::Deploy { .. } => count - 1,
            _ => count,
        })
    }

    fn add_faults(&mut self, rng: &mut StdRng) {
        let after = Duration::from_millis(
            [20, 200, 1_000].map(|it| rng.random_range(0..it))[rng.random_range(0..3)],
        );
        let (node, other) = pair(rng, self.nodes);
        // A migration ends the old members, whose logs in memory then count as lost too.
        let is_migrating = self.change == Migrate
            && (self.nodes.div_ceil(2)..self.nodes).contains(&self.new_nodes());
        self.steps.push(match rng.random_range(0..10) {
            0 if self.has_disks => {
                let mut nodes = Vec::from_iter(0..self.nodes);
                nodes.shuffle(rng);
                nodes.truncate(rng.random_range(2..=self.nodes));
                UpgradeStep::Kill { after, nodes }
            }
            0 | 1 if self.has_disks || !is_migrating => {
                UpgradeStep::Kill { after, nodes: vec![node] }
            }
            2..=4 => {
                let fault = match rng.random_range(0..5) {
                    0 => Fault::Cut { from: node, to: other },
                    1 => Fault::links(rng).0,
                    _ => Fault::partition(rng, self.nodes),
                };
                // Half of the partitions last until an elastic group has reformed.
                let lasts_ms = if rng.random_bool(0.5) { 200..3_000 } else { 8_000..20_000 };
                UpgradeStep::Disturb {
                    after,
                    fault,
                    lasts: Duration::from_millis(rng.random_range(lasts_ms)),
                }
            }
            _ => return,
        });
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn each_change_goes_forwards_and_back_with_each_quorum_and_storage() {
        let shape = |it: UpgradePlan| {
            (it.change, it.quorum == Quorum::Elastic, it.has_disks, it.new_nodes() == it.nodes)
        };
        let shapes = BTreeSet::from_iter((1..=1000).map(|it| shape(UpgradePlan::new(it, None))));
        assert_eq!(shapes.len(), 7 * 8);
    }
}
