//! Runtime support for users' tests: connected nodes, a timeout, simulated faults, the lock file.

mod comparison;
mod deployments;
mod disks;
mod divergence;
mod faults;
pub mod lock;
mod nodes;
mod scenario;
mod simulation;
#[cfg(test)]
mod tests;

pub use comparison::{CommandComparison, compare_each_command};
pub use deployments::{Deployments, reconfigure};
pub use disks::DiskFaults;
pub use divergence::assert_no_divergence;
pub use faults::Faults;
pub use nodes::{FromNodes, Nodes};
pub use scenario::{Scenario, TestReturn, run};
pub use simulation::{Simulation, simulate};
