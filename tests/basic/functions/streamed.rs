//! Functions that respond with a stream.

use std::{
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};

use mosaik::{
    Bytes, Network,
    functions::{CallError, Caller, Responses, Streamed},
    futures::{Stream, StreamExt, stream},
    tickets::{Expiration, SharedKey},
};
use mosaik_tests::{eventually, secs, within};
use tokio::time::sleep;

#[mosaik::data]
#[derive(Debug, PartialEq)]
pub struct Backwards;

/// The numbers from one to another.
#[mosaik::function("tests.range")]
pub async fn range(from: u64, to: u64) -> Result<impl Stream<Item = u64> + use<>, Backwards> {
    if from > to { Err(Backwards) } else { Ok(stream::iter(from..to)) }
}

async fn all<T: std::fmt::Debug, E>(responses: Responses<T, E>) -> Vec<T>
where
    Responses<T, E>: Stream<Item = Result<T, CallError<E>>>,
    E: std::fmt::Debug,
{
    within(secs(60), "all of it", responses.map(Result::unwrap).collect()).await
}

#[mosaik::network_test(sim, seed = 1, seeds = 3)]
async fn function_streams_any_number_of_items([a, b]: [Network; 2]) {
    let serving = range::serve(&a).unwrap();
    let caller = range::caller(&b);
    let some = within(secs(20), "a beginning", caller.stream((5, 9))).await.unwrap();
    assert_eq!(all(some).await, [5, 6, 7, 8]);
    assert!(all(caller.stream((5, 5)).await.unwrap()).await.is_empty());
    let many = all(caller.stream((0, 200_000)).await.unwrap()).await;
    assert!(many.into_iter().eq(0..200_000));
    let backwards = caller.stream((2, 1)).await;
    std::assert_matches!(backwards, Err(CallError::Application(Backwards)));
    assert_eq!((serving.stats().served(), serving.stats().failed()), (4, 0));
    let list = b.functions().caller::<(u64, u64), Vec<u64>, Backwards>();
    let list = list.with_function_id(range::ID).build();
    let refused = within(secs(20), "a refusal", list.call((1, 2))).await;
    std::assert_matches!(refused, Err(CallError::Rejected(_)), "a list is no stream: {refused:?}");
}

type Count = Caller<(), Streamed<u64>>;

#[mosaik::network_test(sim, seed = 1, seeds = 3)]
async fn streaming_handler_follows_backpressure_and_ends_with_its_caller([a, b]: [Network; 2]) {
    let yielded = Arc::new(AtomicU64::new(0));
    let count = yielded.clone();
    let handler =
        a.functions().handler::<(), Streamed<u64>, ()>().with_function_id("tests.endless");
    let handler = handler.serve_stream(move |(), _| {
        let count = count.clone();
        async move { Ok(stream::repeat_with(move || count.fetch_add(1, Ordering::Relaxed))) }
    });
    let handler = handler.unwrap();
    let caller: Count = b.functions().caller().with_function_id("tests.endless").build();
    let mut numbers = within(secs(20), "a beginning", caller.stream(())).await.unwrap();
    assert_eq!(numbers.next().await.unwrap().unwrap(), 0);
    sleep(secs(5)).await;
    let before = yielded.load(Ordering::Relaxed);
    assert!(before > 1000, "{before}");
    sleep(secs(60)).await;
    assert_eq!(yielded.load(Ordering::Relaxed), before, "nobody reads");
    for number in 1..1000 {
        assert_eq!(numbers.next().await.unwrap().unwrap(), number);
    }
    drop(numbers);
    eventually(secs(5), "the end", || handler.stats().inflight() == 0).await;

    let mut numbers = caller.stream(()).await.unwrap();
    drop(handler);
    let last = within(secs(20), "the end", async {
        loop {
            match numbers.next().await {
                Some(Ok(_)) => {}
                last => return last,
            }
        }
    });
    let last = last.await;
    std::assert_matches!(last, Some(Err(CallError::HandlerFailed)));
    assert!(numbers.next().await.is_none());
}

#[mosaik::network_test(sim, seed = 1, seeds = 3)]
async fn response_stream_ends_when_the_ticket_is_lost([a, b]: [Network; 2]) {
    let key = SharedKey::new("a secret of both");
    let handler = a.functions().handler::<(), Streamed<u64>, ()>().with_function_id("tests.ticks");
    let handler = handler.require_ticket(key.clone()).serve_stream(async |(), _| {
        Ok(stream::unfold(0, async |tick| {
            sleep(Duration::from_millis(100)).await;
            Some((tick, tick + 1))
        }))
    });
    let _handler = handler.unwrap();
    let ticket = key.issue(&b.local().id(), Expiration::Never);
    b.discovery().add_ticket(ticket.clone()).unwrap();
    let caller: Count = b
        .functions()
        .caller()
        .with_function_id("tests.ticks")
        .require_caller_ticket(key.clone())
        .build();
    let mut ticks = within(secs(30), "a beginning", caller.stream(())).await.unwrap();
    for tick in 0..50 {
        assert_eq!(ticks.next().await.unwrap().unwrap(), tick);
    }
    b.discovery().remove_ticket(ticket.id());
    let rest = within(secs(3), "the end", ticks.collect::<Vec<_>>()).await;
    assert!(rest.len() < 25, "{}", rest.len());
    let last = rest.last();
    std::assert_matches!(last, Some(Err(CallError::Rejected(_))));
}

#[mosaik::network_test(sim, seed = 1)]
async fn streams_beyond_the_first_are_sent_only_as_they_are_read([a, b]: [Network; 2]) {
    let yielded = Arc::new(AtomicU64::new(0));
    let count = yielded.clone();
    let handler = a
        .functions()
        .handler::<(usize, usize), Streamed<Bytes>, ()>()
        .with_function_id("tests.blocks");
    let handler = handler.serve_stream(move |(items, size), _| {
        let count = count.clone();
        let block = move || {
            count.fetch_add(size as u64, Ordering::Relaxed);
            Bytes::from(vec![1; size])
        };
        async move { Ok(stream::repeat_with(block).take(items)) }
    });
    let handler = handler.unwrap();
    let caller: Caller<(usize, usize), Streamed<Bytes>> =
        b.functions().caller().with_function_id("tests.blocks").build();
    let mut first = Vec::new();
    for _ in 0..128 {
        first.push(caller.stream((0, 0)).await.unwrap());
    }

    let mut endless = caller.stream((usize::MAX, 10_000)).await.unwrap();
    sleep(secs(60)).await;
    assert_eq!(yielded.load(Ordering::Relaxed), 0);
    endless.next().await.unwrap().unwrap();
    sleep(secs(60)).await;
    assert!(yielded.load(Ordering::Relaxed) < 200_000);
    drop(endless);
    eventually(secs(5), "the end", || handler.stats().inflight() == 0).await;
    for (items, size) in [(0, 0), (3, 0), (500, 1000), (3, 2_000_000)] {
        assert_eq!(all(caller.stream((items, size)).await.unwrap()).await.len(), items);
    }
}
