//! Distributed traces: a W3C trace context travels with calls, commands and [`Traced`] items.
//!
//! A [`Propagator`] connects these contexts to the spans of `tracing`. Without one,
//! [`TraceContext::scope`] sets the context by hand. The [guide](crate::guide::tracing) lists the
//! spans, and shows the propagator for OpenTelemetry.

mod context;
mod current;
mod propagator;
mod traced;

pub(crate) use self::{
    context::MAX_ENCODED_BYTES,
    current::{continue_in, hide_current},
    propagator::{context_for, set_parent},
};
pub use self::{
    context::TraceContext,
    propagator::{Propagator, SetPropagatorError, set_propagator},
    traced::Traced,
};
