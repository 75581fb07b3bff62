//! Applies the log to the replica, and delivers the outcomes to the waiting calls.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use futures::future::BoxFuture;
use tokio::{
    sync::{RwLock, watch},
    time::Instant,
};
use tokio_util::task::task_tracker::TaskTrackerToken;

use super::{
    copies::FrozenCopies, reports::report_excess, savepoints::SavepointSchedule, state_hooks,
    tracker::ResultsTracker,
};
use crate::{
    groups::{
        Access,
        consensus::raft::{
            MembershipConfig, ReplicatedState, RestoreCheck, SnapshotSource, StateError,
        },
        health::event::GroupEvent,
        member::{
            results::ResultsState,
            state::{AppliedWriter, MemberState},
        },
        replica::{
            encoding::session_id::SessionId,
            format::{Format, FormatBinding, LogFormats, ResponseTranslation},
            machine::{MachinePanic, progress::count_commands},
            replay::Lineage,
            state::{
                self, ApplyOutcome, ApplyOutcomeKind, LogPayload, Replica, ReplicaFactory,
                RestoreError, Step,
            },
        },
        types::{
            ids::{IncarnationId, MemberId},
            index::{Cursor, Index, Term},
        },
    },
    id::{Digest, PeerId},
    system::{memory::MemoryReport, random::Random},
    util::{
        blob::{Blob, BlobSlice, PartSource},
        state_writer::StateWriter,
    },
};

/// The state of the incarnation according to the applied log.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct IncarnationFlags {
    pub(crate) open: bool,
    pub(crate) dissolved: bool,
    pub(crate) yielded_to: Option<IncarnationId>,
    /// The last command that was undecodable or panicked.
    pub(crate) refused: Index,
    /// The digest of the state that the group began with.
    pub(crate) began: Option<Digest>,
    /// The state waits for its migration.
    pub(crate) outdated: bool,
    /// True once the group's handles read this replica.
    pub(crate) is_revealed: bool,
    pub(crate) is_restored: bool,
    pub(crate) lineage: Lineage,
}

impl IncarnationFlags {
    pub(crate) fn takes_commands(&self) -> bool {
        self.open && self.is_revealed && !self.dissolved && self.yielded_to.is_none()
    }
}

/// Applies committed log entries to the replica and reports each result.
pub(crate) struct ReplicaApplier {
    replica: Replica,
    me: MemberId,
    incarnation: IncarnationId,
    /// False until the log has added this member: it is then at least as far as its earlier replica.
    is_revealed: bool,
    core: Arc<MemberState>,
    writer: AppliedWriter,
    random: Random,
    /// The client session of this node's calls.
    session: SessionId,
    channels: ReplicaApplierChannels,
    out: Vec<ApplyOutcome>,
    /// The agreed format that was published last.
    binding: Option<Arc<FormatBinding>>,
    /// `None` outside of Raft, where no states are compared.
    tracker: Option<ResultsTracker>,
    /// True if the last responses to this node's calls were left to the leader.
    has_withheld: bool,
    savepoints: SavepointSchedule,
    copies: FrozenCopies,
    has_logged_sharing: bool,
}

/// The channels on which the applier reports to the worker.
pub(crate) struct ReplicaApplierChannels {
    pub(crate) flags: watch::Sender<IncarnationFlags>,
    pub(crate) sessions: watch::Sender<SessionOwners>,
}

/// The open client sessions, and the peer that owns each.
pub(crate) type SessionOwners = BTreeMap<SessionId, PeerId>;

impl ReplicaApplier {
    /// `replica` has applied nothing yet.
    pub(crate) fn new(
        mut replica: Replica,
        me: MemberId,
        incarnation: IncarnationId,
        writer: AppliedWriter,
        random: Random,
        channels: ReplicaApplierChannels,
        tracker: Option<ResultsTracker>,
    ) -> Self {
        let core = writer.member().clone();
        let session = core.session();
        replica.report_to(session);
        replica.trace_as(*core.tasks().ids());

        Self {
            replica,
            me,
            incarnation,
            is_revealed: false,
            core,
            writer,
            random,
            session,
            channels,
            out: Vec::new(),
            binding: None,
            tracker,
            has_withheld: false,
            savepoints: SavepointSchedule::default(),
            copies: FrozenCopies::default(),
            has_logged_sharing: false,
        }
    }

    /// Creates an applier that reports to no worker, and whose owner reveals it.
    pub(crate) fn outside_raft(
        replica: Replica,
        incarnation: IncarnationId,
        writer: AppliedWriter,
    ) -> Self {
        let core = writer.member();
        core.results().begin(Default::default());

        let me = MemberId::new(&core.local(), 0);
        let random = core.random().clone();
        let channels =
            ReplicaApplierChannels { flags: Default::default(), sessions: Default::default() };
        Self::new(replica, me, incarnation, writer, random, channels, None)
    }

    pub(crate) fn flags(&self) -> IncarnationFlags {
        *self.channels.flags.borrow()
    }

    pub(crate) fn replica(&self) -> &Replica {
        &self.replica
    }

    /// Shows the replica to the group's handles.
    pub(crate) fn reveal(&mut self) {
        self.is_revealed = true;
        let shown = &self.core.monitors().shown;
        shown.send_replace(None);
        self.replica.reveal();
        shown.send_replace(Some(self.incarnation));

        self.core.results().update(|state| {
            state.shows_unconfirmed = false;
            state.shows_differing = false;
        });
        let applied = self.replica.applied();
        // Reports the earlier state as reverted, without showing a lower index.
        self.writer.update_applied(|known| known.set(Cursor::zero()) | known.set(applied));
        self.publish_state();
    }

    /// Publishes the state before the outcomes and flags, so that a caller can read its own write.
    fn publish_state(&mut self) {
        self.replica.publish();
        let must_wake = state_hooks::on_state(&self.core, &self.replica, self.is_revealed);

        if self.is_revealed {
            self.publish_format();
            self.publish_position(must_wake);
            self.deliver_outcomes();
            state_hooks::on_published(&self.core, &mut self.replica);
        }

        // While the replica is hidden, calls get their responses when they are sent again.
        self.out.clear();
        self.publish_flags();
    }

    fn publish_position(&self, must_wake: bool) {
        self.writer.set_content(self.replica.origin(), self.replica.marks());

        let applied = self.replica.applied();
        self.writer.update_applied(|known| known.set(applied) || must_wake);
    }

    fn publish_flags(&self) {
        let flags = IncarnationFlags {
            open: self.replica.is_open(),
            dissolved: self.replica.is_dissolved(),
            yielded_to: self.replica.yielded_to(),
            refused: self.replica.refused(),
            began: self.replica.start_digest(),
            outdated: self.replica.is_outdated(),
            is_revealed: self.is_revealed,
            is_restored: self.replica.origin().restored.is_some(),
            lineage: self.replica.history().lineage(),
        };
        self.channels.flags.send_if_modified(|known| std::mem::replace(known, flags) != flags);
    }

    /// Publishes a state in which the commands that follow `after` were applied again.
    fn on_rebuilt(&mut self, after: Index, skipped: Vec<MachinePanic>) {
        if let Some(tracker) = &self.tracker {
            tracker.on_rebuilt(after, self.replica.index());
        }
        self.publish_state();

        let group = self.core.config().group_id().fmt_short();
        for MachinePanic { index, message } in skipped {
            tracing::error!(%group, %index, panic = %message, "the state machine panicked; the command is skipped; \
                fix the panic");
            self.core.emit(GroupEvent::Skipped { index });
        }
    }

    fn log_sharing(&mut self) {
        if self.replica.shares_state_with_clones()
            && !std::mem::replace(&mut self.has_logged_sharing, true)
        {
            let config = self.core.config();
            tracing::warn!(group = %config.id.fmt_short(), "{} has a state that its clones share, so its snapshots may be inconsistent; take what commands change out of any `Arc`", config.title.name);
        }
    }

    /// Passes a new agreed format to the node's calls and its worker.
    fn publish_format(&mut self) {
        let (binding, generation) = self.replica.binding();
        if self.binding.as_ref().is_some_and(|known| Arc::ptr_eq(known, binding)) {
            return;
        }

        let formats = self.core.formats();
        let agreed = &binding.agreed;
        let before = self.binding.replace(binding.clone());

        // Without a switch, the log does not name its format.
        let base = match formats.log() {
            Some(log) if generation > 0 => log.base,
            _ => agreed.clone(),
        };

        let is_same = before.as_ref().is_some_and(|before| before.agreed.id() == agreed.id());
        // A rebuild binds the same format again. The calls that it answers must not be sent again.
        if !is_same || formats.log().is_none_or(|log| log.generation != generation) {
            self.core.queue().update(|calls, _| calls.set_format(generation, binding.down.clone()));
        }
        formats.set_log(Some(LogFormats { base, binding: binding.clone(), generation }));

        // A switch takes no index, but may change the state, and so a timer's deadline.
        self.writer.update_applied(|_| true);

        if !is_same {
            self.report_format(binding, before.is_some());
        }
    }

    /// Logs the agreed format. `is_switch` is false for the first one that this replica publishes.
    fn report_format(&self, binding: &FormatBinding, is_switch: bool) {
        let formats = self.core.formats();
        let agreed = &binding.agreed;
        let config = self.core.config();
        let index = self.replica.index();
        let group = config.id.fmt_short();
        let name = &config.title.name;
        let own = &config.formats.own;

        if binding.is_partial {
            tracing::info!(%group, "{name} works in {agreed}, of which this reader's {own} shows a part");
        } else if !formats.is_upgraded() {
            tracing::info!(%group, "{name} works in {agreed} until it switches to this node's {own}");
        } else if is_switch {
            formats.set_awaited_voters(0);
            tracing::info!(%group, %index, "{name} has switched to {agreed}");
            self.core.emit(GroupEvent::Upgraded { version: agreed.version() });
        }
    }

    /// Returns the error that stops the Raft node. One of the types also ends the member.
    fn fail(&self, error: &RestoreError, text: String) -> StateError {
        if error.is_of_types() {
            self.core.formats().set_refusal(error.to_string());
        }
        StateError(text)
    }

    /// Returns the way from the format of the response at this index to the node's own.
    fn translation_at(&self, index: Index) -> ResponseTranslation {
        let declared = &self.core.config().formats;
        let (binding, _) = self.replica.binding();
        let Some(format) = self.replica.format_at(index) else {
            return ResponseTranslation::Impossible;
        };
        if Arc::ptr_eq(format, &binding.agreed) {
            return ResponseTranslation::compatible(binding.up.clone());
        }

        match declared.translation(&declared.own, format) {
            Ok(translation) => ResponseTranslation::compatible(translation),
            Err(_) => ResponseTranslation::Impossible,
        }
    }

    /// Publishes the open client sessions. Among log entries, only controls and replays change them.
    fn publish_sessions(&self) {
        let callers: SessionOwners =
            self.replica.sessions().map(|(id, session)| (id, session.peer)).collect();
        self.channels.sessions.send_if_modified(|known| {
            let changed = *known != callers;
            *known = callers;
            changed
        });
    }

    fn deliver_outcomes(&mut self) {
        if self.out.is_empty() {
            return;
        }

        self.core
            .monitors()
            .client_outcomes
            .deliver(&self.out, |index| self.replica.format_at(index));

        let session = self.session;
        let is_opened = self
            .out
            .iter()
            .any(|outcome| outcome.session == session && outcome.kind == ApplyOutcomeKind::Opened);
        if is_opened && self.core.queue().session() != Some(session) {
            self.core.queue().open(session);
        }

        self.withhold_responses();
        if let Some(fed) = self.resolve_calls() {
            self.begin_session(fed);
        }
    }

    /// Completes this node's calls with their outcomes. If the group has ended the session, returns the
    /// number of fed commands that are lost.
    fn resolve_calls(&mut self) -> Option<usize> {
        let session = self.session;
        let last = self.replica.index();
        let mut out = std::mem::take(&mut self.out);
        let outcomes = out.drain(..).filter(|outcome| outcome.session == session);

        let lost = self.core.queue().update(|calls, notifications| {
            let mut lost = None;
            for mut outcome in outcomes {
                if outcome.kind == ApplyOutcomeKind::UnknownSession {
                    lost = Some(lost.unwrap_or(0) + calls.lose(notifications));
                } else if lost.is_none() {
                    let index = outcome.index;
                    calls.translate_outcome(&mut outcome, || self.translation_at(index));
                    calls.resolve(outcome, last, notifications);
                }
            }
            lost
        });

        self.out = out;
        lost
    }

    /// Leaves the responses to this node's calls to the leader while they may be wrong.
    fn withhold_responses(&mut self) {
        if self.core.serves(Access::OwnResults) {
            // Calls complete in order, so those that still wait for the leader go first.
            if std::mem::take(&mut self.has_withheld) {
                let later = std::mem::take(&mut self.out);
                self.replica.recall(self.session, &mut self.out);
                self.out.extend(later);
            }
            return;
        }

        let is_response = |outcome: &mut ApplyOutcome| {
            outcome.session == self.session && outcome.kind.completes_call()
        };
        if self.out.extract_if(.., is_response).count() > 0
            && let Some(session) = self.replica.session(self.session)
        {
            self.has_withheld = true;
            self.core.results().relay.withheld.send_replace(Some((self.session, session.next - 1)));
        }
    }

    /// Returns the kept outcomes of a peer's session; `None` if they may be wrong.
    pub(crate) fn recall(&self, session: SessionId, owner: PeerId) -> Option<Vec<ApplyOutcome>> {
        let is_owner = self.replica.session(session).is_some_and(|session| session.peer == owner);
        if !is_owner || !self.core.serves(Access::OwnResults) {
            return None;
        }

        let mut outcomes = Vec::new();
        self.replica.recall(session, &mut outcomes);
        Some(outcomes)
    }

    /// Completes this node's calls with recalled outcomes.
    pub(crate) fn complete(&self, outcomes: Vec<ApplyOutcome>) {
        self.core.queue().update(|calls, notifications| {
            let session = calls.session();
            for mut outcome in
                outcomes.into_iter().filter(|outcome| Some(outcome.session) == session)
            {
                let index = outcome.index;
                calls.translate_outcome(&mut outcome, || self.translation_at(index));
                calls.resolve(outcome, self.replica.index(), notifications);
            }
        });
    }

    /// A state's size in memory is not known, but it is at most that of the process. A snapshot without a file is
    /// small, or takes as much memory itself.
    fn lacks_room_for_second_state(&self, snapshot: BlobSlice<'_>) -> bool {
        snapshot.is_stored()
            && self.memory().is_some_and(|memory| !memory.has_room_for(memory.bytes))
    }

    /// Begins a new client session after the group has ended this node's previous one.
    fn begin_session(&mut self, fed: usize) {
        let group = self.core.config().group_id();
        if fed > 0 {
            tracing::error!(group = %group.fmt_short(), fed, "the group has ended this node's client session; fed commands are lost; \
                some may have been applied, so check the state before you submit them again");
        } else {
            tracing::debug!(group = %group.fmt_short(), "the group has ended this node's client session");
        }

        self.session = SessionId(u64::from_le_bytes(self.random.bytes()));
        self.core.set_session(self.session);
        self.replica.report_to(self.session);

        // Wakes the proposer to request the session, for which unsent calls wait.
        self.core.queue().rewind();
    }
}

fn charge_panic(core: &MemberState, session: SessionId, command: &[u8], cost: Duration) {
    let source = (session, command.first().copied().unwrap_or_default());
    core.monitors().panics.on_panic(source, cost, Instant::now());
}

impl ReplicatedState for ReplicaApplier {
    fn gate(&self) -> Arc<RwLock<()>> {
        self.core.query_gate().lock()
    }

    fn memory(&self) -> Option<MemoryReport> {
        self.core.memory()
    }

    fn wait_for_memory(&mut self) -> Option<BoxFuture<'static, ()>> {
        let wait = self.copies.check(|| self.core.memory())?;
        if self.core.health().should_log_rejection("memory") {
            let config = self.core.config();
            tracing::warn!(group = %config.id.fmt_short(), "{} holds commands back until a snapshot or a digest is complete, since the process \
                takes 80 % of the memory that it may use; give it more memory", config.title.name);
        }
        Some(wait)
    }

    fn prepare(&mut self, payload: &LogPayload) -> bool {
        let (is_stale, is_cheap) = (self.savepoints.is_stale(), self.savepoints.is_cheap());
        if !self.replica.needs_savepoint(payload, is_stale, is_cheap) {
            return false;
        }

        let is_quick = self.replica.has_savepoint() && self.savepoints.is_quick();
        if is_quick {
            self.save();
        }
        !is_quick
    }

    fn save(&mut self) {
        let started = Instant::now();
        let previous = self.replica.save();
        let time = started.elapsed();

        self.savepoints.on_saved(time);
        self.core.monitors().size.set_clone_time(self.core.config(), self.savepoints.clone_time());
        if let Some(tracker) = &mut self.tracker {
            tracker.on_cloned(time);
        }

        let Some(mut previous) = previous else { return };
        previous.check_sharing();
        self.log_sharing();
        if !self.savepoints.is_quick() {
            self.core.tasks().drop_elsewhere(previous);
        }
    }

    fn rewind(&mut self, panicked: &MachinePanic) -> Result<bool, StateError> {
        if !self.replica.has_savepoint() {
            return Ok(false);
        }

        let on_panic = |session, command: &[u8]| {
            charge_panic(&self.core, session, command, self.savepoints.clone_time());
        };
        let discard = |torn| self.core.tasks().drop_elsewhere(torn);
        let bytes = self.core.monitors().size.bytes();
        let rewound =
            self.replica.rewind(panicked.clone(), &mut self.out, bytes, on_panic, discard);

        let Some((after, skipped)) = rewound.map_err(|error| StateError(error.to_string()))? else {
            return Ok(false);
        };
        self.on_rebuilt(after, skipped);
        Ok(true)
    }

    fn apply(&mut self, term: Term, payload: &LogPayload) -> Step {
        let started = Instant::now();
        let mut apply = || match &mut self.tracker {
            Some(tracker) => {
                tracker.apply(&mut self.replica, &self.copies, term, payload, &mut self.out)
            }
            None => self.replica.apply(term, payload, &mut self.out),
        };
        let step = if payload.commands() > 1 && payload.has_run_of(self.session) {
            count_commands(&self.core.queue().applied, apply)
        } else {
            apply()
        };

        let time = started.elapsed();
        self.savepoints.on_applied(time, payload.0.len());
        self.copies.on_applied(time, payload.0.len());
        if matches!(step, Step::Rebuild(_)) && payload.is_timer() {
            self.core.counts().count_timer_panic();
        }

        drop(self.replica.take_checkpoint());
        if payload.is_control() || payload.is_replay() {
            self.publish_sessions();
        }
        step
    }

    fn evict_backup_part(&mut self, item: &LogPayload, stored: Arc<dyn PartSource>) {
        self.replica.evict_backup_part(item, stored);
    }

    fn publish(&mut self) {
        self.publish_state();
    }

    fn freeze(&self) -> Box<dyn SnapshotSource> {
        let replica = self.replica.freeze();
        #[cfg(any(test, feature = "faults"))]
        let replica = match crate::test_hooks::faults::is_present(
            crate::test_hooks::faults::Fault::ForgetsSessions,
        ) {
            true => replica.without_sessions(),
            false => replica,
        };

        let core = self.core.clone();
        Box::new(ReplicaSnapshotEncoder { replica, core, _counted: self.copies.in_use().token() })
    }

    fn restore(&mut self, bytes: BlobSlice<'_>) -> Result<(), StateError> {
        self.core.counts().snapshot_begun();
        let knew_start = self.replica.start_digest().is_some();
        let restored =
            if self.lacks_room_for_second_state(bytes) && self.replica.passes_trial(bytes) {
                self.replica.restore_in_place(bytes, &mut self.out)
            } else {
                self.replica.restore(bytes, &mut self.out)
            };
        restored.map_err(|error| self.fail(&error, error.to_string()))?;

        if let Some(tracker) = &mut self.tracker {
            tracker.on_restored(&self.replica, &self.copies);
        }
        self.core.monitors().size.set_bytes(self.core.config(), bytes.len() as u64);

        let (binding, generation) = self.replica.binding();
        // Digests of other types cannot be compared.
        if !knew_start
            && generation == 0
            && binding.up.is_none()
            && let Some((began, own)) = self.replica.start_digest().zip(self.replica.own_start())
            && state::StartState::of(&*own).is_ok_and(|own| own.digest() != began)
        {
            self.core.emit(GroupEvent::StartReplaced);
        }

        self.publish_sessions();
        self.publish_state();
        Ok(())
    }

    fn rebuild(
        &mut self,
        panicked: MachinePanic,
        snapshot: Option<BlobSlice<'_>>,
        entries: &[(Term, LogPayload)],
    ) -> Result<(), StateError> {
        self.log_sharing();
        let started = Instant::now();
        let rebuilt = self.replica.rebuild(panicked, snapshot, entries, &mut self.out);
        let skipped = rebuilt.map_err(|error| StateError(error.to_string()))?;

        if let Some((_, last)) = entries.last() {
            let first = self.replica.index().next().0.saturating_sub(last.indices());
            let positions =
                skipped.iter().map(|panic| panic.index.0.saturating_sub(first) as usize);
            for (session, command) in positions.filter_map(|position| last.command(position)) {
                let cost = started.elapsed() / skipped.len() as u32;
                charge_panic(&self.core, session, command, cost);
            }
        }

        let count: u64 = entries.iter().map(|(_, payload)| payload.indices()).sum();
        self.on_rebuilt(Index(self.replica.index().0.saturating_sub(count)), skipped);
        Ok(())
    }

    fn begin(&mut self) -> Result<(), StateError> {
        let is_another = self.replica.begin().map_err(|error| {
            self.fail(&error, format!("a state in the log is refused: {error}"))
        })?;

        if let Some(excess) = self.replica.take_excess() {
            report_excess(&self.core, self.replica.index(), &excess);
        }

        if is_another {
            let group = self.core.config().group_id();
            tracing::info!(group = %group.fmt_short(), "the group's initial state replaces this member's own");
            self.core.emit(GroupEvent::StartReplaced);
        }
        Ok(())
    }

    fn set_members(&mut self, members: &MembershipConfig) {
        if self.is_revealed || !members.contains(&self.me) {
            return;
        }

        self.out.clear();
        let queue = self.core.queue();
        let session = self.session;
        let continues =
            self.replica.session(session).is_some_and(|session| session.next >= queue.lowest());
        if queue.session() == Some(session) && !continues {
            self.out.push(ApplyOutcome::new(
                session,
                0,
                Index::zero(),
                ApplyOutcomeKind::UnknownSession,
            ));
        }

        self.reveal();
    }

    fn snapshot_spacing(&self) -> u64 {
        // A command or a KiB then pays for the encoding of 16 keys at most.
        self.replica.key_usage().map_or(0, |keys| keys.count as u64 / 16)
    }

    fn size(&self) -> Option<usize> {
        usize::try_from(self.core.collection()?.bytes()).ok()
    }

    fn shares_snapshots(&self) -> bool {
        self.core.config().is_collection()
    }

    fn defers_snapshot(&self) -> bool {
        self.replica.is_beginning() || self.core.results().read(ResultsState::keeps_log)
    }

    fn provenance(&self) -> bytes::Bytes {
        self.tracker.as_ref().map(ResultsTracker::provenance).unwrap_or_default()
    }

    fn index(&self) -> Index {
        self.replica.index()
    }
}

struct ReplicaSnapshotEncoder {
    replica: state::FrozenReplica,
    core: Arc<MemberState>,
    _counted: TaskTrackerToken,
}

impl SnapshotSource for ReplicaSnapshotEncoder {
    fn encode(self: Box<Self>, out: &mut dyn StateWriter) -> Result<(), StateError> {
        let bytes = self.replica.encode_into(out).map_err(|error| StateError(error.to_string()))?;
        self.core.monitors().size.set_bytes(self.core.config(), bytes as u64);
        Ok(())
    }

    fn restore_check(&self) -> RestoreCheck {
        let core = self.core.clone();
        let format = self.replica.format().clone();

        Box::new(move |encoded| {
            let snapshot = encoded.and_then(|snapshot| {
                // A collection keeps the bytes that it has decoded.
                if !core.config().is_collection()
                    && let Some(factory) = core.replica_factory.get()
                {
                    check_restorable(factory, format, &snapshot)?;
                }
                Ok(snapshot)
            });

            core.health().set_snapshot_error(snapshot.as_ref().err().map(ToString::to_string));
            snapshot
        })
    }
}

/// Unless a trial is enough, restores a snapshot into a new replica, which is then dropped.
fn check_restorable(
    factory: &ReplicaFactory,
    format: Arc<Format>,
    snapshot: &Blob,
) -> Result<(), StateError> {
    let mut replica = factory().with_base(format);
    if replica.passes_trial(snapshot.into()) {
        return Ok(());
    }

    let error = match replica.restore_machine(snapshot.into()) {
        Ok(()) => return Ok(()),
        Err(RestoreError::Unreadable(error)) => error,
        Err(RestoreError::Machine(error)) => error.to_string(),
        Err(error) => error.to_string(),
    };
    Err(StateError(format!("the state cannot be read back: {error}")))
}
