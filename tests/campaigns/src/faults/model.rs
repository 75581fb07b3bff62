//! The workloads and their sequential specification.
//!
//! A workload acts on independent objects, numbered by keys. Every operation returns the state in
//! which it found its object, so a lost, doubled or reordered write shows in the next response.

use clap::ValueEnum;
use rand::{RngExt, rngs::StdRng};
use serde::{Deserialize, Serialize};

/// The key of the object in the group's state machine. Other keys are entries of a `Map`.
pub const GROUP_KEY: u8 = 0;
const ACCOUNTS: u8 = 4;
/// The lowest balance of an account.
const OVERDRAFT: i64 = -1_000;

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, ValueEnum)]
pub enum WorkloadKind {
    /// Additions to one number
    Counter,
    /// Writes and compare-and-swap on one value
    Register,
    /// Inserts and removals in a `collections::Map`, beside a register in a second group
    Map,
    /// Transfers between four accounts with an overdraft limit
    Ledger,
    /// A counter written by clients with keys, beside a topic, timers and locks
    Services,
}

impl WorkloadKind {
    /// The workloads that a campaign takes in turn.
    pub const ROTATION: [Self; 4] = [Self::Counter, Self::Register, Self::Map, Self::Ledger];

    /// Returns the number of objects.
    pub const fn keys(self) -> u8 {
        if matches!(self, Self::Map) { 8 } else { 1 }
    }

    /// Draws a write. `latest` is the state that the client saw last.
    pub fn write(self, key: u8, latest: ObjectState, rng: &mut StdRng) -> ObjectAction {
        let value = rng.random_range(1..1_000_000);
        match self {
            Self::Counter | Self::Services => ObjectAction::Add(value),
            Self::Register if rng.random() => {
                ObjectAction::CompareSwap { expected: latest.values[0], new: value }
            }
            Self::Map if key != GROUP_KEY && rng.random_bool(0.2) => ObjectAction::Remove,
            Self::Map if key != GROUP_KEY => ObjectAction::Insert(value),
            Self::Register | Self::Map => ObjectAction::Write(value),
            Self::Ledger => {
                let from = rng.random_range(0..ACCOUNTS);
                let to = (from + rng.random_range(1..ACCOUNTS)) % ACCOUNTS;
                ObjectAction::Transfer { from, to, amount: rng.random_range(1..500) }
            }
        }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum ObjectAction {
    Read,
    Add(i64),
    Write(i64),
    CompareSwap { expected: i64, new: i64 },
    Transfer { from: u8, to: u8, amount: i64 },
    Insert(i64),
    Remove,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct ObjectState {
    /// The number of writes so far. Always zero for an entry of the map, which does not count them.
    pub writes: u64,
    /// The balances of the ledger. Other objects use only the first.
    pub values: [i64; ACCOUNTS as usize],
}

impl ObjectState {
    /// Returns the state of an entry of the map. Zero, which is never inserted, stands for none.
    pub fn of_entry(value: Option<i64>) -> Self {
        Self { writes: 0, values: [value.unwrap_or(0), 0, 0, 0] }
    }

    pub fn after(self, action: ObjectAction) -> Self {
        let mut values = self.values;
        match action {
            ObjectAction::Read => return self,
            ObjectAction::Insert(value) => return Self::of_entry(Some(value)),
            ObjectAction::Remove => return Self::of_entry(None),
            ObjectAction::Add(amount) => values[0] += amount,
            ObjectAction::Write(value) => values[0] = value,
            ObjectAction::CompareSwap { expected, new } if values[0] == expected => values[0] = new,
            ObjectAction::Transfer { from, to, amount }
                if values[usize::from(from)] - amount >= OVERDRAFT =>
            {
                values[usize::from(from)] -= amount;
                values[usize::from(to)] += amount;
            }
            ObjectAction::CompareSwap { .. } | ObjectAction::Transfer { .. } => {}
        }
        Self { writes: self.writes + 1, values }
    }
}
