//! The task that computes the digest of each checkpoint.

use std::{
    sync::{Arc, OnceLock},
    time::Duration,
};

use tokio::{sync::mpsc, time::Instant};

use super::checkpoints::report_unsuitable_digest;
use crate::{
    groups::{
        commands::{
            reports::report_excess,
            tracker::{FrozenCheckpoint, QueuedCheckpoint},
        },
        member::{
            results::{OwnCheckpoint, ReplicaDigest},
            state::MemberState,
        },
        replica::state::{FrozenReplica, Replica},
        types::ids::MemberId,
        worker::{WorkerTaskReport, context::WorkerContext},
    },
    schema::EncodeError,
    util::{blob::Blob, fmt::shown, state_writer::in_batches},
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
    let Ok(bytes) = state.encode().map(Blob::Memory) else {
        return false;
    };

    let mut digest = || {
        scratch.restore_machine((&bytes).into()).ok()?;
        scratch.freeze().digest().ok()
    };
    let first = digest();
    first != digest()
}

/// Hashes a checkpoint, and records the size of its state. `scratch` is needed for one that has a stored
/// digest. It runs the user's code, and may block. The text says why the state cannot be encoded.
fn hash_checkpoint(
    member: &MemberState,
    frozen: FrozenCheckpoint,
    scratch: Option<Box<Replica>>,
) -> (HashedCheckpoint, Option<String>) {
    let FrozenCheckpoint { own, replica, copies, stored, clone_time } = frozen;
    let _counted = copies.token();

    let started = Instant::now();
    let digest = digest_of(&replica);
    let mut bytes = 0;
    let count = |batch: &[u8]| bytes += batch.len() as u64;
    if member.collection().is_none()
        && in_batches(|out| replica.machine().encode_into(out), count).is_ok()
    {
        member.monitors().size.set_bytes(member.config(), bytes);
    }
    let hash_time = started.elapsed();

    let mut unencodable = None;
    match (&digest, stored.zip(scratch)) {
        (Err(EncodeError::NotAgreed(excess)), _) => report_excess(member, own.id.index, excess),
        (Err(EncodeError::Unreadable(cause)), _) => unencodable = Some(shown(cause.clone())),
        (Err(error), _) => {
            let group = member.config().id.fmt_short();
            tracing::debug!(%group, index = %own.id.index, error = %shown(error.to_string()), "a checkpoint has no digest");
        }
        // A difference may close the group, and then no load would show its cause.
        (Ok(digest), Some((stored, scratch))) => {
            let differs = digest.state != stored.state;
            if differs && has_unsuitable_digest(replica, *scratch) {
                report_unsuitable_digest(member.config(), member.results());
            }
        }
        (Ok(_), None) => {}
    }

    (HashedCheckpoint { own, digest: digest.ok(), hash_time, clone_time }, unencodable)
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
        let mut was_unencodable = false;
        while let Some(frozen) =
            checkpoints.recv().await.and_then(|queued| queued.lock().take().map(Box::new))
        {
            let scratch =
                frozen.stored.is_some().then(|| Box::new(new_replica().with_base(base.clone())));
            let member = core.clone();
            let hash = move || hash_checkpoint(&member, *frozen, scratch);

            let Some((hashed, unencodable)) = core.tasks().blocking("groups.digest", hash).await else { return };
            if let Some(cause) = &unencodable && !was_unencodable {
                tracing::error!(
                    group = %core.config().id.fmt_short(),
                    %cause,
                    "{} has a state that cannot be encoded, so no snapshot can be made; correct the value by a command",
                    core.config().title.name
                );
            }
            was_unencodable = unencodable.is_some();

            if reports.send(WorkerTaskReport::Digest(me, Box::new(hashed))).await.is_err() {
                return;
            }
        }
    });
}
