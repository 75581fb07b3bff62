//! The part of the apply task that keeps the member's confirmation in step with its replica.

use std::{
    sync::{Arc, OnceLock, Weak},
    time::Duration,
};

use bytes::Bytes;
use tokio::sync::mpsc;
use tokio_util::task::TaskTracker;

use super::copies::FrozenCopies;
use crate::{
    groups::{
        consensus::raft::stored_items,
        member::results::{
            CheckpointId, MemberResults, OwnCheckpoint, Provenance, ReplicaDigest, ResultsEntry,
        },
        replica::state::{ApplyOutcome, FrozenReplica, LogPayload, Replica, Step},
        storage::{EntryContent, StoredLog},
        types::{
            ids::MemberId,
            index::{Index, Term},
        },
    },
    schema,
    util::sync::Mutex,
};

pub(crate) struct ResultsTracker {
    results: Arc<MemberResults>,
    me: MemberId,
    checkpoints: mpsc::Sender<Arc<QueuedCheckpoint>>,
    /// The checkpoint that a later one replaces while it waits in the queue.
    replaceable: Weak<QueuedCheckpoint>,
    /// True until the member's own stored snapshot is restored.
    resumes: bool,
    /// The last checkpoint whose digest the stored log names. The replay skips those before it.
    awaited: Option<(CheckpointId, ReplicaDigest)>,
    /// Takes the time of the clone for the first commands after a checkpoint.
    clone_time: Option<Arc<OnceLock<Duration>>>,
}

impl ResultsTracker {
    pub(crate) fn new(
        results: Arc<MemberResults>,
        me: MemberId,
        stored: Option<&StoredLog>,
        checkpoints: mpsc::Sender<Arc<QueuedCheckpoint>>,
    ) -> Self {
        let provenance = stored.and_then(|log| schema::decode_prefix(&log.provenance).ok());
        results.begin(provenance.unwrap_or_default());
        let has_stopped_in_order = stored.is_some_and(|log| log.has_stopped_in_order);
        results.update(|state| state.confirmation.has_stopped_in_order = has_stopped_in_order);

        let entries = stored.into_iter().flat_map(|log| stored_items(&log.member));
        let awaited = entries.rev().find_map(|(_, content)| {
            let EntryContent::Kept(bytes) = content else { return None };
            match ResultsEntry::of(&LogPayload(bytes.clone()))? {
                ResultsEntry::Agreed(id, digest) => Some((id, digest)),
                _ => None,
            }
        });

        let resumes = stored.is_some_and(|log| log.snapshot.is_some());
        Self {
            results,
            me,
            checkpoints,
            replaceable: Weak::new(),
            resumes,
            awaited,
            clone_time: None,
        }
    }

    /// See [`Replica::apply`].
    pub(super) fn apply(
        &mut self,
        replica: &mut Replica,
        copies: &FrozenCopies,
        term: Term,
        payload: &LogPayload,
        out: &mut Vec<ApplyOutcome>,
    ) -> Step {
        if let indices @ 1.. = payload.indices() {
            self.results.on_commands(replica.index() + indices);
            self.clone_time = None;
            return replica.apply(term, payload, out);
        }

        let step = replica.apply(term, payload, out);
        if let Some(frozen) = replica.take_checkpoint() {
            let id = CheckpointId { index: replica.index(), term, time_us: payload.time_us() };
            let stored =
                self.awaited.take_if(|(awaited, _)| *awaited == id).map(|(_, digest)| digest);
            self.awaited.take_if(|(awaited, _)| awaited.index < id.index || awaited.term < term);
            if self.awaited.is_none() {
                self.hash(id, frozen, copies, stored);
            }
        }

        if step != Step::Done {
            return step;
        }
        let results = &self.results;
        match ResultsEntry::of(payload) {
            Some(ResultsEntry::Agreed(id, digest)) => {
                self.awaited.take_if(|(awaited, _)| *awaited == id);
                results.update(|state| state.confirmation.on_agreed(id, digest));
            }
            Some(ResultsEntry::Lead { number, build, source })
                if results
                    .update(|state| state.confirmation.on_lead(number, build, source, self.me)) =>
            {
                return Step::Replace;
            }
            _ => {}
        }
        step
    }

    pub(super) fn on_restored(&mut self, replica: &Replica, copies: &FrozenCopies) {
        let index = replica.index();
        if std::mem::take(&mut self.resumes) {
            return self.results.update(|state| state.confirmation.on_resumed(index));
        }

        self.awaited = None;
        let nonce = self.results.update(|state| {
            let exact_until = state.peers.leader.and_then(|leader| leader.exact_until);
            state.confirmation.on_installed(index, state.peers.leading, exact_until);
            state.load_nonce.take()
        });

        if let Some(nonce) = nonce {
            self.hash(CheckpointId::of_load(index, nonce), replica.freeze(), copies, None);
        }
    }

    pub(crate) fn on_cloned(&mut self, time: Duration) {
        if let Some(clone_time) = self.clone_time.take() {
            clone_time.get_or_init(|| time);
        }
    }

    /// Records that a rebuild has applied these commands again.
    pub(crate) fn on_rebuilt(&self, after: Index, last: Index) {
        self.results.update(|state| state.confirmation.on_repeated(after, last));
    }

    /// Queues a state for the digest task. If that is busy, the earlier checkpoint is skipped, since
    /// none may follow this one.
    fn hash(
        &mut self,
        id: CheckpointId,
        replica: FrozenReplica,
        copies: &FrozenCopies,
        stored: Option<ReplicaDigest>,
    ) {
        let results = &self.results;
        let own = results.read(|state| state.confirmation.reach(id));
        let clone_time = self.clone_time.insert(Arc::default()).clone();
        let copies = copies.in_use().clone();
        let frozen = FrozenCheckpoint { own, replica, copies, stored, clone_time };

        if let Some(queued) = self.replaceable.upgrade()
            && let Some(waiting) = &mut *queued.lock()
        {
            *waiting = frozen;
        } else if let Ok(permit) = self.checkpoints.try_reserve() {
            results.update(|state| state.hashing += 1);
            let queued = Arc::new(QueuedCheckpoint::new(Some(frozen)));
            self.replaceable = Arc::downgrade(&queued);
            permit.send(queued);
        }

        if stored.is_some() || id.is_of_load() {
            self.replaceable = Weak::new();
        }
    }

    /// Returns no bytes if there is nothing to store.
    pub(crate) fn provenance(&self) -> Bytes {
        let provenance = self.results.read(|state| state.confirmation.provenance());
        if provenance == Provenance::default() {
            return Bytes::new();
        }
        schema::encode(&provenance).unwrap_or_default()
    }
}

/// A state that waits for its digest.
pub(crate) struct FrozenCheckpoint {
    pub(crate) own: OwnCheckpoint,
    pub(crate) replica: FrozenReplica,
    /// See [`FrozenCopies::in_use`].
    pub(crate) copies: TaskTracker,
    /// The digest that the stored log names, if this checkpoint tests the replay at a start.
    pub(crate) stored: Option<ReplicaDigest>,
    pub(crate) clone_time: Arc<OnceLock<Duration>>,
}

/// `None` once the task has begun with it.
pub(crate) type QueuedCheckpoint = Mutex<Option<FrozenCheckpoint>>;
