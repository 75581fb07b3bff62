//! A trace goes with a call, and with those that its handler makes.

use std::collections::HashMap;

use mosaik::{
    Network,
    functions::{CallContext, Caller},
    trace::TraceContext,
};
use mosaik_tests::{secs, within};

const PARENT: &str = "00-4bf92f3577b34da6a3ce929d0e0e4736-00f067aa0ba902b7-01";

/// Tells the trace of a call.
async fn traceparent_of_call(_: (), context: CallContext) -> Result<Option<String>, ()> {
    assert_eq!(context.trace(), TraceContext::current().as_ref());
    Ok(context.trace().map(TraceContext::traceparent))
}

#[mosaik::network_test(sim, seed = 1)]
async fn trace_context_propagates_through_nested_calls(nodes: [Network; 3]) {
    let inner = nodes[0].functions().handler().with_function_id("tests.inner");
    let _inner = inner.serve(traceparent_of_call).unwrap();
    let next: Caller<(), Option<String>> =
        nodes[1].functions().caller().with_function_id("tests.inner").build();
    let outer = nodes[1].functions().handler().with_function_id("tests.outer");
    let outer = outer.serve(move |(), _| {
        let next = next.clone();
        async move { next.call(()).await.map_err(|error| error.to_string()) }
    });
    let _outer = outer.unwrap();
    let caller: Caller<(), Option<String>, String> =
        nodes[2].functions().caller().with_function_id("tests.outer").build();
    let headers = HashMap::from([("traceparent".to_owned(), PARENT.to_owned())]);
    let trace = TraceContext::from_headers(&headers).unwrap();
    let traced = within(secs(30), "a response", trace.scope(caller.call(())));
    assert_eq!(traced.await.unwrap().as_deref(), Some(PARENT));
    assert_eq!(caller.call(()).await.unwrap(), None);
}
