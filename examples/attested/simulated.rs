//! Simulated hardware: each hop runs on another platform.

use mosaik::{Network, tickets::TrustZone};
use simulated_tee::{SimulatedMachine, cca::Realm, snp::Guest, tdx::Domain};

use crate::Task;

pub fn prepare(network: &Network, task: Option<&Task>) {
    match task {
        Some(Task::Risk) => Guest::default().host(network),
        Some(Task::Bank) => Realm::default().host(network),
        _ => Domain::default().host(network),
    };
}

pub fn zone() -> TrustZone {
    TrustZone::new("billing")
        .require(Domain::validator())
        .or(Guest::validator())
        .or(Realm::validator())
}
