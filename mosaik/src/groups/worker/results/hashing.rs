//! The task that computes the digest of each checkpoint.

use std::{
    sync::{Arc, OnceLock},
    time::Duration,
};

use tokio::{sync::mpsc, time::Instant};

use super::checkpoints::report_unsuitable_digest;
use crate::{
    groups::{
        commands::{reports::report_excess, tracker::QueuedCheckpoint},
        health::size::StateSize,
        member::results::{OwnCheckpoint, ReplicaDigest},
        replica::state::{FrozenReplica, Replica, without_hashed_keys},
        types::ids::MemberId,
        worker::{WorkerTaskReport, context::WorkerContext},
    },
    schema::EncodeError,
};

#[derive(Debug)]
pub(crate) struct HashedCheckpoint {
    pub(super) own: OwnCheckpoint,
    /// `None` if the user's `digest` has failed.
    pub(super) digest: Option<ReplicaDigest>,
    pub(super) hash_time: Duration,
    /// May be set later, if the clone outlasts the hash.
    pub(super) clone_time: Arc<OnceLock<Duration>>,
}

/// It runs the user's code, and may block.
pub(super) fn digest_of(replica: &FrozenReplica) -> Result<ReplicaDigest, EncodeError> {
    Ok(ReplicaDigest { state: replica.digest()?, responses: Some(replica.responses_digest()?) })
}

/// Returns true if two copies of a state have different digests. They are restored into `scratch`.
fn has_unsuitable_digest(state: FrozenReplica, mut scratch: Replica) -> bool {
    let Ok(bytes) = state.encode().map(|snapshot| without_hashed_keys(&snapshot)) else {
        return false;
    };
    let mut digest = || {
        scratch.restore(&bytes, &mut Vec::new()).ok()?;
        scratch.freeze().digest().ok()
    };
    let first = digest();
    first != digest()
}

/// The task ends with the Raft node.
pub(in crate::groups::worker) fn spawn_hashing(
    cx: &WorkerContext,
    me: MemberId,
    mut checkpoints: mpsc::Receiver<Arc<QueuedCheckpoint>>,
) {
    let core = cx.core.clone();
    let reports = cx.reports.clone();
    let new_replica = cx.replica_factory.clone();
    let base = cx.base_format();
    cx.core.tasks().spawn("groups.checkpoints", async move {
        while let Some(frozen) =
            checkpoints.recv().await.and_then(|it| it.lock().take().map(Box::new))
        {
            let own = frozen.own;
            let clone_time = frozen.clone_time.clone();
            let stored =
                frozen.stored.map(|it| (it.state, Box::new(new_replica().with_base(base.clone()))));
            let member = core.clone();
            let hash = move || {
                let started = Instant::now();
                let digest = digest_of(&frozen.replica);
                if member.collection().is_none()
                    && let Ok(state) = frozen.replica.machine().encode()
                {
                    member.service::<StateSize>().set_bytes(member.config(), state.len() as u64);
                }
                let hash_time = started.elapsed();
                match (&digest, stored) {
                    (Err(EncodeError::Unreadable(excess)), _) => {
                        report_excess(&member, own.id.index, excess)
                    }
                    // A difference may close the group, and then no load would show its cause.
                    (Ok(digest), Some((stored, scratch))) => {
                        let differs = digest.state != stored;
                        if differs && has_unsuitable_digest(frozen.replica, *scratch) {
                            report_unsuitable_digest(&member);
                        }
                    }
                    _ => {}
                }
                Box::new(HashedCheckpoint { own, digest: digest.ok(), hash_time, clone_time })
            };
            let Some(hashed) = core.tasks().blocking("groups.digest", hash).await else { return };
            if reports.send(WorkerTaskReport::Digest(me, hashed)).await.is_err() {
                return;
            }
        }
    });
}
