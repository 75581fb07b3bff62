//! A job as the state holds it, and its encoding.

use std::sync::Arc;

use bytes::{BufMut, BytesMut};

use crate::collections::{
    store::{
        EntryExpiry, Owner,
        element::{Element, put_flag},
        put_owner, take_owner,
    },
    types::{
        value::Value,
        wire::{CommandReader, Malformed, put_number},
    },
};

/// Set in the byte of the phase if the job's first id follows the phase.
const RENUMBERED: u8 = 0x80;

pub(super) struct JobEntry<T> {
    /// The id that the job got when it was pushed. A replay of the push gives it another.
    pub(super) first_id: u64,
    pub(super) value: Arc<Element<T>>,
    pub(super) priority: i32,
    pub(super) max_attempts: u32,
    /// The number of times the job was taken.
    pub(super) attempts: u32,
    pub(super) phase: JobPhase,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum JobPhase {
    Waiting,
    /// Until this time, in microseconds since 1970.
    Delayed(u64),
    Taken(JobAssignment),
    Dead,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct JobAssignment {
    /// The number chosen by the worker, unique among the assignments of its node.
    pub(super) number: u64,
    pub(super) owner: Owner,
    pub(super) until: Option<u64>,
}

impl JobPhase {
    pub(super) const fn name(&self) -> &'static str {
        match self {
            Self::Waiting => "waiting",
            Self::Delayed(_) => "delayed",
            Self::Taken(_) => "taken",
            Self::Dead => "dead",
        }
    }

    /// Returns the conditions on which this phase expires.
    pub(super) fn expiries(&self) -> impl Iterator<Item = EntryExpiry> {
        let (until, owner) = match self {
            Self::Waiting | Self::Dead => (None, None),
            Self::Delayed(until) => (Some(*until), None),
            Self::Taken(assignment) => (assignment.until, Some(assignment.owner)),
        };
        until.map(EntryExpiry::Until).into_iter().chain(owner.map(EntryExpiry::Of))
    }
}

impl<T> JobEntry<T> {
    /// The same job in another phase.
    pub(super) fn at(&self, phase: JobPhase) -> Self {
        Self { phase, ..self.clone() }
    }

    /// Appends everything except the value.
    pub(super) fn put_head(&self, id: u64, out: &mut BytesMut) {
        put_number(out, id);
        // Two's complement: negative ones are long, and rare.
        put_number(out, u64::from(self.priority.cast_unsigned()));
        put_number(out, u64::from(self.max_attempts));
        put_number(out, u64::from(self.attempts));

        let flag = if self.first_id == id { 0 } else { RENUMBERED };
        match &self.phase {
            JobPhase::Waiting => out.put_u8(flag),
            JobPhase::Delayed(until) => {
                out.put_u8(flag | 1);
                put_number(out, *until);
            }
            JobPhase::Taken(JobAssignment { number, owner, until }) => {
                out.put_u8(flag | 2);
                put_number(out, *number);
                put_owner(out, owner);
                put_flag(out, until.is_some());
                if let Some(until) = until {
                    put_number(out, *until);
                }
            }
            JobPhase::Dead => out.put_u8(flag | 3),
        }

        if flag == RENUMBERED {
            put_number(out, self.first_id);
        }
    }
}

fn take_small(input: &mut CommandReader<'_>) -> Result<u32, Malformed> {
    u32::try_from(input.number()?).map_err(|_| Malformed)
}

fn take_phase(tag: u8, input: &mut CommandReader<'_>) -> Result<JobPhase, Malformed> {
    Ok(match tag & !RENUMBERED {
        0 => JobPhase::Waiting,
        1 => JobPhase::Delayed(input.number()?),
        2 => {
            let number = input.number()?;
            let owner = take_owner(input)?;
            let until = if input.flag()? { Some(input.number()?) } else { None };
            JobPhase::Taken(JobAssignment { number, owner, until })
        }
        3 => JobPhase::Dead,
        _ => return Err(Malformed),
    })
}

/// Reads the first id, priority, most attempts, attempts and phase of the job with this id.
fn take_head(
    id: u64,
    input: &mut CommandReader<'_>,
) -> Result<(u64, i32, u32, u32, JobPhase), Malformed> {
    let priority = take_small(input)?.cast_signed();
    let max_attempts = take_small(input)?;
    let attempts = take_small(input)?;

    let tag = input.byte()?;
    let phase = take_phase(tag, input)?;
    let first_id = if tag & RENUMBERED == 0 { id } else { input.number()? };
    Ok((first_id, priority, max_attempts, attempts, phase))
}

/// Reads all that [`JobEntry::put_head`] has written.
pub(in crate::collections) fn skip_job_head(
    input: &mut CommandReader<'_>,
) -> Result<(), Malformed> {
    take_head(input.number()?, input).map(drop)
}

impl<T: Value> JobEntry<T> {
    /// Reads what [`JobEntry::put_head`] has written after the id, and the value.
    pub(super) fn take(id: u64, input: &mut CommandReader<'_>) -> Result<Self, Malformed> {
        let (first_id, priority, max_attempts, attempts, phase) = take_head(id, input)?;
        let value = Element::decode(input.bytes()?)?;
        Ok(Self { first_id, value, priority, max_attempts, attempts, phase })
    }
}

impl<T> Clone for JobEntry<T> {
    fn clone(&self) -> Self {
        Self { value: self.value.clone(), ..*self }
    }
}

impl<T> PartialEq for JobEntry<T> {
    fn eq(&self, other: &Self) -> bool {
        let numbers = |job: &Self| (job.priority, job.max_attempts, job.attempts, job.phase);
        numbers(self) == numbers(other) && self.value == other.value
    }
}
