//! Checkpoints: members hash their states and compare the digests, and the leader logs the agreed one.

use std::time::Duration;

use tokio::time::Instant;

use super::{
    ResultsInputs,
    hashing::HashedCheckpoint,
    report_recomputed,
    schedule::{CheckpointSchedule, CheckpointView},
};
use crate::{
    groups::{
        GroupConfig,
        commands::notices::{WorkerNotice, notify_leader},
        health::event::GroupEvent,
        member::results::{
            CheckpointId, DeferredComparison, DigestTable, MemberResults, ReplicaDigest,
            ResultsEntry, UNSUITABLE_DIGEST, agreed_digest,
        },
        replica::state::Control,
        types::{ids::IncarnationId, index::Term},
        worker::{context::WorkerContext, incarnation::ActiveIncarnation, upgrades},
    },
    id::PeerId,
};

/// Unless `snapshot_every` is set, forced checkpoints hash at most this many bytes for each command.
const HASHED_PER_COMMAND: u64 = 256;

#[derive(Debug, Default)]
pub(crate) struct Checkpoints {
    pub(crate) schedule: CheckpointSchedule,
    digests: DigestTable,
    latest: Option<HashedCheckpoint>,
    /// True until this member, as the leader, has logged the agreed digest of `latest`.
    is_undecided: bool,
    /// True if an unconfirmed member waits for a checkpoint.
    is_urgent: bool,
    /// True while members have different types.
    pub(super) is_mixed: bool,
    /// The last term in which this member has led.
    led: Term,
}

fn view(cx: &WorkerContext, active: &ActiveIncarnation) -> CheckpointView {
    CheckpointView {
        leads: active.leads() && cx.core.results().read(|state| state.confirmation.is_confirmed()),
        refused: active.flags().refused,
        applied: cx.core.applied().index(),
        interval: interval(cx),
    }
}

/// Returns the number of commands after which a checkpoint is forced.
fn interval(cx: &WorkerContext) -> u64 {
    let config = cx.config();
    let by_size = cx.core.monitors().size.bytes() / HASHED_PER_COMMAND;
    config.snapshot_every.unwrap_or(by_size.max(config.snapshot_every()))
}

impl Checkpoints {
    pub(crate) fn request_now(&mut self) {
        self.is_urgent = true;
    }

    pub(crate) fn is_pending(&self, cx: &WorkerContext, active: &ActiveIncarnation) -> bool {
        self.schedule.is_pending(view(cx, active))
    }

    /// Returns the time that the last digest took.
    pub(super) fn hash_time(&self) -> Duration {
        self.latest.as_ref().map_or(Duration::ZERO, |latest| latest.hash_time)
    }

    /// Logs a checkpoint if this member leads and one is due, and returns the time of the next. Another
    /// member requests one after a command that it could not apply.
    pub(crate) async fn tick(
        &mut self,
        cx: &WorkerContext,
        active: &ActiveIncarnation,
    ) -> Option<Instant> {
        if let Some(clone_time) = self.latest.as_ref().and_then(|latest| latest.clone_time.get()) {
            self.schedule.correct_cost(self.hash_time() + *clone_time);
        }

        let view = view(cx, active);
        let notify = |index| {
            notify_leader(&cx.core, &WorkerNotice::Refused { incarnation: active.id(), index })
        };
        if self.schedule.poll(view, Instant::now(), notify) {
            self.log(cx, active).await;
        }

        self.schedule.due(view)
    }

    pub(super) async fn log(&self, cx: &WorkerContext, active: &ActiveIncarnation) {
        let entry = if self.is_mixed { Control::MixedCheckpoint } else { Control::Checkpoint };
        cx.propose(active.node(), &entry).await;
    }

    pub(super) async fn step(&mut self, inputs: ResultsInputs<'_>) {
        let ResultsInputs { cx, active, peers, .. } = inputs;
        self.is_mixed = upgrades::is_mixed(cx, peers);
        self.schedule.is_eager =
            !cx.config().is_collection() && (self.is_mixed || inputs.has_unverified_reader());
        self.finish_deferred_comparison(cx);

        let (state, hashing) =
            cx.core.results().read(|state| (state.confirmation.clone(), state.hashing));
        if !active.leads() || !state.is_confirmed() {
            return;
        }

        let term = active.view().term;
        if std::mem::replace(&mut self.led, term) != term {
            let last = active.node().last().index();
            cx.core
                .results()
                .update(|shared| shared.confirmation.on_repeated(state.matched(), last));
            // The previous leader may have ended between a checkpoint and its digest.
            if state.agreed() < self.latest.as_ref().map(|latest| latest.own.id.index) {
                self.schedule.request();
            }
        }

        if let Some(entry) = self.decide(inputs, term, state.has_unsuitable_digest) {
            self.is_undecided = false;
            inputs.propose(entry).await;
        }

        if hashing == 0 && std::mem::take(&mut self.is_urgent) {
            self.log(cx, active).await;
        }
    }

    /// Returns the entry with the agreed digest of the latest checkpoint, once that is known.
    fn decide(
        &self,
        ResultsInputs { cx, active, peers, .. }: ResultsInputs<'_>,
        term: Term,
        is_unsuitable: bool,
    ) -> Option<ResultsEntry> {
        let latest = self.latest.as_ref()?;
        let id = latest.own.id;
        if !self.is_undecided || id.term != term || is_unsuitable {
            return None;
        }

        // A voter without a digest counts only if one is still expected from it.
        let voters = active.members().voters;
        let mut others = Vec::new();
        for voter in &voters {
            if let Some(claim) = peers.results_of(voter)
                && !claim.has_unsuitable_digest
                && let Some(peer) = cx.core.peer_of(voter)
            {
                let digest = self.digests.get(id, &peer);
                if digest.is_some()
                    || claim.exact_until.is_none() && !active.node().is_silent(voter)
                {
                    others.push(digest);
                }
            }
        }

        let agreed = agreed_digest(latest.digest?, &others, voters.len())?;
        Some(ResultsEntry::Agreed(id, agreed))
    }

    /// Reports a build change whose states have turned out to differ, or can no longer be compared.
    fn finish_deferred_comparison(&self, cx: &WorkerContext) {
        let results = cx.core.results();
        let (deferred, hashing) =
            results.read(|state| (state.confirmation.deferred, state.hashing));
        let Some(DeferredComparison { with, after, last }) = deferred else { return };
        if hashing > 0 {
            return;
        }

        let own = self.latest.as_ref().filter(|latest| latest.own.id.index == last);
        let is_equal = match own.map(|own| (own.digest, self.digests.get(own.own.id, &with))) {
            Some((_, None)) if cx.bonds.get(&with).is_some() => return,
            Some((own, theirs @ Some(_))) => own == theirs,
            _ => false,
        };

        results.update(|state| state.confirmation.deferred = None);
        if !is_equal {
            report_recomputed(
                &cx.core,
                after,
                last,
                "its state was too large to be compared before the build change, and has not matched since",
            );
        }
    }

    /// Compares this member's digest with the agreed one. A confirmed member also sends it to its peers.
    pub(crate) fn on_own_digest(
        &mut self,
        cx: &WorkerContext,
        incarnation: IncarnationId,
        hashed: HashedCheckpoint,
    ) {
        let HashedCheckpoint { own, digest, .. } = hashed;
        let results = cx.core.results();
        results.update(|state| state.hashing = state.hashing.saturating_sub(1));
        let Some(digest) = digest else { return };

        if own.id.is_of_load() {
            return self.compare(cx, cx.core.local(), own.id, digest);
        }

        self.schedule.on_reached(own.id.index, Instant::now());
        self.schedule.record_cost(hashed.hash_time);
        self.latest = Some(hashed);
        self.is_undecided = own.was_confirmed;

        results.update(|state| state.confirmation.on_own_digest(own, digest));
        if own.was_confirmed && !results.read(|state| state.confirmation.has_unsuitable_digest) {
            // A peer that misses it compares at the next checkpoint.
            cx.broadcast(&WorkerNotice::Digest { incarnation, mark: own.id, digest });
            self.compare(cx, cx.core.local(), own.id, digest);
        }
    }

    /// Records a digest, and reports the peers whose states differ from this member's.
    pub(crate) fn compare(
        &mut self,
        cx: &WorkerContext,
        from: PeerId,
        id: CheckpointId,
        digest: ReplicaDigest,
    ) {
        for peer in self.digests.add(cx.core.local(), from, id, digest) {
            if id.is_of_load() {
                report_unsuitable_digest(cx.config(), cx.core.results());
            } else {
                self.on_difference(cx, peer, id);
            }
        }
    }

    /// Reports a peer whose state differs from this member's at a checkpoint.
    fn on_difference(&mut self, cx: &WorkerContext, peer: PeerId, id: CheckpointId) {
        let index = id.index;
        let results = cx.core.results();
        tracing::error!(group = %cx.group(), peer = %peer.fmt_short(), %index, "a member's state differs from that of this one; \
            make the commands deterministic");

        let text = format!(
            "{} differs between the members {} and {} after command {index}; `apply` \
             must be deterministic, and change its effect only with `ctx.version()`",
            cx.name(),
            cx.core.local().fmt_short(),
            peer.fmt_short()
        );
        results.update(|state| _ = state.findings.first.get_or_insert(text));

        // The vote stays open if a member has skipped this checkpoint.
        if self.is_undecided {
            self.schedule.request();
        }

        cx.core.emit(GroupEvent::Diverged { peer, index });
        if id.term == self.led
            && let Some((after, last)) = results.update(|state| state.confirmation.repeated.take())
        {
            let cause = "its members differ after a change of leader or a panic";
            report_recomputed(&cx.core, after, last, cause);
        }
    }
}

pub(super) fn report_unsuitable_digest(config: &GroupConfig, results: &MemberResults) {
    tracing::error!(group = %config.id.fmt_short(), "{} {UNSUITABLE_DIGEST}", config.title.name);
    results.update(|state| state.confirmation.has_unsuitable_digest = true);
}
