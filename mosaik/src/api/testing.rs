//! Simulated nodes, in memory and in virtual time, with fault injection.
//!
//! `#[mosaik::network_test(sim)]` gives a test such nodes; [`simulate`] runs a program of its own on
//! them. [`Faults`] and [`DiskFaults`] are methods of a list of nodes.

pub use crate::{
    runtime::testing::{DiskFaults, Faults, Simulation, simulate},
    system::disk::DiskCondition,
    transport::sim::{LinkQuality, Traffic},
};
