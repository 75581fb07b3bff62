//! A node calls a function that it serves.

use mosaik::{
    Network,
    functions::{Caller, Preference},
    futures::StreamExt,
};
use mosaik_tests::{eventually, secs, within};

use super::{Count, called, caller, serve, streamed::range};

#[mosaik::network_test(sim, seed = 1, seeds = 3)]
async fn local_handler_serves_as_fallback_or_when_preferred(nodes: [Network; 2]) {
    let (caller, _own) = (caller(&nodes[0]), serve(&nodes[0], 100));
    within(secs(1), "the own handler", caller.when().online()).await;
    assert_eq!(called(&caller, 2).await.unwrap(), 102);

    let _other = serve(&nodes[1], 200);
    eventually(secs(10), "the other", || caller.candidates() == [nodes[1].local().id()]).await;
    assert_eq!(called(&caller, 2).await.unwrap(), 202);
    let local = nodes[0].functions().caller().with_function_id("tests.count");
    let local: Count = local.prefer(Preference::Local).build();
    assert_eq!(called(&local, 2).await.unwrap(), 102);

    nodes.crash(1);
    let repeating = nodes[0].functions().caller().with_function_id("tests.count");
    assert_eq!(called(&repeating.idempotent().build(), 2).await.unwrap(), 102);
}

#[mosaik::network_test]
async fn local_handler_streams_and_accepts_long_requests([node]: [Network; 1]) {
    let _range = range::serve(&node).unwrap();
    let numbers = range::caller(&node).stream((0, 10_000)).await.unwrap();
    assert!(numbers.map(Result::unwrap).collect::<Vec<_>>().await.into_iter().eq(0..10_000));

    let echo = node.functions().handler().with_function_id("echo");
    let _echo = echo.serve(async |text: String, _| Ok::<_, ()>(text)).unwrap();
    let echo: Caller<String, String> = node.functions().caller().with_function_id("echo").build();
    assert_eq!(echo.call("x".repeat(3 << 20)).await.unwrap().len(), 3 << 20);
}

#[mosaik::network_test(sim)]
async fn local_handler_enforces_its_conditions([node]: [Network; 1]) {
    let closed = node.functions().handler().with_function_id("tests.count").require(|_| false);
    let _closed = closed.serve(async |number: u64, _| Ok::<_, String>(number)).unwrap();
    let error = called(&caller(&node), 2).await.unwrap_err().to_string();
    assert!(error.contains("CallNotAllowed"), "{error}");
}
