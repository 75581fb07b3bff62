//! Runtime support for `#[mosaik::main]` and `#[mosaik::network_test]`: flags, environment,
//! signals, logging, and nodes for tests.
//!
//! Expansions call this through [`crate::private`]; programs that build their `Network` themselves
//! need none of it.

#[cfg(feature = "main")]
mod blocked;
#[cfg(feature = "main")]
mod cluster;
#[cfg(feature = "cli")]
pub mod command;
#[cfg(all(feature = "main", feature = "console"))]
mod console;
#[cfg(feature = "main")]
mod current;
#[cfg(feature = "main")]
mod flags;
#[cfg(feature = "main")]
mod logging;
#[cfg(feature = "main")]
mod nodes;
#[cfg(feature = "main")]
mod outcome;
#[cfg(feature = "main")]
mod parameters;
#[cfg(feature = "main")]
mod program;
#[cfg(feature = "main")]
mod relays;
#[cfg(feature = "main")]
mod roles;
#[cfg(feature = "main")]
mod settings;
#[cfg(feature = "main")]
mod signals;
#[cfg(feature = "main")]
mod start;
#[cfg(feature = "main")]
mod storage_key;
#[cfg(all(feature = "main", unix))]
mod systemd;
pub mod testing;
#[cfg(feature = "main")]
mod values;

/// The entry points for the expansion of `#[mosaik::main]`.
#[cfg(feature = "main")]
pub mod main {
    pub use super::{
        outcome::Outcome,
        program::Program,
        roles::RoleFunctions,
        start::{NoArgs, run, run_with_args, run_with_network},
        storage_key::KeyFunction,
    };
}
