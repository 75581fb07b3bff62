//! Hands a retained log over to another incarnation, or reforms from it; see `replay/protocol.md`.

use std::sync::Arc;

use tokio::sync::OnceCell;

use super::{
    MakeReplica, Worker, WorkerExit, WorkerTaskReport,
    applier::ReplicaApplier,
    messages::{MemberRequest, decode, encode, now_us},
};
use crate::{
    groups::{
        GroupEvent, StorageError,
        bonds::BondHandle,
        formation::{HandoverOutcome, Input},
        group::MemberState,
        index::Cursor,
        member::IncarnationId,
        raft::{InitialSnapshot, Role, transmission_limit},
        replay::{Handover, HandoverTerms, HistorySummary, RetainedLog},
        state::FrozenReplica,
    },
    id::PeerId,
};

/// A retained log, and the state at its end once that is needed.
pub(super) struct RetainedState {
    core: Arc<MemberState>,
    make_replica: MakeReplica,
    log: RetainedLog,
    state: OnceCell<Option<Arc<FrozenReplica>>>,
}

/// The result of a handover.
#[derive(Debug)]
pub(super) struct HandoverResult {
    to: IncarnationId,
    outcome: HandoverOutcome,
    /// True if this node's client session continues in the incarnation.
    keeps_session: bool,
}

impl RetainedState {
    /// Returns the state at the end of the log, or `None` if the machine refuses its own snapshot.
    async fn state(&self) -> Option<Arc<FrozenReplica>> {
        let apply = async || {
            let (log, replica) = (self.log.clone(), (self.make_replica)());
            let state = self
                .core
                .tasks()
                .blocking("groups.retained", move || log.apply_to(replica))
                .await?;
            let group = self.core.config().group_id().fmt_short();
            let log = |error| tracing::error!(%group, %error, "the member cannot read its own log");
            state.map(Arc::new).map_err(log).ok()
        };
        self.state.get_or_init(apply).await.clone()
    }

    /// Returns `None` if a request fails.
    async fn hand_over(
        &self,
        leader: &BondHandle,
        terms: &mut HandoverTerms,
    ) -> Option<HandoverOutcome> {
        let (core, to) = (&self.core, terms.to);
        let Some(state) = self.state().await else { return Some(HandoverOutcome::Unreadable) };
        let request = async |request: MemberRequest| {
            let request = encode(&(to, request));
            let limit = core.limit().saturating_add(transmission_limit(request.len()));
            leader.request(request, limit).await.ok()
        };
        let theirs: HistorySummary = decode(&request(MemberRequest::History).await?)?;
        // Without a replay, a state that lacks an answered call also lacks all calls in flight.
        let continues = terms.replays || theirs.next(core.session()) >= core.queue().lowest();
        terms.session = (continues && core.queue().is_under_way()).then(|| core.session());
        terms.uncommitted = state.applied().index().0.saturating_sub(self.log.committed.0);
        let (kept, terms) = (theirs.index.0, *terms);
        let plan = move || (Handover::plan(&state, &theirs, terms), theirs);
        let (plan, theirs) = core.tasks().blocking("groups.handover", plan).await?;
        let Handover::Send { batches, discarded } = plan else {
            return Some(HandoverOutcome::Refused);
        };
        let mut batches = batches.into_iter().peekable();
        while let Some(batch) = batches.next() {
            let was_missing = batch.calls().any(|call| call.sequence >= theirs.next(call.session));
            let is_logged: bool = decode(&request(MemberRequest::Replay(batch)).await?)?;
            // Another member is sending the same calls, so this one pauses and plans again.
            if was_missing && !is_logged && batches.peek().is_some() {
                return None;
            }
        }
        if discarded > 0 || terms.has_lost && !terms.replays {
            report_merge(core, kept, discarded);
        }
        Some(HandoverOutcome::Accepted)
    }
}

pub(super) fn report_merge(core: &MemberState, kept: u64, dropped: u64) {
    if dropped > 0 {
        let group = core.config().group_id().fmt_short();
        tracing::error!(%group, dropped, "commands are lost: this incarnation has yielded to a rival");
    }
    core.tell(GroupEvent::Merged { kept, merged: 0, dropped, repeated: 0 });
}

impl Worker {
    pub(super) fn retain(&mut self, log: RetainedLog) {
        let (core, make_replica) = (self.core.clone(), self.make_replica.clone());
        self.retained =
            Some(Arc::new(RetainedState { core, make_replica, log, state: OnceCell::new() }));
    }

    pub(super) async fn release(&mut self) {
        self.retained = None;
        if let Some(store) = &self.store {
            store.drop_reserve(*self.core.config().group_id()).await;
        }
    }

    pub(super) fn begin_handover(
        &self,
        leader: PeerId,
        to: IncarnationId,
        has_lost: bool,
    ) -> Option<Input> {
        let (Some(retained), Some(leader)) = (self.retained.clone(), self.bonds.get(&leader))
        else {
            let outcome = if self.retained.is_some() {
                HandoverOutcome::Failed
            } else {
                HandoverOutcome::Unreadable
            };
            return Some(Input::HandedOver(to, outcome));
        };
        let (config, worker) = (self.core.config(), self.inner.clone());
        let mut terms = HandoverTerms {
            from: retained.log.incarnation,
            to,
            sender: self.core.local(),
            session: None,
            replays: config.replays(),
            has_lost,
            is_observer: self.core.is_observer(),
            uncommitted: 0,
            version: config.machine_version,
        };
        self.core.tasks().spawn("groups.handover", async move {
            let outcome =
                retained.hand_over(&leader, &mut terms).await.unwrap_or(HandoverOutcome::Failed);
            let result = HandoverResult { to, outcome, keeps_session: terms.session.is_some() };
            // Fails only if the worker has ended.
            let _ = worker.send(WorkerTaskReport::HandedOver(result)).await;
        });
        None
    }

    pub(super) async fn handed_over(&mut self, result: HandoverResult) {
        let HandoverResult { to, outcome, keeps_session } = result;
        if outcome == HandoverOutcome::Accepted && keeps_session {
            self.session_continues_in = Some(to);
        }
        if outcome == HandoverOutcome::Unreadable && self.store.is_some() {
            // The files may be the last copy, so the member stops as it would at a restart.
            let error = StorageError::Machine("the retained log cannot be applied".into());
            self.exit = Some(WorkerExit::Failed(error));
            return;
        }
        if let Some(retained) =
            self.retained.as_ref().filter(|_| outcome == HandoverOutcome::Unreadable)
        {
            report_merge(&self.core, 0, retained.log.committed.0);
        }
        self.tell(Input::HandedOver(to, outcome)).await;
    }

    /// Encodes the retained state as the start of a new log. A failure is logged.
    pub(super) async fn initial_snapshot(&self) -> Option<InitialSnapshot> {
        let retained = self.retained.as_ref()?;
        let (state, parent) = (retained.state().await?, retained.log.incarnation);
        let (me, now_us, index) =
            (self.formation.me(), now_us(&self.clock), state.applied().index());
        let end = Cursor(retained.log.term, index);
        let encode = move || {
            state.encode_reformed(parent, now_us).map(|it| InitialSnapshot::new(me, it, end))
        };
        let encoded = self.core.tasks().blocking("groups.reform", encode).await?;
        let (group, name) =
            (self.core.config().group_id().fmt_short(), &self.core.config().title.name);
        match &encoded {
            Ok(_) => {
                tracing::warn!(%group, %index, "{name} has no quorum, and goes on from this node's log; \
                    commands that only the missing members hold are not part of it");
                self.core.tell(GroupEvent::Reformed { index });
            }
            Err(error) => {
                tracing::error!(%group, %error, "{name} cannot be reformed: its state does not encode")
            }
        }
        encoded.ok()
    }

    /// At a leader that sees a rival: returns the summary that their contest needs.
    pub(super) async fn contest_summary(&self) -> Option<HistorySummary> {
        let node = &self.running.as_ref().filter(|_| self.core.config().replays())?.node;
        let mut statuses = self.members.statuses.values();
        let has_rival = statuses.any(|it| it.leading && it.incarnation != Some(node.incarnation()));
        if !has_rival || node.current_view().role != Role::Leader {
            return None;
        }
        Box::pin(node.inspect(|applier: &ReplicaApplier| applier.replica().summary())).await
    }
}
