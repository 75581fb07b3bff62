//! Applies several commands atomically, provided the values they read are unchanged.
//!
//! A transaction first runs at its caller, on a copy of the local state, and is recorded as steps:
//! commands, each with the digest of its response if the caller read that. Applying it runs the
//! steps. If a response differs, the state is rolled back and the caller runs it again. This is
//! optimistic concurrency control with validation at commit (Kung and Robinson, 1981); the log's
//! order makes the validation the same on every member.

use std::collections::BTreeSet;

use bytes::{BufMut, Bytes, BytesMut};

use super::{
    field::WorkingField,
    kind::CommandOrigin,
    refusal::WriteRefusal,
    replay::{Execution, names_an_element},
    wire::TRANSACTION,
};
use crate::{
    collections::types::wire::{CommandReader, Malformed, put_bytes, put_number},
    schema::evolution::Fidelity,
};

/// The number of blake3 digest bytes by which responses are compared.
pub(super) const DIGEST: usize = 16;

/// A flag in the first byte: the digests are of the agreed format, and the commands of the caller's own.
/// The translation to the agreed format clears it. So it is logged only after the switch, and conflicts.
pub(super) const IS_TRANSLATED: u8 = 0x80;

pub(super) const CONFLICT: u8 = 0;
pub(super) const DONE: u8 = 1;

pub(super) fn digest(response: &[u8]) -> [u8; DIGEST] {
    let mut digest = [0; DIGEST];
    digest.copy_from_slice(&blake3::hash(response).as_bytes()[..DIGEST]);
    digest
}

/// A command, with the digest of its response if the caller read that.
#[derive(Clone, Debug)]
pub(super) struct RecordedStep {
    pub(super) field: u32,
    pub(super) command: BytesMut,
    pub(super) seen: Option<[u8; DIGEST]>,
}

/// Encodes a transaction of a store with this many fields. If `keep` is false, it only validates its reads.
pub(super) fn encode(
    fields: u64,
    keep: bool,
    is_translated: bool,
    steps: &[RecordedStep],
) -> Bytes {
    let mut out = BytesMut::new();
    put_number(&mut out, fields + TRANSACTION);
    let has_translated_reads = is_translated && steps.iter().any(|step| step.seen.is_some());
    out.put_u8(u8::from(keep) | if has_translated_reads { IS_TRANSLATED } else { 0 });

    for step in steps {
        put_step(&mut out, step.field as usize, step.seen.as_ref(), &step.command);
    }
    out.freeze()
}

/// Encodes a transaction that applies `write` if `read` has this response, which must be the same in all
/// formats.
pub(crate) fn encode_conditional(
    fields: u64,
    field: u32,
    read: BytesMut,
    response: &[u8],
    write: BytesMut,
) -> Bytes {
    let read = RecordedStep { field, command: read, seen: Some(digest(response)) };
    encode(fields, true, false, &[read, RecordedStep { field, command: write, seen: None }])
}

pub(super) fn put_step(
    out: &mut BytesMut,
    field: usize,
    seen: Option<&[u8; DIGEST]>,
    command: &[u8],
) {
    put_number(out, field as u64);
    out.put_u8(u8::from(seen.is_some()));
    if let Some(seen) = seen {
        out.extend_from_slice(seen);
    }
    put_bytes(out, command);
}

/// Reads the field number, the digest and the command of a step.
pub(super) fn take_step<'a>(
    input: &mut CommandReader<'a>,
) -> Result<(usize, Option<&'a [u8; DIGEST]>, &'a [u8]), Malformed> {
    let number = input.index()?;
    let seen = if input.flag()? {
        let (seen, rest) = input.0.split_first_chunk().ok_or(Malformed)?;
        input.0 = rest;
        Some(seen)
    } else {
        None
    };
    Ok((number, seen, input.bytes()?))
}

/// Applies a transaction and responds with `DONE` or `CONFLICT`.
pub(super) fn apply(
    fields: &mut [Box<dyn WorkingField>],
    mut input: CommandReader<'_>,
    at: &CommandOrigin,
    response: &mut BytesMut,
    mut execution: Execution<'_>,
) -> Result<(), WriteRefusal> {
    if input.0.first().is_some_and(|flags| flags & !1 == IS_TRANSLATED) {
        response.put_u8(CONFLICT);
        return Ok(());
    }

    let keep = input.flag()?;
    let mut touched = BTreeSet::new();
    let done = run(fields, &mut touched, input, at, &mut execution);

    let keep = keep && done == Ok(true);
    for number in touched {
        fields[number].finish(keep);
    }
    match execution {
        Execution::First(notes) if keep && has_changes(CommandReader(notes)) => {}
        Execution::First(notes) => notes.clear(),
        Execution::Replay { overwrites, .. } => *overwrites &= keep,
    }

    response.put_u8(if done? { DONE } else { CONFLICT });
    Ok(())
}

/// Returns true if one of the steps with these notes has changed something.
fn has_changes(mut notes: CommandReader<'_>) -> bool {
    while let Ok(note) = notes.bytes()
        && let Ok(_removed) = notes.bytes()
    {
        if !note.is_empty() {
            return true;
        }
    }
    false
}

/// Runs the steps. Returns false at the first response that differs from the recorded one.
fn run(
    fields: &mut [Box<dyn WorkingField>],
    touched: &mut BTreeSet<usize>,
    mut input: CommandReader<'_>,
    at: &CommandOrigin,
    execution: &mut Execution<'_>,
) -> Result<bool, WriteRefusal> {
    let mut step_response = BytesMut::new();
    while !input.is_empty() {
        let (number, seen, command) = take_step(&mut input)?;
        let field = fields.get_mut(number).ok_or(Malformed)?;
        if touched.insert(number) {
            field.begin();
        }

        step_response.clear();
        let is_as_before =
            run_step(&mut **field, CommandReader(command), at, &mut step_response, execution)?;
        let is_seen = |seen| has_digest(&**field, command, &step_response, seen, execution);
        if !is_as_before || !seen.is_none_or(is_seen) {
            return Ok(false);
        }
    }
    Ok(true)
}

/// Returns true if a step's response has the digest that its caller saw.
fn has_digest(
    field: &dyn WorkingField,
    command: &[u8],
    response: &[u8],
    seen: &[u8; DIGEST],
    execution: &Execution<'_>,
) -> bool {
    let Some(formats) = field.formats() else { return *seen == digest(response) };

    formats.any_encoding(
        response,
        matches!(execution, Execution::Replay { .. }),
        |translator, response| translator.response(command, response, Fidelity::Lossless),
        |response| *seen == digest(response),
    )
}

/// Runs one step. Its part of the transaction's note is its own note and, for a bulk removal, its response.
/// Returns false if a replay removes another number of entries in bulk, or picks an element that the step
/// did not find the first time.
fn run_step(
    field: &mut dyn WorkingField,
    command: CommandReader<'_>,
    at: &CommandOrigin,
    step_response: &mut BytesMut,
    execution: &mut Execution<'_>,
) -> Result<bool, WriteRefusal> {
    let is_bulk = field.is_bulk_removal(command);
    match execution {
        Execution::First(notes) => {
            let mut note = BytesMut::new();
            Execution::First(&mut note).apply(field, command, at, step_response)?;
            put_bytes(notes, &note);
            put_bytes(notes, if is_bulk { step_response } else { &[] });
            Ok(true)
        }
        Execution::Replay { note: notes, entry, overwrites } => {
            let mut rest = CommandReader(notes);
            let note = rest.bytes()?;
            let removed = rest.bytes()?;
            *notes = rest.0;

            // A step without effect runs too: the other steps may rely on its postcondition.
            let mut fresh = BytesMut::new();
            let execution = match note {
                [] => Execution::First(&mut fresh),
                note => Execution::Replay { note, entry: *entry, overwrites },
            };
            execution.apply(field, command, at, step_response)?;
            Ok(!names_an_element(&fresh) && (!is_bulk || removed == &step_response[..]))
        }
    }
}
