//! Decides which build leads, and which member. Nothing here does I/O.

use super::messages::{Build, ResultsClaim};
use crate::groups::types::{ids::MemberId, index::Index, majority::majority};

/// Another voter that is bonded, and has started.
#[derive(Clone, Copy, Debug)]
pub(crate) struct VoterResults {
    pub(crate) member: MemberId,
    pub(crate) claim: ResultsClaim,
    /// True if it responds to this leader, or has had no time to.
    pub(crate) may_respond: bool,
    /// True if it has caught up with this leader, and stays.
    pub(crate) is_eligible: bool,
    /// True if it is at least as willing to lead as this member.
    pub(crate) is_willing: bool,
}

/// The voters of a group, as one member sees them.
#[derive(Debug)]
pub(crate) struct SuccessionView {
    pub(crate) own: ResultsClaim,
    pub(crate) votes: bool,
    pub(crate) others: Vec<VoterResults>,
    /// The number of all voters.
    pub(crate) voters: usize,
}

/// The step of a leader that is not confirmed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Succession {
    /// Transfers leadership to a member that has more of the acknowledged state.
    Transfer(MemberId),
    /// Goes on from its own state, in which no acknowledged result has changed.
    Lead,
    /// Has only a state in which acknowledged commands may have been computed anew.
    Recompute,
}

impl SuccessionView {
    /// Returns the build that has a majority of the voters, unless it leads.
    pub(crate) fn challenger(&self) -> Option<Build> {
        let builds = || {
            self.others
                .iter()
                .map(|voter| voter.claim.build)
                .chain(self.votes.then_some(self.own.build))
        };
        let has_majority = |build: &Build| {
            builds().filter(|other| other == build).count() >= majority(self.voters)
        };

        builds().filter(|build| !build.runs(self.own.leading)).find(has_majority)
    }

    /// Returns the voter of a build that needs the least to take over.
    pub(crate) fn successor(&self, build: Build) -> Option<MemberId> {
        let eligible = self
            .others
            .iter()
            .filter(|voter| voter.is_eligible && voter.is_willing && voter.claim.build == build);
        eligible.max_by_key(|voter| self.rank(&voter.claim)).map(|voter| voter.member)
    }

    pub(crate) fn has_all_voters(&self) -> bool {
        self.responding().count() + 1 >= self.voters
    }

    fn responding(&self) -> impl Iterator<Item = &VoterResults> {
        self.others.iter().filter(|voter| voter.may_respond)
    }

    /// Orders members by how much of the acknowledged state they have.
    fn rank(&self, claim: &ResultsClaim) -> (Index, bool) {
        // A member that has not applied the last change of build only believes that it is confirmed.
        let confirmed = Index(if claim.leading == self.own.leading { u64::MAX } else { 0 });
        (claim.exact_until.unwrap_or(confirmed), !claim.differs)
    }

    pub(crate) fn decide(&self) -> Succession {
        let own = &self.own;
        if own.is_exact && self.challenger() == Some(own.build) {
            return Succession::Lead;
        }

        let best =
            self.responding().max_by_key(|voter| (self.rank(&voter.claim), voter.is_eligible));
        if let Some(best) = best.filter(|voter| self.rank(&voter.claim) > self.rank(own)) {
            return Succession::Transfer(best.member);
        }

        // The commands after the latest snapshot of an orderly stop have had no response.
        let mut claims = self.responding().map(|voter| &voter.claim).chain([own]);
        let is_unacknowledged =
            !own.differs && self.has_all_voters() && claims.all(|claim| claim.has_stopped_in_order);
        if own.is_exact || is_unacknowledged { Succession::Lead } else { Succession::Recompute }
    }
}
