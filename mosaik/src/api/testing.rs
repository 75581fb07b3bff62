//! Simulated nodes, in memory and in virtual time, with fault injection.
//!
//! `#[mosaik::network_test(sim)]` gives a test such nodes; [`simulate`] runs a program of its own on
//! them. [`Faults`], [`DiskFaults`] and [`Deployments`] are methods of a list of nodes.
//! [`assert_compatible!`] and [`assert_no_divergence`] check an upgrade before it is deployed, and
//! [`compare_each_command`] finds commands that are not deterministic.

/// Compares declarations with a lock file, and fails unless it has their types.
///
/// ```no_run
/// #[mosaik::stream("sensors.temperature")]
/// struct Reading {
///     celsius: f64,
/// }
///
/// mosaik::testing::assert_compatible!("schemas.lock", [Reading]);
/// ```
///
/// The path is relative to the package. The list names streams, functions, `#[group_state]` types,
/// `#[replicated]` structs and declared collections. For a type that is both a stream and a group
/// state, write `Ledger as stream` and `Ledger as group`.
///
/// The message says how each change is rolled out, or why it cannot be. `MOSAIK_UPDATE_LOCK=1` writes
/// the changes to the file if all can be rolled out, and `MOSAIK_UPDATE_LOCK=force` in any case. The
/// [guide](crate::guide::testing#the-lock-file) has the details.
#[doc(inline)]
pub use crate::__assert_compatible as assert_compatible;
pub use crate::{
    runtime::testing::{
        CommandComparison, Deployments, DiskFaults, Faults, Simulation, assert_no_divergence,
        compare_each_command, reconfigure, simulate,
    },
    system::disk::DiskCondition,
    transport::sim::{LinkQuality, Traffic},
};
