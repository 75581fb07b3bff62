//! The state that a log leads to: a function of the log alone.

use std::{collections::BTreeMap, fmt, sync::Arc};

use super::{
    Control, Frozen, Item, RestoreError, Run, Runs, SessionId,
    item::Content,
    outcome::{Answer, Outcome, OutcomeKind, Step},
    session::{Opening, Session},
    snapshot::{self, Status},
    start::{Assembly, StartPart, StartState},
};
use crate::{
    groups::{
        index::{Cursor, Index, Term},
        machine::{ApplyContext, ErasedMachine, FrozenMachine, Panicked},
        member::IncarnationId,
    },
    id::{Digest, GroupId, NetworkId, PeerId},
};

/// A panic message is cut to this many characters.
const MAX_PANIC_CHARS: usize = 1024;

/// A machine with everything that the log says beside it.
///
/// Items are applied in the order of the log. Every command in it consumes an index, whatever
/// becomes of it: indices are a function of the log alone, and so is all the rest.
///
/// A command that panics may leave the machine half changed. The replica then asks to be rebuilt,
/// and skips that command.
pub(crate) struct Replica {
    machine: Box<dyn ErasedMachine>,
    status: Status,
    ctx: ApplyContext,
    /// The panic messages of the commands to skip, back to the last snapshot.
    panics: BTreeMap<Index, Box<str>>,
    listening: Option<SessionId>,
    checkpoint: Option<Frozen>,
    /// The last command of which the machine could not make anything.
    refused: Index,
    /// The last command whose effects readers see; none if they may still see another state.
    shown: Option<Index>,
    /// The parts that have come of the state to begin with.
    assembly: Assembly,
    /// The state to begin with, until [`Replica::begin`].
    start: Option<StartState>,
}

/// How far a session is.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct SessionStatus {
    pub(crate) peer: PeerId,
    /// The lowest number whose answer is kept.
    pub(crate) lowest: u64,
    /// The number whose turn it is.
    pub(crate) next: u64,
}

impl Replica {
    pub(crate) fn new(machine: Box<dyn ErasedMachine>, group: GroupId, network: NetworkId) -> Self {
        Self {
            machine,
            status: Status::default(),
            ctx: ApplyContext::new(group, network),
            panics: BTreeMap::new(),
            listening: None,
            checkpoint: None,
            refused: Index::zero(),
            shown: None,
            assembly: Assembly::default(),
            start: None,
        }
    }

    /// The state that this member would begin the group with; `None` if all begin with the same.
    pub(crate) fn own_start(&self) -> Option<Arc<dyn FrozenMachine>> {
        self.machine.start()
    }

    /// From here on only the outcomes of this session are told: the others' are waited for
    /// elsewhere. At first all are told.
    pub(crate) fn listen_to(&mut self, session: SessionId) {
        self.listening = Some(session);
    }

    /// Applies the next item of the log, and adds what became of its calls. Readers see it after the
    /// next [`Replica::publish`]: for many items in a row one is enough.
    pub(crate) fn apply(&mut self, term: Term, item: &Item, out: &mut Vec<Outcome>) -> Step {
        let commands = item.commands();
        let before = self.status.applied;
        self.status.time_us = self.status.time_us.max(item.time_us());
        self.ctx.begin(before, term, commands, self.status.time_us);
        let step = match item.content() {
            Some(Content::Commands(runs)) => {
                let earlier = out.len();
                if let Err(panicked) = self.apply_runs(runs, out) {
                    out.truncate(earlier);
                    return Step::Rebuild(panicked);
                }
                Step::Done
            }
            Some(Content::Control(control)) => {
                self.control(control, out);
                Step::Done
            }
            Some(Content::Start(part)) => self.take_start(part),
            None => Step::Done,
        };
        if commands > 0 {
            self.status.applied = Cursor(term, before.index() + commands);
        }
        step
    }

    /// Makes the applied commands visible to readers.
    pub(crate) fn publish(&mut self) {
        let index = self.index();
        if self.shown.replace(index) != Some(index) {
            self.machine.publish(index);
        }
    }

    fn apply_runs(&mut self, runs: Runs<'_>, out: &mut Vec<Outcome>) -> Result<(), Panicked> {
        let closed = self.status.dissolved || self.status.yielded_to.is_some();
        for run in runs {
            if closed {
                self.close(run, out);
            } else {
                self.apply_run(run, out)?;
            }
        }
        Ok(())
    }

    /// The calls of a run have numbers that follow one another: some may have had their turn, and
    /// then it is the turn of all others.
    fn apply_run(&mut self, run: Run<'_>, out: &mut Vec<Outcome>) -> Result<(), Panicked> {
        let heard = self.is_heard(run.session);
        let Self { machine, status: Status { sessions, .. }, panics, ctx, refused, .. } = self;
        let Run { session: id, first, lowest_unanswered, mut calls } = run;
        let Some(session) = sessions.open.get_mut(&id) else {
            if heard {
                out.push(Outcome::new(id, first, Index::zero(), OutcomeKind::UnknownSession));
            }
            ctx.skip(calls.count_commands());
            return Ok(());
        };
        session.used = ctx.log_position().index();
        session.release(lowest_unanswered);
        let due = session.next();
        if first > due {
            if heard {
                let gap = OutcomeKind::Gap { expected: due };
                out.push(Outcome::new(id, first, Index::zero(), gap));
            }
            ctx.skip(calls.count_commands());
            return Ok(());
        }
        for sequence in first..due {
            let Some(call) = calls.next() else { break };
            if heard {
                let (index, kind) = session.repeat(sequence);
                out.push(Outcome::new(id, sequence, index, kind));
            }
            ctx.skip(call.count_left());
        }

        ctx.set_caller(session.peer);
        let mut keep = |index, answer: Answer| {
            if matches!(answer, Answer::Undecodable | Answer::Panicked(_)) {
                *refused = index;
            }
            if heard {
                let kind = OutcomeKind::Answered(answer.clone());
                out.push(Outcome::new(id, session.next(), index, kind));
            }
            session.keep(index, answer);
        };
        if panics.range(ctx.index()..).next().is_none() {
            return machine.apply(calls, ctx, &mut keep);
        }
        while let Some(call) = calls.split_first() {
            let commands = call.count_commands();
            if let Some((_, message)) = panics.range(ctx.index()..ctx.index() + commands).next() {
                keep(ctx.index(), Answer::Panicked(message.clone()));
                ctx.skip(commands);
            } else {
                machine.apply(call, ctx, &mut keep)?;
            }
        }
        Ok(())
    }

    /// Nothing is applied after the incarnation has ended.
    fn close(&mut self, run: Run<'_>, out: &mut Vec<Outcome>) {
        if self.is_heard(run.session) {
            for (sequence, _) in (run.first..).zip(run.calls) {
                out.push(Outcome::new(run.session, sequence, Index::zero(), OutcomeKind::Closed));
            }
        }
    }

    fn is_heard(&self, session: SessionId) -> bool {
        self.listening.is_none_or(|listening| listening == session)
    }

    fn control(&mut self, control: Control, out: &mut Vec<Outcome>) {
        let now = self.status.applied.index();
        match control {
            Control::OpenSession { session, peer } => {
                let kind = match self.status.sessions.open(session, peer, now) {
                    Opening::Open { ended } => {
                        self.tell_ended(ended, now, out);
                        OutcomeKind::Opened
                    }
                    Opening::Ended => OutcomeKind::UnknownSession,
                    // Its owner has nothing to do with that.
                    Opening::Foreign => return,
                };
                if self.is_heard(session) {
                    out.push(Outcome::new(session, 0, now, kind));
                }
            }
            Control::EndSessions { peer } => {
                let ended = self.status.sessions.end_all(peer);
                self.tell_ended(ended, now, out);
            }
            Control::Open => {
                self.status.open |= !self.status.dissolved;
                self.assembly = Assembly::default();
            }
            // Of the two, the one that is logged first counts.
            Control::Dissolve => self.status.dissolved |= !self.status.open,
            Control::Yield { winner } => self.status.yielded_to = Some(winner),
            Control::Resume => self.status.yielded_to = None,
            Control::Checkpoint => {
                self.publish();
                self.checkpoint = Some(self.freeze());
            }
        }
    }

    fn tell_ended(&self, ended: Vec<SessionId>, now: Index, out: &mut Vec<Outcome>) {
        for session in ended.into_iter().filter(|session| self.is_heard(*session)) {
            out.push(Outcome::new(session, 0, now, OutcomeKind::UnknownSession));
        }
    }

    /// Of several that are logged before `Open` the last one counts. Who leads next, and knows of one,
    /// logs none of its own.
    fn take_start(&mut self, part: StartPart<'_>) -> Step {
        let status = &self.status;
        if status.open || status.dissolved || !status.applied.index().is_zero() {
            return Step::Done;
        }
        self.start = self.assembly.add(part);
        if self.start.is_some() { Step::Begin } else { Step::Done }
    }

    /// Begins with the state that the log has told, whatever this member began with; says whether that
    /// was another one. On an error nothing has changed.
    ///
    /// It runs the user's code, on a state that may be large.
    pub(crate) fn begin(&mut self) -> Result<bool, RestoreError> {
        let (Some(start), Some(own)) = (self.start.take(), self.machine.start()) else {
            return Ok(false);
        };
        let is_own = own.encode().is_ok_and(|own| own == start.bytes);
        if is_own {
            // What is not encoded stays as it is.
            self.machine.reset();
        } else {
            self.machine.restore(&start.bytes, Index::zero())?;
        }
        self.status.began = Some(start.digest());
        // A hash map is encoded in another order by each member.
        Ok(!is_own && StartState::of(&*own).is_ok_and(|own| own.digest() != start.digest()))
    }

    /// The digest of the state that the group began with, if the log has told it.
    pub(crate) fn began(&self) -> Option<Digest> {
        self.status.began
    }

    /// Whether a part of the state to begin with is here, and not all: a snapshot would lose it.
    pub(crate) fn is_beginning(&self) -> bool {
        self.assembly.is_partial()
    }

    /// Recovers from a panic in the last of `items`: restores the snapshot, or the start value, and
    /// applies the items again without the commands that panic. Adds the outcomes of the last item to
    /// `out`, and returns its panics.
    ///
    /// After an error the replica is unusable.
    pub(crate) fn rebuild(
        &mut self,
        mut panicked: Panicked,
        snapshot: Option<&[u8]>,
        items: &[(Term, Item)],
        out: &mut Vec<Outcome>,
    ) -> Result<Vec<Panicked>, RestoreError> {
        let ((term, last), earlier) = items.split_last().ok_or(RestoreError::Malformed)?;
        let mut skipped = Vec::new();
        loop {
            let message = panicked.message.chars().take(MAX_PANIC_CHARS).collect();
            if self.panics.insert(panicked.index, message).is_some() {
                return Err(RestoreError::PanicsAgain(panicked.index));
            }
            skipped.push(panicked);
            self.replay(snapshot, earlier)?;
            match self.apply(*term, last, out) {
                Step::Rebuild(next) => panicked = next,
                Step::Done | Step::Begin => return Ok(skipped),
            }
        }
    }

    /// Restores the state after `items`, all of which were applied and answered before.
    fn replay(
        &mut self,
        snapshot: Option<&[u8]>,
        items: &[(Term, Item)],
    ) -> Result<(), RestoreError> {
        let mut repeated = Vec::new();
        match snapshot {
            Some(snapshot) => self.restore(snapshot, &mut repeated)?,
            None => self.reset(),
        }
        self.panics = self.panics.split_off(&self.index());
        for (term, item) in items {
            // A checkpoint would publish an old state.
            if item.is_control()
                && matches!(item.content(), Some(Content::Control(Control::Checkpoint)))
            {
                self.status.time_us = self.status.time_us.max(item.time_us());
                continue;
            }
            repeated.clear();
            match self.apply(*term, item, &mut repeated) {
                Step::Done => {}
                Step::Begin => drop(self.begin()?),
                Step::Rebuild(panicked) => return Err(RestoreError::PanicsAgain(panicked.index)),
            }
        }
        Ok(())
    }

    /// Puts another member's state in place of this one, and tells what it says of the session that
    /// is listened to. On an error nothing has changed.
    pub(crate) fn restore(
        &mut self,
        bytes: &[u8],
        out: &mut Vec<Outcome>,
    ) -> Result<(), RestoreError> {
        let (status, machine) = snapshot::split(bytes)?;
        self.machine.restore(machine, status.applied.index())?;
        self.begin_with(status);
        if let Some(session) = self.listening {
            self.recall(session, out);
        }
        Ok(())
    }

    /// Begins again with the start value, for another incarnation.
    pub(crate) fn reset(&mut self) {
        self.machine.reset();
        self.begin_with(Status::default());
    }

    /// The machine shows its new state by itself.
    fn begin_with(&mut self, status: Status) {
        self.shown = Some(status.applied.index());
        self.status = status;
        self.assembly = Assembly::default();
        self.checkpoint = None;
        self.refused = Index::zero();
    }

    /// Tells once more what became of a session's calls, as far as it is kept.
    pub(crate) fn recall(&self, id: SessionId, out: &mut Vec<Outcome>) {
        let Some(session) = self.status.sessions.open.get(&id) else { return };
        if session.lowest > 1 {
            // Those before had their turn, and their answers are not kept.
            let last = session.lowest - 1;
            out.push(Outcome::new(id, last, Index::zero(), OutcomeKind::Forgotten));
        }
        for (sequence, kept) in (session.lowest..).zip(&session.kept) {
            let kind = OutcomeKind::Repeated(kept.answer.clone());
            out.push(Outcome::new(id, sequence, kept.index, kind));
        }
    }

    /// The state as it was last published, cheaply.
    pub(crate) fn freeze(&self) -> Frozen {
        Frozen { status: self.status.clone(), machine: self.machine.freeze() }
    }

    /// The state at the last checkpoint, if it has not been taken yet.
    pub(crate) fn take_checkpoint(&mut self) -> Option<Frozen> {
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

    /// The latest time that a leader gave, in microseconds since 1970.
    #[cfg(test)]
    pub(crate) fn time_us(&self) -> u64 {
        self.status.time_us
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

    /// How far a session is, if it is open.
    #[cfg(test)]
    pub(crate) fn session(&self, id: SessionId) -> Option<SessionStatus> {
        self.status.sessions.open.get(&id).map(SessionStatus::of)
    }

    /// The last command of which the machine could not make anything; 0 if there is none. Others may
    /// have applied it, if their code differs.
    pub(crate) fn refused(&self) -> Index {
        self.refused
    }

    /// All open sessions.
    pub(crate) fn sessions(&self) -> impl Iterator<Item = (SessionId, SessionStatus)> + '_ {
        self.status.sessions.open.iter().map(|(id, session)| (*id, SessionStatus::of(session)))
    }
}

impl SessionStatus {
    fn of(session: &Session) -> Self {
        Self { peer: session.peer, lowest: session.lowest, next: session.next() }
    }
}

impl fmt::Debug for Replica {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Replica")
            .field("applied", &self.status.applied)
            .field("sessions", &self.status.sessions.open.len())
            .finish_non_exhaustive()
    }
}
