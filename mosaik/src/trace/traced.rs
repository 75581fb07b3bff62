//! A value that travels with the trace context in which it was made.

use std::ops::Deref;

use serde::{Deserialize, Serialize};
use tracing::Span;

use super::{TraceContext, continue_in, set_parent};
use crate::system::spans;

/// A value with the [current](TraceContext::current) trace context of its producer.
///
/// As a stream's item, or a field of one, it lets consumers continue the trace. It adds one byte
/// to the encoding without a context, and 27 plus the `tracestate` with one. Two are equal if their
/// values are.
///
/// ```
/// use mosaik::trace::Traced;
///
/// # async fn example() {
/// let order = Traced::new(17_u64);
///
/// // At the consumer:
/// order.scope(|number| async move { tracing::info!(number, "shipping") }).await;
/// # }
/// ```
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Traced<T> {
    /// As it was received. Decoding keeps an invalid one, so that the type decodes as it encodes.
    trace: Option<TraceContext>,
    value: T,
}

impl<T> Traced<T> {
    /// Wraps `value` with the current context, if there is one.
    pub fn new(value: T) -> Self {
        Self { trace: TraceContext::current(), value }
    }

    /// Returns the producer's context; `None` if it had none, or sent an invalid one.
    #[must_use]
    pub fn trace(&self) -> Option<&TraceContext> {
        self.trace.as_ref().filter(|trace| trace.is_valid())
    }

    /// Returns the value without the context.
    pub fn into_inner(self) -> T {
        self.value
    }

    /// Returns a new debug-level span `streams.item`, a child of the producer's context. It is
    /// disabled if there is no context. Unlike [`scope`](Self::scope), it continues the trace only
    /// with a [`Propagator`](super::Propagator).
    #[must_use]
    pub fn span(&self) -> Span {
        let Some(trace) = self.trace() else { return Span::none() };
        let span = spans::item(trace);
        set_parent(&span, trace);
        span
    }

    /// Passes the value to `work`, which runs in the producer's trace and in a span like that of
    /// [`span`](Self::span). Without a context it runs in the caller's.
    pub async fn scope<F: Future>(self, work: impl FnOnce(T) -> F) -> F::Output {
        let Self { trace, value } = self;
        let work = async move { work(value).await };
        match trace.and_then(TraceContext::checked) {
            Some(trace) => continue_in(spans::item(&trace), Some(trace), work).await,
            None => work.await,
        }
    }
}

impl<T> From<T> for Traced<T> {
    fn from(value: T) -> Self {
        Self::new(value)
    }
}

impl<T> Deref for Traced<T> {
    type Target = T;

    fn deref(&self) -> &T {
        &self.value
    }
}

impl<T: PartialEq> PartialEq for Traced<T> {
    fn eq(&self, other: &Self) -> bool {
        self.value == other.value
    }
}

impl<T: Eq> Eq for Traced<T> {}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::schema;

    #[tokio::test]
    async fn invalid_context_from_the_wire_is_ignored() {
        let encoded = |id: u8| [&[1][..], &[id; 16], &[7; 8], &[1, 0], &[42]].concat();
        for (id, is_valid) in [(9, true), (0, false)] {
            let item: Traced<u8> = schema::decode(&encoded(id)).unwrap();
            assert_eq!((*item, item.trace().is_some()), (42, is_valid));
            let current = item.scope(|_| async { TraceContext::current() }).await;
            assert_eq!(current.is_some(), is_valid);
        }
    }

    #[test]
    fn without_a_context_it_adds_one_byte() {
        assert_eq!(schema::encode(&Traced::new(42_u8)).unwrap()[..], [0, 42]);
    }
}
