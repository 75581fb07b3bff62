//! The part of the apply task that keeps the member's confirmation in step with its replica.

use std::{
    sync::{Arc, OnceLock},
    time::Duration,
};

use bytes::Bytes;
use tokio::{sync::mpsc, time::Instant};

use super::checkpoints::FrozenCheckpoint;
use crate::{
    groups::{
        MemberState,
        index::Term,
        member::MemberId,
        raft::stored_items,
        results::{CheckpointId, Provenance, ResultsEntry},
        state::{ApplyOutcome, FrozenReplica, LogPayload, Replica, Step},
        storage::StoredLog,
    },
    schema,
};

pub(crate) struct ResultsTracker {
    core: Arc<MemberState>,
    me: MemberId,
    checkpoints: mpsc::Sender<Box<FrozenCheckpoint>>,
    /// True until the member's own stored snapshot is restored.
    resumes: bool,
    /// The last checkpoint whose digest the stored log names. The replay skips those before it.
    awaited: Option<CheckpointId>,
    /// Takes the time of the first commands after a checkpoint, for which the state is cloned.
    clone_time: Option<Arc<OnceLock<Duration>>>,
}

impl ResultsTracker {
    pub(crate) fn new(
        core: Arc<MemberState>,
        me: MemberId,
        stored: Option<&StoredLog>,
        checkpoints: mpsc::Sender<Box<FrozenCheckpoint>>,
    ) -> Self {
        let provenance = stored.and_then(|it| schema::decode_prefix(&it.provenance).ok());
        core.results().begin(provenance.unwrap_or_default());
        let has_stopped_in_order = stored.is_some_and(|it| it.has_stopped_in_order);
        core.results().update(|it| it.confirmation.has_stopped_in_order = has_stopped_in_order);
        let entries = stored.map(|it| stored_items(&it.member)).unwrap_or_default();
        let awaited = entries.iter().rev().find_map(|(_, entry)| match ResultsEntry::of(entry)? {
            ResultsEntry::Agreed(id, _) => Some(id),
            _ => None,
        });
        let resumes = stored.is_some_and(|it| it.snapshot.is_some());
        Self { core, me, checkpoints, resumes, awaited, clone_time: None }
    }

    /// See [`Replica::apply`].
    pub(crate) fn apply(
        &mut self,
        replica: &mut Replica,
        term: Term,
        payload: &LogPayload,
        out: &mut Vec<ApplyOutcome>,
    ) -> Step {
        if let indices @ 1.. = payload.indices() {
            self.core.results().on_commands(replica.index() + indices);
            let timed = self.clone_time.take().map(|time| (time, Instant::now()));
            let step = replica.apply(term, payload, out);
            if let Some((time, started)) = timed {
                time.get_or_init(|| started.elapsed());
            }
            return step;
        }
        let step = replica.apply(term, payload, out);
        if let Some(frozen) = replica.take_checkpoint() {
            let id = CheckpointId { index: replica.index(), term, time_us: payload.time_us() };
            self.awaited.take_if(|it| *it == id || it.index < id.index || it.term < term);
            if self.awaited.is_none() {
                self.hash(id, frozen);
            }
        }
        let results = self.core.results();
        match ResultsEntry::of(payload).filter(|_| step == Step::Done) {
            Some(ResultsEntry::Agreed(id, digest)) => {
                self.awaited.take_if(|it| *it == id);
                results.update(|it| it.confirmation.on_agreed(id, digest));
            }
            Some(ResultsEntry::Lead { number, build, source })
                if results.update(|it| it.confirmation.on_lead(number, build, source, self.me)) =>
            {
                return Step::Replace;
            }
            _ => {}
        }
        step
    }

    pub(crate) fn on_restored(&mut self, replica: &Replica) {
        let index = replica.index();
        if std::mem::take(&mut self.resumes) {
            return self.core.results().update(|it| it.confirmation.on_resumed(index));
        }
        self.awaited = None;
        let nonce = self.core.results().update(|it| {
            let exact_until = it.peers.leader.and_then(|leader| leader.exact_until);
            it.confirmation.on_installed(index, it.peers.leading, exact_until);
            it.load_nonce.take()
        });
        if let Some(nonce) = nonce {
            self.hash(CheckpointId::of_load(index, nonce), replica.freeze());
        }
    }

    /// Queues a state for the digest task. If that is still busy, the checkpoint is skipped.
    fn hash(&mut self, id: CheckpointId, replica: FrozenReplica) {
        let Ok(permit) = self.checkpoints.try_reserve() else { return };
        let own = self.core.results().update(|it| {
            it.hashing += 1;
            it.confirmation.reach(id)
        });
        let clone_time = self.clone_time.insert(Arc::default()).clone();
        permit.send(Box::new(FrozenCheckpoint { own, replica, clone_time }));
    }

    /// Returns no bytes if there is nothing to store.
    pub(crate) fn provenance(&self) -> Bytes {
        let provenance = self.core.results().read(|it| it.confirmation.provenance());
        let encoded = (provenance != Provenance::default()).then(|| schema::encode(&provenance));
        encoded.and_then(Result::ok).unwrap_or_default()
    }
}
