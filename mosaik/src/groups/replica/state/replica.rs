//! A member's replica of the group's state, which is a function of the log alone.

mod calls;
mod rebuild;
mod replace;
mod replay;
mod savepoint;

use std::{collections::BTreeMap, sync::Arc};

use self::{
    replace::StateReplacement,
    savepoint::{Savepoint, SharingDetector},
};
use super::{
    Control, FrozenReplica, KeyUsage, LogPayload, LogTime, OperatorMarks, RestoreError,
    StateOrigin,
    item::DecodedPayload,
    outcome::{ApplyOutcome, ApplyOutcomeKind, Step},
    session::{ClientSessionState, OpenSessionOutcome},
    snapshot::{self, ReplicaStatus},
    start::StartStateAssembler,
    versions::VersionedMachine,
};
use crate::{
    groups::{
        replica::{
            encoding::{run::Runs, session_id::SessionId},
            format::{DeclaredFormats, Format, FormatBinding},
            machine::{ApplyContext, ErasedMachine, FrozenMachine},
        },
        types::{
            ids::IncarnationId,
            index::{Cursor, Index, Term},
        },
    },
    id::{GroupId, NetworkId, PeerId},
    schema::sealed::ZoneLabel,
    system::spans::SpanIds,
    trace,
    util::blob::BlobSlice,
};

/// A state machine together with the client sessions and the status of its incarnation.
///
/// Entries are applied in log order. Every command consumes an index, whatever its outcome, so
/// indices, like the rest of the state, are a function of the log alone.
///
/// A command that panics may leave the machine half changed. The replica then asks to be rebuilt,
/// and skips the call with that command.
#[derive(derive_more::Debug)]
#[debug("Replica({:?}, {} sessions)", status.applied, status.sessions.open.len())]
pub(crate) struct Replica {
    machine: VersionedMachine,
    status: ReplicaStatus,
    ctx: ApplyContext,
    /// The panic messages of the commands that a rewind or a rebuild skips.
    panics: BTreeMap<Index, Box<str>>,
    savepoint: Option<Box<Savepoint>>,
    sharing: SharingDetector,
    listening: Option<SessionId>,
    checkpoint: Option<FrozenReplica>,
    /// The index of the last call that was undecodable or panicked.
    refused: Index,
    /// The last command whose effects readers see; `None` if they may still see another state.
    published_index: Option<Index>,
    /// The parts of the start state or of a backup received so far.
    assembly: StartStateAssembler,
    replacement: Option<StateReplacement>,
    /// Zero if calls are never replayed.
    replay_limit: usize,
    zone: Option<&'static ZoneLabel>,
    has_new_report: bool,
    /// The part of the state that a switch has found outside the previous format.
    excess: Option<String>,
    /// The ids for the spans of traced calls; `None` if they get no spans.
    span_ids: Option<SpanIds>,
}

/// The progress of a client session.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct SessionStatus {
    pub(crate) peer: PeerId,
    /// The lowest sequence number whose response is kept.
    pub(crate) lowest: u64,
    /// The next expected sequence number.
    pub(crate) next: u64,
}

/// Creates a replica in the initial state, with nothing applied.
pub(crate) type ReplicaFactory = Arc<dyn Fn() -> Replica + Send + Sync>;

impl Replica {
    pub(crate) fn new(machine: Box<dyn ErasedMachine>, group: GroupId, network: NetworkId) -> Self {
        Self {
            machine: VersionedMachine::new(machine, Arc::new(DeclaredFormats::unknown())),
            status: ReplicaStatus::default(),
            ctx: ApplyContext::new(group, network),
            panics: BTreeMap::new(),
            savepoint: None,
            sharing: SharingDetector::default(),
            listening: None,
            checkpoint: None,
            refused: Index::zero(),
            published_index: None,
            assembly: StartStateAssembler::default(),
            replacement: None,
            replay_limit: 0,
            zone: None,
            has_new_report: false,
            excess: None,
            span_ids: None,
        }
    }

    /// Sets the format of the machine, and those that it migrates from.
    pub(crate) fn with_formats(mut self, declared: Arc<DeclaredFormats>) -> Self {
        self.sharing = SharingDetector::new(declared.values.state_has_lock());
        self.machine = VersionedMachine::new(self.machine.into_machine(), declared);
        self
    }

    /// Sets the format in which the log begins. The default is the machine's own.
    pub(crate) fn with_base(mut self, base: Arc<Format>) -> Self {
        self.machine.set_base(base);
        self
    }

    /// Returns the agreed format and its generation.
    pub(crate) fn binding(&self) -> (&Arc<FormatBinding>, u8) {
        (self.machine.binding(), self.status.switches.generation)
    }

    /// Returns the format of the response at this index, unless several switches have followed.
    pub(crate) fn format_at(&self, index: Index) -> Option<&Arc<Format>> {
        match self.status.switches.generation {
            0 => Some(&self.machine.binding().agreed),
            _ => self.status.switches.at(index),
        }
    }

    /// Returns what the last switch has found outside the previous format, once.
    pub(crate) fn take_excess(&mut self) -> Option<String> {
        self.excess.take()
    }

    /// Makes the replica keep a journal of its calls.
    pub(crate) fn with_replay(mut self, limit: usize, zone: Option<&'static ZoneLabel>) -> Self {
        self.replay_limit = limit;
        self.zone = zone;
        self
    }

    /// Shows the state to the group's handles, in place of that of an earlier replica.
    pub(crate) fn reveal(&mut self) {
        self.publish();
        self.machine.reveal();
    }

    /// Returns true while the state is of an earlier version than the machine.
    pub(crate) fn is_outdated(&self) -> bool {
        self.machine.is_outdated()
    }

    pub(crate) fn marks(&self) -> OperatorMarks {
        self.status.marks.unwrap_or_default()
    }

    pub(crate) fn origin(&self) -> StateOrigin {
        self.status.origin
    }

    /// Returns this member's own start state, or `None` if all members start with the same.
    pub(crate) fn own_start(&self) -> Option<Arc<dyn FrozenMachine>> {
        self.machine.start()
    }

    /// Restricts the reported outcomes to this session and those of clients; other sessions' callers
    /// wait on other members. Until this is called, all outcomes are reported.
    pub(crate) fn report_to(&mut self, session: SessionId) {
        self.listening = Some(session);
    }

    /// Makes the replica apply each call that has a trace context in a span with these ids.
    pub(crate) fn trace_as(&mut self, ids: SpanIds) {
        self.span_ids = Some(ids);
    }

    /// Applies the next log entry, and adds the outcomes of its calls to `out`. Readers see it
    /// after the next [`Replica::publish`], which may cover many entries.
    pub(crate) fn apply(
        &mut self,
        term: Term,
        item: &LogPayload,
        out: &mut Vec<ApplyOutcome>,
    ) -> Step {
        if self.is_refused() {
            return Step::Begin;
        }
        if let Some(savepoint) = &mut self.savepoint {
            savepoint.push(term, item);
        }

        let commands = item.commands();
        let binding = self.machine.binding();
        self.ctx.set_format(binding.agreed.version(), binding.up.is_none());
        let before = self.status.applied;
        self.status.time_us = self.status.time_us.max(item.time_us());
        self.ctx.begin(
            Cursor(before.term(), before.index() + item.skipped()),
            term,
            commands,
            self.status.time_us,
        );
        self.ctx.set_ahead(self.status.ahead_us);

        let step = match item.content() {
            Some(DecodedPayload::Commands(runs)) => {
                self.begin_commands(runs);
                if let Some(services) = &mut self.status.services {
                    services.keys.expire(self.status.time_us, commands);
                }

                let earlier = out.len();
                if let Err(panicked) = trace::hide_current(|| self.apply_runs(runs, out)) {
                    out.truncate(earlier);
                    return Step::Rebuild(panicked);
                }
                Step::Done
            }
            Some(DecodedPayload::Timer(call, generation, period)) => {
                match trace::hide_current(|| self.apply_timer(call, generation, period)) {
                    Ok(()) => Step::Done,
                    Err(panicked) => return Step::Rebuild(panicked),
                }
            }
            Some(DecodedPayload::Control(control)) => self.control(control, out),
            Some(DecodedPayload::Start(part)) => self.take_start(part, item),
            Some(DecodedPayload::Backup(part)) => self.take_backup(part, item),
            Some(DecodedPayload::Switch(to)) => self.take_switch(to),
            // Its sender plans again.
            Some(DecodedPayload::Replay(_, generation)) if generation != self.binding().1 => {
                Step::Done
            }
            Some(DecodedPayload::Replay(batch, _)) => {
                match trace::hide_current(|| self.apply_replay(&batch)) {
                    Ok(()) => Step::Done,
                    Err(panicked) => return Step::Rebuild(panicked),
                }
            }
            None => Step::Done,
        };

        if self.is_refused() {
            return Step::Begin;
        }

        self.status.history.trim(self.replay_limit, self.status.time_us);
        if let indices @ 1.. = item.indices() {
            self.status.applied = Cursor(term, before.index() + indices);
        }
        step
    }

    /// Returns true if this program cannot follow the log. [`Replica::begin`] then gives the reason.
    fn is_refused(&mut self) -> bool {
        let Some(refusal) = self.machine.refusal().cloned() else { return false };
        self.replacement = Some(StateReplacement::Refused(refusal));
        true
    }

    /// Ends the time in which a backup may be restored, unless all calls are background ones.
    fn begin_commands(&mut self, runs: Runs<'_>) {
        let mut commands = runs.flat_map(|run| run.calls).flatten();
        if !self.status.origin.has_commands
            && commands.any(|command| !self.machine.is_background(command))
        {
            self.end_restoring();
        }
    }

    fn end_restoring(&mut self) {
        if !std::mem::replace(&mut self.status.origin.has_commands, true) {
            self.assembly = StartStateAssembler::default();
        }
    }

    fn is_closed(&self) -> bool {
        self.status.dissolved || self.status.yielded_to.is_some()
    }

    /// Makes the applied commands visible to readers.
    pub(crate) fn publish(&mut self) {
        let index = self.index();
        if self.published_index.replace(index) != Some(index) {
            self.machine.publish(index);
        }
    }

    fn reports_to(&self, session: SessionId) -> bool {
        self.listening.is_none_or(|listening| listening == session)
            || self.status.sessions.open.get(&session).is_some_and(|session| session.is_client)
    }

    fn control(&mut self, control: Control, out: &mut Vec<ApplyOutcome>) -> Step {
        let now = self.status.applied.index();
        match control {
            Control::OpenSession { session, peer } => {
                let kind = match self.status.sessions.open(session, peer, now) {
                    OpenSessionOutcome::Open { ended } => {
                        self.report_ended(ended, now, out);
                        ApplyOutcomeKind::Opened
                    }
                    OpenSessionOutcome::Ended => ApplyOutcomeKind::UnknownSession,
                    // Another peer used this id, which does not affect the session's owner.
                    OpenSessionOutcome::Foreign => return Step::Done,
                };
                if self.reports_to(session) {
                    out.push(ApplyOutcome::new(session, 0, now, kind));
                }
            }
            Control::OpenClientSession { session, peer } => {
                self.status.services.get_or_insert_default();
                self.status.sessions.open_client(session, peer, now);
            }
            Control::EndSessions { peer } => {
                let ended = self.status.sessions.end_all(peer);
                self.report_ended(ended, now, out);
            }
            Control::Open => {
                self.status.open |= !self.status.dissolved;
                self.assembly = StartStateAssembler::default();
            }
            // Of `Open` and `Dissolve`, the first in the log wins.
            Control::Dissolve => self.status.dissolved |= !self.status.open,
            Control::Yield { winner } => self.status.yielded_to = Some(winner),
            Control::SetAhead { ahead_us } => {
                self.status.ahead_us = self.status.ahead_us.max(ahead_us);
            }
            Control::SetKeyLimits(limits) => {
                // A member without hashed keys would skip this entry, but refuses the snapshot that follows it.
                if self.status.services.get_or_insert_default().keys.set_limits(limits) {
                    self.publish();
                    return Step::Replace;
                }
            }
            Control::Scrub(scope) => {
                self.publish();
                self.replacement = Some(StateReplacement::Scrub(scope));
                return Step::Replace;
            }
            Control::SetFrozen(is_frozen) => {
                self.status.marks.get_or_insert_default().is_frozen = is_frozen;
                self.publish();
                return Step::Replace;
            }
            Control::Resume => self.status.yielded_to = None,
            // The others' digests are of types that this member does not have.
            Control::Checkpoint if self.machine.binding().up.is_some() => {}
            Control::Checkpoint => {
                self.publish();
                self.checkpoint = Some(self.freeze());
            }
            Control::MixedCheckpoint => {
                self.publish();
                let machine = self.machine.comparable(self.freeze_machine());
                self.checkpoint = Some(self.freeze_with(machine));
            }
            Control::Migrate { version } => return self.take_migration(version),
        }
        Step::Done
    }

    fn report_ended(&self, ended: Vec<SessionId>, now: Index, out: &mut Vec<ApplyOutcome>) {
        for session in ended.into_iter().filter(|session| self.reports_to(*session)) {
            out.push(ApplyOutcome::new(session, 0, now, ApplyOutcomeKind::UnknownSession));
        }
    }

    /// Replaces the state with a snapshot, and adds the kept outcomes of the session selected by
    /// [`Replica::report_to`] to `out`. On an error nothing has changed.
    pub(crate) fn restore<'a>(
        &mut self,
        bytes: impl Into<BlobSlice<'a>>,
        out: &mut Vec<ApplyOutcome>,
    ) -> Result<(), RestoreError> {
        let (status, machine) = snapshot::split(bytes.into(), true)?;
        self.load(status, machine, out)
    }

    /// Like [`Self::restore`], but frees the present state first, and lets readers wait. The snapshot must
    /// [pass its trial](Self::passes_trial): it is then one of the current machine, and its values can be
    /// decoded. After an error the replica must be dropped, and readers see the initial state.
    pub(crate) fn restore_in_place(
        &mut self,
        bytes: BlobSlice<'_>,
        out: &mut Vec<ApplyOutcome>,
    ) -> Result<(), RestoreError> {
        self.savepoint = None;
        self.checkpoint = None;
        self.machine.release();

        self.restore(bytes, out)?;
        let index = self.index();
        self.machine.publish(index);
        Ok(())
    }

    /// Like [`Self::restore`], for a replica that only tries the machine's part.
    pub(crate) fn restore_machine(&mut self, bytes: BlobSlice<'_>) -> Result<(), RestoreError> {
        let (status, machine) = snapshot::split(bytes, false)?;
        self.load(status, machine, &mut Vec::new())
    }

    /// See [`ErasedMachine::passes_trial`]. Only a snapshot in a file gets a trial: a whole decoding also
    /// verifies the round trip, and the other snapshots are small or in memory anyway.
    pub(crate) fn passes_trial(&self, bytes: BlobSlice<'_>) -> bool {
        snapshot::split(bytes, false).is_ok_and(|(status, machine)| {
            self.format_of(&status).is_ok_and(|format| self.state_passes_trial(&format, machine))
        })
    }

    /// Like [`Self::passes_trial`], for the machine's part alone.
    pub(crate) fn state_passes_trial(&self, format: &Arc<Format>, state: BlobSlice<'_>) -> bool {
        state.is_stored() && self.machine.passes_trial_in(format, state)
    }

    /// Returns the format of a snapshot with this status.
    fn format_of(&self, status: &ReplicaStatus) -> Result<Arc<Format>, RestoreError> {
        match status.switches.agreed() {
            Some(format) => Ok(format.clone()),
            None => self.machine.format_of(status.version),
        }
    }

    fn load(
        &mut self,
        status: ReplicaStatus,
        machine: BlobSlice<'_>,
        out: &mut Vec<ApplyOutcome>,
    ) -> Result<(), RestoreError> {
        let format = self.format_of(&status)?;
        self.machine.load(&format, machine, status.applied.index())?;
        self.sharing.on_restored(machine.len());
        self.begin_with(status);

        if let Some(session) = self.listening {
            self.recall(session, out);
        }
        Ok(())
    }

    /// Resets the replica to its start value, for a new incarnation or a rebuild.
    pub(crate) fn reset(&mut self) {
        self.machine.restart();
        self.begin_with(ReplicaStatus::default());
    }

    /// Sets the status after a restore or a reset. The machine publishes its new state itself.
    fn begin_with(&mut self, status: ReplicaStatus) {
        self.published_index = Some(status.applied.index());
        self.status = status;
        self.assembly = StartStateAssembler::default();
        self.checkpoint = None;
        self.savepoint = None;
        self.has_new_report = true;
        self.refused = Index::zero();
    }

    /// Adds the kept outcomes of a session's calls to `out`.
    pub(crate) fn recall(&self, id: SessionId, out: &mut Vec<ApplyOutcome>) {
        let Some(session) = self.status.sessions.open.get(&id) else { return };
        if session.lowest > 1 {
            // Earlier calls were processed, but their responses are no longer kept.
            let last = session.lowest - 1;
            out.push(ApplyOutcome::new(id, last, Index::zero(), ApplyOutcomeKind::Forgotten));
        }

        for (sequence, kept) in (session.lowest..).zip(&session.kept) {
            let kind = ApplyOutcomeKind::Repeated(kept.response.clone());
            out.push(ApplyOutcome::new(id, sequence, kept.index, kind));
        }
    }

    /// Returns a copy of the last published state, which is cheap unless its clones may share it.
    pub(crate) fn freeze(&self) -> FrozenReplica {
        self.freeze_with(self.machine.in_agreed_format(self.freeze_machine()))
    }

    fn freeze_machine(&self) -> Box<dyn FrozenMachine> {
        let state = self.machine.freeze();
        if self.sharing.may_be_shared(self.savepoint.as_deref()) {
            // A state that cannot be read back is reported by its next snapshot.
            return state.deep_copy().unwrap_or(state);
        }
        state
    }

    fn freeze_with(&self, machine: Box<dyn FrozenMachine>) -> FrozenReplica {
        let format = self.machine.binding().agreed.clone();
        let status = ReplicaStatus { version: format.version(), ..self.status.clone() };
        FrozenReplica { status, machine: machine.into(), format }
    }

    /// The state at the last checkpoint, if it has not been taken yet.
    pub(crate) fn take_checkpoint(&mut self) -> Option<FrozenReplica> {
        self.checkpoint.take()
    }

    /// The position of the last command in the log.
    pub(crate) fn applied(&self) -> Cursor {
        self.status.applied
    }

    /// The index of the last command in the log.
    pub(crate) fn index(&self) -> Index {
        self.status.applied.index()
    }

    pub(crate) fn log_time(&self) -> LogTime {
        self.status.log_time()
    }

    pub(crate) fn is_open(&self) -> bool {
        self.status.open
    }

    pub(crate) fn is_dissolved(&self) -> bool {
        self.status.dissolved
    }

    /// The incarnation to which this one has yielded.
    pub(crate) fn yielded_to(&self) -> Option<IncarnationId> {
        self.status.yielded_to
    }

    /// Returns the progress of a session, if it is open.
    pub(crate) fn session(&self, id: SessionId) -> Option<SessionStatus> {
        self.status.sessions.open.get(&id).map(SessionStatus::of)
    }

    /// Returns the index of the last call that was undecodable or panicked, or 0. Members that run
    /// different code may have applied it.
    pub(crate) fn refused(&self) -> Index {
        self.refused
    }

    /// Returns the size of the keys; `None` until the log has had a client, a key or a timer.
    pub(crate) fn key_usage(&self) -> Option<KeyUsage> {
        self.status.services.as_ref().map(|services| services.keys.usage())
    }

    pub(crate) fn session_count(&self) -> usize {
        self.status.sessions.open.len()
    }

    /// The open sessions of members.
    pub(crate) fn sessions(&self) -> impl Iterator<Item = (SessionId, SessionStatus)> + '_ {
        self.status.sessions.of_class(false).map(|(id, session)| (*id, SessionStatus::of(session)))
    }
}

impl SessionStatus {
    fn of(session: &ClientSessionState) -> Self {
        Self { peer: session.peer, lowest: session.lowest, next: session.next() }
    }
}
