//! The context in which code runs: that of a scope, or of the current span.

use tracing::{Instrument, Span, span::Id};

use super::{TraceContext, propagator};

tokio::task_local! {
    static SCOPE: TraceScope;
}

#[derive(Clone)]
struct TraceScope {
    /// `None` hides all contexts, also that of the current span.
    context: Option<TraceContext>,
    /// The span that was current when the scope began. Any other one began inside the scope.
    outer: Option<Id>,
}

impl TraceContext {
    /// Returns the context that a call, a command or a [`Traced`](super::Traced) item made here
    /// takes along.
    ///
    /// It is that of the innermost [`scope`](Self::scope); a handler runs in the scope of its call.
    /// With a [`Propagator`](super::Propagator), it is that of the current span if there is no
    /// scope, or if the span began inside the scope and belongs to the same trace.
    ///
    /// While a state machine applies a command it is `None`, so that the state cannot depend on it.
    #[must_use]
    pub fn current() -> Option<Self> {
        let span = propagator::is_set().then(Span::current);
        let Ok(TraceScope { context, outer }) = SCOPE.try_with(Clone::clone) else {
            return propagator::context_of(&span?);
        };

        let scoped = context?;
        let inner = span.filter(|span| span.id() != outer);
        let inner = inner.and_then(|span| propagator::context_of(&span));
        Some(inner.filter(|inner| inner.is_same_trace(&scoped)).unwrap_or(scoped))
    }

    /// Runs `work` in this context: its calls, commands and traced items take it along.
    pub async fn scope<F: Future>(self, work: F) -> F::Output {
        let outer = if propagator::is_set() { Span::current().id() } else { None };
        SCOPE.scope(TraceScope { context: Some(self), outer }, work).await
    }
}

/// Runs `work` in a new span that continues the trace of `parent`, or begins one.
pub(crate) async fn continue_in<F: Future>(
    span: Span,
    parent: Option<TraceContext>,
    work: F,
) -> F::Output {
    if let Some(parent) = &parent {
        propagator::set_parent(&span, parent);
    }
    match propagator::context_of(&span).or(parent) {
        Some(context) => context.scope(work).instrument(span).await,
        None => work.instrument(span).await,
    }
}

/// Runs `work` with no [current](TraceContext::current) context.
pub(crate) fn hide_current<R>(work: impl FnOnce() -> R) -> R {
    SCOPE.sync_scope(TraceScope { context: None, outer: None }, work)
}
