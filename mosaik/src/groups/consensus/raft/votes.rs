//! Tracks a candidate's outstanding requests.
//!
//! Openraft asks again after each election timeout. A member that is slow to respond gets no further
//! pre-vote request meanwhile, so retries add nothing to an overload, and end no election that it may
//! still decide.

use std::collections::{BTreeMap, BTreeSet};

use tokio::time::Instant;

use super::{limits::SYNC_LIMIT, type_config::Vote};
use crate::{groups::types::ids::MemberId, util::sync::Mutex};

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum VoteStage {
    /// A pre-vote request waits for a permit.
    Queued,
    PreVote,
    Vote,
}

#[derive(Debug, Default)]
pub(super) struct VoteRequests {
    outstanding: Mutex<BTreeSet<(MemberId, VoteStage)>>,
    /// The recent grants of paced pre-votes. Openraft counts each round apart, and those of two members
    /// may arrive many rounds apart.
    grants: Mutex<BTreeMap<MemberId, (Vote, Instant)>>,
}

/// Counts a request as outstanding until it is dropped.
pub(super) struct VoteRequestGuard<'a>(&'a VoteRequests, (MemberId, VoteStage));

impl VoteRequests {
    /// Returns `None` if such a request is outstanding already.
    pub(super) fn begin(&self, to: MemberId, stage: VoteStage) -> Option<VoteRequestGuard<'_>> {
        let is_new = self.outstanding.lock().insert((to, stage));
        is_new.then(|| VoteRequestGuard(self, (to, stage)))
    }

    pub(super) fn record_grant(&self, member: MemberId, vote: Vote) {
        let mut grants = self.grants.lock();
        grants.retain(|_, (granted, _)| *granted == vote);
        grants.insert(member, (vote, Instant::now()));
    }

    pub(super) fn granted_at(&self, member: MemberId, vote: Vote) -> Option<Instant> {
        let (granted, at) = *self.grants.lock().get(&member)?;
        (granted == vote && at.elapsed() < SYNC_LIMIT).then_some(at)
    }

    pub(super) fn awaits(&self, member: MemberId, stage: VoteStage) -> bool {
        self.outstanding.lock().contains(&(member, stage))
    }
}

impl Drop for VoteRequestGuard<'_> {
    fn drop(&mut self) {
        self.0.outstanding.lock().remove(&self.1);
    }
}
