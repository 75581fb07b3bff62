//! Detects why the group cannot accept commands, and reports it as an event and a log line.

use std::time::Duration;

use tokio::time::Instant;

use super::{context::WorkerContext, peers::KnownPeers, spec};
use crate::groups::{
    consensus::formation::{FormationStatus, FoundingQuorum, Stage},
    health::{
        outage::{Outage, OutageWatch},
        redundancy::{RedundancyChange, RedundancyWatch},
    },
    types::{config::MAX_MEMBERS, majority::majority},
};

/// Reports each outage, and each loss of redundancy, once.
#[derive(Debug, Default)]
pub(super) struct OutageReporter {
    outages: OutageWatch,
    redundancy: RedundancyWatch,
}

impl OutageReporter {
    /// Returns the time at which the report of the current outage is due.
    pub(super) fn due(&self) -> Option<Instant> {
        self.outages.due()
    }

    /// Forgets the current outage.
    pub(super) fn clear(&mut self) {
        self.outages.recovered();
    }

    /// Reports the current outage, if a report is due. Returns its warning for as long as it lasts.
    /// `founds` is true if this node is in no incarnation and could found one.
    pub(super) fn report(
        &mut self,
        cx: &WorkerContext,
        outage: Option<Outage>,
        founds: bool,
    ) -> Option<String> {
        let due = self.outages.observe(outage, founds, Instant::now());
        let config = cx.config();
        let is_strict = spec::strict(config).is_some() || super::results::awaits_other_state(cx);
        let is_on_disk = spec::is_on_disk(config);
        let explain = |outage: Outage| outage.explain(&config.title, is_strict, is_on_disk);
        if let Some(outage) = due {
            tracing::warn!(group = %cx.group(), "{}", explain(outage));
            cx.core.emit(outage.into());
        }
        outage.filter(|it| self.outages.is_reported(it)).map(explain)
    }

    /// Warns if the group has tolerated no failure for a while; observers leave that to the others.
    /// Returns the time until the next check, if one is needed.
    pub(super) fn check_redundancy(&mut self, cx: &WorkerContext) -> Option<Duration> {
        let state = cx.core.redundancy().filter(|_| !cx.core.is_observer())?;
        let now = Instant::now();
        let group = cx.group();
        let title = &cx.config().title;
        match self.redundancy.observe(&state, now) {
            Some(RedundancyChange::Lost) => tracing::warn!(%group, "{}", state.explain(title)),
            Some(RedundancyChange::Restored) => {
                tracing::info!(%group, "{} tolerates a failure again", title.name);
            }
            None => {}
        }
        self.redundancy.due().map(|due| due.duration_since(now))
    }
}

/// The state of a node that knows no membership.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct OutsiderView {
    /// True if its Raft node runs and has no term yet, which a leader's first message sets.
    pub(super) awaits_leader: bool,
    pub(super) is_observer: bool,
    /// `Strict(n)`; `None` is elastic.
    pub(super) strict: Option<usize>,
    pub(super) founding_quorum: FoundingQuorum,
}

/// At a node that is in no incarnation: returns an outage if the group has no capacity for it,
/// or if there is none to join and there are too few nodes to found one.
pub(super) fn outside_incarnation(
    peers: &KnownPeers,
    view: OutsiderView,
    now: Instant,
) -> Option<Outage> {
    let statuses = || peers.statuses().values().map(Box::as_ref);
    if let Some((leader, _)) = peers.statuses().iter().find(|(_, status)| status.leading) {
        return view.awaits_leader.then_some(match peers.candidates().len() {
            ..MAX_MEMBERS => Outage::NotAdded { by: *leader },
            _ => Outage::NotAdmitted { by: *leader },
        });
    }
    if let Some(by) = peers.full_peer(now) {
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
    if view.is_observer {
        return statuses().all(|status| status.observer).then_some(Outage::NoVoters);
    }
    let quorum = view.founding_quorum;
    let needed = match quorum {
        FoundingQuorum::Voters => view.strict?,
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

pub(super) fn quorum_lost(left: usize, voters: usize) -> Option<Outage> {
    let needed = majority(voters);
    (left < needed).then_some(Outage::QuorumLost { left, voters, needed })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::groups::{
        consensus::formation::NO_CAPACITY,
        worker::samples::{incarnation, peer, status},
    };

    #[test]
    fn strict_group_reports_missing_and_disagreeing_founders() {
        let (mut peers, now) = (KnownPeers::default(), Instant::now());
        let view = OutsiderView { strict: Some(3), ..OutsiderView::default() };
        peers.on_status(peer(1), status(1, None));
        assert_eq!(outside_incarnation(&peers, OutsiderView::default(), now), None);
        let too_few = Outage::TooFewFounders { founders: 2, needed: 3 };
        assert_eq!(outside_incarnation(&peers, view, now), Some(too_few));
        let founding_quorum = FoundingQuorum::Members(4);
        peers.on_status(peer(2), FormationStatus { founding_quorum, ..status(2, None) });
        let disagree = Outage::FoundersDisagree { founders: 2, needed: 3, others: 1 };
        assert_eq!(outside_incarnation(&peers, view, now), Some(disagree));
        peers.on_status(peer(2), status(2, None));
        assert_eq!(outside_incarnation(&peers, view, now), None);
    }

    #[test]
    fn recent_lack_of_capacity_takes_precedence_over_a_lost_quorum() {
        let (mut peers, now, view) =
            (KnownPeers::default(), Instant::now(), OutsiderView::default());
        peers.on_status(peer(1), status(1, Some(incarnation(1))));
        peers.on_no_capacity(peer(2), now);
        assert_eq!(
            outside_incarnation(&peers, view, now),
            Some(Outage::NotAdmitted { by: peer(2) })
        );
        let lost = Outage::QuorumLost { left: 1, voters: 3, needed: 2 };
        assert_eq!(outside_incarnation(&peers, view, now + NO_CAPACITY), Some(lost));
    }
}
