//! The bids, their check, and the book that keeps them sealed until a round closes.

use mosaik::{Signature, UniqueId, groups::Outbox, imbl::OrdMap, tickets::Sealed};

use crate::trial::auctioneer;

/// The longest name of a bidder, and the longest bundle, in bytes.
const MAX_TEXT: usize = 1024;

/// A bidder's own number for a bid. A repeated bid is placed once in its round.
pub type BidId = u64;

/// Bids are ordered by their amounts.
#[mosaik::data]
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct Bid {
    pub amount: u64,
    pub bidder: String,
    /// What the bidder wants done. It never leaves the zone.
    pub bundle: String,
}

/// The public part of a round.
#[mosaik::data]
#[derive(Clone, Debug)]
pub struct Round {
    pub number: u64,
    pub bids: Vec<BidId>,
}

impl Round {
    /// Returns what the auctioneer signs to close it.
    pub fn digest(&self) -> UniqueId {
        let start = UniqueId::from("auction round").derive(self.number.to_le_bytes());
        self.bids.iter().fold(start, |digest, id| digest.derive(id.to_le_bytes()))
    }
}

/// Places a bid, and returns the number of its round.
#[mosaik::function("auction.bid", errors = "text")]
pub async fn bid(id: BidId, bidder: String, amount: u64, bundle: String) -> anyhow::Result<u64>;

/// Returns the open round.
#[mosaik::function("auction.round", errors = "text", idempotent = true)]
pub async fn round() -> anyhow::Result<Round>;

/// Closes the open round, by the auctioneer's signature over its digest.
#[mosaik::function("auction.close", errors = "text")]
pub async fn close(signature: Signature) -> anyhow::Result<()>;

/// Stands for the execution of a bundle.
#[mosaik::function("auction.simulate", zone = "bids", idempotent = true)]
pub async fn simulate(bid: Sealed<Bid>) -> bool {
    let is_valid =
        bid.map(|bid| bid.amount > 0 && bid.bidder.len().max(bid.bundle.len()) <= MAX_TEXT);
    is_valid.declassify("a bidder learns whether its own bid is valid")
}

#[mosaik::group_state("auction.book", zone = "bids", quorum = 3, storage = "disk")]
#[derive(Clone, Default)]
pub struct Book {
    round: u64,
    bids: OrdMap<BidId, Sealed<Bid>>,
    #[outbox(until_done = "board")]
    winners: Outbox<(u64, Sealed<Bid>)>,
}

#[mosaik::group_state]
impl Book {
    /// Returns the bid's round, or `None` if another bid has its id.
    pub fn place(&mut self, id: BidId, bid: Sealed<Bid>) -> Option<u64> {
        (*self.bids.entry(id).or_insert_with(|| bid.clone()) == bid).then_some(self.round)
    }

    pub fn open_round(&self) -> Round {
        Round { number: self.round, bids: self.bids.keys().copied().collect() }
    }

    /// A timer would not do: the host could run a copy with a later clock, and learn the winner early. The
    /// signature covers the bids, so a copy that lacks some cannot close either.
    pub fn close(&mut self, signature: Signature) -> bool {
        if auctioneer().verify(self.open_round().digest().as_bytes(), &signature).is_err() {
            return false;
        }

        if let Some(winner) = self.bids.values().max() {
            self.winners.push((self.round, winner.clone()));
        }
        self.bids.clear();
        self.round += 1;
        true
    }
}
