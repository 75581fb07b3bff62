//! A draining node finishes its calls and jobs, and takes no new ones.

use std::time::Duration;

use mosaik::{
    Network,
    collections::WorkQueue,
    functions::{Caller, Handler},
    futures::FutureExt,
    testing::LinkQuality,
};
use mosaik_tests::{eventually, node_log::NodeLog, secs, within};
use tokio::time::{Instant, sleep, timeout};

use super::{ready, reasons};

/// Serves a function that takes as many seconds as it is asked to, and responds with `name`.
fn serve(node: &Network, name: u8) -> Handler<u64, u8> {
    let slow = move |seconds, _| sleep(secs(seconds)).map(move |()| Ok(name));
    node.functions().handler().with_function_id("slow").serve(slow).unwrap()
}

fn caller(node: &Network) -> Caller<u64, u8> {
    node.functions().caller().with_function_id("slow").build()
}

#[mosaik::network_test(sim)]
async fn call_in_progress_finishes_and_new_ones_go_elsewhere(nodes: [Network; 3]) {
    let [leaving, other, client] = nodes;
    let (handler, caller) = (serve(&leaving, 1), caller(&client));
    let call = tokio::spawn({
        let caller = caller.clone();
        async move { caller.call(2).await }
    });
    eventually(secs(5), "the call", || handler.stats().inflight() == 1).await;
    let _other = serve(&other, 2);
    ready(&leaving).await;
    let mut drain = Box::pin(leaving.drain());
    assert!((&mut drain).now_or_never().is_none());
    assert_eq!(reasons(&leaving), "the node is leaving");
    // A program's main function may return before its calls have.
    drop((handler, leaving));
    for _ in 0..10 {
        assert_eq!(caller.call(0).await.unwrap(), 2);
    }
    within(secs(2), "the drain", drain).await;
    assert_eq!(call.await.unwrap().unwrap(), 1);
}

#[mosaik::network_test(sim)]
async fn call_in_flight_is_refused_and_rerouted(nodes: [Network; 3]) {
    let (_handler, caller) = (serve(&nodes[0], 1), caller(&nodes[2]));
    assert_eq!(caller.call(0).await.unwrap(), 1);
    nodes.set_link(2, 0, LinkQuality::default().with_latency(Duration::from_millis(200)));
    let [leaving, other, _client] = nodes;
    let call = tokio::spawn(async move { caller.call(0).await });
    sleep(Duration::from_millis(1)).await;
    let _other = serve(&other, 2);
    leaving.drain().await;
    leaving.shutdown().await;
    assert_eq!(call.await.unwrap().unwrap(), 2);
}

#[mosaik::network_test(sim)]
async fn job_in_progress_is_done_and_no_other_is_taken(nodes: [Network; 2]) {
    let [worker, other] = [0, 1].map(|at| WorkQueue::<u8>::new(&nodes[at], "jobs"));
    worker.when().online().await;
    worker.extend([1, 2]).await.unwrap();
    let job = worker.take().await.unwrap();
    let mut drain = Box::pin(nodes[0].drain());
    timeout(secs(2), &mut drain).await.expect_err("a job is held");
    timeout(secs(1), worker.take()).await.expect_err("no new job is taken");
    assert!(job.done().await.unwrap());
    within(Duration::from_millis(100), "the drain", drain).await;
    let next = within(secs(5), "the other job", other.take()).await.unwrap();
    assert_eq!((*next, next.attempt()), (2, 1));
}

#[mosaik::network_test(sim)]
async fn drain_waits_for_a_guard_within_its_share_of_the_limit(nodes: [Network; 2]) {
    let (log, started) = (NodeLog::listen(), Instant::now());
    let guard = nodes[0].drain_guard();
    tokio::spawn(async move {
        guard.started().await;
        sleep(secs(3)).await;
    });
    nodes[0].drain().await;
    assert_eq!((started.elapsed().as_secs(), log.lines()), (3, String::new()));
    let _forgotten = nodes[1].drain_guard();
    nodes[1].drain().await;
    assert_eq!(started.elapsed().as_secs(), 3 + 6);
    assert_eq!(log.count("1 calls, jobs or drain guards have not finished"), 1, "{}", log.lines());
}
