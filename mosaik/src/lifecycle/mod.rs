//! The two ends of a node's service: when it is ready, and how it shuts down. All subsystems report
//! to these values, and the network reads them.

mod readiness;
mod shutdown;

pub(crate) use self::{
    readiness::STARTUP_LIMIT,
    shutdown::{Shutdown, WorkGuard},
};
pub use self::{
    readiness::{NotReady, Readiness, ReadinessGuard},
    shutdown::DrainGuard,
};
