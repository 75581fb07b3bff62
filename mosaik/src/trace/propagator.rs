//! The process-wide connection between trace contexts and the spans of `tracing`.

use std::sync::OnceLock;

use tracing::Span;

use super::TraceContext;

static PROPAGATOR: OnceLock<Box<dyn Propagator>> = OnceLock::new();

/// Converts between the spans of `tracing` and the contexts that travel between nodes.
///
/// Its methods run on the paths of calls and commands, and while a group applies its log. They must
/// neither block nor panic.
pub trait Propagator: Send + Sync + 'static {
    /// Returns the context in which `span` is the parent; `None` if the span is part of no trace.
    fn context_of(&self, span: &Span) -> Option<TraceContext>;

    /// Makes `span` a child of `parent`. The span is new, and was not entered yet.
    fn set_parent(&self, span: &Span, parent: &TraceContext);
}

/// The process has a propagator already, which stays.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("this process has a trace propagator already")]
#[non_exhaustive]
pub struct SetPropagatorError;

/// Sets the propagator of all nodes in this process, including those that already run.
///
/// # Errors
/// [`SetPropagatorError`] if one was set before.
pub fn set_propagator(propagator: impl Propagator) -> Result<(), SetPropagatorError> {
    PROPAGATOR.set(Box::new(propagator)).map_err(|_| SetPropagatorError)
}

pub(super) fn is_set() -> bool {
    PROPAGATOR.get().is_some()
}

pub(super) fn context_of(span: &Span) -> Option<TraceContext> {
    if span.is_disabled() {
        return None;
    }
    PROPAGATOR.get()?.context_of(span)
}

/// Makes a new span the child of `parent`, if there is a propagator.
pub(crate) fn set_parent(span: &Span, parent: &TraceContext) {
    if let Some(propagator) = PROPAGATOR.get()
        && !span.is_disabled()
    {
        propagator.set_parent(span, parent);
    }
}

/// Makes a new span a child of the current context, and returns the context to send from it: the
/// span's own, or the current one if nothing records the span.
pub(crate) fn context_for(span: &Span) -> Option<TraceContext> {
    let current = TraceContext::current();
    if span.is_disabled() || !is_set() {
        return current;
    }

    // The current span is its parent already; only a scope has to be linked.
    if let Some(scoped) = &current
        && current != context_of(&Span::current())
    {
        set_parent(span, scoped);
    }
    context_of(span).or(current)
}
