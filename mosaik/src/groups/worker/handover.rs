//! Hands a retained log over to another incarnation, or reforms from it; see `replay/protocol.md`.
//!
//! [`HandoverState`] and [`HandoverAttempt`] decide; the functions below them do the I/O.

use std::{collections::VecDeque, sync::Arc};

use bytes::Bytes;
use tokio::sync::OnceCell;

use super::{
    ReplicaFactory, WorkerTaskReport, context::WorkerContext, incarnation::ActiveIncarnation,
    peers::KnownPeers,
};
use crate::{
    groups::{
        GroupCaller, GroupEvent, LeaveReason,
        commands::{
            applier::ReplicaApplier,
            requests::{MemberRequest, decode, decode_response, encode},
        },
        consensus::{
            bonds::BondHandle,
            formation::{DiscardReason, HandoverOutcome, Input},
            raft::{InitialSnapshot, WireError, transmission_limit},
        },
        member::{calls::RequestRefusal, state::MemberState},
        replica::{
            format::{DeclaredFormats, Format},
            replay::{Handover, HandoverTerms, HistorySummary, ReplayBatch},
            state::{FrozenReplica, RestoreError, retained::RetainedLog},
        },
        types::{
            ids::{IncarnationId, MemberId},
            index::Cursor,
        },
    },
    id::PeerId,
};

/// The log that this member keeps between two incarnations.
#[derive(Default)]
pub(super) struct HandoverState {
    retained: Option<Arc<RetainedState>>,
    /// True while the event `Left` waits for the handover, because `Merged` comes first.
    is_left_deferred: bool,
}

/// An action that follows from the result of a handover. Effects must be executed in order.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum HandoverEffect {
    /// This node's client session continues in the incarnation.
    ContinueSession(IncarnationId),
    /// The retained log cannot be applied. Its files may be the last copy, so the member stops as
    /// it would at a restart.
    Suspend,
    /// Reports that this many commands are lost.
    ReportLoss(u64),
    /// Passes the outcome to the formation.
    Finish(IncarnationId, HandoverOutcome),
}

/// A retained log, and the state at its end once that is needed.
struct RetainedState {
    replica_factory: ReplicaFactory,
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

/// The reason why an attempt has ended without an outcome. The formation repeats the handover.
#[derive(Debug, thiserror::Error)]
enum HandoverError {
    #[error("a request to the leader has failed: {0}")]
    Wire(#[from] WireError),
    #[error("the leader's response is no answer to the request")]
    BadResponse,
    #[error("the leader refuses a part of the rebuild: {0}")]
    Refused(RequestRefusal),
    #[error("the leader has not staged a part of the rebuild")]
    NotStaged,
    #[error("the rebuild is staged, and the rest needs a new plan")]
    Staged,
    #[error("another member is sending the same calls")]
    Duplicate,
    #[error("the member has stopped")]
    Stopped,
}

impl HandoverState {
    pub(super) fn is_retaining(&self) -> bool {
        self.retained.is_some()
    }

    pub(super) fn retain(&mut self, log: RetainedLog, replica_factory: ReplicaFactory) {
        self.retained =
            Some(Arc::new(RetainedState { replica_factory, log, state: OnceCell::new() }));
    }

    /// Returns true if applying the retained log has failed.
    pub(super) fn is_unreadable(&self) -> bool {
        self.retained.as_ref().is_some_and(|retained| matches!(retained.state.get(), Some(None)))
    }

    pub(super) fn release(&mut self) {
        self.retained = None;
    }

    /// Records that the member has left an incarnation. Returns the reason for the event `Left`,
    /// unless that is deferred or `Entered` was never emitted.
    pub(super) fn on_left(
        &mut self,
        reason: DiscardReason,
        has_entered: bool,
        replays: bool,
    ) -> Option<LeaveReason> {
        let is_merging = matches!(reason, DiscardReason::Yielded { .. }) && self.is_retaining();
        self.is_left_deferred = has_entered && is_merging && !replays;
        (has_entered && !self.is_left_deferred).then(|| reason.into())
    }

    /// Returns the reason for a deferred event `Left`, once.
    pub(super) fn take_deferred_left(&mut self) -> Option<LeaveReason> {
        std::mem::take(&mut self.is_left_deferred).then_some(LeaveReason::Yielded)
    }

    pub(super) fn on_result(
        &self,
        result: HandoverResult,
        is_on_disk: bool,
    ) -> Vec<HandoverEffect> {
        let HandoverResult { to, outcome, keeps_session } = result;
        let first = match outcome {
            HandoverOutcome::Accepted if keeps_session => Some(HandoverEffect::ContinueSession(to)),
            HandoverOutcome::Unreadable if is_on_disk => return vec![HandoverEffect::Suspend],
            HandoverOutcome::Unreadable => self
                .retained
                .as_ref()
                .map(|retained| HandoverEffect::ReportLoss(retained.log.committed.0)),
            _ => None,
        };

        first.into_iter().chain([HandoverEffect::Finish(to, outcome)]).collect()
    }

    /// Returns the log and its receiver, or the outcome of a handover that cannot begin.
    fn begin<B>(&self, leader: Option<B>) -> Result<(Arc<RetainedState>, B), HandoverOutcome> {
        let retained = self.retained.clone().ok_or(HandoverOutcome::Unreadable)?;
        Ok((retained, leader.ok_or(HandoverOutcome::Failed)?))
    }
}

/// One attempt to send the planned batches to a leader.
struct HandoverAttempt {
    /// The unsent batches, each with true if the leader lacked one of its calls.
    batches: VecDeque<(ReplayBatch, bool)>,
    /// True if the leader lacked a call of the batch that was sent last.
    was_missing: bool,
    /// The number of dropped commands, if this member emits `Merged` itself.
    dropped: Option<u64>,
}

#[derive(Debug, PartialEq, Eq)]
enum HandoverStep {
    Send(ReplayBatch),
    /// Another member is sending the same calls, so this one pauses and plans again.
    Retry,
    Accepted {
        dropped: Option<u64>,
    },
}

impl HandoverAttempt {
    /// Returns `None` if the plan is a refusal.
    fn new(plan: Handover, theirs: &HistorySummary, loses_without_replay: bool) -> Option<Self> {
        let Handover::Send { batches, discarded } = plan else { return None };
        let batches = batches.into_iter().map(|batch| {
            let is_missing = batch.calls().any(|call| call.sequence >= theirs.next(call.session));
            (batch, is_missing)
        });

        let dropped = (discarded > 0 || loses_without_replay).then_some(discarded);
        Some(Self { batches: batches.collect(), was_missing: false, dropped })
    }

    /// Returns the next step. `is_logged` is the leader's response to the previous batch.
    fn step(&mut self, is_logged: bool) -> HandoverStep {
        match self.batches.pop_front() {
            None => HandoverStep::Accepted { dropped: self.dropped },
            Some(_) if self.was_missing && !is_logged => HandoverStep::Retry,
            Some((batch, is_missing)) => {
                self.was_missing = is_missing;
                HandoverStep::Send(batch)
            }
        }
    }
}

/// Hands the log over in a task, which reports to the worker. Returns the input for the
/// formation if the handover cannot begin.
pub(super) fn spawn_handover(
    cx: &WorkerContext,
    handover: &HandoverState,
    peers: &KnownPeers,
    leader: PeerId,
    to: IncarnationId,
    has_lost: bool,
) -> Option<Input> {
    let (format, generation) = match peers.claim(&leader).and_then(|claim| claim.log) {
        Some(log) => (cx.core.formats().get(log.agreed), log.generation),
        None => (None, 0),
    };
    // A leader claims no log if it has just left its incarnation, or lost its bond.
    let format = (format.unwrap_or_else(|| cx.config().formats.own.clone()), generation);

    let (retained, leader) = match handover.begin(cx.bonds.get(&leader)) {
        Ok(begun) => begun,
        Err(outcome) => return Some(Input::HandedOver(to, outcome)),
    };

    let config = cx.config();
    let core = cx.core.clone();
    let reports = cx.reports.clone();
    let mut terms = HandoverTerms {
        from: retained.log.incarnation,
        to,
        sender: cx.core.local(),
        session: None,
        replays: config.replays(),
        has_lost,
        is_observer: cx.core.is_observer(),
        uncommitted: 0,
        shares_commands: true,
    };

    cx.core.tasks().spawn("groups.handover", async move {
        let attempt = retained.hand_over(&core, &leader, format, &mut terms).await;
        let outcome = attempt.unwrap_or_else(|error| {
            let group = core.config().group_id().fmt_short();
            tracing::debug!(%group, leader = %leader.peer().fmt_short(), %error, "a handover is not complete");
            HandoverOutcome::Failed
        });

        let result = HandoverResult { to, outcome, keeps_session: terms.session.is_some() };
        // Fails only if the worker has ended.
        let _ = reports.send(WorkerTaskReport::HandedOver(Box::new(result))).await;
    });
    None
}

/// Encodes the retained state as the start of a new log. It `is_complete` if it holds every acknowledged
/// command. A failure is logged.
pub(super) async fn initial_snapshot(
    cx: &WorkerContext,
    handover: &HandoverState,
    me: MemberId,
    is_complete: bool,
) -> Option<InitialSnapshot> {
    let retained = handover.retained.as_ref()?;
    let state = retained.state(&cx.core).await?;

    let parent = retained.log.incarnation;
    let now_us = cx.core.now_us();
    let index = state.applied().index();
    let end = Cursor(retained.log.term, index);
    let encode = move || {
        state.encode_reformed(parent, now_us).map(|bytes| InitialSnapshot::new(me, bytes, end))
    };
    let encoded = cx.core.tasks().blocking("groups.reform", encode).await?;

    let group = cx.group();
    let name = cx.name();
    match &encoded {
        Ok(_) if is_complete => {
            tracing::info!(%group, %index, "{name} goes on with all that it has acknowledged, since its other voter has ended");
        }
        Ok(_) => {
            tracing::warn!(%group, %index, "{name} has no quorum, and goes on from this node's log; \
                commands that only the missing members hold are not part of it; \
                reconnect or replace those members");
        }
        Err(error) => {
            tracing::error!(%group, %error, "{name} cannot be reformed: its state does not encode; \
                fix the state's `Serialize`, or the machine's `snapshot`")
        }
    }

    let snapshot = encoded.ok()?;
    cx.core.emit(GroupEvent::Reformed { index });
    Some(snapshot)
}

impl RetainedState {
    /// Returns the state at the end of the log, or `None` if the machine refuses its own snapshot.
    async fn state(&self, core: &GroupCaller) -> Option<Arc<FrozenReplica>> {
        self.state.get_or_init(|| self.apply_log(core)).await.clone()
    }

    /// Applies the log to a new replica. A failure is logged.
    async fn apply_log(&self, core: &GroupCaller) -> Option<Arc<FrozenReplica>> {
        let log = self.log.clone();
        let replica = (self.replica_factory)();
        let applied =
            core.tasks().blocking("groups.retained", move || log.apply_to(replica)).await?;

        match applied {
            Ok(state) => Some(Arc::new(state)),
            Err(error) => {
                let group = core.config().group_id().fmt_short();
                let cure = match error {
                    RestoreError::Storage(_) => "check the disk",
                    _ => "fix the state machine's `snapshot` and `restore`",
                };
                tracing::error!(%group, %error, "the member cannot read its own log; {cure}. \
                    A member on disk starts again from its files");
                None
            }
        }
    }

    /// Fails if a request fails, or the handover is to be planned again.
    async fn hand_over(
        &self,
        core: &MemberState,
        leader: &BondHandle,
        (format, generation): (Arc<Format>, u8),
        terms: &mut HandoverTerms,
    ) -> Result<HandoverOutcome, HandoverError> {
        let to = terms.to;
        let Some(state) = self.state(core).await else { return Ok(HandoverOutcome::Unreadable) };

        let request = |request: MemberRequest| async move {
            let request = encode(&(to, request));
            let limit = core.limit().saturating_add(transmission_limit(request.len()));
            leader.request(request, limit).await
        };

        let history =
            MemberRequest::HistoryFor(state.history().summary(state.applied().index()).into());
        let theirs: HistorySummary =
            decode(&request(history).await?).ok_or(HandoverError::BadResponse)?;

        // Without a replay, a state that lacks an answered call also lacks all calls in flight.
        let continues = terms.replays || theirs.next(core.session()) >= core.queue().lowest();
        terms.session = (continues && core.queue().is_under_way()).then(|| core.session());
        terms.uncommitted = state.applied().index().0.saturating_sub(self.log.committed.0);
        let translation = core.config().formats.translation(&format, state.format());
        terms.shares_commands =
            translation.is_ok() && DeclaredFormats::shares_commands(&format, state.format());

        let kept = theirs.index.0;
        let terms = *terms;

        let plan = move || {
            let state = match translation {
                Ok(Some(translation)) => Arc::new(state.translated(&translation)),
                Ok(None) | Err(_) => state,
            };
            let plan = Handover::plan(state.retained(), &theirs, terms);
            HandoverAttempt::new(plan, &theirs, terms.has_lost && !terms.replays)
        };
        let planned = core.tasks().blocking("groups.handover", plan).await;
        let Some(mut attempt) = planned.ok_or(HandoverError::Stopped)? else {
            return Ok(HandoverOutcome::Refused);
        };

        let rebuild_end = attempt.batches.iter().position(|(batch, _)| batch.ends_rebuild());
        if let Some(last @ 1..) = rebuild_end {
            let batches = attempt.batches.range(..=last).map(|(batch, _)| batch.clone());
            let batches = Vec::from_iter(batches);
            let is_staged = stage_rebuild(batches, generation, request).await?;

            let config = core.config();
            tracing::warn!(group = %config.id.fmt_short(), "{} merges a large state in several steps; if it splits again before the last, check for duplicates", config.title.name);
            if is_staged {
                // The next plan has only what the leader has not committed by then.
                return Err(HandoverError::Staged);
            }
        }

        let mut is_logged = true;
        loop {
            match attempt.step(is_logged) {
                HandoverStep::Send(batch) => {
                    let replay = match generation {
                        0 => MemberRequest::Replay(batch),
                        _ => MemberRequest::ReplayIn(batch, generation),
                    };
                    is_logged =
                        decode(&request(replay).await?).ok_or(HandoverError::BadResponse)?;
                }
                HandoverStep::Retry => return Err(HandoverError::Duplicate),
                HandoverStep::Accepted { dropped } => {
                    if let Some(dropped) = dropped {
                        report_merge(core, kept, dropped);
                    }
                    return Ok(HandoverOutcome::Accepted);
                }
            }
        }
    }
}

/// Uploads a rebuild to the leader's stage. Returns false if the leader refuses to hold it whole, so that
/// its batches must be committed one by one. After an error the upload is to be repeated.
async fn stage_rebuild<R: Future<Output = Result<Bytes, WireError>>>(
    batches: Vec<ReplayBatch>,
    generation: u8,
    request: impl Fn(MemberRequest) -> R,
) -> Result<bool, HandoverError> {
    for (position, batch) in (0..).zip(batches) {
        let response = request(MemberRequest::Stage { batch, position, generation }).await?;
        match decode_response(&response).ok_or(HandoverError::BadResponse)? {
            Ok(true) => {}
            Ok(false) => return Err(HandoverError::NotStaged),
            Err(RequestRefusal::TooLarge) => return Ok(false),
            Err(refusal) => return Err(HandoverError::Refused(refusal)),
        }
    }
    Ok(true)
}

pub(super) fn report_merge(core: &MemberState, kept: u64, dropped: u64) {
    if dropped > 0 {
        let group = core.config().group_id().fmt_short();
        tracing::error!(%group, dropped, "commands are lost: this incarnation has yielded to a rival; \
            submit them again, and use a strict quorum if no loss is acceptable");
    }
    core.emit(GroupEvent::Merged { kept, merged: 0, dropped, repeated: 0 });
}

/// At a leader that sees a rival: returns the summary that their contest needs.
pub(super) async fn contest_summary(
    cx: &WorkerContext,
    active: Option<&ActiveIncarnation>,
    peers: &KnownPeers,
) -> Option<HistorySummary> {
    let active = active?;
    if !cx.config().replays() {
        return None;
    }

    let node = active.node();
    let mut statuses = peers.statuses().values();
    let has_rival =
        statuses.any(|status| status.leading && status.incarnation != Some(node.incarnation()));
    if !has_rival || !active.leads() {
        return None;
    }

    Box::pin(node.inspect(|applier: &ReplicaApplier| applier.replica().summary())).await
}

impl From<DiscardReason> for LeaveReason {
    fn from(reason: DiscardReason) -> Self {
        match reason {
            DiscardReason::Removed => Self::Removed,
            // After `Entered`, these occur only during founding, when the group has no commands.
            DiscardReason::Dissolved | DiscardReason::NoLeader | DiscardReason::NotJoined => {
                Self::Dissolved
            }
            DiscardReason::Yielded { .. } => Self::Yielded,
            DiscardReason::Deserted => Self::Deserted,
            DiscardReason::Failed => Self::Failed,
            DiscardReason::Reforming => Self::Reforming,
            DiscardReason::RolledBack => Self::RolledBack,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::{HandoverEffect::*, *};
    use crate::groups::{
        commands::requests::encode_refusal,
        types::index::{Index, Term},
        worker::samples::incarnation,
    };

    fn retaining() -> HandoverState {
        let log = RetainedLog {
            error: None,
            incarnation: incarnation(1),
            term: Term(1),
            snapshot: None,
            entries: Vec::new(),
            committed: Index(7),
        };
        let mut handover = HandoverState::default();
        handover.retain(log, Arc::new(|| unreachable!()));
        handover
    }

    #[test]
    fn left_is_deferred_only_for_a_merge_without_replay() {
        let mut handover = retaining();
        let yielded = DiscardReason::Yielded { winner: incarnation(2) };
        assert_eq!(handover.on_left(yielded, true, false), None);
        assert_eq!(handover.take_deferred_left(), Some(LeaveReason::Yielded));
        assert_eq!(handover.take_deferred_left(), None);
        assert_eq!(handover.on_left(yielded, true, true), Some(LeaveReason::Yielded));
        assert_eq!(handover.on_left(yielded, false, false), None);
        assert_eq!(handover.take_deferred_left(), None);
        handover.release();
        assert_eq!(handover.on_left(yielded, true, false), Some(LeaveReason::Yielded));
    }

    #[test]
    fn unreadable_log_suspends_a_member_on_disk_and_is_lost_in_memory() {
        let to = incarnation(2);
        let outcome = HandoverOutcome::Unreadable;
        let result = || HandoverResult { to, outcome, keeps_session: true };
        assert_eq!(retaining().on_result(result(), true), [Suspend]);
        assert_eq!(retaining().on_result(result(), false), [ReportLoss(7), Finish(to, outcome)]);
    }

    #[test]
    fn session_continues_only_after_an_accepted_handover() {
        let to = incarnation(2);
        let accepted = HandoverOutcome::Accepted;
        let failed = HandoverOutcome::Failed;
        let effects = |outcome, keeps_session| {
            retaining().on_result(HandoverResult { to, outcome, keeps_session }, true)
        };
        assert_eq!(effects(accepted, true), [ContinueSession(to), Finish(to, accepted)]);
        assert_eq!(effects(accepted, false), [Finish(to, accepted)]);
        assert_eq!(effects(failed, true), [Finish(to, failed)]);
    }

    #[test]
    fn handover_begins_only_with_a_log_and_a_bonded_leader() {
        assert_eq!(
            HandoverState::default().begin(None::<()>).err(),
            Some(HandoverOutcome::Unreadable)
        );
        assert_eq!(retaining().begin(None::<()>).err(), Some(HandoverOutcome::Failed));
        assert!(retaining().begin(Some(())).is_ok());
    }

    #[test]
    fn attempt_is_retried_if_another_member_has_sent_a_missing_batch_before_the_last() {
        let after_first = |missing: &[bool], is_logged| {
            let batches =
                missing.iter().map(|is_missing| (ReplayBatch::default(), *is_missing)).collect();
            let mut attempt = HandoverAttempt { batches, was_missing: false, dropped: None };
            std::assert_matches!(attempt.step(true), HandoverStep::Send(_));
            attempt.step(is_logged)
        };
        assert_eq!(after_first(&[true, true], false), HandoverStep::Retry);
        std::assert_matches!(after_first(&[true, true], true), HandoverStep::Send(_));
        std::assert_matches!(after_first(&[false, true], false), HandoverStep::Send(_));
        assert_eq!(after_first(&[true], false), HandoverStep::Accepted { dropped: None });
    }

    #[tokio::test]
    async fn upload_is_repeated_unless_it_is_too_large() {
        for (response, is_staged) in [
            (encode(&true), Some(true)),
            (encode(&false), None),
            (encode_refusal(RequestRefusal::ForeignCaller), None),
            (encode_refusal(RequestRefusal::TooLarge), Some(false)),
        ] {
            let request = |_| std::future::ready(Ok(response.clone()));
            let staged = stage_rebuild(vec![ReplayBatch::default()], 0, request).await;
            assert_eq!(staged.ok(), is_staged);
        }
    }

    #[test]
    fn merge_is_reported_after_a_discard_or_a_loss_without_replay() {
        let dropped = |discarded, loses| {
            let plan = Handover::Send { batches: Vec::new(), discarded };
            HandoverAttempt::new(plan, &HistorySummary::default(), loses).unwrap().dropped
        };
        assert_eq!(
            [dropped(0, false), dropped(3, false), dropped(0, true)],
            [None, Some(3), Some(0)]
        );
    }
}
