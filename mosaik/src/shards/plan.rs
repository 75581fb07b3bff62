//! Chooses the holders and the leader of each group, without I/O: by failure domains, then equal counts, then
//! fewest moves.

#[cfg(test)]
mod tests;

use std::{
    cmp::Reverse,
    collections::{BTreeMap, BTreeSet, VecDeque},
};

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use super::protocol::ServiceSize;
use crate::{
    id::{PeerId, UniqueId},
    schema,
};

/// The most hosts of a service. Further ones get no copy.
pub(super) const MAX_HOSTS: usize = 1024;

/// The content of the directory. It is stored, and grows at its end.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct ShardPlan {
    #[serde(deserialize_with = "schema::at_most::<MAX_HOSTS, _, _>")]
    pub(super) hosts: Vec<PlannedHost>,
    /// For each shard and then the directory: the positions of its holders in `hosts`, the leader first.
    groups: Vec<Vec<usize>>,
    /// The encoded format in which all shards are to work; no bytes until the directory's first round.
    pub(super) types: Bytes,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct PlannedHost {
    pub(super) id: PeerId,
    /// A host without one shares its domain with no other.
    domain: Option<UniqueId>,
    pub(super) is_retired: bool,
}

/// What the directory's leader knows of the hosts.
#[derive(Clone, Debug, Default)]
pub(super) struct HostSurvey {
    /// The hosts that respond, each with its failure domain.
    pub(super) responding: BTreeMap<PeerId, Option<UniqueId>>,
    /// Those that have been silent for so long that they are replaced.
    pub(super) lost: BTreeSet<PeerId>,
    /// Those that an operator retires.
    pub(super) retiring: BTreeSet<PeerId>,
    pub(super) builds_differ: bool,
    /// The encoded format to which all that respond are ready to switch.
    pub(super) types: Option<Bytes>,
}

impl ShardPlan {
    /// Returns the first plan. There must be at least as many hosts as copies.
    pub(super) fn new(
        size: ServiceSize,
        hosts: impl Iterator<Item = (PeerId, Option<UniqueId>)>,
    ) -> Self {
        let survey = HostSurvey { responding: hosts.collect(), ..HostSurvey::default() };
        let groups = vec![Vec::new(); size.shards as usize + 1];
        let mut plan = Self { hosts: Vec::new(), groups, types: Bytes::new() };
        plan.update_hosts(&survey);

        plan.for_each_layer(&survey, |layer| {
            layer.fill(size.copies as usize);
            layer.balance();
        });
        plan
    }

    /// Returns `None` unless the bytes are a plan for a service of this size.
    pub(super) fn decode(bytes: &[u8], size: ServiceSize) -> Option<Self> {
        let plan: Self = schema::decode_prefix(bytes).ok()?;
        let are_holders = |holders: &Vec<usize>| {
            holders.len() == size.copies as usize
                && BTreeSet::from_iter(holders).len() == holders.len()
                && holders.iter().all(|host| *host < plan.hosts.len())
        };

        let ids = BTreeSet::from_iter(plan.hosts.iter().map(|host| host.id));
        let is_valid = ids.len() == plan.hosts.len()
            && plan.groups.len() == size.shards as usize + 1
            && plan.groups.iter().all(are_holders);
        is_valid.then_some(plan)
    }

    pub(super) fn encode(&self) -> Bytes {
        schema::encode(self).expect("it is plain data")
    }

    /// Returns each group's number and its holders, the leader first.
    pub(super) fn groups(&self) -> impl Iterator<Item = (u32, Vec<PeerId>)> {
        let ids = |holders: &Vec<usize>| holders.iter().map(|host| self.hosts[*host].id).collect();
        (0..).zip(self.groups.iter().map(ids))
    }

    /// Returns the plan that follows this one, and the reason why it only repairs, if it does.
    pub(super) fn next(&self, survey: &HostSurvey) -> (Self, Option<BalancePause>) {
        let mut plan = self.clone();
        plan.update_hosts(survey);
        plan.for_each_layer(survey, |layer| layer.repair(&survey.lost));
        plan.drop_absent_hosts(survey);

        // A rollout stops one host after the other, and must move nothing.
        let is_silent = |host: &&PlannedHost| {
            !survey.responding.contains_key(&host.id) && plan.holds_any(host.id)
        };
        let silent = plan.hosts.iter().find(is_silent).map(|host| host.id);
        let pause = match silent {
            Some(host) => Some(BalancePause::SilentHost(host)),
            None => survey.builds_differ.then_some(BalancePause::BuildsDiffer),
        };

        if let (None, Some(types)) = (silent, &survey.types) {
            plan.types = types.clone();
        }

        if pause.is_none() {
            plan.for_each_layer(survey, |layer| layer.balance());
        }
        (plan, pause)
    }

    pub(super) fn holds_any(&self, host: PeerId) -> bool {
        let position = self.hosts.iter().position(|listed| listed.id == host);
        position.is_some_and(|host| self.groups.iter().any(|holders| holders.contains(&host)))
    }

    fn update_hosts(&mut self, survey: &HostSurvey) {
        let mut unlisted = survey.responding.clone();
        for host in &mut self.hosts {
            host.domain = unlisted.remove(&host.id).unwrap_or(host.domain);
            host.is_retired |= survey.retiring.contains(&host.id);
        }

        let new = unlisted.into_iter().take(MAX_HOSTS - self.hosts.len());
        self.hosts.extend(new.map(|(id, domain)| PlannedHost { id, domain, is_retired: false }));
    }

    /// Drops the silent hosts that have no copy. A retired one would count as new if it returned, so it stays
    /// until the list is full.
    fn drop_absent_hosts(&mut self, survey: &HostSurvey) {
        for position in (0..self.hosts.len()).rev() {
            let PlannedHost { id, is_retired, .. } = self.hosts[position];
            let is_absent = match is_retired {
                true => survey.lost.contains(&id) && self.hosts.len() == MAX_HOSTS,
                false => !survey.responding.contains_key(&id),
            };

            if is_absent && !self.holds_any(id) {
                self.hosts.remove(position);
                for holder in self.groups.iter_mut().flatten() {
                    *holder -= usize::from(*holder > position);
                }
            }
        }
    }

    /// Changes the shards, and then the directory, which is too small to count as a host's load.
    fn for_each_layer(&mut self, survey: &HostSurvey, change: impl Fn(&mut PlanLayer<'_>)) {
        let hosts = &self.hosts;
        let takes_copies = |host: &usize| {
            !hosts[*host].is_retired && survey.responding.contains_key(&hosts[*host].id)
        };
        let takers = Vec::from_iter((0..hosts.len()).filter(takes_copies));

        let shards = self.groups.len() - 1;
        for groups in <[_; 2]>::from(self.groups.split_at_mut(shards)) {
            let mut loads = vec![0; hosts.len()];
            groups.iter().flatten().for_each(|host| loads[*host] += 1);
            let moves = vec![0; groups.len()];
            change(&mut PlanLayer { hosts, takers: &takers, groups, loads, moves });
        }
    }
}

/// The reason why a plan only repairs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum BalancePause {
    SilentHost(PeerId),
    BuildsDiffer,
}

/// Groups that are spread over the hosts together. A host is named by its position.
struct PlanLayer<'a> {
    hosts: &'a [PlannedHost],
    /// The hosts that may get a copy.
    takers: &'a [usize],
    groups: &'a mut [Vec<usize>],
    /// The copies of each host.
    loads: Vec<usize>,
    /// The copies of each group that have moved.
    moves: Vec<usize>,
}

impl PlanLayer<'_> {
    /// Returns the number of a group's holders in the domain of a host, without the one that it replaces.
    fn crowding(&self, group: usize, host: usize, replaced: Option<usize>) -> usize {
        let Some(domain) = self.hosts[host].domain else { return 0 };
        let others = self.groups[group].iter().filter(|holder| Some(**holder) != replaced);
        others.filter(|holder| self.hosts[**holder].domain == Some(domain)).count()
    }

    /// Returns the crowding, the load and the position of the best host for a further copy.
    fn best_taker(&self, group: usize, replaced: Option<usize>) -> Option<(usize, usize, usize)> {
        let takers = self.takers.iter().filter(|host| !self.groups[group].contains(host));
        takers.map(|host| (self.crowding(group, *host, replaced), self.loads[*host], *host)).min()
    }

    fn fill(&mut self, copies: usize) {
        for group in 0..self.groups.len() {
            for _ in 0..copies {
                let Some((.., host)) = self.best_taker(group, None) else { return };
                self.groups[group].push(host);
                self.loads[host] += 1;
            }
        }
    }

    fn move_copy(&mut self, group: usize, from: usize, to: usize) {
        self.groups[group].retain(|holder| *holder != from);
        self.groups[group].push(to);
        self.loads[from] -= 1;
        self.loads[to] += 1;
        self.moves[group] += 1;
    }

    /// Moves the copies of lost and retired hosts. Those of a lost one stay if only a more crowded domain has
    /// room: a site that is cut off would otherwise fill the memory of the others.
    fn repair(&mut self, lost: &BTreeSet<PeerId>) {
        for group in 0..self.groups.len() {
            for from in self.groups[group].clone() {
                let PlannedHost { id, is_retired, .. } = &self.hosts[from];
                if (*is_retired || lost.contains(id))
                    && let Some((crowding, _, to)) = self.best_taker(group, Some(from))
                    && (*is_retired || crowding <= self.crowding(group, from, Some(from)))
                {
                    self.move_copy(group, from, to);
                }
            }
        }
    }

    /// Moves copies while that spreads a group over more domains, or evens the loads out and spreads no less.
    /// Each move lowers the pairs of holders in one domain, or else the sum of the squared loads, so this ends.
    fn balance(&mut self) {
        let mut has_moved = true;
        while std::mem::take(&mut has_moved) {
            // The fullest hosts give first, or one could give too much, and have to take again.
            for load in (1..=self.groups.len()).rev() {
                for from in 0..self.hosts.len() {
                    has_moved |= self.loads[from] == load && self.give_one(from);
                }
            }
        }
        while self.shift_leaders() {}
    }

    /// Returns true if a move of one of this host's copies was an improvement.
    fn give_one(&mut self, from: usize) -> bool {
        let lightest = self.takers.iter().map(|host| self.loads[*host]).min().unwrap_or(0);
        let is_overloaded = self.loads[from] > lightest + 1;

        let held = (0..self.groups.len()).filter(|group| self.groups[*group].contains(&from));
        let mut held =
            Vec::from_iter(held.map(|group| (self.crowding(group, from, Some(from)), group)));
        held.retain(|(crowding, _)| is_overloaded || *crowding > 0);
        held.sort_by_key(|(crowding, group)| {
            (Reverse(*crowding), self.moves[*group], self.groups[*group][0] == from)
        });

        // The lightest host is best, but may hold the first groups already.
        let mut best: Option<(usize, usize, usize)> = None;
        for (crowding, group) in held {
            let Some((their_crowding, load, to)) = self.best_taker(group, Some(from)) else {
                continue;
            };
            let is_better = (their_crowding, load + 1) < (crowding, self.loads[from]);
            if is_better && best.is_none_or(|(best_load, ..)| load < best_load) {
                best = Some((load, group, to));
                if load == lightest || their_crowding < crowding {
                    break;
                }
            }
        }

        let Some((_, group, to)) = best else { return false };
        self.move_copy(group, from, to);
        true
    }

    /// Finds a chain of groups along which leadership passes from a host to one that leads at least two fewer.
    /// Returns true if there was one.
    fn shift_leaders(&mut self) -> bool {
        let mut led = vec![Vec::new(); self.hosts.len()];
        for (group, holders) in self.groups.iter().enumerate() {
            led[holders[0]].push(group);
        }
        let mut busiest = Vec::from_iter(0..self.hosts.len());
        busiest.sort_by_key(|host| Reverse(led[*host].len()));

        // A host that an earlier search has reached leads to none that is idle enough for a later one.
        let mut is_reached = vec![false; self.hosts.len()];
        let mut reached_by = vec![None; self.hosts.len()];
        for first in busiest {
            let mut queue = VecDeque::new();
            if !std::mem::replace(&mut is_reached[first], true) {
                queue.push_back(first);
            }

            while let Some(host) = queue.pop_front() {
                if led[host].len() + 1 < led[first].len() {
                    self.pass_leadership(host, &reached_by);
                    return true;
                }
                for group in &led[host] {
                    for holder in &self.groups[*group] {
                        if !std::mem::replace(&mut is_reached[*holder], true) {
                            reached_by[*holder] = Some(*group);
                            queue.push_back(*holder);
                        }
                    }
                }
            }
        }
        false
    }

    /// Gives each host of a chain the group by which it was reached.
    fn pass_leadership(&mut self, mut host: usize, reached_by: &[Option<usize>]) {
        while let Some(group) = reached_by[host] {
            let holders = &mut self.groups[group];
            let previous = holders[0];
            holders.sort_by_key(|holder| *holder != host);
            host = previous;
        }
    }
}
