//! Distributed traces: a W3C trace context travels with calls, commands and [`Traced`] items.
//!
//! A [`Propagator`] connects these contexts to the spans of `tracing`. Without one,
//! [`TraceContext::scope`] sets the context by hand. The [guide](crate::guide::tracing) lists the
//! spans. The feature `opentelemetry` sends them to a collector.

mod context;
mod current;
#[cfg(feature = "opentelemetry")]
mod otlp;
mod propagator;
mod traced;

#[cfg(feature = "opentelemetry")]
pub use self::otlp::{OpenTelemetry, OtlpError, OtlpExporter};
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
