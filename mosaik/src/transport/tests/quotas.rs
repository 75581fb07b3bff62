//! Streams beyond the quota of their kind.

use futures::{FutureExt, future::pending};

use super::*;

#[tokio::test(start_paused = true)]
async fn permanent_stream_beyond_its_quota_is_refused_at_once() {
    let net = net();
    let (a, b) = (node(&net, 1), node(&net, 2));
    for kind in [StreamKind::Subscribe, StreamKind::Bond] {
        b.serve(kind, async |_, _send, _recv| pending().await);
        let link = a.connect(addr(&b)).await.unwrap();
        let mut open = Vec::new();
        for _ in 0..kind.share() {
            open.push(link.open(kind).await.unwrap());
        }
        std::assert_matches!(link.open(kind).now_or_never(), Some(Err(OpenError::NoCapacity)));
        echo(&link).await.unwrap();
        open.pop();
        assert!(link.open(kind).await.is_ok());
    }
}

#[tokio::test(start_paused = true)]
async fn waiting_requests_of_groups_block_no_other() {
    let (net, kind) = (net(), StreamKind::Group);
    let (a, b) = (node(&net, 1), node(&net, 2));
    b.serve(kind, move |link, send, recv| async move {
        let mut exchange = Exchange::new(kind, link, (send, recv));
        let request = exchange.receive(16).await.unwrap().unwrap();
        let _lasting = exchange.accept_lasting().unwrap();
        if request != "vote" {
            pending::<()>().await;
        }
        exchange.respond(Ok(request), Instant::now() + Duration::from_secs(1)).await.unwrap();
    });
    let link = a.connect(addr(&b)).await.unwrap();
    for link in vec![link.clone(); 2 * kind.share()] {
        tokio::spawn(async move { link.short_request(kind, None, "forward".into()).await });
    }
    sleep(Duration::from_secs(1)).await;
    let vote = timeout(Duration::from_millis(50), link.short_request(kind, None, "vote".into()));
    assert_eq!(vote.await.unwrap().unwrap(), "vote");
}
