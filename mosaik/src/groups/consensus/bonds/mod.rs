//! Bonds: the authenticated links between members of a group, which carry the messages of Raft and
//! of the group's worker.
//!
//! A bond is one stream on the control lane for a group and a peer. It carries the handshake, then
//! statuses and notices in order, and closes with a reason that both sides see. Each request has a
//! stream of its own (`requests.rs`), replication a long-lived one on the log lane (`append.rs`).
//! All groups of two nodes share one heartbeat (`heartbeats.rs`).

mod append;
mod bond;
pub(crate) mod clock;
mod dialer;
mod establish;
#[cfg(any(test, feature = "fuzzing"))]
pub(crate) mod fuzzing;
mod group;
mod handle;
mod handshake;
mod heartbeats;
mod peer;
mod protocol;
mod public;
mod registry;
mod requests;
#[cfg(any(test, feature = "fuzzing"))]
mod samples;
mod stream;
#[cfg(test)]
mod tests;
mod traffic;
mod wire;

pub use self::public::{Bond, Bonds};
#[cfg(test)]
use self::{bond::BondSendError, tests::double::ServedNode};
pub(crate) use self::{
    bond::{BondEvent, BondHandle},
    group::{BondTicketCheck, DiskWitness, GroupSpec, RequestHandler},
    handle::GroupBonds,
    handshake::{Agreement, Mismatch},
    public::BondedPeer,
    registry::{BondRegistry, BondRegistryParts},
    traffic::Traffic,
};
#[cfg(not(test))]
use super::raft::RaftNode as ServedNode;
