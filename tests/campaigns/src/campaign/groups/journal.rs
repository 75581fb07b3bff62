//! The campaign's state machine. Its responses reveal the order in which commands were applied.

use mosaik::{
    Bytes, UniqueId,
    groups::{ApplyContext, StateMachine, decode_state, encode_state},
    primitives::encoding::{DecodeError, EncodeError},
};
use serde::{Deserialize, Serialize};

/// A summary of a journal: its length, a digest of all entries, and the first entry, which
/// distinguishes the journals of two incarnations.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Extent {
    pub length: u64,
    pub digest: u64,
    pub origin: u64,
}

impl Extent {
    /// With one more entry.
    #[must_use]
    pub fn with(self, entry: u64) -> Self {
        let mixed = (self.digest.rotate_left(7) ^ entry).wrapping_mul(0x9E37_79B9_7F4A_7C15);
        let origin = if self.length == 0 { entry } else { self.origin };
        Self { length: self.length + 1, digest: mixed ^ (mixed >> 29), origin }
    }
}

/// The bit of an entry that the first version of a journal cannot hold.
pub const MARK: u64 = 1 << 63;

/// A state machine that keeps a journal.
pub trait JournalMachine: StateMachine {
    /// True if it holds entries with the [`MARK`].
    const MARKS: bool;
    /// The query for the extent.
    const QUERY: Self::Query;

    /// Returns the command that appends an entry.
    fn command(entry: u64) -> Self::Command;

    fn of_response(response: &Self::Response) -> Extent;

    fn of_result(result: &Self::QueryResult) -> Extent;

    fn entries(&self) -> Vec<u64>;
}

/// A list of numbers to which numbers are added.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Journal {
    pub entries: Vec<u64>,
    pub extent: Extent,
    /// The log time of the last entry, in microseconds since 1970.
    logged_us: i64,
    /// The number of entries whose log time precedes that of the previous entry.
    pub backwards: u64,
}

impl JournalMachine for Journal {
    const MARKS: bool = false;
    const QUERY: () = ();

    fn command(entry: u64) -> u64 {
        entry
    }

    fn of_response(response: &Extent) -> Extent {
        *response
    }

    fn of_result(result: &Extent) -> Extent {
        *result
    }

    fn entries(&self) -> Vec<u64> {
        self.entries.clone()
    }
}

impl StateMachine for Journal {
    type Command = u64;
    type Response = Extent;
    type Query = ();
    type QueryResult = Extent;

    fn signature(&self) -> UniqueId {
        "tests.journal".into()
    }

    fn apply(&mut self, entry: u64, ctx: &ApplyContext) -> Extent {
        let logged_us = ctx.timestamp().as_microsecond();
        self.backwards += u64::from(logged_us < self.logged_us);
        self.logged_us = logged_us;
        self.entries.push(entry);
        self.extent = self.extent.with(entry);
        self.extent
    }

    fn query(&self, (): ()) -> Extent {
        self.extent
    }

    fn snapshot(&self) -> Result<Bytes, EncodeError> {
        encode_state(&(&self.entries, self.extent, self.logged_us, self.backwards))
    }

    fn restore(bytes: &[u8]) -> Result<Self, DecodeError> {
        let (entries, extent, logged_us, backwards) = decode_state(bytes)?;
        Ok(Self { entries, extent, logged_us, backwards })
    }
}
