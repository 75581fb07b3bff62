//! The settings of one rollout, derived from its number.

use std::time::Duration;

use mosaik_tests::secs;
use rand::{RngExt, SeedableRng, rngs::StdRng};

/// The only way in which the nodes can find each other.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Source {
    /// The first node's address, which that node is not given.
    OneAddress,
    /// A DNS name whose changes show after 30 s.
    StaleName,
    Dht,
    /// The first node's id and address. It has its key from a file.
    OneId,
    TwoAddresses,
    Name,
    Multicast,
    OfflineMulticast,
}

/// What a node keeps between its runs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kept {
    Nothing,
    /// A data directory, with the map in memory.
    Directory,
    Map,
}

#[derive(Clone, Copy, Debug)]
pub struct Plan {
    pub source: Source,
    pub kept: Kept,
    /// True if nodes return at new addresses, unless `--bootstrap` names the old one.
    pub moves: bool,
    /// True for SIGKILL in place of SIGTERM.
    pub kills: bool,
    pub order: [usize; 3],
    /// The time for which each node is down.
    pub pauses: [Duration; 3],
}

const SOURCES: [Source; 8] = [
    Source::OneAddress,
    Source::StaleName,
    Source::Dht,
    Source::OneId,
    Source::TwoAddresses,
    Source::Name,
    Source::Multicast,
    Source::OfflineMulticast,
];
const ORDERS: [[usize; 3]; 6] = [[0, 1, 2], [0, 2, 1], [1, 0, 2], [1, 2, 0], [2, 0, 1], [2, 1, 0]];
const PAUSES: [u64; 8] = [0, 0, 0, 1, 2, 7, 20, 60];

impl Plan {
    /// Each 48 numbers combine every source with every order, and with every value of `kept` and
    /// `moves`. The second 48 kill. The first eight of each 48 have no pauses.
    pub fn new(number: usize) -> Self {
        let round = number / SOURCES.len();
        let mut random = StdRng::seed_from_u64(number as u64);
        let choices = if round.is_multiple_of(6) { 1 } else { PAUSES.len() };
        Self {
            source: SOURCES[number % SOURCES.len()],
            kept: [Kept::Nothing, Kept::Map, Kept::Directory][round % 3],
            moves: round.is_multiple_of(2),
            kills: round / 6 % 2 == 1,
            order: ORDERS[(number % SOURCES.len() + round + round / 6) % ORDERS.len()],
            pauses: std::array::from_fn(|_| secs(PAUSES[random.random_range(0..choices)])),
        }
    }

    /// Returns the number of nodes whose addresses are given to `--bootstrap`.
    pub fn fixed_addresses(&self) -> usize {
        match self.source {
            Source::OneAddress | Source::OneId => 1,
            Source::TwoAddresses => 2,
            _ => 0,
        }
    }
}
