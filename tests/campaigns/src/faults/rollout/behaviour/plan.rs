//! The shape of a rollout that changes behaviour.

use std::fmt;

use rand::{RngExt, rngs::StdRng, seq::SliceRandom};
use serde::{Deserialize, Serialize};

use super::shop::OrderKind::{self, MendedPanic, NewPanic, Response, Sale, State};
use crate::faults::{
    options::{FaultOptions, MemberStorage, QuorumKind, in_turn, name},
    rollout::{
        node::ClientTarget,
        plan::{RolloutPlan, RolloutStep, StepFault},
    },
};

const ALL_KINDS: &[OrderKind] = &[Sale, Response, State, MendedPanic, NewPanic];
/// A change alone shows what another would hide, by making the states differ.
const KINDS: [&[OrderKind]; 7] =
    [ALL_KINDS, &[Response], ALL_KINDS, &[State], ALL_KINDS, &[MendedPanic], &[NewPanic]];
const SHAPES: [(MemberStorage, RolloutWay); 5] = [
    (MemberStorage::Memory, RolloutWay::Forwards),
    (MemberStorage::Disk, RolloutWay::Forwards),
    (MemberStorage::Memory, RolloutWay::AndBack),
    (MemberStorage::Disk, RolloutWay::AndBack),
    (MemberStorage::Disk, RolloutWay::AllAtOnce),
];

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum RolloutWay {
    Forwards,
    /// To just below or just above half of the members, and back.
    AndBack,
    AllAtOnce,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct BehaviourPlan {
    pub way: RolloutWay,
    pub kinds: Vec<OrderKind>,
    /// True if the first step is followed by a checkpoint, or preceded if it stops all members.
    pub awaits_checkpoint: bool,
    /// True if a closed group is opened by `accept_results`, instead of the previous program.
    pub accepts_results: bool,
}

impl RolloutPlan {
    /// Any 15 consecutive seeds have each way with each storage and size; any 105 with each change.
    pub fn with_behaviour(mut self, options: &FaultOptions, seed: u64, rng: &mut StdRng) -> Self {
        let (storage, mut way) = in_turn(&SHAPES, seed);
        self.storage = options.storage.unwrap_or(storage);
        if (self.storage, way) == (MemberStorage::Memory, RolloutWay::AllAtOnce) {
            way = RolloutWay::Forwards;
        }
        let nodes = options.elastic.nodes.map_or(in_turn(&[1, 3, 5], seed), usize::from);
        self.order = Vec::from_iter(0..nodes);
        self.order.shuffle(rng);
        self.quorum = QuorumKind::Strict;
        self.has_bootstrap = rng.random_bool(0.5);
        self.fill = (options.rollout.megabytes.unwrap_or(0), ClientTarget::Group);
        self.has_faults &= !self.has_only_copy();

        let half = (nodes / 2 + rng.random_range(0..2)).max(1);
        let (forwards, back) = if way == RolloutWay::AndBack { (half, half) } else { (nodes, 0) };
        let forwards = self.order[..forwards].iter().map(|node| (*node, true));
        let back = self.order[..back].iter().map(|node| (*node, false));
        for (node, is_new) in forwards.chain(back) {
            let crash = StepFault::Crash(rng.random_range(0..nodes));
            let is_killed = rng.random_bool(0.7) || way == RolloutWay::AllAtOnce;
            let fault =
                self.has_faults.then_some(if is_killed { StepFault::Killed } else { crash });
            self.steps.push(RolloutStep { node, is_new, fault });
        }
        // The rebuild of a large state after a panic would hide the pause of the build change.
        let kinds = if self.fill.0 > 0 { &[Sale, Response, State] } else { in_turn(&KINDS, seed) };
        let can_close = self.has_faults && (nodes == 1 || way == RolloutWay::AllAtOnce);
        self.behaviour = Some(BehaviourPlan {
            way,
            kinds: kinds.to_vec(),
            awaits_checkpoint: rng.random_bool(if can_close { 0.6 } else { 0.15 }),
            accepts_results: rng.random_bool(0.5),
        });
        self
    }

    /// Returns true if the only member is in memory, so that its successor must start beside it.
    pub fn has_only_copy(&self) -> bool {
        self.order.len() == 1 && self.storage == MemberStorage::Memory
    }

    /// Returns true if all members are down at the same time.
    pub fn has_outage(&self) -> bool {
        self.order.len() == 1 && !self.has_only_copy()
            || self.behaviour.as_ref().is_some_and(|it| it.way == RolloutWay::AllAtOnce)
    }
}

impl fmt::Display for BehaviourPlan {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("behaviour")?;
        if let [only] = self.kinds[..] {
            write!(f, " (only {})", name(only))?;
        }
        f.write_str(if self.way == RolloutWay::AllAtOnce { ", all at once" } else { "" })
    }
}
