//! The number of voter failures that a group tolerates, and the warning when it tolerates none.

use std::{collections::BTreeSet, time::Duration};

use tokio::time::Instant;

use crate::groups::{
    replica::config::Title,
    types::{ids::MemberId, majority::quorum_margin},
};

/// The time without redundancy after which a warning is logged. An ordinary restart is shorter.
const REPORT_DELAY: Duration = Duration::from_secs(30);

/// The state of a group's voters, as one member knows it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Redundancy {
    /// The number of voters that may still fail without the loss of the quorum; 0 also after it.
    pub(crate) tolerated_failures: usize,
    pub(crate) voters: usize,
    /// The voters that this member cannot reach.
    pub(crate) failed: BTreeSet<MemberId>,
}

impl Redundancy {
    /// `configs` are the voter sets, each of which needs a majority. Returns `None` without any.
    pub(crate) fn new(
        configs: &[BTreeSet<MemberId>],
        is_reachable: impl Fn(&MemberId) -> bool,
    ) -> Option<Self> {
        let voters: BTreeSet<MemberId> = configs.iter().flatten().copied().collect();
        let failed: BTreeSet<_> =
            voters.iter().filter(|voter| !is_reachable(voter)).copied().collect();
        let tolerated_failures =
            quorum_margin(configs, |voter| !failed.contains(voter)).unwrap_or(0);
        (!configs.is_empty()).then_some(Self { tolerated_failures, voters: voters.len(), failed })
    }

    /// Returns the log text for a group that tolerates no failure.
    pub(crate) fn explain(&self, title: &Title) -> String {
        let Title { name, voters: noun, .. } = title;
        let voters = self.voters;
        let failed = self.failed.iter().filter_map(MemberId::peer);
        let failed: Vec<_> = failed.map(|peer| peer.fmt_short().to_string()).collect();

        let cause = match failed.len() {
            0 => format!("the number of its {noun} has fallen to {voters}; add a node"),
            count => format!(
                "{count} of its {voters} {noun} cannot be reached ({}); start what is missing, or \
                 add a node to replace it",
                failed.join(", ")
            ),
        };
        format!("{name} tolerates no further failure: {cause}")
    }
}

/// A change of redundancy that is to be logged.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum RedundancyChange {
    Lost,
    Restored,
}

/// Reports once that a group has lost its redundancy, and once that it has regained it. A group that
/// has never had three voters is not reported.
#[derive(Debug, Default)]
pub(crate) struct RedundancyWatch {
    was_redundant: bool,
    /// The time at which the loss is reported.
    due: Option<Instant>,
    is_reported: bool,
}

impl RedundancyWatch {
    /// Records the state of a group that is online, and returns the change to log, if any.
    pub(crate) fn observe(&mut self, state: &Redundancy, now: Instant) -> Option<RedundancyChange> {
        self.was_redundant |= state.voters >= 3;

        if state.tolerated_failures > 0 {
            self.due = None;
            return std::mem::take(&mut self.is_reported).then_some(RedundancyChange::Restored);
        }
        if !self.was_redundant || self.is_reported {
            return None;
        }

        self.due.get_or_insert(now + REPORT_DELAY);
        self.due.take_if(|due| *due <= now)?;
        self.is_reported = true;
        Some(RedundancyChange::Lost)
    }

    /// Returns the time at which `observe` must be called again if nothing changes.
    pub(crate) fn due(&self) -> Option<Instant> {
        self.due
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn state(configs: &[&[u64]], failed: &[u64]) -> Option<Redundancy> {
        let set = |voters: &&[u64]| voters.iter().copied().map(MemberId::from).collect();
        let configs: Vec<_> = configs.iter().map(set).collect();
        Redundancy::new(&configs, |member| !failed.contains(&member.session()))
    }

    #[test]
    fn tolerated_failures_are_the_reachable_voters_beyond_a_majority() {
        let tolerated = |configs, failed| {
            state(configs, failed).map(|redundancy| redundancy.tolerated_failures)
        };
        assert_eq!(tolerated(&[], &[]), None);
        assert_eq!(tolerated(&[&[1, 2]], &[]), Some(0));
        assert_eq!(tolerated(&[&[1, 2, 3, 4]], &[]), Some(1));
        assert_eq!(tolerated(&[&[1, 2, 3, 4, 5]], &[]), Some(2));
        assert_eq!(tolerated(&[&[1, 2, 3, 4, 5]], &[5]), Some(1));
        assert_eq!(tolerated(&[&[1, 2, 3]], &[2, 3]), Some(0));
        assert_eq!(tolerated(&[&[1, 2, 3], &[1, 2, 4]], &[3]), Some(0), "both sets count");
    }

    #[test]
    fn only_a_lasting_loss_of_redundancy_is_reported() {
        let mut watch = RedundancyWatch::default();
        let start = Instant::now();
        let mut observe = |voters: &[u64], failed: &[u64], seconds| {
            watch.observe(&state(&[voters], failed).unwrap(), start + Duration::from_secs(seconds))
        };
        assert_eq!([0, 100].map(|at| observe(&[1, 2], &[], at)), [None, None]);
        assert_eq!([100, 129].map(|at| observe(&[1, 2, 3], &[3], at)), [None, None]);
        assert_eq!(observe(&[1, 2, 3], &[], 130), None);
        assert_eq!(observe(&[1, 2, 3], &[2], 131), None);
        let lost = Some(RedundancyChange::Lost);
        assert_eq!([160, 161, 900].map(|at| observe(&[1, 3], &[], at)), [None, lost, None]);
        assert_eq!(observe(&[1, 3, 4], &[], 901), Some(RedundancyChange::Restored));
    }
}
