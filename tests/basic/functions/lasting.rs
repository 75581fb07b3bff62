//! Many calls and response streams that stay open.

use std::time::Duration;

use mosaik::{
    Network,
    functions::{CallError, Responses},
    futures::{FutureExt, Stream, StreamExt, stream},
    network::CloseReason,
};
use mosaik_tests::{eventually, secs, within};
use tokio::time::timeout;

use super::{called, caller, serve};

#[mosaik::function("tests.follow")]
async fn follow() -> impl Stream<Item = u64> + use<> {
    stream::pending()
}

#[mosaik::function("tests.poll", timeout = "60m")]
async fn poll() {
    std::future::pending().await
}

async fn open_streams(node: &Network, count: usize) -> Vec<Responses<u64>> {
    let follow = follow::caller(node);
    let streams = stream::iter(0..count).map(|_| follow.stream(())).buffer_unordered(2000);
    within(secs(120), "the streams", streams.map(Result::unwrap).collect()).await
}

/// Over QUIC, whose own limit on streams is below this number at first.
#[mosaik::network_test]
#[ignore = "long"]
async fn open_streams_and_waiting_calls_block_no_call([a, b]: [Network; 2]) {
    let (_count, _follow, polls) =
        (serve(&a, 100), follow::serve(&a).unwrap(), poll::serve(&a).unwrap());
    let _streams = open_streams(&b, 9_000).await;
    let poll = poll::caller(&b);
    for poll in vec![poll; 3000] {
        tokio::spawn(async move { poll.call(()).await });
    }
    eventually(secs(30), "the polls", || polls.stats().inflight() == 3000).await;
    assert_eq!(called(&caller(&b), 2).await.unwrap(), 102);
}

/// Opening the streams takes 20 s of CPU time in a debug build.
#[mosaik::network_test(timeout = "150s")]
#[ignore = "long"]
async fn call_beyond_the_limit_is_refused_at_once([a, b]: [Network; 2]) {
    let (_count, _follow, caller) = (serve(&a, 100), follow::serve(&a).unwrap(), caller(&b));
    let mut streams = open_streams(&b, 65_536).await;
    caller.when().online().await;
    let Some(Err(CallError::Rejected(close))) = caller.call(2).now_or_never() else { panic!() };
    assert_eq!(CloseReason::from(close), CloseReason::NoCapacity);
    streams.pop();
    assert_eq!(timeout(Duration::from_secs(10), caller.call(2)).await.unwrap().unwrap(), 102);
}
