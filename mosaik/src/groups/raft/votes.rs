//! Tracks a candidate's outstanding requests.
//!
//! Openraft asks again after each election timeout. A member that is slow to respond gets no further
//! pre-vote request meanwhile, so retries add nothing to an overload, and end no election that it may
//! still decide.

use std::collections::BTreeSet;

use crate::{groups::member::MemberId, util::sync::Mutex};

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum VoteStage {
    /// A pre-vote request waits for a permit.
    Queued,
    PreVote,
    Vote,
}

#[derive(Debug, Default)]
pub(super) struct VoteRequests(Mutex<BTreeSet<(MemberId, VoteStage)>>);

/// Counts a request as outstanding until it is dropped.
pub(super) struct VoteRequestGuard<'a>(&'a VoteRequests, (MemberId, VoteStage));

impl VoteRequests {
    /// Returns `None` if such a request is outstanding already.
    pub(super) fn begin(&self, to: MemberId, stage: VoteStage) -> Option<VoteRequestGuard<'_>> {
        let is_new = self.0.lock().insert((to, stage));
        is_new.then(|| VoteRequestGuard(self, (to, stage)))
    }

    pub(super) fn awaits(&self, member: MemberId, stage: VoteStage) -> bool {
        self.0.lock().contains(&(member, stage))
    }
}

impl Drop for VoteRequestGuard<'_> {
    fn drop(&mut self) {
        self.0.0.lock().remove(&self.1);
    }
}
