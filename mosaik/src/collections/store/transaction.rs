//! Applies several commands atomically, provided the values they read are unchanged.
//!
//! A transaction first runs at its caller, on a copy of the local state, and is recorded as steps:
//! commands, each with the digest of its response if the caller read that. Applying it replays the
//! steps. If a response differs, the state is rolled back and the caller runs it again. This is
//! optimistic concurrency control with validation at commit (Kung and Robinson, 1981); the log's
//! order makes the validation the same on every member.

use std::collections::BTreeSet;

use bytes::{BufMut, BytesMut};

use super::{kind::CommandOrigin, machine::WorkingFields, refusal::WriteRefusal};
use crate::collections::wire::{CommandReader, Malformed, put_bytes, put_number};

/// The number of blake3 digest bytes by which responses are compared.
const DIGEST: usize = 16;

pub(super) const CONFLICT: u8 = 0;
pub(super) const DONE: u8 = 1;

pub(super) fn digest(answer: &[u8]) -> [u8; DIGEST] {
    let mut digest = [0; DIGEST];
    digest.copy_from_slice(&blake3::hash(answer).as_bytes()[..DIGEST]);
    digest
}

/// A command, with the digest of its response if the caller read that.
#[derive(Clone, Debug)]
pub(super) struct RecordedStep {
    pub(super) field: u32,
    pub(super) command: BytesMut,
    pub(super) seen: Option<[u8; DIGEST]>,
}

/// Encodes a transaction. If `keep` is false, it only validates its reads.
pub(super) fn encode(out: &mut BytesMut, keep: bool, steps: &[RecordedStep]) {
    out.put_u8(u8::from(keep));
    for step in steps {
        put_number(out, u64::from(step.field));
        out.put_u8(u8::from(step.seen.is_some()));
        if let Some(seen) = &step.seen {
            out.extend_from_slice(seen);
        }
        put_bytes(out, &step.command);
    }
}

/// Applies a transaction and responds with `DONE` or `CONFLICT`.
pub(super) fn apply(
    fields: &mut WorkingFields,
    mut input: CommandReader<'_>,
    at: &CommandOrigin,
    answer: &mut BytesMut,
) -> Result<(), WriteRefusal> {
    let keep = input.flag()?;
    let mut touched = BTreeSet::new();
    let done = run(fields, &mut touched, input, at);
    let keep = keep && done == Ok(true);
    touched.into_iter().for_each(|number| fields[number].settle(keep));
    answer.put_u8(if done? { DONE } else { CONFLICT });
    Ok(())
}

/// Replays the steps. Returns false at the first response that differs from the recorded one.
fn run(
    fields: &mut WorkingFields,
    touched: &mut BTreeSet<usize>,
    mut input: CommandReader<'_>,
    at: &CommandOrigin,
) -> Result<bool, WriteRefusal> {
    let mut said = BytesMut::new();
    while !input.is_empty() {
        let number = usize::try_from(input.number()?).map_err(|_| Malformed)?;
        let seen = if input.flag()? {
            let (seen, rest) = input.0.split_first_chunk::<DIGEST>().ok_or(Malformed)?;
            input.0 = rest;
            Some(seen)
        } else {
            None
        };
        let command = CommandReader(input.bytes()?);
        let field = fields.get_mut(number).ok_or(Malformed)?;
        if touched.insert(number) {
            field.begin();
        }
        said.clear();
        field.step(command, at, &mut said)?;
        if seen.is_some_and(|seen| *seen != digest(&said)) {
            return Ok(false);
        }
    }
    Ok(true)
}
