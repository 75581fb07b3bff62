//! Erasure, rotation, new tickets and quorums, moves, failure domains, and bootstrapping by name.

mod bank;
mod guide;
mod identify;
mod membership;
mod simulated;
