//! Spans and their parents, as OpenTelemetry records them.

mod commands;
mod contexts;
#[path = "../../../examples/traced.rs"]
#[allow(dead_code, reason = "the tests use its collector")]
mod example;
mod tasks;

use std::sync::LazyLock;

use mosaik::{
    Network,
    primitives::ShortFmtExt,
    trace::{OpenTelemetry, TraceContext},
};
use opentelemetry::trace::TracerProvider;
use opentelemetry_sdk::trace::{SdkTracerProvider, SpanData};
use tracing::{Dispatch, Level, subscriber::DefaultGuard};
use tracing_subscriber::{filter::Targets, prelude::*};

use self::example::Collector;

const PARENT: &str = "00-4bf92f3577b34da6a3ce929d0e0e4736-00f067aa0ba902b7-01";

/// Collects the spans of this thread, on which simulated nodes run.
struct Recording {
    collector: Collector,
    _default: DefaultGuard,
}

impl Recording {
    /// Records the spans with the target `test`, and those of these targets.
    fn of(targets: &[&str]) -> Self {
        // While a process has one dispatcher, `tracing` asks only the current thread's whether a
        // call site is enabled, and keeps the answer. The threads of other tests would say no.
        static SECOND: LazyLock<Dispatch> = LazyLock::new(|| {
            mosaik::trace::set_propagator(OpenTelemetry).unwrap();
            Dispatch::new(tracing::subscriber::NoSubscriber::new())
        });
        LazyLock::force(&SECOND);
        let collector = Collector::default();
        let provider = SdkTracerProvider::builder().with_simple_exporter(collector.clone()).build();
        let layer = tracing_opentelemetry::layer().with_tracer(provider.tracer("test"));
        let targets = targets.iter().chain(&["test"]).map(|target| (*target, Level::DEBUG));
        let subscriber =
            tracing_subscriber::registry().with(Targets::from_iter(targets)).with(layer);
        Self { collector, _default: tracing::subscriber::set_default(subscriber) }
    }

    /// Returns the finished spans of this name.
    fn named(&self, name: &str) -> Vec<SpanData> {
        self.collector.spans().into_iter().filter(|span| span.name == name).collect()
    }

    fn only(&self, name: &str) -> SpanData {
        let [span] = self.named(name).try_into().unwrap();
        span
    }
}

fn field(span: &SpanData, key: &str) -> Option<String> {
    span.attributes.iter().find(|field| field.key.as_str() == key).map(|it| it.value.to_string())
}

fn id_of(node: &Network) -> Option<String> {
    Some(node.local().id().short().to_string())
}

fn is_child(child: &SpanData, parent: &SpanData) -> bool {
    child.parent_span_id == parent.span_context.span_id()
        && child.span_context.trace_id() == parent.span_context.trace_id()
}

fn remote() -> TraceContext {
    TraceContext::from_headers([(&"traceparent", &PARENT)]).unwrap()
}

fn is_child_of_remote(span: &SpanData) -> bool {
    format!("00-{}-{}-01", span.span_context.trace_id(), span.parent_span_id) == PARENT
}
