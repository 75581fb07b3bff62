//! Tracks how far a member's state is the acknowledged one. Nothing here does I/O.

use serde::{Deserialize, Serialize};

use super::messages::{Build, CheckpointId, LeadingBuild, ReplicaDigest, StateSource};
use crate::{
    groups::types::{ids::MemberId, index::Index},
    id::PeerId,
};

/// Commands whose effects on this member may not be the acknowledged ones.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct UnconfirmedRange {
    /// The state was right after this command.
    pub(crate) after: Index,
    /// A matching checkpoint from this command on confirms the member.
    until: Index,
    /// True if another build has acknowledged some of them.
    pub(crate) is_of_other_build: bool,
    /// The first of the latest checkpoints at which the state has differed.
    pub(crate) differs_at: Option<Index>,
    /// True if the kept responses have differed at the last one.
    pub(crate) responses_differ: bool,
}

/// What is stored beside a snapshot. Its encoding is part of the disk format.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Provenance {
    pub(crate) leading: Option<LeadingBuild>,
    pub(crate) unconfirmed: Option<UnconfirmedRange>,
}

/// A checkpoint as this member has reached it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct OwnCheckpoint {
    pub(crate) id: CheckpointId,
    pub(crate) was_confirmed: bool,
    was_exact: bool,
    /// See [`Confirmation::replacements`].
    replacements: u64,
}

/// A build change whose comparison is outstanding.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct DeferredComparison {
    pub(crate) with: PeerId,
    pub(crate) after: Index,
    pub(crate) last: Index,
}

/// Follows the log of one replica.
#[derive(Clone, Debug, Default)]
pub(crate) struct Confirmation {
    build: Build,
    provenance: Provenance,
    applied: Index,
    /// The last command after which the state has matched a checkpoint, or was restored.
    matched: Index,
    /// Counts the events after which earlier digests no longer describe the state, or the group's.
    replacements: u64,
    own: Option<(OwnCheckpoint, ReplicaDigest)>,
    agreed: Option<(CheckpointId, ReplicaDigest)>,
    pub(crate) deferred: Option<DeferredComparison>,
    /// The commands after the first index, up to the second, that were acknowledged from another run of
    /// this build: an earlier leader's, or that before a rebuild. The next checkpoint tests them.
    pub(crate) repeated: Option<(Index, Index)>,
    pub(crate) has_unsuitable_digest: bool,
    /// True from a start after an orderly stop until the member may have answered a command.
    pub(crate) has_stopped_in_order: bool,
}

impl Confirmation {
    pub(crate) fn new(build: Build, provenance: Provenance) -> Self {
        Self { build, provenance, ..Self::default() }
    }

    pub(crate) fn build(&self) -> Build {
        self.build
    }

    pub(crate) fn provenance(&self) -> Provenance {
        self.provenance
    }

    pub(crate) fn leading(&self) -> Option<LeadingBuild> {
        self.provenance.leading
    }

    pub(crate) fn unconfirmed(&self) -> Option<UnconfirmedRange> {
        self.provenance.unconfirmed
    }

    pub(crate) fn differs_at(&self) -> Option<Index> {
        self.provenance.unconfirmed?.differs_at
    }

    /// Returns true if this build is known to have computed another state than the acknowledged one.
    pub(crate) fn differs_by_build(&self) -> bool {
        self.unconfirmed()
            .is_some_and(|range| range.is_of_other_build && range.differs_at.is_some())
    }

    pub(crate) fn applied(&self) -> Index {
        self.applied
    }

    pub(crate) fn replacements(&self) -> u64 {
        self.replacements
    }

    pub(crate) fn matched(&self) -> Index {
        self.matched
    }

    /// Returns the last command whose digest the log has named.
    pub(crate) fn agreed(&self) -> Option<Index> {
        self.agreed.map(|(id, _)| id.index)
    }

    pub(crate) fn runs_leading_build(&self) -> bool {
        self.build.runs(self.leading())
    }

    /// Returns true if the state is the acknowledged one, and stays so with further commands.
    pub(crate) fn is_confirmed(&self) -> bool {
        self.unconfirmed().is_none() && self.runs_leading_build()
    }

    /// Returns the last command up to which the state is right; `None` if the member is confirmed.
    pub(crate) fn exact_until(&self) -> Option<Index> {
        if self.is_confirmed() {
            return None;
        }

        Some(self.unconfirmed().map_or(self.applied, |range| range.after))
    }

    fn unconfirm(
        &mut self,
        after: Index,
        until: Index,
        is_of_other_build: bool,
    ) -> &mut UnconfirmedRange {
        let range = self.provenance.unconfirmed.get_or_insert(UnconfirmedRange {
            after,
            until,
            is_of_other_build,
            differs_at: None,
            responses_differ: false,
        });

        range.after = range.after.min(after);
        range.until = range.until.max(until);
        range.is_of_other_build |= is_of_other_build;
        range
    }

    /// Call it before the commands up to `last` are applied. Returns true if the member's claim changes.
    pub(crate) fn on_commands(&mut self, last: Index) -> bool {
        let before = std::mem::replace(&mut self.applied, last);
        let was_exact = self.unconfirmed().is_none();
        if self.runs_leading_build() {
            return was_exact && std::mem::take(&mut self.has_stopped_in_order);
        }

        self.unconfirm(before, last, true);
        was_exact
    }

    /// Applies [`ResultsEntry::Lead`](super::ResultsEntry::Lead). Returns true if a snapshot should
    /// follow, so that the next build does not apply the earlier commands again.
    pub(crate) fn on_lead(
        &mut self,
        number: u64,
        build: Build,
        source: Option<StateSource>,
        me: MemberId,
    ) -> bool {
        let before = self.leading();
        let last = self.applied;
        if !self.adopt(LeadingBuild { number, build, after: last }) {
            return false;
        }

        // The first leading build has also acknowledged the commands before its entry.
        if before.is_none() && self.matched < last && !self.runs_leading_build() {
            self.unconfirm(self.matched, last, true);
        }

        if let Some(StateSource { member, compares_with }) = source {
            self.forget_digests();
            if member == me && self.runs_leading_build() {
                let range = self.provenance.unconfirmed.take();
                self.deferred = range.zip(compares_with).map(|(range, with)| DeferredComparison {
                    with,
                    after: range.after,
                    last,
                });
                self.matched = last;
            } else {
                self.unconfirm(last, last, false);
            }
        }

        // A switch of versions has its own snapshot.
        let is_change = source.is_some()
            || before.is_some_and(|previous| previous.build.version == build.version);
        is_change && !last.is_zero() && self.unconfirmed().is_none()
    }

    fn adopt(&mut self, leading: LeadingBuild) -> bool {
        let is_newer = self.leading().is_none_or(|known| known.number < leading.number);
        if is_newer {
            self.provenance.leading = Some(leading);
        }
        is_newer
    }

    /// Takes the leading build from a peer's claim, if its entry was in a snapshot that came first.
    pub(crate) fn on_claim(&mut self, leading: LeadingBuild) {
        if leading.after < self.applied && self.adopt(leading) {
            self.unconfirm(leading.after, self.applied, !self.runs_leading_build());
        }
    }

    /// Records that the member's own stored snapshot, whose provenance it has, ends at `index`.
    pub(crate) fn on_resumed(&mut self, index: Index) {
        self.applied = index;
        self.matched = self.provenance.unconfirmed.map_or(index, |range| range.after);
    }

    /// Records a snapshot from a leader whose state is right up to `exact_until`, or wholly.
    pub(crate) fn on_installed(
        &mut self,
        index: Index,
        leading: Option<LeadingBuild>,
        exact_until: Option<Index>,
    ) {
        self.forget_digests();
        self.provenance.unconfirmed = None;

        if let Some(after) = exact_until.filter(|until| *until < index) {
            self.unconfirm(after, index, true);
        }
        if let Some(leading) = leading {
            self.adopt(leading);
            if index < leading.after {
                self.unconfirm(index, leading.after, true);
            }
        }

        self.on_resumed(index);
    }

    pub(crate) fn on_repeated(&mut self, after: Index, last: Index) {
        self.repeated = match self.repeated {
            // The earlier commands are still untested.
            Some((known_after, known_last)) if self.matched < known_last => {
                Some((known_after.min(after), known_last.max(last)))
            }
            _ => Some((after, last)),
        };
    }

    fn forget_digests(&mut self) {
        self.replacements += 1;
        self.own = None;
    }

    pub(crate) fn reach(&self, id: CheckpointId) -> OwnCheckpoint {
        OwnCheckpoint {
            id,
            was_confirmed: self.is_confirmed(),
            was_exact: self.unconfirmed().is_none(),
            replacements: self.replacements,
        }
    }

    pub(crate) fn on_own_digest(&mut self, checkpoint: OwnCheckpoint, digest: ReplicaDigest) {
        self.repeated.take_if(|(_, last)| *last <= self.matched);
        if checkpoint.replacements == self.replacements {
            self.own = Some((checkpoint, digest));
            self.compare();
        }
    }

    pub(crate) fn on_agreed(&mut self, id: CheckpointId, digest: ReplicaDigest) {
        self.agreed = Some((id, digest));
        self.compare();
    }

    fn compare(&mut self) {
        let Some((id, agreed)) = self.agreed else { return };
        let Some((own, digest)) = self.own.take_if(|(own, _)| own.id == id) else { return };

        // Another build that has computed nothing has the acknowledged state, whatever its `digest` is.
        let is_untouched = own.was_exact && !own.was_confirmed;
        if self.has_unsuitable_digest || is_untouched && digest != agreed {
            return;
        }

        if digest.state != agreed.state {
            let after = if own.was_confirmed { self.matched } else { id.index };
            self.unconfirm(after, id.index, !self.runs_leading_build())
                .differs_at
                .get_or_insert(id.index);
            return;
        }

        self.matched = id.index;
        let Some(range) = &mut self.provenance.unconfirmed else { return };
        range.differs_at = None;
        range.responses_differ = digest.responses != agreed.responses;
        if !range.responses_differ {
            range.after = range.after.max(id.index);
            self.provenance.unconfirmed.take_if(|range| range.until <= id.index);
        }
    }
}
