//! Reports outages: conditions that keep a group from accepting commands and may need an operator.

use std::{mem::discriminant, time::Duration};

use tokio::time::Instant;

use super::event::GroupEvent;
use crate::{
    groups::{
        replica::config::{GroupConfig, Title},
        types::config::{MAX_MEMBERS, MAX_OBSERVERS, Quorum, Storage},
    },
    id::PeerId,
};

/// The delay before a lost quorum is reported by a warning and an event, if some voters are
/// reachable. It starts after the connections to the others have timed out.
const LOST: Duration = Duration::from_secs(2);
/// The delay before the report if no voter, or too few founders, are reachable. The group may just
/// be starting or shutting down.
const ALONE: Duration = Duration::from_secs(10);
/// The delay before the report on a node that could found the group anew, once the observers have
/// given up the previous incarnation.
const DESERTED: Duration = Duration::from_secs(30);

/// A condition that keeps a group from accepting commands and may need an operator.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Outage {
    /// Only `left` of the voters are reachable, fewer than the `needed` quorum.
    QuorumLost { left: usize, voters: usize, needed: usize },
    /// This member is an observer, and no voter is reachable.
    NoVoters,
    /// A strict group needs more founders to open.
    TooFewFounders { founders: usize, needed: usize },
    /// There are too few founders, because `others` have another `expected_founders`.
    FoundersDisagree { founders: usize, needed: usize, others: usize },
    /// This node was removed from a group with `expected_founders`, and reaches no member.
    Removed,
    /// This node founds nothing, and reaches no member.
    NothingToJoin,
    /// This member refuses a bond for lack of capacity, or leads and does not add this node.
    NotAdmitted { by: PeerId },
    /// This member leads a group that is not full, and has not added this node.
    NotAdded { by: PeerId },
}

impl Outage {
    /// Returns the delay before this outage is reported. `founds` is true if this node could found
    /// a new incarnation.
    fn report_delay(&self, founds: bool) -> Duration {
        match self {
            Self::QuorumLost { left: 1.., .. } => LOST,
            Self::QuorumLost { .. } if founds => DESERTED,
            _ => ALONE,
        }
    }

    /// Returns the log text that describes the outage and its remedy. `is_closed` is true if this member's
    /// state is not the acknowledged one, so that no group goes on from it by itself.
    pub(crate) fn explain(&self, config: &GroupConfig, is_closed: bool) -> String {
        let Title { name, voters: noun, .. } = &config.title;
        let is_on_disk = config.storage() == Storage::Disk;
        let strict = config.quorum().is_strict() || is_closed;
        let remedy = match config.quorum() {
            _ if strict => "If they are gone for good, call `recover()` on a remaining member",
            Quorum::Majority => {
                "If they are gone for good, call `recover()` on a remaining member. With \
                 `quorum = elastic` it would go on by itself, and could undo acknowledged writes"
            }
            _ => "Otherwise it goes on without them after `reform_after`",
        };

        match self {
            Self::QuorumLost { left: 0, voters, .. } if is_on_disk => format!(
                "{name}: none of its {voters} {noun} can be reached; start them with their data \
                 directories, or restore a backup with --await-restore. To begin anew without the data, \
                 restart the nodes that only read it"
            ),
            Self::QuorumLost { left, voters, needed } if is_on_disk => format!(
                "{name}: {left} of its {voters} {noun} can be reached, {needed} are needed; start \
                 the others with their data directories. {remedy}"
            ),
            Self::QuorumLost { left: 0, voters, .. } if !strict => format!(
                "{name}: none of its {voters} {noun} can be reached; unless it is on disk, it restarts \
                 without its data when a node opens it as one of its {noun}; \
                 to keep the data, reconnect them instead"
            ),
            Self::QuorumLost { left, voters, needed } => format!(
                "{name}: {left} of its {voters} {noun} can be reached, {needed} are needed; nothing \
                 can be written until they return. A process that was started again is not the one \
                 that was there before. {remedy}"
            ),
            Self::NoVoters => format!(
                "{name}: none of its {noun} can be reached; this node only reads, and waits for one. \
                 If one runs, check the tickets and keys of both; otherwise start one"
            ),
            Self::TooFewFounders { founders, needed } => format!(
                "{name}: needs {needed} {noun} to start, but only {founders} can be reached; \
                 waiting for more; start or reconnect the others"
            ),
            Self::FoundersDisagree { founders, needed, others } => format!(
                "{name}: needs {needed} {noun} to start, but only {founders} have this node's \
                 `expected_founders`; give the other {others} the same value"
            ),
            Self::Removed => format!(
                "{name}: this node was removed, and none of its {noun} can be reached to join again; \
                 if they are gone for good, restart this node"
            ),
            Self::NothingToJoin => format!(
                "{name}: this node only joins, and none of its {noun} can be reached; start them. \
                 If the group is new or gone for good, start this node without --join-only"
            ),
            Self::NotAdded { by } => format!(
                "{name}: its leader {} has not added this node yet; check the load and the disks of \
                 both, and the leader's log. A reader also waits while the group awaits a restore",
                by.fmt_short()
            ),
            Self::NotAdmitted { by } => format!(
                "{name} is full: {} has not admitted this node, which waits until another leaves. \
                 The limit is {MAX_MEMBERS} {noun} and {MAX_OBSERVERS} nodes that only read; \
                 remove one, or replace observers with clients",
                by.fmt_short()
            ),
        }
    }
}

impl From<Outage> for GroupEvent {
    fn from(outage: Outage) -> Self {
        match outage {
            Outage::QuorumLost { left, voters, needed } => {
                Self::QuorumLost { left, voters, needed }
            }
            Outage::NoVoters | Outage::Removed | Outage::NothingToJoin => Self::NoVoters,
            Outage::NotAdmitted { by } | Outage::NotAdded { by } => Self::NotAdmitted { by },
            Outage::TooFewFounders { founders, needed }
            | Outage::FoundersDisagree { founders, needed, .. } => {
                Self::TooFewFounders { founders, needed }
            }
        }
    }
}

/// An outage whose report is not due yet.
#[derive(Clone, Copy, Debug)]
struct PendingOutage {
    outage: Outage,
    since: Instant,
    due: Instant,
}

/// Reports each outage once, and only if it outlasts its delay.
#[derive(Debug, Default)]
pub(crate) struct OutageWatch {
    /// The current outage, its start, and the time at which its report is due.
    present: Option<PendingOutage>,
    /// The last outage reported since the group was online.
    reported: Option<Outage>,
}

impl OutageWatch {
    /// Resets the watch when the group accepts commands again.
    pub(crate) fn recovered(&mut self) {
        *self = Self::default();
    }

    /// Records the current outage, and returns it if its report is due. `founds` is true if this
    /// node is in no incarnation and could found one.
    pub(crate) fn observe(
        &mut self,
        outage: Option<Outage>,
        founds: bool,
        now: Instant,
    ) -> Option<Outage> {
        let present = self.present.take();
        let outage = outage?;
        if self.is_reported(&outage) {
            return None;
        }

        let since = match present {
            Some(before) if discriminant(&before.outage) == discriminant(&outage) => before.since,
            _ => now,
        };
        let due = since + outage.report_delay(founds);
        if now >= due {
            self.reported = Some(outage);
            return Some(outage);
        }

        self.present = Some(PendingOutage { outage, since, due });
        None
    }

    /// Returns true if an outage of this kind is the last that was reported.
    pub(crate) fn is_reported(&self, outage: &Outage) -> bool {
        self.reported.is_some_and(|reported| discriminant(&reported) == discriminant(outage))
    }

    /// Returns the time at which `observe` must be called again if nothing changes.
    pub(crate) fn due(&self) -> Option<Instant> {
        self.present.map(|pending| pending.due)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const HALF: Outage = Outage::QuorumLost { left: 1, voters: 2, needed: 2 };

    #[test]
    fn outage_is_reported_once_until_the_group_is_online_again() {
        let mut watch = OutageWatch::default();
        let begin = Instant::now();
        let see = |watch: &mut OutageWatch, outage, after: u64| {
            watch.observe(outage, false, begin + Duration::from_secs(after))
        };

        assert_eq!(see(&mut watch, Some(HALF), 0), None);
        assert_eq!(watch.due(), Some(begin + LOST));

        // The outage ends before it is reported.
        assert_eq!(see(&mut watch, None, 1), None);
        assert_eq!((watch.due(), see(&mut watch, Some(HALF), 2)), (None, None));
        assert_eq!(see(&mut watch, Some(HALF), 4), Some(HALF));
        for after in 5..100 {
            let outage = (after % 7 != 0).then_some(HALF);
            assert_eq!((see(&mut watch, outage, after), watch.due()), (None, None));
        }

        watch.recovered();
        assert_eq!(see(&mut watch, Some(HALF), 100), None);
        assert_eq!(see(&mut watch, Some(HALF), 102), Some(HALF));

        // An outage of another kind is reported separately.
        assert_eq!(see(&mut watch, Some(Outage::NoVoters), 103), None);
        assert_eq!(see(&mut watch, Some(Outage::NoVoters), 113), Some(Outage::NoVoters));
    }
}
