//! The invariants that are checked at the end of a run.

use std::{collections::BTreeSet, time::Duration};

use super::world::World;
use crate::groups::{
    replica::replay::tests::{LARGE_LIMIT, numbers},
    types::ids::IncarnationId,
};

/// Everybody is a member of one incarnation, which is open and has a leader.
pub(super) fn is_whole(world: &World) -> Result<IncarnationId, String> {
    let mut incarnations = BTreeSet::new();
    let is_there = |host: &usize| !world.hosts[*host].is_dead;
    for host in (0..world.hosts.len()).filter(is_there) {
        let raft = &world.rafts[host];
        let Some(raft) = raft else { return Err(format!("host {host} is in nothing")) };
        incarnations.insert(raft.incarnation);
    }
    let (Some(only), true) = (incarnations.first(), incarnations.len() == 1) else {
        return Err(format!("{} incarnations", incarnations.len()));
    };
    let mut hosts = (0..world.hosts.len()).filter(is_there);
    if let Some(host) = hosts.find(|host| !world.is_inside(*host, *only)) {
        return Err(format!("host {host} is not a member yet"));
    }
    let leader = world
        .rafts
        .iter()
        .flatten()
        .filter(|raft| raft.is_established())
        .max_by_key(|raft| raft.term);
    let Some(leader) = leader else { return Err("no leader".to_owned()) };
    if !leader.is_online() {
        return Err(format!("{only} is not open"));
    }
    let (_, configs, learners) = leader.config();
    for raft in world.rafts.iter().flatten() {
        let named = learners.contains(&raft.member)
            || configs.iter().any(|voters| voters.contains(&raft.member));
        if !named {
            return Err(format!("{} is not in the membership", raft.member));
        }
    }
    Ok(*only)
}

/// Returns the time that recovery took, or the violation.
pub(super) fn verdict(world: &World) -> Result<Duration, String> {
    if let Some(broken) = &world.broken {
        return Err(broken.clone());
    }
    if let Some(succession) = world.plan.succession {
        // A node that has joined an incarnation of dead nodes needs an operator.
        let healed = world.healed_at.map(|at| at.duration_since(world.faults_ended()));
        return match healed {
            None if succession.is_orderly => Err("nobody has succeeded the dead".to_owned()),
            healed => Ok(healed.unwrap_or_default()),
        };
    }
    if world.plan.strict.is_some() && world.opened.len() > 1 {
        return Err(format!("{} strict incarnations opened", world.opened.len()));
    }
    is_whole(world).map_err(|what| format!("not whole: {what}"))?;
    let states: Vec<_> = world.rafts.iter().flatten().map(|raft| raft.replica.freeze()).collect();
    if states.iter().any(|state| state.digest() != states[0].digest()) {
        return Err("the members' states differ".to_owned());
    }
    let may_drop = world.plan.strict.is_none() && world.plan.replay_limit < LARGE_LIMIT;
    world.oracle.check(&numbers(&states[0]), may_drop)?;
    let healed = world.healed_at.ok_or("it never healed")?;
    Ok(healed.duration_since(world.faults_ended()))
}
