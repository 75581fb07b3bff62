//! The state of a work queue: a plain value.

use std::{cmp::Reverse, fmt, sync::Arc};

use bytes::BytesMut;
use imbl::{OrdMap, OrdSet};

use super::{
    change::WorkEvent,
    command::WorkCommand,
    encoding::WORK_QUEUE,
    entry::{JobAssignment, JobEntry, JobPhase},
    step::op,
};
use crate::{
    collections::{
        store::{
            CollectionKind, Columns, CommandContext, ElementSearch, ExpiryIndex, ExpiryTrigger,
            KindEncoding, NO_ENTRY, RowChange, RowInput, RowSink, StateWriter, WorkCounts, cell,
            element::Element, row_command,
        },
        types::{
            value::Value,
            wire::{Malformed, StateReader, number_len, put_number},
        },
    },
    groups::member::content::RowCommand,
    id::PeerId,
    schema::{DecodeError, Schema, checked_schema_of},
    util::blob::BlobSlice,
};

/// The contents of a work queue at one version: a plain value that is cheap to clone.
pub struct WorkState<T> {
    pub(super) jobs: OrdMap<u64, JobEntry<T>>,
    /// The jobs that can be taken, in the order they are handed out.
    waiting: OrdSet<(Reverse<i32>, u64)>,
    expiries: ExpiryIndex,
    /// The id of the next job.
    pub(super) next: u64,
    taken: usize,
    dead: usize,
    /// The size of the encoded values.
    bytes: usize,
}

#[doc(hidden)]
#[derive(Debug)]
pub struct WorkKind<T>(std::marker::PhantomData<fn() -> T>);

impl<T: Value> CollectionKind for WorkKind<T> {
    type State = WorkState<T>;
    type Event = WorkEvent<T>;

    const METHODS: &[&str] = &[
        "push",
        "extend",
        "take",
        "done",
        "give_back",
        "prolong",
        "push_again",
        "remove",
        "clear",
        "counts",
        "give_back",
    ];
    const BULK_REMOVALS: &[u8] = &[op::CLEAR];

    fn encoding() -> &'static KindEncoding {
        &WORK_QUEUE
    }

    fn schemas() -> Vec<Arc<Schema>> {
        vec![checked_schema_of::<T>()]
    }

    fn columns() -> Columns {
        vec![
            ("id", checked_schema_of::<u64>()),
            ("state", checked_schema_of::<String>()),
            ("attempts", checked_schema_of::<u32>()),
            ("value", checked_schema_of::<T>()),
        ]
    }

    fn rows(state: &Self::State, row: RowSink<'_>) {
        state.jobs.iter().all(|(id, job)| {
            row(&[&cell(id), &cell(job.phase.name()), &cell(&job.attempts), job.value.encoded()])
        });
    }

    fn row_change(event: &Self::Event) -> RowChange {
        event.row_change()
    }

    fn command_of_row(row: &mut RowInput<'_>) -> Result<RowCommand, String> {
        if !row.is_removal {
            return row_command(&WorkCommand::<T>::Push(row.cell()?, Default::default()));
        }
        let command = row_command(&WorkCommand::<T>::Remove(row.cell()?))?;
        Ok(RowCommand { unchanged: Some(NO_ENTRY), ..command })
    }

    fn step(
        state: &mut WorkState<T>,
        step: CommandContext<'_, WorkEvent<T>>,
    ) -> Result<(), Malformed> {
        state.step(step)
    }

    fn note(state: &Self::State, step: &CommandContext<'_, Self::Event>, note: &mut BytesMut) {
        state.note(step.input, step.at, note);
    }

    fn replay(
        state: &mut Self::State,
        step: CommandContext<'_, Self::Event>,
        note: &[u8],
        search: &mut ElementSearch,
    ) -> Result<(), Malformed> {
        state.replay(step, note, search)
    }

    fn adopt(
        state: &mut Self::State,
        step: CommandContext<'_, Self::Event>,
    ) -> Result<(), Malformed> {
        state.adopt(step)
    }

    fn len(state: &WorkState<T>) -> usize {
        state.len()
    }

    fn size(state: &WorkState<T>) -> usize {
        let mut size = number_len(state.next);
        let mut head = BytesMut::new();
        for (id, entry) in &state.jobs {
            head.clear();
            entry.put_head(*id, &mut head);
            size += head.len() + entry.value.framed_len();
        }
        size
    }

    fn stored_size(state: &WorkState<T>) -> usize {
        // The head of a waiting job.
        state.bytes + 8 * state.len()
    }

    fn encode(state: &WorkState<T>, out: &mut dyn StateWriter) {
        put_number(out.buffer(), state.next);
        Self::restate(state, out);
    }

    fn restate(state: &WorkState<T>, out: &mut dyn StateWriter) {
        for (id, entry) in &state.jobs {
            entry.put_head(*id, out.buffer());
            entry.value.put_framed(out);
            out.end_entry();
        }
    }

    fn decode(bytes: BlobSlice<'_>) -> Result<WorkState<T>, DecodeError> {
        let refused = |Malformed| serde::de::Error::custom("no work queue");
        WorkState::read(StateReader::new(bytes)).map_err(refused)
    }

    fn event_bytes(event: &WorkEvent<T>) -> usize {
        match event {
            WorkEvent::Pushed(_, value) => value.bytes(),
            _ => 0,
        }
    }

    fn expiries(state: &WorkState<T>) -> Option<&ExpiryIndex> {
        Some(&state.expiries)
    }

    fn end(
        state: &mut WorkState<T>,
        trigger: &ExpiryTrigger,
        events: &mut dyn FnMut(WorkEvent<T>),
    ) {
        for key in state.expiries.expired_keys(trigger) {
            if let Ok(id) = <[u8; 8]>::try_from(&key[..]) {
                state.requeue(u64::from_be_bytes(id), None, events);
            }
        }
    }

    fn leases(state: &WorkState<T>) -> Vec<u64> {
        let held = state.expiries.owners().flat_map(|owner| state.held_by(owner.peer));
        held.filter_map(|(id, _)| match state.jobs.get(&id)?.phase {
            JobPhase::Taken(assignment) => assignment.until,
            _ => None,
        })
        .collect()
    }

    fn jobs(state: &WorkState<T>) -> Option<WorkCounts> {
        Some(state.counts())
    }
}

impl<T> WorkState<T> {
    /// Returns the number of jobs, including dead ones.
    #[must_use]
    pub fn len(&self) -> usize {
        self.jobs.len()
    }

    /// Returns true if there are no jobs, not even dead ones.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// The numbers of waiting, delayed, taken and dead jobs.
    #[must_use]
    pub fn counts(&self) -> WorkCounts {
        let Self { taken, dead, .. } = *self;
        let waiting = self.waiting.len();
        WorkCounts { waiting, delayed: self.len() - waiting - taken - dead, taken, dead }
    }

    /// The jobs that were given up, with their ids, the oldest first.
    pub fn dead_letters(&self) -> impl Iterator<Item = (u64, &T)> + '_ {
        let dead = self.jobs.iter().filter(|(_, entry)| entry.phase == JobPhase::Dead);
        dead.map(|(id, entry)| (*id, entry.value.value()))
    }

    /// Converts each job, for a [migration](crate::guide::upgrading). Jobs keep their ids,
    /// attempts and workers.
    ///
    /// # Panics
    /// If a new job cannot be encoded. That fails the migration.
    #[must_use]
    pub fn map<U: Value>(&self, mut convert: impl FnMut(&T) -> U) -> WorkState<U> {
        let mut state = WorkState { next: self.next, ..WorkState::default() };
        for (id, job) in &self.jobs {
            let JobEntry { first_id, priority, max_attempts, attempts, phase, .. } = *job;
            let value = Element::migrated(convert(job.value.value()));
            state.set(
                *id,
                Some(JobEntry { first_id, value, priority, max_attempts, attempts, phase }),
            );
        }
        state
    }

    /// Returns the id and the assignment number of each job that node `by` holds.
    pub(super) fn held_by(&self, by: PeerId) -> Vec<(u64, u64)> {
        self.ids_owned_by(by)
            .filter_map(|id| match self.jobs.get(&id)?.phase {
                JobPhase::Taken(assignment) => Some((id, assignment.number)),
                _ => None,
            })
            .collect()
    }

    /// Returns the ids that the expiry index lists for node `by`.
    fn ids_owned_by(&self, by: PeerId) -> impl Iterator<Item = u64> {
        self.expiries.owned_by(by).filter_map(|key| Some(u64::from_be_bytes(key.try_into().ok()?)))
    }

    /// The next job to be taken.
    pub(super) fn next_waiting(&self) -> Option<(u64, &JobEntry<T>)> {
        let (_, id) = self.waiting.get_min()?;
        Some((*id, self.jobs.get(id)?))
    }

    /// Removes all jobs. Their ids are not used again.
    pub(super) fn clear(&mut self) {
        *self = Self { next: self.next, ..Self::default() };
    }

    /// Sets the job with this id. `None` removes it.
    pub(super) fn set(&mut self, id: u64, entry: Option<JobEntry<T>>) {
        let key = id.to_be_bytes();
        let position = |entry: &JobEntry<T>| (Reverse(entry.priority), id);

        if let Some(entry) = &entry {
            self.bytes += entry.value.framed_len();
            match &entry.phase {
                JobPhase::Waiting => drop(self.waiting.insert(position(entry))),
                JobPhase::Taken(_) => self.taken += 1,
                JobPhase::Dead => self.dead += 1,
                JobPhase::Delayed(_) => {}
            }
        }

        let now = entry.as_ref().map(|entry| entry.phase);
        let before = match entry {
            Some(entry) => self.jobs.insert(id, entry),
            None => self.jobs.remove(&id),
        };

        if let Some(before) = before {
            self.bytes -= before.value.framed_len();
            match &before.phase {
                JobPhase::Waiting if now == Some(JobPhase::Waiting) => {}
                JobPhase::Waiting => drop(self.waiting.remove(&position(&before))),
                JobPhase::Taken(_) => self.taken -= 1,
                JobPhase::Dead => self.dead -= 1,
                JobPhase::Delayed(_) => {}
            }
            before.phase.expiries().for_each(|expiry| self.expiries.remove(expiry, &key));
        }

        now.iter().flat_map(JobPhase::expiries).for_each(|expiry| self.expiries.add(expiry, &key));
    }

    /// Makes a taken or delayed job available, at once or from the time `later`. A job that has
    /// used all its attempts becomes dead instead.
    pub(super) fn requeue(
        &mut self,
        id: u64,
        later: Option<u64>,
        events: &mut dyn FnMut(WorkEvent<T>),
    ) {
        let Some(entry) = self.jobs.get(&id) else { return };

        let was_taken = matches!(entry.phase, JobPhase::Taken(_));
        let phase = match later {
            _ if was_taken && entry.attempts >= entry.max_attempts => JobPhase::Dead,
            Some(time) => JobPhase::Delayed(time),
            None => JobPhase::Waiting,
        };
        let entry = entry.at(phase);
        self.set(id, Some(entry));

        if was_taken {
            events(match phase {
                JobPhase::Dead => WorkEvent::GivenUp(id),
                _ => WorkEvent::GivenBack(id),
            });
        }
    }

    /// Returns the job that node `by` holds under this assignment number, with its id. That is `id`, unless a
    /// replay has given it another.
    pub(super) fn by_assignment(
        &self,
        id: u64,
        by: PeerId,
        number: u64,
    ) -> Option<(u64, &JobEntry<T>, JobAssignment)> {
        self.job_if_assigned(id, by, number)
            .or_else(|| self.ids_owned_by(by).find_map(|id| self.job_if_assigned(id, by, number)))
    }

    /// Returns the job with this id, if node `by` holds it under this assignment number.
    fn job_if_assigned(
        &self,
        id: u64,
        by: PeerId,
        number: u64,
    ) -> Option<(u64, &JobEntry<T>, JobAssignment)> {
        let entry = self.jobs.get(&id)?;
        match entry.phase {
            JobPhase::Taken(assignment)
                if assignment.owner.peer == by && assignment.number == number =>
            {
                Some((id, entry, assignment))
            }
            _ => None,
        }
    }

    /// Like [`WorkState::by_assignment`], for a job whose id is unknown.
    pub(super) fn find_assignment(&self, by: PeerId, number: u64) -> Option<(u64, &JobEntry<T>)> {
        self.by_assignment(0, by, number).map(|(id, job, _)| (id, job))
    }
}

impl<T: Value> WorkState<T> {
    fn read(mut input: StateReader<'_>) -> Result<Self, Malformed> {
        let next = input.take(|input| input.number())?;
        let mut state = Self { next, ..Self::default() };

        while !input.is_empty() {
            let id = input.take(|input| input.number())?;
            let is_new = state.jobs.get_max().is_none_or(|(last, _)| *last < id);
            if id >= next || !is_new {
                return Err(Malformed);
            }
            state.set(id, Some(input.take(|input| JobEntry::take(id, input))?));
        }
        Ok(state)
    }
}

impl<T> Clone for WorkState<T> {
    fn clone(&self) -> Self {
        Self {
            jobs: self.jobs.clone(),
            waiting: self.waiting.clone(),
            expiries: self.expiries.clone(),
            ..*self
        }
    }
}

/// States are equal if they hold the same jobs with the same progress.
impl<T> PartialEq for WorkState<T> {
    fn eq(&self, other: &Self) -> bool {
        self.next == other.next && self.jobs == other.jobs
    }
}

impl<T> Eq for WorkState<T> {}

impl<T> Default for WorkState<T> {
    fn default() -> Self {
        Self {
            jobs: OrdMap::new(),
            waiting: OrdSet::new(),
            expiries: ExpiryIndex::default(),
            next: 0,
            taken: 0,
            dead: 0,
            bytes: 0,
        }
    }
}

impl<T> fmt::Debug for WorkState<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.counts().fmt(f)
    }
}
