//! Runs: consecutive calls of one client session, as sent to the leader and stored in the log.

use bytes::{BufMut, Bytes, BytesMut};

use super::{
    annotations::{AnnotationBuilder, AnnotationReader},
    key::CallKey,
    session_id::SessionId,
    verdict::{CommandRefusal, CommandVerdict},
};
use crate::{groups::types::config::MAX_COMMANDS, schema::varint};

/// The size of a run's header; see [`RunBuilder`] for its fields.
const HEAD_BYTES: usize = 8 + 8 + 8 + 4;
/// The bit in a run's number of calls which says that trace contexts follow the calls.
const HAS_TRACES: u32 = 1 << 31;
/// The bit which says that keys follow the calls and their trace contexts.
const HAS_KEYS: u32 = 1 << 23;
/// The seven bits from this one up, in a run's number of calls, hold the generation of its format.
const GENERATION_SHIFT: u32 = 24;

/// Encodes calls of one session that have consecutive sequence numbers.
///
/// Encoded as: the session, the sequence number of the first call, the lowest number that has not
/// been answered (8 bytes each, little-endian), the number of calls (4 bytes, little-endian), and
/// for each call the number of its commands, then length and content of each (varints). With
/// [`HAS_TRACES`], the calls' [trace contexts](super::annotations) follow, and then with
/// [`HAS_KEYS`] their keys.
#[derive(Debug)]
pub(crate) struct RunBuilder {
    out: BytesMut,
    calls: u32,
    commands: u32,
    traces: AnnotationBuilder,
    keys: AnnotationBuilder,
    generation: u8,
}

impl RunBuilder {
    /// Starts a run at sequence number `first`; numbers begin at 1. The caller no longer needs the
    /// responses below `lowest_outstanding`.
    pub(crate) fn new(session: SessionId, first: u64, lowest_outstanding: u64) -> Self {
        let mut out = BytesMut::with_capacity(HEAD_BYTES + 128);
        out.put_u64_le(session.0);
        out.put_u64_le(first);
        out.put_u64_le(lowest_outstanding);
        out.put_u32_le(0);

        Self {
            out,
            calls: 0,
            commands: 0,
            traces: AnnotationBuilder::default(),
            keys: AnnotationBuilder::default(),
            generation: 0,
        }
    }

    /// Sets the generation of the format in which the commands are encoded.
    pub(crate) fn in_generation(self, generation: u8) -> Self {
        Self { generation, ..self }
    }

    /// Adds a call of one command.
    #[inline]
    pub(crate) fn push(&mut self, command: &[u8]) {
        self.call(1);
        self.command(command);
    }

    /// Adds a call of several commands, which are applied together. An empty call is ignored.
    pub(crate) fn push_many<C: AsRef<[u8]>>(&mut self, commands: &[C]) {
        if !commands.is_empty() {
            self.call(commands.len() as u32);
            commands.iter().for_each(|command| self.command(command.as_ref()));
        }
    }

    /// Gives the last call its encoded trace context.
    pub(crate) fn trace_last(&mut self, trace: &[u8]) {
        if let Some(last) = self.calls.checked_sub(1) {
            self.traces.set(last, trace);
        }
    }

    /// Gives the last call its key.
    pub(crate) fn key_last(&mut self, key: &CallKey) {
        if let Some(last) = self.calls.checked_sub(1) {
            self.keys.set(last, &key.encode());
        }
    }

    fn call(&mut self, commands: u32) {
        self.calls += 1;
        self.commands += commands;
        varint::put(&mut self.out, commands.into());
    }

    fn command(&mut self, command: &[u8]) {
        // A command is limited to a few megabytes when it is submitted.
        varint::put(&mut self.out, command.len() as u64);
        self.out.extend_from_slice(command);
    }

    pub(crate) fn finish(mut self) -> EncodedRun {
        let mut calls = self.calls | u32::from(self.generation) << GENERATION_SHIFT;
        for (annotations, flag) in [(self.traces, HAS_TRACES), (self.keys, HAS_KEYS)] {
            if let Some(annotations) = annotations.finish(self.calls) {
                self.out.extend_from_slice(&annotations);
                calls |= flag;
            }
        }

        self.out[HEAD_BYTES - 4..HEAD_BYTES].copy_from_slice(&calls.to_le_bytes());
        EncodedRun { commands: self.commands, bytes: self.out.freeze() }
    }
}

/// An encoded run, which is forwarded and logged without being encoded again.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct EncodedRun {
    commands: u32,
    bytes: Bytes,
}

impl EncodedRun {
    /// Validates a run from a peer; `None` unless the bytes are exactly one run. The caller must
    /// check that the session belongs to that peer.
    pub(crate) fn parse(bytes: Bytes) -> Option<Self> {
        let mut runs = Runs::new(&bytes);
        let commands = runs.count_commands()?;
        runs.next()?;
        let one = runs.rest.is_empty();
        one.then_some(Self { commands, bytes })
    }

    pub(crate) fn bytes(&self) -> &Bytes {
        &self.bytes
    }

    pub(crate) fn commands(&self) -> u32 {
        self.commands
    }

    pub(crate) fn has_keys(&self) -> bool {
        Runs::new(&self.bytes).head().is_some_and(|(_, [_, keyed])| keyed > 0)
    }

    /// Appends the run as a leader logs it. With `check`, it is marked as accepted, and each command that
    /// fails the check is replaced.
    pub(crate) fn write_checked(
        &self,
        mut check: Option<impl FnMut(&[u8]) -> CommandVerdict>,
        out: &mut BytesMut,
    ) {
        if self.commands == 0 {
            return;
        }
        let Some(run) = self.view() else { return };

        out.put_slice(&self.bytes[..HEAD_BYTES - 1]);
        out.put_u8(self.bytes[HEAD_BYTES - 1] | HAS_TRACES.to_le_bytes()[3]);

        for call in run.calls {
            varint::put(out, call.left.into());
            for command in call {
                let marker;
                let command = match check.as_mut().map(|check| check(command)) {
                    None | Some(CommandVerdict::Accepted) => command,
                    Some(CommandVerdict::Rejected) => &[],
                    Some(CommandVerdict::Refused(refusal)) => {
                        marker = refusal.marker(command);
                        &marker
                    }
                };
                varint::put(out, command.len() as u64);
                out.put_slice(command);
            }
        }

        run.traces.write_marked(run.calls.left, check.is_some(), out);
        run.keys.write(out);
    }

    pub(crate) fn generation(&self) -> Option<u8> {
        Runs::new(&self.bytes).head().map(|(run, _)| run.generation)
    }

    /// Returns the run's session, sequence numbers and calls.
    pub(crate) fn view(&self) -> Option<Run<'_>> {
        Runs::new(&self.bytes).next()
    }
}

/// An iterator over the runs of a log entry.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Runs<'a> {
    rest: &'a [u8],
}

/// Calls of one session that have consecutive sequence numbers.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Run<'a> {
    pub(crate) session: SessionId,
    pub(crate) first: u64,
    pub(crate) lowest_outstanding: u64,
    pub(crate) generation: u8,
    pub(crate) calls: CallsReader<'a>,
    pub(crate) traces: AnnotationReader<'a>,
    pub(crate) keys: AnnotationReader<'a>,
}

/// An iterator over the calls of a run.
#[derive(Clone, Copy, Debug)]
pub(crate) struct CallsReader<'a> {
    rest: &'a [u8],
    left: u32,
}

/// An iterator over the commands of one call.
#[derive(Clone, Copy, Debug)]
pub(crate) struct CallReader<'a> {
    rest: &'a [u8],
    left: u32,
}

/// Returns the encoded size of a call with `count` commands of these lengths.
pub(crate) fn call_bytes(count: u32, lengths: impl Iterator<Item = usize>) -> usize {
    let command = |length: usize| varint::len(length as u64).saturating_add(length);
    lengths.map(command).fold(varint::len(count.into()), usize::saturating_add)
}

impl<'a> Runs<'a> {
    pub(crate) fn new(bytes: &'a [u8]) -> Self {
        Self { rest: bytes }
    }

    /// Validates the runs and counts their commands; `None` if any bytes are malformed, or a run or
    /// a call is empty. Iterators over validated runs never stop early.
    pub(crate) fn count_commands(mut self) -> Option<u32> {
        let mut commands = 0_u32;
        while !self.rest.is_empty() {
            let (run, [traced, keyed]) = self.head()?;
            let mut calls = run.calls;
            if calls.left == 0 {
                return None;
            }
            // Sequence numbers begin at 1 and must not overflow.
            if run.first == 0 || run.first.checked_add(u64::from(calls.left)).is_none() {
                return None;
            }

            while calls.left > 0 {
                let call = calls.next().filter(|call| call.left > 0)?;
                commands = commands.checked_add(call.left)?;
            }

            let (_, rest) = AnnotationReader::split(calls.rest, traced)?;
            (_, self.rest) = AnnotationReader::split(rest, keyed)?;
        }
        Some(commands)
    }

    /// Returns the next run without its annotations, and the numbers of its trace contexts and keys.
    fn head(&self) -> Option<(Run<'a>, [u32; 2])> {
        let (session, rest) = self.rest.split_first_chunk()?;
        let (first, rest) = rest.split_first_chunk()?;
        let (lowest, rest) = rest.split_first_chunk()?;
        let (calls, rest) = rest.split_first_chunk()?;
        let calls = u32::from_le_bytes(*calls);
        let left = calls & (HAS_KEYS - 1);

        let run = Run {
            session: SessionId(u64::from_le_bytes(*session)),
            first: u64::from_le_bytes(*first),
            lowest_outstanding: u64::from_le_bytes(*lowest),
            generation: ((calls & !HAS_TRACES) >> GENERATION_SHIFT) as u8,
            calls: CallsReader { rest, left },
            traces: AnnotationReader::default(),
            keys: AnnotationReader::default(),
        };
        Some((run, [HAS_TRACES, HAS_KEYS].map(|flag| if calls & flag == 0 { 0 } else { left })))
    }
}

impl<'a> Iterator for Runs<'a> {
    type Item = Run<'a>;

    fn next(&mut self) -> Option<Run<'a>> {
        let (mut run, [traced, keyed]) = self.head()?;
        let mut calls = run.calls;
        calls.by_ref().for_each(drop);
        let rest;
        (run.traces, rest) = AnnotationReader::split(calls.rest, traced)?;
        (run.keys, self.rest) = AnnotationReader::split(rest, keyed)?;
        Some(run)
    }
}

/// Encodes a call of one command.
pub(crate) fn encode_call(command: &[u8]) -> Vec<u8> {
    encode_commands(&[command])
}

/// Encodes a call of any number of commands.
pub(crate) fn encode_commands(commands: &[impl AsRef<[u8]>]) -> Vec<u8> {
    let mut call = Vec::new();
    varint::put(&mut call, commands.len() as u64);
    for command in commands.iter().map(AsRef::as_ref) {
        varint::put(&mut call, command.len() as u64);
        call.extend_from_slice(command);
    }
    call
}

impl<'a> CallsReader<'a> {
    /// Reads an encoded call; `None` unless the bytes are exactly one call within the limits.
    pub(crate) fn one(bytes: &'a [u8]) -> Option<Self> {
        let calls = Self { rest: bytes, left: 1 };
        let mut end = calls;
        let is_sized = (1..=MAX_COMMANDS).contains(&(end.next()?.left as usize));
        (is_sized && end.rest.is_empty()).then_some(calls)
    }

    /// Returns the next call as it is encoded.
    pub(crate) fn next_encoded(&mut self) -> Option<&'a [u8]> {
        let before = self.rest;
        self.next()?;
        before.get(..before.len() - self.rest.len())
    }

    /// Returns the number of commands in the remaining calls.
    pub(crate) fn count_commands(&self) -> u32 {
        self.fold(0, |sum: u32, call| sum.saturating_add(call.left))
    }

    /// Returns the leader's first refusal among the remaining commands.
    pub(crate) fn refusal(self) -> Option<CommandRefusal> {
        self.flatten().find_map(CommandRefusal::of)
    }

    /// Splits off the next call, as an iterator of its own.
    pub(crate) fn split_first(&mut self) -> Option<Self> {
        let alone = Self { rest: self.rest, left: 1 };
        self.next().map(|_| alone)
    }
}

impl<'a> Iterator for CallsReader<'a> {
    type Item = CallReader<'a>;

    #[inline]
    fn next(&mut self) -> Option<CallReader<'a>> {
        if self.left == 0 {
            return None;
        }

        let (commands, rest) = varint::take_u32(self.rest).ok()?;
        let call = CallReader { rest, left: commands };
        let mut end = call;
        for _ in 0..commands {
            end.next()?;
        }

        self.rest = end.rest;
        self.left -= 1;
        Some(call)
    }
}

impl CallReader<'_> {
    /// Returns the number of remaining commands.
    pub(crate) fn count_left(&self) -> u32 {
        self.left
    }

    /// See [`call_bytes`].
    pub(crate) fn bytes(&self) -> usize {
        call_bytes(self.left, self.map(<[u8]>::len))
    }
}

impl<'a> Iterator for CallReader<'a> {
    type Item = &'a [u8];

    #[inline]
    fn next(&mut self) -> Option<&'a [u8]> {
        if self.left == 0 {
            return None;
        }
        let (len, rest) = varint::take_u32(self.rest).ok()?;
        let (command, rest) = rest.split_at_checked(len as usize)?;
        self.rest = rest;
        self.left -= 1;
        Some(command)
    }
}
