//! Nodes that leave or fall silent.

use super::*;

#[tokio::test(start_paused = true)]
async fn departure_without_neighbours_reaches_connected_peers() {
    for delay_ms in 0..20 {
        let world = World::new(100 + delay_ms);
        let a = world.node(1, Config::builder());
        let b = world.node(2, Config::builder().with_bootstrap(a.id()));
        let mut events = a.discovery.events();
        let id = b.id();
        let first = timeout(SECOND, events.recv()).await.unwrap().unwrap();
        std::assert_matches!(first, Event::PeerDiscovered(entry) if *entry.id() == id);
        sleep(Duration::from_millis(delay_ms)).await;
        b.leave().await;
        let last = timeout(SECOND, events.recv()).await.unwrap().unwrap();
        assert_eq!(last, Event::PeerDeparted(id), "{delay_ms} ms after it was met");
    }
}

#[tokio::test(start_paused = true)]
#[ignore = "long"]
async fn departure_during_a_hello_reaches_the_peer() {
    // Healing begins 250 ms after the start, and dials those whose entry is known; the hello of a
    // connection that the peer has dialled may not be over then.
    for (met_ms, left_ms) in (225..255).flat_map(|met| (0..8).map(move |left| (met, left))) {
        let world = World::new(200 + met_ms);
        let (a, b) = (world.node(1, Config::builder()), world.node(2, Config::builder()));
        let mut events = a.discovery.events();
        sleep(Duration::from_millis(met_ms)).await;
        drop(a.discovery.sync_with(b.id()));
        let id = b.id();
        b.until(SECOND, |catalog| catalog.peers_count() == 1).await;
        sleep(Duration::from_millis(left_ms)).await;
        b.leave().await;
        let first = timeout(SECOND, events.recv()).await.unwrap().unwrap();
        std::assert_matches!(first, Event::PeerDiscovered(entry) if *entry.id() == id);
        let last = timeout(SECOND, events.recv()).await;
        assert_eq!(
            last.unwrap().unwrap(),
            Event::PeerDeparted(id),
            "met at {met_ms}, left {left_ms} ms later"
        );
    }
}

#[tokio::test(start_paused = true)]
async fn departure_reaches_all_peers_at_once() {
    let world = World::new(3);
    let mut nodes = world.nodes(8);
    converged(&nodes, 5 * SECOND).await;
    let leaving = nodes.remove(3);
    let id = leaving.id();
    let mut events = nodes[0].discovery.events();
    let begun = Instant::now();
    leaving.leave().await;
    for node in &nodes {
        node.until(SECOND, |catalog| catalog.get(&id).is_none()).await;
    }
    assert!(begun.elapsed() < SECOND, "{:?}", begun.elapsed());
    assert_eq!(events.recv().await.unwrap(), Event::PeerDeparted(id));
}

#[tokio::test(start_paused = true)]
async fn a_silent_peer_is_dropped_after_purge_after_and_not_before() {
    let world = World::new(13);
    let config =
        || Config::builder().with_announce_interval(2 * SECOND).with_purge_after(10 * SECOND);
    let a = world.node(1, config());
    let b = world.node(2, config().with_bootstrap(a.id()));
    let c = world.node(3, config().with_bootstrap(a.id()));
    let nodes = [a, b, c];
    converged(&nodes, 5 * SECOND).await;
    sleep(60 * SECOND).await;
    assert!(nodes.iter().all(|node| node.discovery.catalog().peers_count() == 2));
    let [a, b, c] = nodes;
    let id = c.id();
    c.kill().await;
    sleep(5 * SECOND).await;
    assert!(a.discovery.catalog().get(&id).is_some());
    let gone = |catalog: &Catalog| catalog.get(&id).is_none();
    a.until(6 * SECOND, gone).await;
    b.until(6 * SECOND, gone).await;
    assert!(a.knows(&b) && b.knows(&a));
}

#[tokio::test(start_paused = true)]
async fn no_task_of_discovery_outlives_it() {
    let world = World::new(17);
    let mut nodes = world.nodes(4);
    converged(&nodes, 5 * SECOND).await;
    let node = nodes.remove(1);
    node.discovery.depart(Duration::from_millis(500)).await;
    node.tasks.cancel();
    timeout(SECOND, node.tasks.ended()).await.expect("all tasks end");
}
