//! Keeps a reader's replica current with a source's snapshot and log.

use std::{pin::pin, sync::Arc};

use super::{
    protocol::{EntryPosition, TailRequest, TailResponse, TailStart},
    source::TailSource,
    status::TailStatus,
};
use crate::{
    functions::Functions,
    groups::{
        FailureCause, GroupEvent, LeaveReason, MemberState,
        commands::applier::ReplicaApplier,
        consensus::raft::{LogMark, LogPage, ReplicatedState, StateError},
        member::{
            condition::{LeaderStatus, Presence},
            state::MemberWriter,
        },
        replica::{
            format::Format,
            replay::HistorySummary,
            state::{LogPayload, ReplicaFactory, RestoreError, Step},
        },
        services::clients::{ClientError, malformed},
        types::{ids::IncarnationId, index::Term},
        worker::agreement,
    },
    id::PeerId,
};

/// The number of refusals in a row at which a reader stops tailing.
const MAX_REFUSALS: u32 = 4;
/// The number of snapshots in a row at which a reader warns that it cannot catch up.
const WARN_AT_STARTS: u32 = 3;

/// The reason why a reader has stopped tailing.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum TailEnd {
    Requested,
    /// The members do not serve it, or it does not fit them. As an observer it gets in, or learns
    /// what differs.
    Refused,
}

enum TailPhase {
    /// Needs a snapshot that covers all entries before this one.
    Starting(Option<EntryPosition>),
    /// Has the first bytes of a snapshot.
    Loading(TailStart, Arc<Format>, Vec<u8>),
    /// Has applied all entries before this one.
    Following(EntryPosition, Box<ReplicaApplier>),
}

enum TailError {
    /// Another source may do.
    Source(ClientError),
    Fatal(FailureCause),
}

impl From<ClientError> for TailError {
    fn from(error: ClientError) -> Self {
        Self::Source(error)
    }
}

fn unfit(what: &str) -> TailError {
    ClientError::Unanswerable(format!("the reader has other {what}")).into()
}

/// Applies and publishes entries. Returns `None` if a command panics.
fn apply_entries(
    mut applier: Box<ReplicaApplier>,
    payloads: &[(Term, LogPayload)],
) -> Result<Option<Box<ReplicaApplier>>, StateError> {
    for (term, payload) in payloads {
        match applier.apply(*term, payload) {
            Step::Done => {}
            Step::Begin | Step::Replace => applier.begin()?,
            Step::Rebuild(_) => return Ok(None),
        }
    }

    applier.publish();
    Ok(Some(applier))
}

/// A reader that follows the log without being a member.
pub(super) struct LogTail {
    core: Arc<MemberState>,
    writer: MemberWriter,
    replica_factory: ReplicaFactory,
    source: TailSource,
    status: TailStatus,
    phase: TailPhase,
    /// The incarnation of the state that the handles read.
    shown: Option<IncarnationId>,
    /// True if that state has entries that the group has lost.
    has_diverged: bool,
    /// The calls of that state, if the source had purged the entries that follow it.
    shown_calls: Option<HistorySummary>,
    /// The numbers of refusals and of snapshots since the reader was last current.
    refusals: u32,
    starts: u32,
}

impl LogTail {
    pub(super) fn new(
        writer: MemberWriter,
        replica_factory: ReplicaFactory,
        functions: &Functions,
        shown: Option<IncarnationId>,
    ) -> Self {
        let core = writer.member().clone();
        Self {
            source: TailSource::new(&core, functions),
            status: TailStatus::new(writer.clone()),
            core,
            writer,
            replica_factory,
            phase: TailPhase::Starting(None),
            shown,
            has_diverged: false,
            shown_calls: None,
            refusals: 0,
            starts: 0,
        }
    }

    /// Tails until `end` resolves, and returns the incarnation of the handles' state too. Nothing
    /// writes to that state afterwards.
    pub(super) async fn run(
        mut self,
        end: impl Future,
    ) -> Result<(TailEnd, Option<IncarnationId>), FailureCause> {
        let mut end = pin!(end);
        let mut freezes = self.core.reader().serve_freezes();

        while self.refusals < MAX_REFUSALS {
            let request = self.next_request();
            let mark = self.mark();
            let response = tokio::select! {
                biased;
                _ = &mut end => return Ok((TailEnd::Requested, self.shown)),
                Some(frozen) = freezes.recv() => {
                    if let TailPhase::Following(_, applier) = &self.phase
                        && applier.flags().is_revealed
                    {
                        // The backup may have been cancelled.
                        let _ = frozen.send(applier.freeze());
                    }
                    continue;
                }
                never = self.status.watch() => match never {},
                response = self.source.request(&request, mark) => response,
            };

            let handled = match response {
                Ok(response) => self.on_response(response).await,
                Err(error) => Err(error.into()),
            };
            match handled {
                Ok(()) => {}
                Err(TailError::Source(error)) => self.on_error(&error),
                Err(TailError::Fatal(cause)) => return Err(cause),
            }
        }
        Ok((TailEnd::Refused, self.shown))
    }

    fn next_request(&self) -> TailRequest {
        match &self.phase {
            &TailPhase::Starting(covering) => {
                TailRequest::Start { agreement: agreement(self.core.config()), covering }
            }
            TailPhase::Loading(start, _, bytes) => {
                TailRequest::Snapshot { hash: start.hash, offset: bytes.len() as u64 }
            }
            &TailPhase::Following(from, _) => {
                TailRequest::Entries { from, is_current: self.status.is_current() }
            }
        }
    }

    fn mark(&self) -> Option<LogMark> {
        let TailPhase::Following(_, applier) = &self.phase else { return None };
        let replica = applier.replica();
        Some(LogMark { index: replica.index(), time_us: replica.log_time().time_us })
    }

    fn on_error(&mut self, error: &ClientError) {
        tracing::debug!(group = %self.core.config().id.fmt_short(), %error, "a source has failed");

        // A source that has just gone offline holds the next request until it is back.
        if *error != ClientError::Offline || !self.status.is_current() {
            self.source.replace();
        }

        let may_work_as_observer =
            matches!(error, ClientError::NotServed | ClientError::Unanswerable(_));
        self.refusals = if may_work_as_observer { self.refusals + 1 } else { 0 };
        self.status.set_stale(true);
        if *error == ClientError::FoundedAnew {
            self.status.set_founded_anew();
        }
    }

    async fn on_response(&mut self, response: TailResponse) -> Result<(), TailError> {
        match response {
            TailResponse::Refused => return Err(ClientError::Refused.into()),
            TailResponse::Mismatch => return Err(unfit("settings")),
            _ => {}
        }

        self.status.set_stale(false);
        let phase = std::mem::replace(&mut self.phase, TailPhase::Starting(None));
        self.phase = match (phase, response) {
            (phase @ TailPhase::Starting(_), TailResponse::Missing) => {
                self.source.pause();
                phase
            }
            (TailPhase::Following(..), TailResponse::Diverged) => {
                self.has_diverged = self.shown.is_some();
                self.source.pause();
                TailPhase::Starting(None)
            }
            (TailPhase::Following(_, applier), TailResponse::Missing)
                if applier.flags().is_revealed =>
            {
                self.shown_calls = Some(applier.replica().summary());
                TailPhase::Starting(None)
            }
            (_, TailResponse::Missing) => TailPhase::Starting(None),
            (TailPhase::Starting(_), TailResponse::Start(start)) => {
                let base = self.begin_log(&start)?;
                self.load(start, base, Vec::new()).await?
            }
            (TailPhase::Loading(start, base, mut bytes), TailResponse::Snapshot(part))
                if !part.is_empty() =>
            {
                bytes.extend_from_slice(&part);
                self.load(start, base, bytes).await?
            }
            (
                TailPhase::Following(from, applier),
                TailResponse::Entries { page, leader, term, .. },
            ) => self.follow(from, applier, page, (leader, term)).await?,
            _ => return Err(malformed().into()),
        };
        Ok(())
    }

    /// Takes the formats of the source's log, and returns the one in which it began.
    fn begin_log(&mut self, start: &TailStart) -> Result<Arc<Format>, TailError> {
        let [Some(base), Some(agreed)] =
            start.formats.each_ref().map(|bytes| Format::decode(bytes))
        else {
            return Err(malformed().into());
        };

        let config = self.core.config();
        let binding = config.formats.bind(&agreed).map_err(|refusal| {
            if self.shown != Some(start.next.incarnation) {
                return unfit("types");
            }
            let error = RestoreError::Format(agreed.version(), refusal);
            TailError::Fatal(FailureCause::Declaration(error.to_string()))
        })?;
        self.core.formats().begin_log(base.clone(), binding, start.generation);

        self.starts += 1;
        if self.starts == WARN_AT_STARTS {
            tracing::warn!(group = %config.id.fmt_short(), "{} cannot catch up: its sources drop \
                their log faster than this node receives it; give it a faster link, or raise \
                `snapshot_every`", config.title.name);
        }
        Ok(base)
    }

    /// Restores the snapshot into a new replica, once it is complete.
    async fn load(
        &self,
        start: TailStart,
        base: Arc<Format>,
        bytes: Vec<u8>,
    ) -> Result<TailPhase, TailError> {
        if start.len > self.core.config().consensus().transfer_limit() {
            return Err(ClientError::Unanswerable(
                "the snapshot needs a higher `state_limit` here".into(),
            )
            .into());
        }
        if bytes.len() as u64 > start.len {
            return Err(malformed().into());
        }
        if (bytes.len() as u64) < start.len {
            return Ok(TailPhase::Loading(start, base, bytes));
        }

        let replica = (self.replica_factory)().with_base(base);
        let mut applier = Box::new(ReplicaApplier::outside_raft(
            replica,
            start.next.incarnation,
            self.writer.applied_writer(),
        ));

        let restore = move || match bytes.is_empty() {
            true => Ok(applier),
            false if blake3::hash(&bytes) != start.hash => {
                Err(StateError("a snapshot does not match its hash".into()))
            }
            false => applier.restore((&bytes).into()).map(|()| applier),
        };
        Ok(TailPhase::Following(start.next, self.blocking(restore).await?))
    }

    async fn follow(
        &mut self,
        from: EntryPosition,
        mut applier: Box<ReplicaApplier>,
        LogPage { payloads, next, is_last }: LogPage,
        (leader, term): (PeerId, Term),
    ) -> Result<TailPhase, TailError> {
        let next = EntryPosition { index: next, ..from };
        if !payloads.is_empty() {
            let apply = move || apply_entries(applier, &payloads);
            // A member rebuilds its state from its log after a panic. The source has done that.
            let Some(applied) = self.blocking(apply).await? else {
                return Ok(TailPhase::Starting(Some(next)));
            };
            applier = applied;
        }

        if is_last {
            self.reveal(&mut applier, from.incarnation);
        }

        let flags = applier.flags();
        if is_last && flags.takes_commands() {
            self.refusals = 0;
            self.starts = 0;
            self.status.set_current(
                self.source.current_at,
                LeaderStatus {
                    leader: Some(leader),
                    term,
                    founded_ms: from.incarnation.founded_ms(),
                    presence: if flags.outdated { Presence::Outdated } else { Presence::Online },
                    is_upgraded: !flags.outdated && self.core.formats().is_upgraded(),
                },
            );
        } else if is_last {
            self.source.pause();
        }
        Ok(TailPhase::Following(next, applier))
    }

    /// Shows a new replica to the handles, unless they would go back in the log that they have read.
    fn reveal(&mut self, applier: &mut ReplicaApplier, incarnation: IncarnationId) {
        let flags = applier.flags();
        let is_same = self.shown == Some(incarnation);
        let is_behind = applier.index() < self.core.applied().index();
        if is_same && let Some(shown) = &self.shown_calls {
            // A source that only lags has no calls of its own.
            let calls = applier.replica().summary();
            self.has_diverged |= calls.lacks(shown) && (!is_behind || shown.lacks(&calls));
        }
        if flags.is_revealed || is_same && is_behind && !self.has_diverged {
            return;
        }

        applier.reveal();
        self.shown_calls = None;
        let before = self.shown.replace(incarnation);
        if std::mem::take(&mut self.has_diverged) {
            self.core.emit(GroupEvent::Left { reason: LeaveReason::RolledBack });
        } else if !is_same
            && before.is_some_and(|before| is_behind || !flags.lineage.contains(before))
        {
            self.core.emit(GroupEvent::Left { reason: LeaveReason::Yielded });
        }
    }

    async fn blocking<T: Send + 'static>(
        &self,
        work: impl FnOnce() -> Result<T, StateError> + Send + 'static,
    ) -> Result<T, TailError> {
        let result = self.core.tasks().blocking("groups.tail", work).await;
        let result = result.ok_or(TailError::Fatal(FailureCause::Panicked))?;
        result.map_err(|error| match self.core.formats().refusal() {
            Some(reason) => TailError::Fatal(FailureCause::Declaration(reason)),
            None => TailError::Source(ClientError::Unanswerable(error.0)),
        })
    }
}
