//! Wrong clocks.

use futures::StreamExt;
use mosaik::jiff::Timestamp;
use mosaik::{
    Network,
    collections::{CollectionConfig, Locks, Map, Topic},
    groups::{ApplyContext, GroupKey, Offset, Outbox, Quorum, Subscription, TimeReport},
    testing::{Faults, assert_no_divergence},
};
use mosaik_tests::{node_log::NodeLog, secs};
use tokio::time::Instant;

use super::{found, key, open, pass, position, within};

const YEAR: i64 = 365 * 86_400;

#[mosaik::group_state("tests.clocks", quorum = 3)]
#[derive(Clone, Default)]
struct Till {
    ticks: u64,
    alarm: Option<Timestamp>,
    #[outbox(keep = "7d")]
    paid: Outbox<u8>,
}

#[mosaik::group_state]
impl Till {
    pub fn pay(&mut self) {
        self.paid.push(1);
    }

    pub fn now_ms(&mut self, ctx: &ApplyContext) -> i64 {
        ctx.timestamp().as_millisecond()
    }

    pub fn ring_in(&mut self, seconds: u64, ctx: &ApplyContext) {
        self.alarm = Some(ctx.timestamp() + secs(seconds));
    }

    #[timer(at = self.alarm)]
    fn ring(&mut self) {
        self.alarm = None;
    }

    #[timer(every = "10s")]
    fn tick(&mut self) {
        self.ticks += 1;
    }
}

async fn tills(nodes: &[Network]) -> Vec<TillHandle> {
    found(nodes, |node| Till::join(node, key())).await
}

fn set_clock(nodes: &[Network], node: usize, seconds: i64) {
    match seconds {
        0.. => nodes.set_clock_ahead(node, secs(seconds.unsigned_abs())),
        _ => nodes.set_clock_behind(node, secs(seconds.unsigned_abs())),
    }
}

async fn report(nodes: &[Network], till: &TillHandle) -> Option<TimeReport> {
    nodes[position(nodes, till.leader())]
        .inspector()
        .status(till.leader().unwrap())
        .await
        .unwrap()
        .members
        .remove(0)
        .time
}

#[mosaik::network_test(sim, seed = 1)]
async fn wrong_clock_of_the_leader_is_ignored_and_reported(nodes: [Network; 3]) {
    let tills = tills(&nodes).await;
    let till = &tills[0];
    till.once("payment").pay().await.unwrap();
    let (first, started) = (till.now_ms().await.unwrap(), Instant::now());
    for seconds in [YEAR, 15, -15, -YEAR] {
        let leader = position(&nodes, till.leader());
        let till = &tills[leader];
        set_clock(&nodes, leader, seconds);
        pass(20).await;
        assert_eq!(till.is_leader(), seconds.abs() < 50);
        let gained = till.now_ms().await.unwrap() - first - started.elapsed().as_millis() as i64;
        assert!(gained.abs() < 120, "{gained} ms with a clock at {seconds} s");
        assert_eq!(till.read(|it| it.paid.len()), 1);
        till.once("payment").pay().await.unwrap();
        let skewed = report(&nodes, till).await.unwrap().skewed;
        assert_eq!(skewed, [(nodes[leader].local().id(), seconds)].into());
        set_clock(&nodes, leader, 0);
        pass(30).await;
    }
    assert_eq!((report(&nodes, till).await, till.read(|it| it.paid.len())), (None, 1));
}

#[mosaik::network_test(sim, seed = 1, seeds = 3)]
#[ignore = "long"]
async fn corrected_clock_is_no_restart_for_the_entries_of_a_member(mut nodes: [Network; 3]) {
    let maps = open(&nodes, |node| Map::<u8, u8>::new(node, "present"), Map::when).await;
    pass(120).await;
    for node in 0..3 {
        let key = node as u8 * 2;
        within(maps[node].insert_while_member(key, 0)).await.unwrap();
        let start = nodes[node].discovery().me().started_at();
        set_clock(&nodes, node, -3600);
        pass(20).await;
        set_clock(&nodes, node, 0);
        while nodes[node].discovery().me().started_at() <= start {
            pass(1).await;
        }
        within(maps[node].insert_while_member(key + 1, 0)).await.unwrap();
        pass(20).await;
        assert_eq!(maps[0].len(), node * 2 + 2);
    }
    nodes.crash(2);
    nodes.restart(2).await;
    let _restarted = Map::<u8, u8>::new(&nodes[2], "present");
    pass(20).await;
    assert_eq!(maps[0].len(), 4);
}

#[mosaik::network_test(sim, disk, seed = 1, seeds = 3)]
async fn member_that_restarts_after_its_clock_went_back_keeps_new_entries(mut nodes: [Network; 3]) {
    let join = |node: &Network| Map::<u8, u8>::new(node, "present");
    let mut maps = open(&nodes, join, Map::when).await;
    pass(10).await;
    within(maps[0].insert_while_member(1, 0)).await.unwrap();
    set_clock(&nodes, 0, -86_400);
    pass(5).await;
    nodes.crash(0);
    nodes.restart(0).await;
    maps[0] = join(&nodes[0]);
    within(maps[0].when().online()).await;
    within(maps[0].insert_while_member(2, 0)).await.unwrap();
    pass(15).await;
    assert!(maps[1].contains_key(&2));
    set_clock(&nodes, 0, 0);
    while maps[1].contains_key(&1) {
        pass(1).await;
    }
    pass(15).await;
    assert!(maps[1].contains_key(&2));
}

#[mosaik::network_test(sim, disk, seed = 1)]
async fn time_that_is_ahead_runs_on_and_is_reported(mut nodes: [Network; 3]) {
    let before = tills(&nodes).await;
    (0..3).for_each(|node| set_clock(&nodes, node, YEAR));
    pass(10).await;
    let ahead = before[0].now_ms().await.unwrap();
    (0..3).for_each(|node| set_clock(&nodes, node, 0));
    (0..3).for_each(|node| nodes.crash(node));
    for node in 0..3 {
        nodes.restart(node).await;
    }
    let tills = tills(&nodes).await;
    assert!(tills[0].now_ms().await.unwrap() >= ahead);
    let ticks = tills[0].read(|it| it.ticks);
    pass(100).await;
    assert_eq!(tills[0].read(|it| it.ticks), ticks + 10);
    let report = report(&nodes, &tills[0]).await.unwrap();
    assert!(report.skewed.is_empty() && report.ahead > Some(YEAR as u64 - 60), "{report:?}");
    for node in &nodes {
        let mut status = node.inspector().status(tills[0].leader().unwrap()).await.unwrap();
        assert!(status.members.remove(0).time.unwrap().ahead > Some(YEAR as u64 - 60));
    }
}

#[mosaik::network_test(sim, seed = 1, seeds = 3)]
async fn lock_stays_with_its_holder_under_leaders_whose_clocks_differ(nodes: [Network; 4]) {
    (0..3).for_each(|node| set_clock(&nodes, node, 15 * node as i64));
    let mut members = open(&nodes, |node| Locks::<u8>::new(node, "clocks"), Locks::when).await;
    pass(10).await;
    let client = Locks::<u8>::client(&nodes[3], "clocks");
    let guard = within(client.lock(1)).await.unwrap();
    // Each member leaves in order, and returns with a later clock.
    for node in 0..3 {
        members.remove(0);
        pass(3).await;
        set_clock(&nodes, node, 45);
        members.push(Locks::new(&nodes[node], "clocks"));
        pass(5).await;
        assert!(within(members[0].try_lock(1)).await.unwrap().is_none() && guard.is_held());
    }
    nodes.crash(3);
    assert!(within(members[0].lock(1)).await.unwrap().token() > guard.token());
}

#[mosaik::network_test(sim, seed = 1)]
async fn follower_that_goes_on_alone_ignores_its_wrong_clock(nodes: [Network; 3]) {
    go_on_alone(&nodes, 1).await;
}

#[mosaik::network_test(sim, seed = 1)]
async fn leader_that_goes_on_alone_ignores_its_wrong_clock(nodes: [Network; 3]) {
    go_on_alone(&nodes, 0).await;
}

/// Only the node that comes so many places after the leader survives.
async fn go_on_alone(nodes: &[Network], after_leader: usize) {
    let elastic = || CollectionConfig::default().with_quorum(Quorum::Elastic);
    let writer = |node: &Network| Map::<u8, u8>::new_with_config(node, "clocks", elastic());
    let maps = open(nodes, writer, Map::when).await;
    pass(10).await;
    let mut survey = mosaik::inspect::Survey::default();
    survey.refresh_all(nodes[0].inspector(), secs(5)).await;
    let leader = position(nodes, nodes[0].inspector().overview(&survey).groups[0].leader);
    let alone = (leader + after_leader) % 3;

    maps[alone].insert_for(1, 1, secs(3600)).await.unwrap();
    set_clock(nodes, alone, YEAR);
    (1..3).for_each(|other| nodes.crash((alone + other) % 3));
    pass(60).await;
    maps[alone].insert(2, 2).await.unwrap();
    assert_eq!(maps[alone].len(), 2);
}

/// Moves the time of all groups a year ahead, and corrects the clocks.
async fn go_ahead(nodes: &[Network], write: impl AsyncFnOnce()) {
    (0..3).for_each(|node| set_clock(nodes, node, YEAR));
    pass(10).await;
    write().await;
    (0..3).for_each(|node| set_clock(nodes, node, 0));
    pass(2).await;
}

#[mosaik::network_test(sim, disk, seed = 1)]
#[ignore = "long"]
async fn reset_time_lasts_across_a_restart_and_a_restore(mut nodes: [Network; 3]) {
    let before = tills(&nodes).await;
    let first = before[0].now_ms().await.unwrap();
    let started = Instant::now();
    assert_eq!(before[0].reset_time().await, Ok(secs(0)));
    go_ahead(&nodes, async || before[0].once("payment").pay().await.unwrap()).await;
    let follower = &before[(position(&nodes, before[0].leader()) + 1) % 3];
    assert!(follower.reset_time().await.unwrap().abs_diff(secs(YEAR as u64)) < secs(1));
    let mut backup = Vec::new();
    follower.backup(&mut backup).await.unwrap();

    nodes[0].clone().shutdown().await;
    (0..3).for_each(|node| nodes.crash(node));
    for node in 0..3 {
        nodes.restart(node).await;
    }
    let stored = tills(&nodes).await;
    let restored = found(&nodes, |node| Till::join(node, GroupKey::from_secret("restored"))).await;
    restored[1].restore(&backup[..]).await.unwrap();
    for till in [&stored[0], &restored[0]] {
        let gained = till.now_ms().await.unwrap() - first - started.elapsed().as_millis() as i64;
        assert!(gained.abs() < 500, "{gained} ms");
        let ticks = till.read(|it| it.ticks);
        pass(100).await;
        assert!(till.read(|it| it.ticks).abs_diff(ticks + 10) <= 1);
        till.once("payment").pay().await.unwrap();
        assert_eq!(till.read(|it| it.paid.len()), 1);
        till.ring_in(30).await.unwrap();
        pass(29).await;
        assert!(till.read(|it| it.alarm.is_some()));
        pass(2).await;
        assert!(till.read(|it| it.alarm.is_none()));
    }
    assert_eq!(report(&nodes, &stored[0]).await, None);
    assert_no_divergence(&nodes).await;
}

#[mosaik::network_test(sim, seed = 1)]
async fn lease_in_a_backup_whose_time_is_ahead_ends(nodes: [Network; 3]) {
    let locks = open(&nodes, |node| Locks::<u8>::new(node, "ahead"), Locks::when).await;
    go_ahead(&nodes, async || drop(locks[0].lock(0).await)).await;
    let guard = locks[0].lock(1).await.unwrap();
    let mut backup = Vec::new();
    locks[0].backup(&mut backup).await.unwrap();
    let restored = open(&nodes, |node| Locks::<u8>::new(node, "restored"), Locks::when).await;
    restored[1].restore(&backup[..]).await.unwrap();
    assert!(within(restored[1].lock(1)).await.unwrap().token() > guard.token());
    let mut ahead = 0;
    for node in &nodes {
        ahead += node
            .inspector()
            .status(node.local().id())
            .await
            .unwrap()
            .members
            .iter()
            .filter_map(|it| it.time.as_ref()?.ahead)
            .count();
    }
    assert_eq!(ahead, 2, "only an operator decides that the clocks are right");
    assert!(restored[1].reset_time().await.unwrap() > secs(YEAR as u64 - 60));
}

#[mosaik::network_test(sim, disk, seed = 1)]
async fn lease_lasts_through_a_restart_while_the_time_lags(mut nodes: [Network; 4]) {
    let locks = |node: &Network| Locks::<u8>::new(node, "lagging");
    let _members = open(&nodes, locks, Locks::when).await;
    let client = Locks::<u8>::client(&nodes[3], "lagging");
    drop(within(client.lock(0)).await);
    (0..4).for_each(|node| set_clock(&nodes, node, 40));
    pass(10).await;

    let guard = within(client.lock(1)).await.unwrap();
    (0..3).for_each(|node| nodes.cut_power(node));
    for node in 0..3 {
        nodes.restart(node).await;
        set_clock(&nodes, node, 40);
    }
    nodes.partition(&[&[0, 1, 2], &[3]]);

    let members = Vec::from_iter(nodes[..3].iter().map(locks));
    within(members[0].when().online()).await;
    assert!(guard.is_held());
    let _next = within(members[0].lock(1)).await.unwrap();
    assert!(!guard.is_held());
}

#[mosaik::network_test(sim, seed = 1)]
async fn holder_reports_tokens_that_have_gone_back(mut nodes: [Network; 4]) {
    let locks = |node: &Network| Locks::<u8>::new(node, "ahead");
    let members = open(&nodes, locks, Locks::when).await;
    let client = Locks::<u8>::client(&nodes[3], "ahead");
    drop(within(client.lock(0)).await);
    go_ahead(&nodes, async || drop(members[0].lock(1).await)).await;
    drop(within(client.lock(2)).await);

    let log = NodeLog::listen();
    for node in 0..3 {
        nodes.restart(node).await;
    }
    let _members = open(&nodes, locks, Locks::when).await;
    drop(within(client.lock(3)).await);
    assert_eq!(log.count("lower fencing tokens"), 1);
}

#[mosaik::network_test(sim, disk, seed = 1)]
async fn raised_tokens_stay_above_those_that_a_backup_lacks(mut nodes: [Network; 3]) {
    let locks = open(&nodes, |node| Locks::<u8>::new(node, "ahead"), Locks::when).await;
    let mut backup = Vec::new();
    locks[0].backup(&mut backup).await.unwrap();
    go_ahead(&nodes, async || drop(locks[0].lock(0).await)).await;
    let highest = locks[0].lock(1).await.unwrap().token();

    let open_restored = |node: &Network| Locks::<u8>::new(node, "restored");
    let restored = open(&nodes, open_restored, Locks::when).await;
    let member = nodes[0].local().id();
    let key = GroupKey::from_secret("restored");
    nodes[0]
        .inspector()
        .raise_tokens(member, *restored[0].group_id(), &key, highest)
        .await
        .unwrap();
    restored[0].restore(&backup[..]).await.unwrap();

    (0..3).for_each(|node| nodes.crash(node));
    for node in 0..3 {
        nodes.restart(node).await;
    }
    let restored = open(&nodes, open_restored, Locks::when).await;
    assert!(restored[1].lock(1).await.unwrap().token() > highest);
    assert_eq!(restored[1].reset_time().await, Ok(secs(0)));
}

#[mosaik::network_test(sim, seed = 1)]
async fn leader_warns_of_a_token_from_a_founding_under_a_wrong_clock(nodes: [Network; 3]) {
    (0..3).for_each(|node| set_clock(&nodes, node, YEAR));
    let members = tills(&nodes).await;
    let leader = &members[position(&nodes, members[0].leader())];
    let log = NodeLog::listen();
    within(leader.while_leader(async |_| ())).await;

    (0..3).for_each(|node| set_clock(&nodes, node, 0));
    pass(10).await;
    leader.reset_time().await.unwrap();
    let leader = &members[position(&nodes, members[0].leader())];
    within(leader.while_leader(async |_| ())).await;
    assert_eq!(log.count("was founded under a clock that was ahead"), 1);
}

/// A topic of three writers and a client's subscription, with a backup from after the item 1.
struct BackedUpTopic {
    writers: Vec<Topic<u8>>,
    subscription: Subscription<u8>,
    backup: Vec<u8>,
}

impl BackedUpTopic {
    async fn open_writers(nodes: &[Network]) -> Vec<Topic<u8>> {
        open(nodes, |node| Topic::new(node, "events"), Topic::when).await
    }

    async fn new(nodes: &[Network]) -> Self {
        let writers = Self::open_writers(nodes).await;
        let subscription = Topic::<u8>::client(&nodes[3], "events").subscribe("mailer");
        let mut topic = Self { writers, subscription, backup: Vec::new() };

        topic.push(1).await;
        assert_eq!(topic.receive().await, 1);
        topic.writers[0].backup(&mut topic.backup).await.unwrap();
        topic
    }

    async fn push(&self, item: u8) -> Offset {
        self.writers[0].push(item).await.unwrap()
    }

    async fn receive(&mut self) -> u8 {
        let item = within(self.subscription.next()).await.unwrap().unwrap().done().await.unwrap();
        self.subscription.flush().await.unwrap();
        item
    }

    async fn restore(&mut self, nodes: &mut [Network]) {
        (0..3).for_each(|node| nodes.crash(node));
        for node in 0..3 {
            nodes.restart(node).await;
        }

        self.writers = Self::open_writers(nodes).await;
        self.writers[0].restore(&self.backup[..]).await.unwrap();
    }
}

#[mosaik::network_test(sim, seed = 1)]
async fn subscriber_gets_new_items_after_a_restore_has_lowered_the_offsets(
    mut nodes: [Network; 4],
) {
    let mut topic = BackedUpTopic::new(&nodes).await;
    go_ahead(&nodes, async || _ = topic.push(2).await).await;
    assert_eq!(topic.receive().await, 2);

    topic.restore(&mut nodes).await;
    topic.push(3).await;

    let log = NodeLog::listen();
    assert_eq!(topic.receive().await, 3);
    assert!(log.count("whose offset is ahead of its time") > 0);
}

#[mosaik::network_test(sim, seed = 1)]
async fn subscriber_gets_the_items_between_a_restore_and_a_late_raise(mut nodes: [Network; 4]) {
    let mut topic = BackedUpTopic::new(&nodes).await;
    go_ahead(&nodes, async || _ = topic.push(2).await).await;
    assert_eq!(topic.receive().await, 2);
    let highest = within(topic.writers[0].end()).await.unwrap().timestamp().as_microsecond();

    topic.restore(&mut nodes).await;
    topic.push(3).await;
    let (member, group) = (nodes[0].local().id(), *topic.writers[0].group_id());
    let key = GroupKey::from_secret("events");
    nodes[0].inspector().raise_tokens(member, group, &key, highest as u64).await.unwrap();
    topic.push(4).await;

    let log = NodeLog::listen();
    assert_eq!(topic.receive().await, 3);
    assert!(log.count("whose offset is ahead of its time") > 0);
}

#[mosaik::network_test(sim, seed = 1)]
async fn subscriber_gets_new_items_after_the_time_has_passed_its_undone_offset(
    mut nodes: [Network; 4],
) {
    let mut topic = BackedUpTopic::new(&nodes).await;
    (0..3).for_each(|node| set_clock(&nodes, node, 100));
    pass(10).await;
    let undone = topic.push(2).await;
    (0..3).for_each(|node| set_clock(&nodes, node, 0));
    pass(2).await;
    assert_eq!(topic.receive().await, 2);

    topic.restore(&mut nodes).await;
    assert!(topic.push(3).await < undone);
    pass(100).await;
    assert!(topic.push(4).await > undone);

    assert_eq!([topic.receive().await, topic.receive().await], [3, 4]);
}

#[mosaik::network_test(sim, seed = 1)]
async fn subscriber_misses_no_item_if_it_marks_an_undone_one_after_the_restore(
    mut nodes: [Network; 4],
) {
    let mut topic = BackedUpTopic::new(&nodes).await;
    go_ahead(&nodes, async || _ = topic.push(2).await).await;
    let undone = within(topic.subscription.next()).await.unwrap().unwrap();

    topic.restore(&mut nodes).await;
    topic.push(3).await;
    undone.done().await.unwrap();
    pass(30).await;
    topic.subscription.flush().await.unwrap();

    assert_eq!([topic.receive().await, topic.receive().await], [1, 3]);
}
