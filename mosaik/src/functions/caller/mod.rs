//! Calling a function.

mod builder;
mod candidates;
mod encoded;
pub(super) mod handle;
mod liveness;
mod mismatch;
pub(super) mod resolution;
pub(super) mod responses;
mod route;
mod search;
pub(super) mod stage;

pub use self::builder::Builder;
pub(crate) use self::handle::Caller;
pub(super) use self::{
    candidates::{HandlerCandidate, HandlerRequirements, HandlerTracker, choose},
    liveness::HandlerLiveness,
    mismatch::MismatchLog,
    resolution::ResolutionCache,
    search::CallerState,
};
