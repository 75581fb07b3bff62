//! Clocks that differ.

use super::*;

const MINUTE: Duration = Duration::from_secs(60);

async fn skew_of(node: &Node, peer: &Node) -> ClockSkew {
    let mut skew = node.discovery.clock_skew();
    let reported = skew.wait_for(|skew| skew.is_some_and(|skew| skew.peer == peer.id()));
    timeout(5 * SECOND, reported).await.expect("it is told").unwrap().unwrap()
}

#[tokio::test(start_paused = true)]
async fn clock_skew_is_reported_on_both_sides() {
    let world = World::new(400);
    let right = world.node(1, Config::builder());
    let fast = world.set_forward(2 * MINUTE).node(2, Config::builder());
    let synced = right.discovery.sync_with(fast.id()).await;
    std::assert_matches!(synced, Err(Error::ClockSkew(skew)) if skew.peer == fast.id());
    let here = skew_of(&right, &fast).await;
    assert!((119..=120).contains(&here.theirs.duration_since(here.ours).as_secs()), "{here}");
    let there = skew_of(&fast, &right).await;
    assert!((119..=121).contains(&there.ours.duration_since(there.theirs).as_secs()), "{there}");
    assert!(!right.knows(&fast), "what is dated in the future is not believed");
    assert!(right.discovery.refusals().of(Refusal::Future) > 0);
}

#[tokio::test(start_paused = true)]
async fn clock_change_at_runtime_is_reported() {
    let world = World::new(401);
    let (fast, jump) = world.with_a_clock_that_jumps();
    let right = world.node(1, Config::builder());
    let wrong = fast.node(2, Config::builder().with_bootstrap(right.id()));
    right.until(5 * SECOND, |catalog| catalog.peers_count() == 1).await;
    sleep(10 * SECOND).await;
    assert!(right.discovery.clock_skew().borrow().is_none());
    jump(120);
    wrong.discovery.add_tags("from the future");
    let here = skew_of(&right, &wrong).await;
    assert!(here.theirs.duration_since(here.ours).as_secs() > 50);
    let there = skew_of(&wrong, &right).await;
    assert!(there.ours.duration_since(there.theirs).as_secs() > 50, "{there}");
}

#[tokio::test(start_paused = true)]
async fn small_clock_difference_is_not_reported() {
    let world = World::new(402);
    let right = world.node(1, Config::builder());
    let fast = world.set_forward(Duration::from_secs(40)).node(2, Config::builder());
    right.discovery.sync_with(fast.id()).await.unwrap();
    assert!(right.knows(&fast) && fast.knows(&right));
    assert!(right.discovery.clock_skew().borrow().is_none());
    assert!(fast.discovery.clock_skew().borrow().is_none());
}

/// Of three nodes, these are set an hour ahead, and back after a while.
async fn an_hour_ahead_and_back(seed: u64, ahead: &[u8], for_so_long: Duration) {
    let world = World::new(seed);
    let (jumping, jump) = world.with_a_clock_that_jumps();
    let first = SecretKey::from_bytes(&[1; 32]).public();
    let nodes = [1, 2, 3].map(|seed| {
        let world = if ahead.contains(&seed) { &jumping } else { &world };
        world.node(seed, Config::builder().with_bootstrap(first))
    });
    let converge = async |tag: &str| {
        nodes.iter().for_each(|node| node.discovery.add_tags(tag));
        let tag = Tag::from(tag);
        let has_tag = |peer: &&PeerEntry| peer.tags().contains(&tag);
        for node in &nodes {
            node.until(MINUTE, |catalog| catalog.peers().filter(has_tag).count() == 2).await;
        }
    };
    converge("before").await;
    jump(3600);
    sleep(for_so_long).await;
    // Records signed now are dated in the future.
    nodes.iter().for_each(|node| node.discovery.add_tags("meanwhile"));
    sleep(5 * SECOND).await;
    jump(0);
    converge("after").await;
    // It lasts: nobody is purged, and nobody takes the past for a twin.
    sleep(6 * MINUTE).await;
    assert!(nodes.iter().all(|node| node.discovery.catalog().peers_count() == 2));
    assert!(nodes.iter().all(|node| !node.discovery.superseded().is_cancelled()));
}

#[tokio::test(start_paused = true)]
async fn a_clock_that_was_an_hour_ahead_for_a_while_does_no_lasting_harm() {
    an_hour_ahead_and_back(410, &[2], SECOND).await;
    an_hour_ahead_and_back(411, &[1], 6 * MINUTE).await;
}

#[tokio::test(start_paused = true)]
async fn clocks_that_were_all_an_hour_ahead_for_a_while_do_no_lasting_harm() {
    an_hour_ahead_and_back(430, &[1, 2, 3], 10 * SECOND).await;
}

#[tokio::test(start_paused = true)]
async fn node_started_an_hour_ahead_is_accepted_after_clock_fix() {
    let world = World::new(450);
    let (jumping, jump) = world.with_a_clock_that_jumps();
    let right = world.node(1, Config::builder());
    jump(3600);
    let early = jumping.node(2, Config::builder().with_bootstrap(right.id()));
    sleep(MINUTE).await;
    assert!(!right.knows(&early));
    jump(0);
    right.until(MINUTE, |catalog| catalog.peers_count() == 1).await;
    sleep(6 * MINUTE).await;
    assert!(right.knows(&early) && early.knows(&right));
}

#[tokio::test(start_paused = true)]
async fn stored_start_in_the_future_is_discarded() {
    let world = World::new(451);
    let right = world.node(1, Config::builder());
    let start = crate::system::clock::micros(world.clock.now() + 60 * MINUTE);
    let key = SecretKey::from_bytes(&[2; 32]);
    let with = Config::builder().with_bootstrap(right.id());
    let again = world.node_started(start, "net", key, with);
    right.until(MINUTE, |catalog| catalog.peers_count() == 1).await;
    sleep(6 * MINUTE).await;
    assert!(right.knows(&again) && again.knows(&right));
}

#[tokio::test(start_paused = true)]
async fn node_whose_clock_was_behind_does_not_take_its_own_record_for_a_twin() {
    let world = World::new(452);
    let (jumping, jump) = world.with_a_clock_that_jumps();
    let right = world.node(1, Config::builder());
    let wrong = jumping.node(2, Config::builder().with_bootstrap(right.id()));
    sleep(2 * MINUTE).await;
    jump(-3600);
    sleep(20 * SECOND).await;
    jump(0);
    sleep(6 * MINUTE).await;
    assert!(!wrong.discovery.superseded().is_cancelled());
    assert!(right.knows(&wrong) && wrong.knows(&right));
}
