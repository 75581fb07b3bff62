//! Runtime support for `#[mosaik::network_test]`: connected nodes, a timeout, simulated faults.

mod disks;
mod faults;
mod nodes;
mod scenario;
mod simulation;
#[cfg(test)]
mod tests;

pub use disks::DiskFaults;
pub use faults::Faults;
pub use nodes::{FromNodes, Nodes};
pub use scenario::{Scenario, TestReturn, run};
pub use simulation::{Simulation, simulate};
