//! The context that calls and items take along.

use mosaik::{functions::Caller, futures::StreamExt, trace::Traced};
use mosaik_tests::{eventually, secs};
use tracing::{Instrument, info_span};

use super::*;

#[mosaik::stream("traces.jobs")]
#[derive(Debug)]
struct Job {
    number: Traced<u64>,
}

#[mosaik::network_test(sim, seed = 1)]
async fn consumer_continues_the_trace_of_each_item(nodes: [Network; 2]) {
    let recording = Recording::of(&["mosaik::trace"]);
    let (producer, mut consumer) = (Job::producer(&nodes[0]), Job::consumer(&nodes[1]));
    let traced = info_span!(target: "test", "make").in_scope(|| Traced::new(1));
    for number in [traced, remote().scope(async { Traced::new(2) }).await, Traced::new(3)] {
        producer.send(Job { number }).await.unwrap();
    }

    let work = |number| async move { info_span!(target: "test", "work").in_scope(|| number) };
    assert_eq!(consumer.next().await.unwrap().number.scope(work).await, 1);
    let item = recording.only("streams.item");
    assert!(is_child(&item, &recording.only("make")) && is_child(&recording.only("work"), &item));

    drop(consumer.next().await.unwrap().number.span());
    assert!(is_child_of_remote(&recording.named("streams.item")[1]));

    let plain = consumer.next().await.unwrap().number;
    assert!(plain.trace().is_none() && plain.span().is_disabled());
    assert_eq!(plain.into_inner(), 3);
}

/// Calls a handler that returns its current context from inside a span of its own.
async fn call_in_remote_scope(nodes: &[Network; 2]) -> Option<String> {
    let handler = nodes[0].functions().handler().with_function_id("traces.current");
    let handler = handler.serve(|(), _| async {
        let current = info_span!(target: "test", "inner").in_scope(TraceContext::current);
        Ok::<_, ()>(current.map(|current| current.traceparent()))
    });
    let _handler = handler.unwrap();
    let caller: Caller<(), Option<String>> =
        nodes[1].functions().caller().with_function_id("traces.current").build();
    remote().scope(caller.call(())).instrument(info_span!(target: "test", "outer")).await.unwrap()
}

#[mosaik::network_test(sim, seed = 1)]
async fn scope_precedes_the_span_around_it_and_yields_to_one_inside(nodes: [Network; 2]) {
    let recording = Recording::of(&["mosaik::trace"]);
    let current = call_in_remote_scope(&nodes).await.unwrap();
    eventually(secs(5), "the span", || !recording.named("functions.serve").is_empty()).await;
    let [call, serve, inner] =
        ["functions.call", "functions.serve", "inner"].map(|it| recording.only(it));
    assert!(is_child_of_remote(&call) && is_child(&serve, &call) && is_child(&inner, &serve));
    assert!(current.contains(&inner.span_context.span_id().to_string()), "{current}");
    assert_eq!(field(&call, "network").unwrap(), nodes[0].network_id().short().to_string());
}

#[mosaik::network_test(sim, seed = 1)]
async fn node_that_records_no_calls_passes_the_context_on(nodes: [Network; 2]) {
    let _recording = Recording::of(&[]);
    assert_eq!(call_in_remote_scope(&nodes).await.as_deref(), Some(PARENT));
}
