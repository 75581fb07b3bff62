//! The messages that formations exchange over bonds.

use std::cmp::{Ordering, Reverse};

use serde::{Deserialize, Serialize};

use crate::groups::{
    replica::replay::HistorySummary,
    types::ids::{IncarnationId, MemberId},
};

/// The way in which an incarnation ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum IncarnationEnd {
    /// It committed `Dissolve`, and never opened.
    Dissolved,
    /// It committed a `Yield` to this winner.
    Yielded(IncarnationId),
}

/// The figures that decide a contest between two incarnations.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct ContestScore {
    pub(crate) incarnation: IncarnationId,
    /// The last application index in its log.
    pub(crate) index: u64,
    pub(crate) voters: u16,
}

impl ContestScore {
    /// The longer log wins, then more voters, then the smaller id.
    pub(super) fn beats(&self, other: &Self) -> bool {
        (self.index, self.voters, other.incarnation) > (other.index, other.voters, self.incarnation)
    }

    /// The rule under replay. The side that would drop more calls wins, then the one with newer types,
    /// then an ancestor, then the only side with calls that the other lacks, then more voters, then the smaller id.
    pub(super) fn outlasts(
        &self,
        ours: &HistorySummary,
        other: &Self,
        theirs: &HistorySummary,
        types: Ordering,
    ) -> bool {
        self.rank(ours, theirs, types.is_gt()) > other.rank(theirs, ours, types.is_lt())
    }

    /// Returns the criteria of [`Self::outlasts`] for one side, the most important first.
    fn rank(
        &self,
        own: &HistorySummary,
        rival: &HistorySummary,
        is_newer: bool,
    ) -> (u64, bool, bool, bool, u16, Reverse<IncarnationId>) {
        let loss = own.loss_against(rival);
        let is_ancestor = rival.lineage.contains(self.incarnation);
        (
            loss.unwrap_or(0),
            is_newer,
            is_ancestor,
            loss.is_some(),
            self.voters,
            Reverse(self.incarnation),
        )
    }
}

/// A message from one node's formation to another's.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Message {
    /// This incarnation has ended.
    Gone { incarnation: IncarnationId, ending: IncarnationEnd },
    /// Asks the leader to add the sender, whose log is empty, as a learner.
    Join { incarnation: IncarnationId, member: MemberId },
    /// Sent by the leader of `term`: the membership committed at index `at` excludes `member`.
    Removed { incarnation: IncarnationId, member: MemberId, term: u64, at: u64 },
    /// Starts a contest between the leaders of two incarnations. The loser yields.
    Challenge {
        nonce: u64,
        challenger: ContestScore,
        challenged: IncarnationId,
        history: Box<HistorySummary>,
    },
    /// The response to a `Challenge` if the challenged incarnation wins.
    Prevail { nonce: u64, winner: ContestScore, loser: IncarnationId },
    /// Passes on an operator's request to recover, since the receiver may have the longest log.
    Recover { incarnation: IncarnationId },
}
