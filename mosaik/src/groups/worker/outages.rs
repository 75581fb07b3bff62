//! Detects why the group cannot accept commands, and reports it as an event and a log line.

use tokio::time::Instant;

use super::{ActiveIncarnation, Worker, spec};
use crate::{
    groups::{
        formation::{FormationStatus, FoundingQuorum, Input, NO_CAPACITY, Stage},
        outage::Outage,
        raft::RaftView,
        redundancy::RedundancyChange,
    },
    id::PeerId,
};

impl Worker {
    /// Reports the current outage, if a report is due. Returns its warning for as long as it lasts.
    pub(super) fn watch_for_outages(&mut self) -> Option<String> {
        if self.core.seen().borrow().online {
            self.watch_redundancy();
            self.outages.recovered();
            return None;
        }
        let founds = self.running.is_none() && !self.core.is_observer();
        let outage = self.outage();
        let due = self.outages.see(outage, founds, Instant::now());
        let config = self.core.config();
        let (is_strict, is_on_disk) = (spec::strict(config).is_some(), spec::is_on_disk(config));
        let explain = |outage: Outage| outage.explain(&config.title, is_strict, is_on_disk);
        let too_many = self.formation.has_too_many_founders().then(|| {
            format!("{}: too many nodes would found it; set `expected_founders`", config.title.name)
        });
        let reported = outage.filter(|it| self.outages.is_reported(it));
        if let Some(outage) = due {
            tracing::warn!(group = %config.group_id().fmt_short(), "{}", explain(outage));
            self.core.tell(outage.into());
        }
        too_many.or_else(|| reported.map(explain))
    }

    /// Handles a peer's refusal of a bond for lack of capacity.
    pub(super) async fn on_no_capacity(&mut self, peer: PeerId) {
        self.members.no_capacity = Some((peer, Instant::now()));
        self.tell(Input::NoCapacity).await;
    }

    /// Warns if the group has tolerated no failure for a while. Observers leave that to the others.
    fn watch_redundancy(&mut self) {
        let Some(state) = self.core.redundancy().filter(|_| !self.core.is_observer()) else {
            return;
        };
        let (now, config) = (Instant::now(), self.core.config());
        let (group, title) = (config.group_id().fmt_short(), &config.title);
        match self.members.redundancy.observe(&state, now) {
            Some(RedundancyChange::Lost) => tracing::warn!(%group, "{}", state.explain(title)),
            Some(RedundancyChange::Restored) => {
                tracing::info!(%group, "{} tolerates a failure again", title.name);
            }
            None => {}
        }
        if let Some(due) = self.members.redundancy.due() {
            self.tick_within(due.duration_since(now));
        }
    }

    fn outage(&self) -> Option<Outage> {
        if self.tickets_expired {
            return None;
        }
        let members = self.running.as_ref().and_then(|running| self.outage_of(running));
        let is_member =
            self.running.as_ref().is_some_and(|it| !it.view.borrow().members.voters.is_empty());
        let too_few = || self.missing_voters(&self.running.as_ref()?.view.borrow());
        if is_member { members.or_else(too_few) } else { self.outage_in_sight() }
    }

    /// Returns an outage if a group on disk has resumed with a higher strict quorum than it has voters.
    pub(super) fn missing_voters(&self, view: &RaftView) -> Option<Outage> {
        let needed = spec::strict(self.core.config()).filter(|_| self.disk.is_some())?;
        // A group that was recovered by hand serves with the voters that it has.
        self.running.as_ref().filter(|it| it.flags.borrow().lineage.root().is_none())?;
        let founders = view.members.configs.iter().map(|voters| voters.len()).min().unwrap_or(0);
        (founders < needed).then_some(Outage::TooFewFounders { founders, needed })
    }

    /// At a member: returns an outage if no majority of some voter set is reachable.
    fn outage_of(&self, running: &ActiveIncarnation) -> Option<Outage> {
        let flags = *running.flags.borrow();
        if flags.dissolved || flags.yielded_to.is_some() {
            return None;
        }
        let me = running.node.me();
        let configs = running.view.borrow().members.configs.clone();
        configs.iter().find_map(|voters| {
            let is_here = |voter: &&_| **voter == me || self.bonds.member(voter).is_some();
            quorum_lost(voters.iter().filter(is_here).count(), voters.len())
        })
    }

    /// At a node that is in no incarnation: returns an outage if the group has no capacity for it,
    /// or if there is none to join and there are too few nodes to found one.
    fn outage_in_sight(&self) -> Option<Outage> {
        let statuses = || self.members.statuses.values();
        if let Some((leader, _)) = self.members.statuses.iter().find(|(_, status)| status.leading) {
            // The leader's first message to a new learner sets its term.
            let is_ignored = self.running.as_ref()?.view.borrow().term.is_zero();
            return is_ignored.then_some(Outage::NotAdmitted { by: *leader });
        }
        if let Some((by, _)) = self.members.no_capacity.filter(|(_, at)| at.elapsed() < NO_CAPACITY)
        {
            return Some(Outage::NotAdmitted { by });
        }
        let members = || statuses().filter(|status| status.stage == Stage::Member);
        if let Some(longest) = members().max_by_key(|status| (status.open, status.index)) {
            // Only members know the voter set, so this count is an upper bound.
            let votes = |status: &&FormationStatus| {
                status.incarnation == longest.incarnation && !status.observer
            };
            let voters = usize::from(longest.voters);
            return quorum_lost(members().filter(votes).count().min(voters), voters);
        }
        if self.core.is_observer() {
            return statuses().all(|status| status.observer).then_some(Outage::NoVoters);
        }
        let quorum = self.formation.founding_quorum();
        let needed = match quorum {
            FoundingQuorum::Voters => spec::strict(self.core.config())?,
            FoundingQuorum::Members(needed) => needed,
            FoundingQuorum::Promised => return Some(Outage::Removed),
        };
        let candidates = || statuses().filter(|status| !status.observer);
        let others = candidates().filter(|status| status.founding_quorum != quorum).count();
        let founders = 1 + candidates().count() - others;
        (founders < needed).then_some(match others {
            0 => Outage::TooFewFounders { founders, needed },
            _ => Outage::FoundersDisagree { founders, needed, others },
        })
    }
}

fn quorum_lost(left: usize, voters: usize) -> Option<Outage> {
    let needed = voters / 2 + 1;
    (left < needed).then_some(Outage::QuorumLost { left, voters, needed })
}
