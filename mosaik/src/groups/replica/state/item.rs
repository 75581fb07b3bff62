//! The payload of a log entry.

use std::{fmt, sync::Arc};

use bytes::{BufMut, Bytes, BytesMut};
use serde::{Deserialize, Serialize};

use super::{
    control::Control,
    services::TimerPeriod,
    start::{MAX_INDICES, StartPart, join_generation, split_generation},
};
use crate::{
    groups::{
        replica::{
            encoding::{
                run::{CallsReader, EncodedRun, Runs, encode_call},
                session_id::SessionId,
                verdict::CommandVerdict,
            },
            format::Format,
            replay::ReplayBatch,
        },
        types::index::Index,
    },
    schema,
};

const COMMANDS: u8 = 0;
const CONTROL: u8 = 1;
/// A part of the start state. Versions that do not know this kind skip it.
const START: u8 = 2;
const BACKUP: u8 = 3;
/// The number of skipped indices (7 bytes, little-endian), the generation, and a batch.
const REPLAY: u8 = 4;
const SWITCH: u8 = 5;
/// The generation and an optional period, in postcard, and a call of one command.
const TIMER: u8 = 6;
/// An entry of `groups/member/results`, which a replica skips.
const RESULTS: u8 = 7;
/// The size of the header: the kind, the number of commands and the time.
const HEAD_BYTES: usize = 1 + 4 + 8;

/// The payload of one log entry, encoded once by the leader.
///
/// Encoded as: the kind (1 byte), the number of commands (4 bytes, little-endian; 0 for all kinds
/// without commands), the group's time in microseconds since 1970 (8 bytes, little-endian), and the
/// body. The body is a sequence of callers' runs, a [`Control`], a part of a whole state, a
/// [`ReplayBatch`], the [`Format`] to switch to, or a timer's command.
#[derive(Clone, derive_more::Debug, PartialEq, Eq, Serialize, Deserialize)]
#[debug("{self}")]
pub(crate) struct LogPayload(pub(crate) Bytes);

/// A decoded payload. Commands borrow from it; nothing is copied.
#[derive(Debug)]
pub(crate) enum DecodedPayload<'a> {
    Commands(Runs<'a>),
    Control(Control),
    Start(StartPart<'a>),
    Backup(StartPart<'a>),
    /// A batch, and the generation of its format.
    Replay(ReplayBatch, u8),
    Switch(Arc<Format>),
    /// A command that has no caller, and the generation of its format.
    Timer(CallsReader<'a>, u8, Option<TimerPeriod>),
}

impl LogPayload {
    /// Encodes a run; see [`EncodedRun::write_checked`].
    pub(crate) fn of_checked_run(
        time_us: u64,
        run: &EncodedRun,
        check: Option<impl FnMut(&[u8]) -> CommandVerdict>,
    ) -> Self {
        let mut out =
            BytesMut::with_capacity(HEAD_BYTES + run.bytes().len() + run.commands() as usize + 1);
        head(&mut out, COMMANDS, run.commands(), time_us);
        run.write_checked(check, &mut out);
        Self(out.freeze())
    }

    /// Encodes runs as they are. Empty runs are left out.
    #[cfg(any(test, feature = "fuzzing"))]
    pub(crate) fn of_runs(time_us: u64, runs: &[EncodedRun]) -> Self {
        let commands: u32 = runs.iter().fold(0, |sum, run| sum.saturating_add(run.commands()));
        let bytes: usize = runs.iter().map(|run| run.bytes().len()).sum();
        let mut out = BytesMut::with_capacity(HEAD_BYTES + bytes);
        head(&mut out, COMMANDS, commands, time_us);
        for run in runs.iter().filter(|run| run.commands() > 0) {
            out.extend_from_slice(run.bytes());
        }
        Self(out.freeze())
    }

    /// Encodes a control entry.
    pub(crate) fn control(time_us: u64, control: &Control) -> Self {
        // Encoding plain numbers and keys cannot fail.
        Self::part(CONTROL, time_us, &schema::encode(control).unwrap_or_default())
    }

    /// Encodes a part of the start state.
    pub(super) fn start(time_us: u64, part: &[u8]) -> Self {
        Self::part(START, time_us, part)
    }

    /// Encodes a part of a backup; `None` if it is malformed. It has no time of its own.
    pub(crate) fn backup(part: &[u8]) -> Option<Self> {
        StartPart::parse(part).map(|_| Self::part(BACKUP, 0, part))
    }

    pub(crate) fn switch(time_us: u64, to: &Format) -> Self {
        Self::part(SWITCH, time_us, &to.encode())
    }

    pub(crate) fn timer(
        time_us: u64,
        command: &[u8],
        generation: u8,
        period: Option<TimerPeriod>,
    ) -> Self {
        let mut out = BytesMut::new();
        head(&mut out, TIMER, 1, time_us);
        // Encoding plain numbers cannot fail.
        let encoded = schema::encode_into(&(generation, period), &mut out);
        debug_assert_eq!(encoded, Ok(()));
        out.extend_from_slice(&encode_call(command));
        Self(out.freeze())
    }

    /// Encodes a batch of a generation for a log that has reached `index`; `None` if it is malformed.
    pub(crate) fn replay(
        time_us: u64,
        batch: &ReplayBatch,
        index: Index,
        generation: u8,
    ) -> Option<Self> {
        let mut out = BytesMut::new();
        head(&mut out, REPLAY, batch.count_commands()?, time_us);
        let skipped = batch.floor.0.saturating_sub(index.0);
        out.put_u64_le(join_generation(skipped, generation));
        out.extend_from_slice(&batch.encode());
        (skipped <= MAX_INDICES).then(|| Self(out.freeze()))
    }

    /// Returns the number of indices that the entry skips before its first command.
    pub(crate) fn skipped(&self) -> u64 {
        if !self.is_replay() {
            return 0;
        }

        let bytes = self.0.get(HEAD_BYTES..).and_then(<[u8]>::first_chunk);
        let word = bytes.map_or(0, |bytes| u64::from_le_bytes(*bytes));
        split_generation(word).0.min(MAX_INDICES)
    }

    pub(crate) fn results(body: &[u8]) -> Self {
        Self::part(RESULTS, 0, body)
    }

    pub(crate) fn results_body(&self) -> Option<&[u8]> {
        if self.0.first() != Some(&RESULTS) {
            return None;
        }
        self.0.get(HEAD_BYTES..)
    }

    /// Returns true if the entry runs the user's code.
    pub(crate) fn changes_machine(&self) -> bool {
        !matches!(self.0.first(), Some(&(CONTROL | START | RESULTS)))
    }

    /// Returns the command at this position, with its caller's session.
    pub(crate) fn command(&self, position: usize) -> Option<(SessionId, &[u8])> {
        let DecodedPayload::Commands(runs) = self.content()? else { return None };
        runs.flat_map(|run| run.calls.flatten().map(move |command| (run.session, command)))
            .nth(position)
    }

    pub(crate) fn has_run_of(&self, session: SessionId) -> bool {
        let Some(DecodedPayload::Commands(mut runs)) = self.content() else { return false };
        runs.any(|run| run.session == session)
    }

    /// Returns whether the leader has checked its first run; `None` if it has no run.
    pub(crate) fn is_checked(&self) -> Option<bool> {
        let DecodedPayload::Commands(mut runs) = self.content()? else { return None };
        Some(runs.next()?.traces.is_accepted())
    }

    pub(crate) fn is_backup(&self) -> bool {
        self.0.first() == Some(&BACKUP)
    }

    pub(crate) fn is_timer(&self) -> bool {
        self.0.first() == Some(&TIMER)
    }

    pub(crate) fn is_replay(&self) -> bool {
        self.0.first() == Some(&REPLAY)
    }

    fn part(kind: u8, time_us: u64, part: &[u8]) -> Self {
        let mut out = BytesMut::with_capacity(HEAD_BYTES + part.len());
        head(&mut out, kind, 0, time_us);
        out.extend_from_slice(part);
        Self(out.freeze())
    }

    /// Returns the number by which the entry advances the application index.
    pub(crate) fn indices(&self) -> u64 {
        if self.is_backup()
            && let Some(DecodedPayload::Backup(part)) = self.content()
        {
            return part.indices;
        }
        self.skipped() + u64::from(self.commands())
    }

    pub(crate) fn commands(&self) -> u32 {
        match self.0.get(1..5) {
            Some(&[a, b, c, d]) => u32::from_le_bytes([a, b, c, d]),
            _ => 0,
        }
    }

    /// The group's time when it proposed the item, in microseconds since 1970.
    pub(crate) fn time_us(&self) -> u64 {
        match self.0.get(5..).and_then(<[u8]>::first_chunk) {
            Some(time) => u64::from_le_bytes(*time),
            None => 0,
        }
    }

    /// Returns true if the payload is a [`Control`].
    pub(crate) fn is_control(&self) -> bool {
        self.0.first() == Some(&CONTROL)
    }

    pub(crate) fn is_checkpoint(&self) -> bool {
        self.is_control()
            && matches!(
                self.content(),
                Some(DecodedPayload::Control(Control::Checkpoint | Control::MixedCheckpoint))
            )
    }

    /// Decodes the payload; `None` if it is malformed or contradicts its header. The whole payload
    /// is validated first, so it is never applied in part.
    pub(crate) fn content(&self) -> Option<DecodedPayload<'_>> {
        let body = self.0.get(HEAD_BYTES..)?;
        match *self.0.first()? {
            COMMANDS => {
                let runs = Runs::new(body);
                (runs.count_commands()? == self.commands())
                    .then_some(DecodedPayload::Commands(runs))
            }
            CONTROL if self.commands() == 0 => {
                schema::decode(body).ok().map(DecodedPayload::Control)
            }
            REPLAY => {
                let batch: ReplayBatch = schema::decode(body.get(8..)?).ok()?;
                (batch.count_commands()? == self.commands())
                    .then_some(DecodedPayload::Replay(batch, body[7]))
            }
            TIMER if self.commands() == 1 => {
                let ((generation, period), call) = schema::take(body).ok()?;
                let call = CallsReader::one(call).filter(|call| call.count_commands() == 1)?;
                Some(DecodedPayload::Timer(call, generation, period))
            }
            SWITCH if self.commands() == 0 => Format::decode(body).map(DecodedPayload::Switch),
            BACKUP if self.commands() == 0 => StartPart::parse(body).map(DecodedPayload::Backup),
            START if self.commands() == 0 => StartPart::parse(body).map(DecodedPayload::Start),
            _ => None,
        }
    }
}

fn head(out: &mut BytesMut, kind: u8, commands: u32, time_us: u64) {
    out.put_u8(kind);
    out.put_u32_le(commands);
    out.put_u64_le(time_us);
}

impl fmt::Display for LogPayload {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "item of {} bytes", self.0.len())
    }
}
