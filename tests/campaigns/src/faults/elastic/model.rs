//! The objects of an elastic run, their writes and the events that members report.

use std::ops::RangeInclusive;

use clap::ValueEnum;
use serde::{Deserialize, Serialize};

/// The object that the members of a run share.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, ValueEnum)]
pub enum ObjectKind {
    /// A state machine whose pop uses `ctx.replayed()`
    Group,
    Map,
    Set,
    Vec,
    Queue,
    Cell,
    Once,
    Jobs,
    /// A `#[replicated]` struct, written by transactions
    Struct,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, ValueEnum)]
pub enum MemberTiming {
    /// `ConsensusConfig::fast()`, with reforming after 1.2 s
    Fast,
    /// The timing that users get, with reforming after 15 s
    Default,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ElasticSpec {
    pub object: ObjectKind,
    pub timing: MemberTiming,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum TokenAction {
    Add(u64),
    Remove(u64),
    /// Removes the token that the object chooses.
    Pop,
    /// Replaces the object's only token, if it is the expected one.
    Exchange {
        expected: Option<u64>,
        new: u64,
    },
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum TokenOutcome {
    Acknowledged {
        /// The token that was put in or taken out; `None` if the write changed nothing.
        token: Option<u64>,
        /// The write's version, or its bounds where the API returns none.
        versions: RangeInclusive<u64>,
    },
    /// The write never takes effect.
    Refused,
    /// The write takes effect at most once.
    Unknown,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum TokenEvent {
    /// A client begins a write, while its replica has this version.
    Invoked {
        client: u64,
        action: TokenAction,
        version: u64,
    },
    Returned {
        client: u64,
        outcome: TokenOutcome,
    },
    /// A replay lists the write of node `caller` with this version. A pop now returns `popped`.
    Changed {
        caller: usize,
        version: u64,
        popped: Option<u64>,
    },
    /// The member goes on from its own log.
    Reformed,
    /// The member is online under this leader; `None` while it is offline.
    Follows(Option<usize>),
    /// The member's replica holds these tokens.
    Holds(Vec<u64>),
    /// The harness has seen that every member has all writes that returned before this time.
    Shared {
        until_us: u64,
    },
    /// The member was killed, and had its log in memory.
    LostMemory,
}
