//! Questions, heartbeats, snapshots, and what is large.

use super::*;

#[tokio::test(start_paused = true)]
async fn the_handler_gets_requests_of_any_size_up_to_the_limit() {
    let Pair { a: _a, b: _b, to_b, .. } = pair().await;
    let request = |size| to_b.request(vec![5; size].into(), LIMIT * 10);
    for size in [1, 3_000_000] {
        assert_eq!(request(size).await.unwrap(), format!("{size} bytes of 1"));
    }
    for size in [0, (9 << 20) + 1] {
        std::assert_matches!(request(size).await, Err(WireError::Unreachable(_)), "{size}");
    }
}

#[tokio::test(start_paused = true)]
async fn requests_reach_the_current_handler_or_time_out() {
    let Pair { a, b, to_b, .. } = pair().await;
    let wire = a.bonds.wire();
    let send_request = || wire.request(to_b.member(), "vote".into(), LIMIT);
    std::assert_matches!(send_request().await, Err(WireError::Unreachable(_)), "nobody serves");
    b.bonds.serve(Arc::new(Toy::default()));
    assert_eq!(send_request().await.as_deref(), Ok(&b"vote"[..]));
    b.bonds.serve(Arc::new(Toy { gone: true, ..Toy::default() }));
    std::assert_matches!(send_request().await, Err(WireError::Unreachable(_)));
    b.bonds.serve(Arc::new(Toy { delay: LIMIT * 2, ..Toy::default() }));
    let begun = Instant::now();
    assert_eq!(send_request().await, Err(WireError::Timeout));
    assert_eq!(begun.elapsed(), LIMIT);
    let unknown = MemberId::new(&b.id, 77);
    let requested = wire.request(unknown, "vote".into(), LIMIT).await;
    std::assert_matches!(requested, Err(WireError::Unreachable(_)), "it is another member");
    // A pending request fails when the bond breaks, before its timeout.
    let waiting = wire.request(to_b.member(), "vote".into(), Duration::from_secs(600));
    let (broken, ()) = tokio::join!(waiting, async {
        sleep(Duration::from_millis(10)).await;
        to_b.close(CloseReason::Cancelled);
    });
    std::assert_matches!(broken, Err(WireError::Broken(_)));
    drop(a);
    let requested = wire.request(to_b.member(), "vote".into(), LIMIT).await;
    std::assert_matches!(requested, Err(WireError::Unreachable(_)), "the group is left");
}

#[tokio::test(start_paused = true)]
async fn requests_beyond_the_concurrency_limit_are_refused() {
    let Pair { a, b, to_b, .. } = pair().await;
    b.bonds.serve(Arc::new(Toy { delay: LIMIT / 2, ..Toy::default() }));
    let wire = a.bonds.wire();
    let requested = (0..100).map(|_| wire.request(to_b.member(), "vote".into(), LIMIT));
    let responses = futures::future::join_all(requested).await;
    assert_eq!(responses.iter().filter(|response| response.is_ok()).count(), 64);
}

#[tokio::test(start_paused = true)]
async fn all_groups_of_two_nodes_share_one_short_heartbeat() {
    let net = net(1);
    let follower = Arc::new(Toy::default());
    let (nodes, mut groups) = (nodes(&net, 2), Vec::new());
    for number in 0..50 {
        let name = format!("group {number}");
        let [mut a, mut b] = [0, 1].map(|node| nodes[node].join(spec_of(&name, number)));
        a.set_peers(&[b.id]);
        let leader = Arc::new(Toy { follower: Some(a.up().await.member()), ..Toy::default() });
        b.up().await;
        a.bonds.serve(leader.clone());
        b.bonds.serve(follower.clone());
        groups.push((a, b, leader));
    }
    let without_lease = || -> Vec<usize> {
        let stamp = |number: &usize| groups[*number].2.stamp.lock().unwrap().clone();
        (0..50)
            .filter(|number| {
                stamp(number).is_none_or(|renewed| renewed.get().elapsed() > LIMIT * 2)
            })
            .collect()
    };
    let visits = || [&groups[0].2, &follower].map(|toy| toy.visits.load(Ordering::Relaxed));
    sleep(LIMIT * 10).await;
    let (before, visited) = (net.traffic(&nodes[0].id), visits());
    sleep(LIMIT * 20).await;
    let after = net.traffic(&nodes[0].id);
    // Seven bytes of each are its date.
    assert_eq!((after.messages - before.messages, after.bytes - before.bytes), (20, 20 * 12));
    assert_eq!((visits(), without_lease()), (visited, vec![]));
    // One group refuses, and the receiver has lost a part of the list.
    groups[7].1.bonds.serve(Arc::new(Toy { gone: true, ..Toy::default() }));
    let numbers = &groups[0].1.bonds.group().shared.numbers;
    numbers.lock().values_mut().next().unwrap().heartbeat = None;
    sleep(LIMIT * 5).await;
    assert_eq!(without_lease(), [7]);
    assert_eq!(net.traffic(&nodes[0].id).messages - after.messages, 6);
    // A late refusal of an earlier list has taken a stamp away.
    *groups[3].2.stamp.lock().unwrap() = None;
    sleep(LIMIT * 2).await;
    assert_eq!(without_lease(), [7]);
}

#[tokio::test(start_paused = true)]
async fn a_snapshot_arrives_whole() {
    let Pair { a, b, to_b, .. } = pair().await;
    let wire = a.bonds.wire();
    let body: Bytes = (0..5_000_000u32).map(|i| (i % 251) as u8).collect::<Vec<_>>().into();
    let send =
        || wire.snapshot(to_b.member(), "head".into(), body.clone().into(), LIMIT, Box::new(drop));
    std::assert_matches!(send().await, Err(WireError::Unreachable(_)), "nobody serves");
    let toy = Arc::new(Toy::default());
    b.bonds.serve(toy.clone());
    assert_eq!(send().await.as_deref(), Ok(&b"head"[..]));
    assert_eq!(toy.snapshot.lock().unwrap().take(), Some(("head".into(), body.clone())));
    // A transfer that is given up is thrown away, and the next one goes on.
    for millis in [1, 20, 50, 100] {
        let _ = timeout(Duration::from_millis(millis), send()).await;
    }
    let empty = wire
        .snapshot(to_b.member(), "empty".into(), Bytes::new().into(), LIMIT, Box::new(drop))
        .await;
    assert_eq!(empty.as_deref(), Ok(&b"empty"[..]));
    assert_eq!(send().await.as_deref(), Ok(&b"head"[..]));
    assert_eq!(toy.snapshot.lock().unwrap().take(), Some(("head".into(), body.clone())));
}

#[tokio::test(start_paused = true)]
async fn interrupted_snapshot_fails_and_is_not_installed() {
    let Pair { nodes, a, b, to_b, .. } = pair().await;
    let toy = Arc::new(Toy::default());
    b.bonds.serve(toy.clone());
    let wire = a.bonds.wire();
    let body = Bytes::from(vec![1; 50_000_000]);
    let sending = wire.snapshot(to_b.member(), "head".into(), body.into(), LIMIT, Box::new(drop));
    let (sent, ()) = tokio::join!(sending, async {
        sleep(Duration::from_millis(100)).await;
        nodes[1].transport.close_links(CloseReason::Failed);
    });
    assert!(sent.is_err(), "{sent:?}");
    assert_eq!(*toy.snapshot.lock().unwrap(), None);
}
