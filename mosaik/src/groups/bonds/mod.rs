//! Bonds: the authenticated links between members of a group, and everything that Raft and the
//! group's worker say over them.
//!
//! A bond is one stream on the control lane for a group and a peer. It carries the handshake, then
//! statuses and notices in order, and its end tells both sides the reason. Each request has a
//! stream of its own (`requests.rs`), replication a long-lived one on the log lane (`append.rs`).
//! All groups of two nodes share one heartbeat (`heartbeats.rs`).

mod append;
mod bond;
#[cfg(any(test, feature = "fuzzing"))]
pub(crate) mod fuzzing;
mod group;
mod handle;
mod handshake;
mod heartbeats;
mod meet;
mod node;
mod protocol;
mod registry;
mod requests;
#[cfg(any(test, feature = "fuzzing"))]
mod samples;
mod seek;
mod served;
mod session;
#[cfg(test)]
mod tests;
mod traffic;
mod wire;

#[cfg(test)]
pub(crate) use self::{
    append::{AppendSink, AppendSource},
    bond::SendError,
    served::{Gone, Served},
};
pub(crate) use self::{
    bond::{Bond, BondEvent},
    group::{GroupSpec, Judge, RequestHandler},
    handle::GroupBonds,
    handshake::{Agreement, Mismatch},
    registry::{Bonds, BondsParts},
    traffic::Traffic,
};
