//! The outcome of a replay. Its encoding is part of the disk format.

use std::fmt;

use bytes::Bytes;
use serde::{Deserialize, Serialize, de::DeserializeOwned};

use crate::{
    groups::{replica::machine::Overwrite, types::index::Index},
    id::PeerId,
    schema::{
        self, DecodeError,
        sealed::{self, ZoneLabel},
    },
};

/// The most bytes of new responses in the report of one batch. Later ones are left out.
const MAX_RESPONSE_BYTES: usize = if cfg!(test) { 1024 } else { 64 << 20 };

/// Identifies the log entry that a report is about.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) struct ReportId {
    pub(crate) time_us: u64,
    pub(crate) digest: u64,
}

/// The outcome of one batch.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(crate) struct ReplayReport {
    pub(crate) id: ReportId,
    pub(crate) same: u64,
    pub(crate) changed: Vec<ChangedCommand>,
    pub(crate) dropped: Vec<DroppedCalls>,
    /// Only the members that have applied the batch know these.
    #[serde(skip)]
    pub(crate) overwrites: Vec<Overwrite>,
    /// The size of the new responses, while the batch is applied.
    #[serde(skip)]
    pub(crate) response_bytes: usize,
}

impl ReplayReport {
    pub(crate) fn is_empty(&self) -> bool {
        self.same == 0 && self.changed.is_empty() && self.dropped.is_empty()
    }

    pub(crate) fn push_changed(&mut self, mut change: ChangedCommand) {
        self.response_bytes = self.response_bytes.saturating_add(change.after.len());
        if self.response_bytes > MAX_RESPONSE_BYTES {
            change.after = Bytes::new();
        }
        self.changed.push(change);
    }

    pub(crate) fn add(&mut self, other: &Self) {
        self.same = self.same.saturating_add(other.same);
        self.changed.extend_from_slice(&other.changed);
        self.dropped.extend_from_slice(&other.dropped);
        self.overwrites.extend_from_slice(&other.overwrites);
    }

    /// Returns about the memory that the report takes.
    pub(super) fn bytes(&self) -> usize {
        let content = self
            .changed
            .iter()
            .map(|change| change.command.len() + change.before.len() + change.after.len());
        size_of::<Self>()
            + size_of_val(&self.changed[..])
            + size_of_val(&self.dropped[..])
            + size_of_val(&self.overwrites[..])
            + content.sum::<usize>()
    }
}

/// A replayed command whose response differs from the one that its caller got.
///
/// A response has the return type of the method for a `#[group_state]`, and the type
/// [`Response`](crate::groups::StateMachine::Response) for any other state machine.
///
/// ```no_run
/// # fn example(change: &mosaik::groups::ChangedCommand) -> anyhow::Result<()> {
/// if change.method == "book" {
///     let (before, after): (Option<u8>, Option<u8>) = (change.before()?, change.after()?);
///     println!("a guest had seat {before:?}, and has {after:?}");
/// }
/// # Ok(()) }
/// ```
///
/// The [writes of a collection](crate::guide::quorums#collections) have these responses. Replaced and
/// removed values are listed only for methods ending in `_and_get`.
///
/// | write | response |
/// |---|---|
/// | `insert`, `write`, `push`, `swap` | the replaced value, for a map or `Cell` |
/// | removal by key | the removed value |
/// | pop, removal by index | the removed element |
/// | compare-exchange, write of a `Once`, transaction, `execute_many` | whether it succeeded (`bool`) |
/// | `clear` (except of a `Cell`), `truncate`, `remove_range` | the number removed (`u64`) |
/// | `push` of a job | the id (`u64`) |
/// | `take` of a job | `Option<(id, attempt, job)>` |
/// | `done` of a job | a `u8`: 1 if the job was removed, 2 if it was already gone |
#[derive(Clone, derive_more::Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ChangedCommand {
    /// The node that submitted the command.
    #[debug("{}", caller.fmt_short())]
    pub caller: PeerId,
    /// The index, or the version of a collection, that the caller got.
    pub index: Index,
    /// The name of the method, such as `withdraw` or `jobs.pop_front`. It is `command` for a state
    /// machine that is written by hand.
    pub method: String,
    // Not shown, since they may hold sealed values.
    #[debug(skip)]
    pub(crate) command: Bytes,
    #[debug(skip)]
    pub(crate) before: Bytes,
    #[debug(skip)]
    pub(crate) after: Bytes,
    #[debug(skip)]
    #[serde(skip)]
    pub(crate) zone: Option<&'static ZoneLabel>,
}

impl ChangedCommand {
    /// Decodes the [`Command`](crate::groups::StateMachine::Command) of a state machine. A write of a
    /// collection has no such type, and is identified by `caller` and `index`.
    ///
    /// # Errors
    /// If the bytes are no `C`.
    pub fn command<C: DeserializeOwned>(&self) -> Result<C, DecodeError> {
        self.decode(&self.command)
    }

    /// Decodes the response that the caller got, or that an earlier replay reported.
    ///
    /// # Errors
    /// If the bytes are no `R`.
    pub fn before<R: DeserializeOwned>(&self) -> Result<R, DecodeError> {
        self.decode(&self.before)
    }

    /// Decodes the response that holds now.
    ///
    /// # Errors
    /// If the bytes are no `R`, or were left out: 1 MiB of replayed commands keeps at most 64 MiB of new
    /// responses.
    pub fn after<R: DeserializeOwned>(&self) -> Result<R, DecodeError> {
        self.decode(&self.after)
    }

    fn decode<T: DeserializeOwned>(&self, bytes: &[u8]) -> Result<T, DecodeError> {
        sealed::within(self.zone, || schema::decode(bytes))
    }
}

/// Calls of one node that could not be replayed. A call is one command, or one batch.
#[derive(Clone, derive_more::Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct DroppedCalls {
    /// The node that made the calls or, if that is no longer known, the one that reported them.
    #[debug("{}", caller.fmt_short())]
    pub caller: PeerId,
    /// The number of calls.
    pub calls: u64,
    /// The reason why they were not replayed.
    pub reason: DropReason,
}

/// The reason why calls were not replayed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub enum DropReason {
    /// They were no longer kept, because of
    /// [`replay_limit`](crate::groups::ConsensusConfig::replay_limit) or a migration, or they stand for a
    /// restored backup. Their effects are lost.
    ///
    /// A call is also skipped if the winning side cannot tell whether it has applied it. Each side
    /// remembers the last 512 processes that sent it commands, and those of the commands that it keeps.
    /// With more processes, the winner cannot tell if the loser had more too, if it has not kept all its
    /// commands since the split, or if its leader has started since.
    NotKept,
    /// Like `NotKept`, but [`rebuild`](crate::groups::StateMachine::rebuild) has carried the resulting
    /// state over.
    Rebuilt,
    /// The state machine panicked at the call, or could not decode it.
    Refused {
        /// The index that the caller got; zero for a command of `rebuild`.
        index: Index,
    },
}

impl fmt::Display for DropReason {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::NotKept => f.write_str("no longer kept"),
            Self::Rebuilt => f.write_str("no longer kept; the resulting state was carried over"),
            Self::Refused { index } => write!(f, "the state machine refused command {index}"),
        }
    }
}
