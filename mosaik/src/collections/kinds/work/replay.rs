//! Replays writes on a work queue.
//!
//! Both halves give the same ids to different jobs, and a replayed job gets a new id. So a note holds the
//! job's id and its identity: a hash of its value and of the id that it got first.

use std::collections::BTreeSet;

use bytes::{BufMut, BytesMut};

use super::{
    change::WorkEvent,
    entry::{JobEntry, JobPhase},
    state::WorkState,
    step::{op, status},
};
use crate::collections::{
    store::{CommandContext, CommandOrigin, ElementSearch, any_encoding},
    types::{
        slot::hash,
        value::Value,
        wire::{CommandReader, Malformed, put_number},
    },
};

/// An id that no job has.
const NO_JOB: u64 = u64::MAX;

/// Passes the job's identity in the agreed format to `is_it`, and then that in each earlier one, until it
/// returns true.
fn any_identity<T>(job: &JobEntry<T>, mut is_it: impl FnMut(u64) -> bool) -> bool {
    any_encoding(job.value.encoded(), |value| {
        is_it(hash(&[job.first_id, hash(value)].map(u64::to_le_bytes).concat()))
    })
}

fn add_identities<T>(index: &mut BTreeSet<(u64, u64)>, id: u64, job: &JobEntry<T>) {
    any_identity(job, |identity| {
        index.insert((identity, id));
        false
    });
}

impl<T: Value> WorkState<T> {
    /// Returns the job that a command is about to change.
    fn target(
        &self,
        mut command: CommandReader<'_>,
        at: &CommandOrigin,
    ) -> Option<(u64, &JobEntry<T>)> {
        let op = command.byte().ok()?;
        let id = command.number().ok()?;
        match op {
            op::TAKE => self.next_waiting(),
            op::DONE | op::PROLONG => self
                .by_assignment(id, at.caller, command.number().ok()?)
                .map(|(id, job, _)| (id, job)),
            op::REMOVE => Some((id, self.jobs.get(&id)?)),
            op::PUSH_AGAIN => {
                Some((id, self.jobs.get(&id).filter(|job| job.phase == JobPhase::Dead)?))
            }
            _ => None,
        }
    }

    pub(super) fn note(&self, command: CommandReader<'_>, at: &CommandOrigin, note: &mut BytesMut) {
        if let [op::PUSH | op::EXTEND, ..] = command.0 {
            put_number(note, self.next);
        } else if let Some((id, job)) = self.target(command, at) {
            put_number(note, id);
            any_identity(job, |identity| {
                put_number(note, identity);
                true
            });
        }
    }

    pub(super) fn replay(
        &mut self,
        step: CommandContext<'_, WorkEvent<T>>,
        note: &[u8],
        search: &mut ElementSearch,
    ) -> Result<(), Malformed> {
        let CommandContext { input, at, response, events } = step;
        let mut rest = input;
        let mut note = CommandReader(note);

        match rest.byte()? {
            op::TAKE => {
                let first_id = note.number()?;
                let identity = note.number()?;
                let found =
                    self.locate((first_id, identity), search, |phase| phase == JobPhase::Waiting);

                // The worker's handle keeps the first id, and finds its job by the assignment.
                self.assign(
                    found.map(|id| (id, first_id)),
                    CommandContext { input: rest, at, response, events },
                )
            }
            // The work is done, even if this half has given the job to another worker.
            op::DONE if self.target(input, at).is_none() => {
                let found = self.locate((note.number()?, note.number()?), search, |_| true);
                response.put_u8(if found.is_some() { status::DONE } else { status::UNKNOWN });
                if let Some(id) = found {
                    self.set(id, None);
                    events(WorkEvent::Done(id));
                }
                Ok(())
            }
            op @ (op::REMOVE | op::PUSH_AGAIN) => {
                let fits = |phase| op == op::REMOVE || phase == JobPhase::Dead;
                let found = self.locate((note.number()?, note.number()?), search, fits);

                let mut command = BytesMut::from(&[op][..]);
                put_number(&mut command, found.unwrap_or(NO_JOB));
                self.step(CommandContext { input: CommandReader(&command), at, response, events })
            }
            op::PUSH | op::EXTEND => {
                let first_id = note.number()?;
                let start = self.next;
                self.step(CommandContext { input, at, response, events })?;

                for id in start..self.next {
                    let Some(job) = self.jobs.get_mut(&id) else { continue };
                    job.first_id = first_id.wrapping_add(id - start);
                    if let Some(index) = &mut search.jobs {
                        add_identities(index, id, job);
                    }
                    if search.entry.has_distinct_jobs {
                        self.rename_twin(id, search);
                    }
                }
                Ok(())
            }
            _ => self.step(CommandContext { input, at, response, events }),
        }
    }

    /// Gives another identity to the job that this half has pushed with the same id and value as a replayed one.
    fn rename_twin(&mut self, replayed: u64, search: &mut ElementSearch) {
        let Some(job) = self.jobs.get(&replayed).cloned() else { return };
        let id = job.first_id;
        let Some(twin) = self.jobs.get_mut(&id) else { return };
        if id == replayed || twin.first_id != id || twin.value.encoded() != job.value.encoded() {
            return;
        }

        if let Some(index) = &mut search.jobs {
            any_identity(twin, |identity| {
                index.remove(&(identity, id));
                false
            });
        }
        twin.first_id = NO_JOB - id;
    }

    /// Returns the id of a job with this identity whose phase fits; `id` if that job does.
    fn locate(
        &self,
        (id, sum): (u64, u64),
        search: &mut ElementSearch,
        fits: impl Fn(JobPhase) -> bool,
    ) -> Option<u64> {
        if let Some(job) = self.jobs.get(&id)
            && fits(job.phase)
            && any_identity(job, |identity| identity == sum)
        {
            return Some(id);
        }

        let index = search.jobs.get_or_insert_with(|| self.identity_index());
        let mut from = 0;
        while let Some(&(_, id)) = index.range((sum, from)..=(sum, NO_JOB)).next() {
            match self.jobs.get(&id) {
                Some(job) if fits(job.phase) => return Some(id),
                Some(_) => {}
                None => drop(index.remove(&(sum, id))),
            }
            from = id.checked_add(1)?;
        }
        None
    }

    /// Returns the identities and the id of each job.
    fn identity_index(&self) -> BTreeSet<(u64, u64)> {
        let mut index = BTreeSet::new();
        for (id, job) in &self.jobs {
            add_identities(&mut index, *id, job);
        }
        index
    }

    /// Adds the jobs of another state, under new ids.
    pub(super) fn adopt(
        &mut self,
        mut step: CommandContext<'_, WorkEvent<T>>,
    ) -> Result<(), Malformed> {
        let jobs =
            step.input.take_all(|input| input.number().and_then(|id| JobEntry::take(id, input)))?;
        for job in jobs {
            (step.events)(WorkEvent::Pushed(self.next, job.value.clone()));
            self.set(self.next, Some(job));
            self.next += 1;
        }
        Ok(())
    }
}
