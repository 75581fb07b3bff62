//! Gossip: neighbours send each other catalog updates and forward them.
//!
//! Each node chooses a few neighbours at random among the peers that it knows, and is chosen by
//! others. This forms a random graph, in which an update reaches every node in a few hops. Two
//! neighbours share one stream, which carries signed records, heartbeats and departures unchanged.
//!
//! A neighbour's [`Outbox`] is a set of peers, not a queue of messages: it holds a peer once,
//! however often its record changes, and the newest record is sent. A catalog sync brings a new
//! neighbour up to date.

pub(super) mod inbound;
mod neighbor;
mod neighbors;
mod outbox;
mod schedule;
mod shares;

pub(super) use neighbor::{Gossip, send_departure};
pub(super) use neighbors::Neighbors;
pub(super) use schedule::{AnnounceSchedule, DueAnnouncement};

#[cfg(any(test, feature = "fuzzing"))]
pub(super) use neighbor::{GossipMessage, samples};
