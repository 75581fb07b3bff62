//! The latest calls and their responses. The encoding is part of the disk format.

use std::collections::VecDeque;

use bytes::{Buf, BufMut, Bytes, BytesMut};

use crate::{
    groups::{
        replica::{
            encoding::{
                reply::Reply,
                response::MachineResponse,
                run::{CallsReader, encode_commands},
                session_id::SessionId,
            },
            format::translate::{Translation, converted},
        },
        types::index::Index,
    },
    schema::{
        DecodeError,
        evolution::{ConvertError, Fidelity},
        varint,
    },
};

/// The size at which the open chunk is frozen. A clone copies only the open chunk.
const CHUNK_BYTES: usize = 32 * 1024;

/// The response to a recorded call.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum RecordedResponse<'a> {
    /// The call restates a state, and had no caller.
    Unrequested,
    /// The call panicked or was undecodable, and changed nothing.
    Refused,
    Unencodable,
    Applied(&'a [u8]),
}

impl<'a> From<&'a MachineResponse> for RecordedResponse<'a> {
    fn from(response: &'a MachineResponse) -> Self {
        match response {
            MachineResponse::Applied(reply) => Self::Applied(reply.as_bytes()),
            MachineResponse::Unencodable => Self::Unencodable,
            MachineResponse::Undecodable
            | MachineResponse::Skipped(_)
            | MachineResponse::KeyReused
            | MachineResponse::KeysFull => Self::Refused,
        }
    }
}

/// A call as it was first applied.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct RecordedCall<'a> {
    pub(crate) session: SessionId,
    pub(crate) sequence: u64,
    /// The index that its caller was given.
    pub(crate) index: Index,
    pub(crate) time_us: u64,
    /// The commands, encoded as in a run.
    pub(crate) commands: &'a [u8],
    /// The machine's own record of what the call did.
    pub(crate) note: &'a [u8],
    pub(crate) first: RecordedResponse<'a>,
    /// The response of the last replay, if it differs from `first`.
    pub(crate) revised: Option<RecordedResponse<'a>>,
}

impl<'a> RecordedCall<'a> {
    /// Returns the response that the application was told last.
    pub(crate) fn response(&self) -> RecordedResponse<'a> {
        self.revised.unwrap_or(self.first)
    }

    pub(super) fn put(&self, out: &mut Vec<u8>) {
        out.extend_from_slice(&self.session.0.to_le_bytes());
        out.extend_from_slice(&self.time_us.to_le_bytes());
        varint::put(out, self.sequence);
        varint::put(out, self.index.0);
        put_bytes(out, self.commands);
        put_bytes(out, self.note);
        put_response(out, Some(self.first));
        put_response(out, self.revised);
    }

    /// Reads the next call, and advances `input`. Returns `None` at the end, or if it is malformed.
    pub(super) fn take(input: &mut &'a [u8]) -> Option<Self> {
        let (session, rest) = input.split_first_chunk()?;
        let (time_us, rest) = rest.split_first_chunk()?;
        let (sequence, rest) = varint::take_u64(rest).ok()?;
        let (index, mut rest) = varint::take_u64(rest).ok()?;
        let commands = take_bytes(&mut rest)?;
        let note = take_bytes(&mut rest)?;
        let first = take_response(&mut rest)?;
        let revised = match rest {
            [0, after @ ..] => {
                rest = after;
                None
            }
            _ => Some(take_response(&mut rest)?),
        };

        *input = rest;
        Some(Self {
            session: SessionId(u64::from_le_bytes(*session)),
            time_us: u64::from_le_bytes(*time_us),
            sequence,
            index: Index(index),
            commands,
            note,
            first,
            revised,
        })
    }

    /// Iterates over consecutive encoded calls.
    pub(super) fn all(mut input: &'a [u8]) -> impl Iterator<Item = Self> {
        std::iter::from_fn(move || Self::take(&mut input))
    }

    /// Validates consecutive encoded calls, and returns the number of their commands.
    pub(super) fn count_commands(mut input: &'a [u8]) -> Option<u64> {
        let mut commands = 0;
        while !input.is_empty() {
            let call = Self::take(&mut input).filter(|call| is_sequence(call.sequence))?;
            commands += u64::from(CallsReader::one(call.commands)?.count_commands());
        }
        Some(commands)
    }
}

/// Returns true if a number from a peer leaves room for all further calls of its session.
pub(super) fn is_sequence(number: u64) -> bool {
    (1..1 << 62).contains(&number)
}

fn put_bytes(out: &mut Vec<u8>, bytes: &[u8]) {
    varint::put(out, bytes.len() as u64);
    out.extend_from_slice(bytes);
}

fn take_bytes<'a>(input: &mut &'a [u8]) -> Option<&'a [u8]> {
    let (len, rest) = varint::take_u32(input).ok()?;
    let (bytes, rest) = rest.split_at_checked(len as usize)?;
    *input = rest;
    Some(bytes)
}

fn put_response(out: &mut Vec<u8>, response: Option<RecordedResponse<'_>>) {
    match response {
        None => out.push(0),
        Some(RecordedResponse::Unrequested) => out.push(1),
        Some(RecordedResponse::Refused) => out.push(2),
        Some(RecordedResponse::Unencodable) => out.push(3),
        Some(RecordedResponse::Applied(reply)) => {
            out.push(4);
            put_bytes(out, reply);
        }
    }
}

/// Reads a response that must be present.
fn take_response<'a>(input: &mut &'a [u8]) -> Option<RecordedResponse<'a>> {
    match input.split_off_first()? {
        1 => Some(RecordedResponse::Unrequested),
        2 => Some(RecordedResponse::Refused),
        3 => Some(RecordedResponse::Unencodable),
        4 => Some(RecordedResponse::Applied(take_bytes(input)?)),
        _ => None,
    }
}

/// Encoded calls in the order in which they were applied.
#[derive(Clone, Debug, Default)]
pub(super) struct CallJournal {
    frozen: VecDeque<Bytes>,
    frozen_bytes: usize,
    open: Vec<u8>,
}

impl CallJournal {
    pub(super) fn bytes(&self) -> usize {
        self.frozen_bytes + self.open.len()
    }

    pub(super) fn push(&mut self, call: &RecordedCall<'_>) {
        call.put(&mut self.open);
        if self.open.len() >= CHUNK_BYTES {
            self.freeze();
        }
    }

    fn freeze(&mut self) {
        self.frozen_bytes += self.open.len();
        self.frozen.push_back(std::mem::take(&mut self.open).into_boxed_slice().into());
    }

    /// Removes the oldest call, and returns its session, sequence number and time.
    pub(super) fn pop(&mut self) -> Option<(SessionId, u64, u64)> {
        if self.frozen.is_empty() && !self.open.is_empty() {
            self.freeze();
        }

        let chunk = self.frozen.front_mut()?;
        let mut rest = &chunk[..];
        let RecordedCall { session, sequence, time_us, .. } = RecordedCall::take(&mut rest)?;
        let size = chunk.len() - rest.len();

        chunk.advance(size);
        self.frozen_bytes -= size;
        if chunk.is_empty() {
            self.frozen.pop_front();
        }
        Some((session, sequence, time_us))
    }

    fn chunks(&self) -> impl Iterator<Item = &[u8]> {
        self.frozen.iter().map(|chunk| &chunk[..]).chain([&self.open[..]])
    }

    pub(super) fn calls(&self) -> impl Iterator<Item = RecordedCall<'_>> {
        self.chunks().flat_map(RecordedCall::all)
    }

    pub(super) fn encode(&self, out: &mut BytesMut) {
        out.reserve(self.bytes());
        self.chunks().for_each(|chunk| out.put_slice(chunk));
    }

    pub(super) fn decode(bytes: &[u8]) -> Option<Self> {
        RecordedCall::count_commands(bytes)?;
        let mut journal = Self::default();
        RecordedCall::all(bytes).for_each(|call| journal.push(&call));
        Some(journal)
    }
}

fn with_reply<'a>(
    response: RecordedResponse<'a>,
    reply: &'a Option<Reply>,
) -> RecordedResponse<'a> {
    match (response, reply) {
        (_, Some(reply)) => RecordedResponse::Applied(reply.as_bytes()),
        (RecordedResponse::Applied(_), None) => RecordedResponse::Unencodable,
        (other, None) => other,
    }
}

impl RecordedCall<'_> {
    /// Passes the conversion of a recorded call to `take`. Its commands must lose nothing.
    pub(crate) fn translate<R>(
        &self,
        translation: &Translation,
        take: impl FnOnce(&RecordedCall<'_>) -> R,
    ) -> Result<R, ConvertError> {
        let commands = CallsReader::one(self.commands).and_then(|mut calls| calls.next());
        let commands = translation
            .commands(commands.ok_or(DecodeError::UnexpectedEnd)?, Fidelity::Lossless)?;
        let note = match self.note {
            [] => Bytes::new(),
            note => converted(|out| translation.note(&commands[0], note, out))?,
        };

        let reply = |response| match response {
            Some(RecordedResponse::Applied(reply)) => translation.reply(&commands, reply).ok(),
            _ => None,
        };
        let first = reply(Some(self.first));
        let revised = reply(self.revised);

        Ok(take(&RecordedCall {
            commands: &encode_commands(&commands),
            note: &note,
            first: with_reply(self.first, &first),
            revised: self.revised.map(|response| with_reply(response, &revised)),
            ..*self
        }))
    }
}
