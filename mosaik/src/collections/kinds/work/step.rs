//! Applies commands to a work queue.

use std::sync::Arc;

use bytes::BufMut;

use super::{
    change::WorkEvent,
    entry::{JobAssignment, JobEntry, JobPhase},
    options::JobOptions,
    state::WorkState,
};
use crate::collections::{
    store::{
        CommandContext, Owner, WorkCounts,
        element::{Element, put_flag},
    },
    types::{
        value::Value,
        wire::{Malformed, put_number},
    },
};

/// Opcodes: the first byte of a command.
pub(in crate::collections) mod op {
    pub(in crate::collections) const PUSH: u8 = 0;
    /// Pushes many jobs with the same options.
    pub(in crate::collections) const EXTEND: u8 = 1;
    pub(in crate::collections) const TAKE: u8 = 2;
    pub(in crate::collections) const DONE: u8 = 3;
    pub(in crate::collections) const GIVE_BACK: u8 = 4;
    pub(in crate::collections) const PROLONG: u8 = 5;
    pub(in crate::collections) const PUSH_AGAIN: u8 = 6;
    pub(in crate::collections) const REMOVE: u8 = 7;
    pub(in crate::collections) const CLEAR: u8 = 8;
    /// Read-only.
    pub(in crate::collections) const COUNTS: u8 = 9;
    /// Requeues a job without counting an attempt.
    pub(in crate::collections) const PUT_BACK: u8 = 10;
}

/// Responses to a worker's commands on its job. The first two also decode as a boolean.
pub(super) mod status {
    /// The worker no longer holds the job.
    pub(in crate::collections::kinds::work) const HELD_BY_ANOTHER: u8 = 0;
    pub(in crate::collections::kinds::work) const DONE: u8 = 1;
    /// The job cannot be completed because it does not exist.
    pub(in crate::collections::kinds::work) const UNKNOWN: u8 = 2;
}

impl<T: Value> WorkState<T> {
    fn push(
        &mut self,
        value: Arc<Element<T>>,
        (options, delay): (&JobOptions, Option<u64>),
        events: &mut dyn FnMut(WorkEvent<T>),
    ) -> u64 {
        let id = self.next;
        self.next += 1;

        let phase = delay.map_or(JobPhase::Waiting, JobPhase::Delayed);
        let JobOptions { priority, max_attempts, .. } = *options;
        events(WorkEvent::Pushed(id, value.clone()));
        self.set(
            id,
            Some(JobEntry { first_id: id, value, priority, max_attempts, attempts: 0, phase }),
        );
        id
    }

    /// Applies a command.
    pub(super) fn step(
        &mut self,
        mut step: CommandContext<'_, WorkEvent<T>>,
    ) -> Result<(), Malformed> {
        match step.input.byte()? {
            op @ (op::PUSH | op::EXTEND) => self.push_step(op, step),
            op::TAKE => self.assign(self.next_waiting().map(|(id, _)| (id, id)), step),
            op @ (op::DONE | op::GIVE_BACK | op::PUT_BACK | op::PROLONG) => {
                self.worker_step(op, step)
            }
            op => self.owner_step(op, step),
        }
    }

    fn push_step(
        &mut self,
        op: u8,
        step: CommandContext<'_, WorkEvent<T>>,
    ) -> Result<(), Malformed> {
        let CommandContext { mut input, at, response, events } = step;
        let (options, delay) = JobOptions::take(&mut input)?;
        let mut values = Vec::new();
        while !input.is_empty() {
            values.push(Element::take(input.bytes()?)?);
        }
        if op == op::PUSH && values.len() != 1 {
            return Err(Malformed);
        }

        for value in values {
            let id = self.push(value, (&options, at.later(delay)), events);
            if op == op::PUSH {
                put_number(response, id);
            }
        }
        Ok(())
    }

    /// Gives a job to the caller of a `TAKE`. `job` holds its id, and the id to respond with.
    pub(super) fn assign(
        &mut self,
        job: Option<(u64, u64)>,
        step: CommandContext<'_, WorkEvent<T>>,
    ) -> Result<(), Malformed> {
        let CommandContext { mut input, at, response, events } = step;
        let life = input.number()?;
        let number = input.number()?;
        let lease = input.number()?;
        input.finish()?;

        let next =
            job.and_then(|(id, reported_id)| Some((id, reported_id, self.jobs.get(&id)?.clone())));
        put_flag(response, next.is_some());
        let Some((id, reported_id, entry)) = next else { return Ok(()) };

        let attempts = entry.attempts.saturating_add(1);
        put_number(response, reported_id);
        put_number(response, u64::from(attempts));
        response.extend_from_slice(entry.value.encoded());

        let owner = Owner { peer: at.caller, life };
        let assignment = JobAssignment { number, owner, until: at.later(lease) };
        self.set(id, Some(JobEntry { attempts, ..entry.at(JobPhase::Taken(assignment)) }));
        events(WorkEvent::Taken(id, at.caller));
        Ok(())
    }

    /// Applies a command that only the worker holding the job may send.
    fn worker_step(
        &mut self,
        op: u8,
        step: CommandContext<'_, WorkEvent<T>>,
    ) -> Result<(), Malformed> {
        let CommandContext { mut input, at, response, events } = step;
        let id = input.number()?;
        let number = input.number()?;
        let has_span = op == op::GIVE_BACK || op == op::PROLONG;
        let later = if has_span { at.later(input.number()?) } else { None };
        input.finish()?;

        let Some((id, entry, assignment)) = self.by_assignment(id, at.caller, number) else {
            response.put_u8(match op {
                op::DONE if !self.jobs.contains_key(&id) => status::UNKNOWN,
                _ => status::HELD_BY_ANOTHER,
            });
            return Ok(());
        };

        response.put_u8(status::DONE);
        match op {
            op::DONE => {
                self.set(id, None);
                events(WorkEvent::Done(id));
            }
            op::GIVE_BACK => self.requeue(id, later, events),
            op::PUT_BACK => {
                let attempts = entry.attempts.saturating_sub(1);
                self.set(id, Some(JobEntry { attempts, ..entry.at(JobPhase::Waiting) }));
                events(WorkEvent::GivenBack(id));
            }
            _ => {
                let prolonged = JobAssignment { until: later, ..assignment };
                self.set(id, Some(entry.at(JobPhase::Taken(prolonged))));
            }
        }
        Ok(())
    }

    /// Applies a command that any writer may send.
    fn owner_step(
        &mut self,
        op: u8,
        step: CommandContext<'_, WorkEvent<T>>,
    ) -> Result<(), Malformed> {
        let CommandContext { mut input, response, events, .. } = step;
        match op {
            op::PUSH_AGAIN => {
                let id = input.number()?;
                input.finish()?;

                let dead =
                    self.jobs.get(&id).filter(|entry| entry.phase == JobPhase::Dead).cloned();
                put_flag(response, dead.is_some());
                if let Some(entry) = dead {
                    events(WorkEvent::Pushed(id, entry.value.clone()));
                    self.set(id, Some(JobEntry { attempts: 0, ..entry.at(JobPhase::Waiting) }));
                }
            }
            op::REMOVE => {
                let id = input.number()?;
                input.finish()?;

                let exists = self.jobs.contains_key(&id);
                put_flag(response, exists);
                if exists {
                    self.set(id, None);
                    events(WorkEvent::Removed(id));
                }
            }
            op::CLEAR => {
                input.finish()?;
                if !self.is_empty() {
                    self.clear();
                    events(WorkEvent::Cleared);
                }
            }
            op::COUNTS => {
                input.finish()?;
                let WorkCounts { waiting, delayed, taken, dead } = self.counts();
                for count in [waiting, delayed, taken, dead] {
                    put_number(response, count as u64);
                }
            }
            _ => return Err(Malformed),
        }
        Ok(())
    }
}
