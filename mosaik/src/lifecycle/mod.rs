//! The two ends of a node's service: when it is ready, and how it shuts down. All subsystems report
//! to these values, and the network reads them. Waits and channels learn of an end here too.

mod channels;
mod readiness;
mod shutdown;
mod wait;

pub(crate) use self::{
    channels::{EventSender, StateSender},
    readiness::STARTUP_LIMIT,
    shutdown::{Shutdown, WorkGuard},
    wait::warn_of_endless_wait,
};
pub use self::{
    readiness::{NotReady, Readiness, ReadinessGuard},
    shutdown::DrainGuard,
    wait::{Ended, Wait},
};
