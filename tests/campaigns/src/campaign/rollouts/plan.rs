//! The steps of one rollout, as plain values derived from the seed alone.

use std::time::Duration;

use mosaik::private::DeliberateFault;
use rand::{RngExt, SeedableRng, rngs::StdRng, seq::SliceRandom};

use super::{
    RolloutCampaign,
    shop::{
        ShopBuild::{self, New, Old},
        ShopChange::{self, MendedPanic, NewPanic, Price, Response, State},
    },
};

/// The rollout generated from one seed. The first `members` nodes begin with the old build.
#[derive(Clone, Debug)]
pub struct BuildPlan {
    pub members: usize,
    pub has_disks: bool,
    pub snapshot_every: u64,
    pub changes: Vec<ShopChange>,
    /// The builds that compute the results, in turn.
    pub leading: Vec<ShopBuild>,
    pub steps: Vec<BuildStep>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum BuildStep {
    /// Stops nodes in order, all at once.
    Stop(Vec<usize>),
    /// Kills nodes. Their disks lose power.
    Kill(Vec<usize>),
    /// Starts nodes, and waits until they are ready.
    Start(Vec<usize>, ShopBuild),
    /// Kills nodes, starts the same builds again, and waits until they are ready.
    Restart(Vec<usize>),
    /// Corrupts the leader's state, and waits until the members agree again.
    CorruptLeader,
    Pause(Duration),
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum RolloutCourse {
    Forwards,
    HalfWayAndBack,
    AllAtOnce,
}

impl BuildPlan {
    /// The plan of a seed. Any 15 seeds in a row have each combination of members, storage and
    /// course. With a deliberate fault the plan is one in which that shows.
    #[must_use]
    pub fn new(seed: u64, campaign: RolloutCampaign) -> Self {
        use RolloutCourse::{AllAtOnce, Forwards, HalfWayAndBack};
        let RolloutCampaign { has_kills, deliberate } = campaign;
        let rng = &mut StdRng::seed_from_u64(seed);
        let courses = [
            (Forwards, false),
            (Forwards, true),
            (HalfWayAndBack, false),
            (HalfWayAndBack, true),
            (AllAtOnce, true),
        ];
        let (members, (course, has_disks)) = match deliberate {
            Some(DeliberateFault::SkipsStopSnapshot) => (3, (AllAtOnce, true)),
            Some(_) => (3, (Forwards, rng.random())),
            None => ([1_usize, 3, 5][(seed % 3) as usize], courses[(seed % 5) as usize]),
        };
        let mut changes = vec![Price, Response, State, MendedPanic, NewPanic];
        changes.retain(|it| if deliberate.is_some() { *it == Price } else { rng.random_bool(0.4) });
        let mut nodes = Vec::from_iter(0..members);
        nodes.shuffle(rng);
        if course == HalfWayAndBack {
            nodes.truncate(rng.random_range(1..=members.div_ceil(2)));
        }
        let mut plan = Self {
            members,
            has_disks,
            snapshot_every: if deliberate.is_none() && rng.random_bool(0.3) { 15 } else { 20_000 },
            changes,
            leading: match course {
                HalfWayAndBack if nodes.len() > members / 2 => vec![Old, New, Old],
                HalfWayAndBack => vec![Old],
                Forwards | AllAtOnce => vec![Old, New],
            },
            steps: vec![BuildStep::Pause(Duration::from_secs(1))],
        };
        if deliberate == Some(DeliberateFault::OverrulesMajority)
            || has_kills && members > 1 && rng.random_bool(0.1)
        {
            plan.steps.push(BuildStep::CorruptLeader);
        }
        let builds: &[_] = if course == HalfWayAndBack { &[New, Old] } else { &[New] };
        for build in builds {
            for nodes in nodes.chunks(if course == AllAtOnce { members } else { 1 }) {
                plan.deploy(nodes, *build, has_kills, rng);
            }
            nodes.shuffle(rng);
        }
        plan
    }

    /// Returns true if a second node takes over, because the only member has no disk.
    pub const fn has_spare(&self) -> bool {
        self.members == 1 && !self.has_disks
    }

    /// Returns true if no result may change.
    pub fn is_orderly(&self) -> bool {
        use BuildStep::{Pause, Start, Stop};
        self.steps.iter().all(|step| matches!(step, Stop(_) | Start(..) | Pause(_)))
    }

    fn deploy(&mut self, nodes: &[usize], build: ShopBuild, has_kills: bool, rng: &mut StdRng) {
        use BuildStep::{Kill, Pause, Restart, Start, Stop};
        // A long pause has a checkpoint. Large groups take more steps, and each costs more.
        let is_long = rng.random_bool(0.3 / (self.members * self.members / nodes.len()) as f64);
        let millis = if is_long { 9_000 } else { rng.random_range(0..800) };
        self.steps.push(Pause(Duration::from_millis(millis)));
        if self.has_spare() {
            let next = usize::from(build == New);
            self.steps.extend([Start(vec![next], build), Stop(vec![1 - next])]);
            return;
        }
        if has_kills && rng.random_bool(0.3) {
            self.steps.push(Restart(match self.has_disks && rng.random() {
                true => (0..self.members).collect(),
                false => vec![rng.random_range(0..self.members)],
            }));
        }
        let stop = if has_kills && rng.random() { Kill } else { Stop };
        self.steps.extend([stop(nodes.to_vec()), Start(nodes.to_vec(), build)]);
    }
}
