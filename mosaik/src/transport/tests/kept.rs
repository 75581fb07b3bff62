//! Streams that carry one call after the other.

use std::sync::atomic::AtomicUsize;

use futures::future::join_all;

use super::*;

/// Returns each request as its response, but refuses an empty one.
async fn echo_call(mut exchange: Exchange) {
    let Ok(Some(request)) = exchange.receive(1 << 20).await else { return };
    let response = if request.is_empty() { Err(CloseReason::HandlerBusy) } else { Ok(request) };
    exchange.respond(response, Instant::now() + Duration::from_secs(20)).await.unwrap();
}

/// Serves calls, and counts the kept streams on which they come.
fn serve_calls(transport: &Transport) -> Arc<AtomicUsize> {
    transport.serve(StreamKind::Call, |link, send, recv| {
        echo_call(Exchange::new(StreamKind::Call, link, (send, recv)))
    });

    let streams = Arc::new(AtomicUsize::new(0));
    let counted = streams.clone();
    transport.serve(StreamKind::KeptCalls, move |link, send, recv| {
        counted.fetch_add(1, Relaxed);
        async move { link.serve_kept((send, recv), echo_call).await }
    });
    streams
}

async fn call(link: &Link, bytes: usize) -> Result<(), RequestError> {
    let request = Bytes::from(vec![7; bytes]);
    let mut exchange = link.open_kept_exchange().await?;
    exchange.send_request(None, request.clone()).await?;

    assert!(exchange.receive_response(1 << 20).await? == request);
    exchange.conclude();
    Ok(())
}

#[tokio::test(start_paused = true)]
async fn calls_share_a_stream_until_one_is_refused_or_cancelled() {
    let net = net();
    let (a, b) = (node(&net, 1), node(&net, 2));
    let streams = serve_calls(&b);
    let link = a.connect(addr(&b)).await.unwrap();

    for bytes in [1, 200_000, 1] {
        call(&link, bytes).await.unwrap();
    }
    assert_eq!(streams.load(Relaxed), 1);

    assert_eq!(call(&link, 0).await, Err(RequestError::Refused(CloseReason::HandlerBusy)));
    call(&link, 2).await.unwrap();
    assert_eq!(streams.load(Relaxed), 2);

    // The next call must not get the response to this one.
    assert!(timeout(Duration::ZERO, call(&link, 3)).await.is_err());
    call(&link, 4).await.unwrap();
    assert_eq!(streams.load(Relaxed), 3);
}

#[tokio::test(start_paused = true)]
async fn further_calls_get_streams_of_their_own() {
    let net = net();
    let (a, b) = (node(&net, 1), node(&net, 2));
    let streams = serve_calls(&b);
    let link = a.connect(addr(&b)).await.unwrap();

    for _ in 0..2 {
        let responses = join_all((1..100).map(|bytes| call(&link, bytes))).await;
        assert!(responses.iter().all(Result::is_ok));
    }
    assert_eq!(streams.load(Relaxed), StreamKind::KeptCalls.share() / 2);
}

#[tokio::test(start_paused = true)]
async fn idle_stream_does_not_keep_the_link_in_use() {
    let net = net();
    let (a, b) = (node(&net, 1), node(&net, 2));
    serve_calls(&b);
    let there = a.connect(addr(&b)).await.unwrap();
    let back = link_of(&b, a.id()).await;

    call(&there, 1).await.unwrap();
    assert!(there.unused_since().is_some() && back.unused_since().is_some());
    assert_eq!(there.closed().await, CloseReason::Idle);
}

#[tokio::test]
async fn calls_move_to_the_tcp_lane_and_outlast_it() {
    for is_dialler in [true, false] {
        let (a, b, there, back) = pair_over([Carrier::Tcp; 2]).await;
        let (link, handler) = if is_dialler { (&there, &b) } else { (&back, &a) };
        let streams = serve_calls(handler);
        for _ in 0..2 {
            let before = streams.load(Relaxed);
            let moved = async {
                while link.tcp_log_lane().is_none() {
                    call(link, 1).await.unwrap();
                }
                call(link, 200_000).await.unwrap();
            };
            timeout(Duration::from_secs(20), moved).await.expect("the lane opens");
            assert!(streams.load(Relaxed) > before);
            link.break_lane(SideLaneKind::Log);
        }
        tokio::join!(a.close(), b.close());
    }
}
