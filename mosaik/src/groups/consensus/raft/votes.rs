//! Tracks a candidate's outstanding requests.
//!
//! Openraft asks again after each election timeout. A member that is slow to respond gets no further
//! pre-vote request meanwhile, so retries add nothing to an overload, and end no election that it may
//! still decide.

use std::{
    collections::{BTreeMap, BTreeSet},
    mem::DropGuard,
};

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

impl VoteRequests {
    /// Counts a request as outstanding until the guard is dropped. Returns `None` if it is already.
    pub(super) fn begin(&self, to: MemberId, stage: VoteStage) -> Option<impl Drop> {
        if !self.outstanding.lock().insert((to, stage)) {
            return None;
        }
        Some(DropGuard::new((to, stage), |request| {
            self.outstanding.lock().remove(&request);
        }))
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
