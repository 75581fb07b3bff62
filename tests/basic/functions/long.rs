//! Requests and responses that are too long for the control lane.

use mosaik::{
    Bytes, Network,
    functions::{CallError, Caller},
};
use mosaik_tests::{secs, within};

type Reverse = Caller<Bytes, Bytes, ()>;

#[mosaik::network_test]
async fn long_requests_and_responses_arrive_whole([a, b]: [Network; 2]) {
    let handler = a.functions().handler().with_function_id("tests.reverse");
    let handler = handler
        .serve(async |bytes: Bytes, _| Ok::<Bytes, ()>(bytes.iter().rev().copied().collect()));
    let _handler = handler.unwrap();
    let caller: Reverse = b.functions().caller().with_function_id("tests.reverse").build();
    for length in [0, 1, 65_000, 65_536, 65_537, 1 << 20, 5_000_000] {
        let request: Bytes = (0..length).map(|at| (at % 251) as u8).collect();
        let response = within(secs(30), "a response", caller.call(request.clone())).await.unwrap();
        assert!(response.iter().eq(request.iter().rev()), "{length}");
    }
    let too_long = caller.call(vec![0; 64 << 20].into()).await;
    std::assert_matches!(too_long, Err(CallError::TooLarge { .. }));
}

#[mosaik::network_test(sim, seed = 1)]
async fn peer_that_does_not_read_its_responses_is_refused_alone([a, b, c]: [Network; 3]) {
    let handler = a.functions().handler::<(), Bytes, ()>().with_function_id("tests.unread");
    let handler = handler.serve(async |(), _| Ok(vec![0; 16 << 20].into())).unwrap();
    let [stalled, other] = [&b, &c].map(|it| {
        it.functions().caller::<(), Bytes, ()>().with_function_id("tests.unread").build()
    });
    stalled.call(()).await.unwrap();
    let mut calls = Vec::from_iter((0..30).map(|_| Box::pin(stalled.call(()))));
    for call in &mut calls {
        assert!(futures::poll!(call).is_pending());
    }
    tokio::time::sleep(secs(1)).await;
    assert_eq!(handler.stats().inflight(), 8);
    other.call(()).await.unwrap();
    calls.truncate(10);
    futures::future::try_join_all(calls).await.unwrap();
}
